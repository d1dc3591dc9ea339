//! A cluster, its archiver and their clocks.

use super::incident::Incident;
use super::model::{Generation, Model};
use crate::cluster::{LONG_TTL, Store, launch};
use crate::fake_clock::Clock;
use crate::s3::archive_in;
use crate::tools::{Archive, Archiver, directory, output_of, reevectl, succeeds, wait_until};
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_testing::cluster::form;
use reeve_testing::random::Random;
use reeve_testing::s3_mock::Mock;
use reeve_testing::server::{Launch, Server};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const SHORT_RETENTION: Duration = Duration::from_secs(4);

pub struct Site {
    pub random: Random,
    pub archiver: Option<Archiver>,
    /// Whether the site runs `second_archiver`.
    pub is_redundant: bool,
    second_archiver: Option<Archiver>,
    pub members: Vec<Server>,
    /// The clocks of the members, followed by that of the archiver.
    pub clocks: Vec<Clock>,
    /// Whether the processes read `clocks`, which slows them down.
    has_fake_clocks: bool,
    pub archive: Archive,
    /// The destination, unless that is a directory.
    pub bucket: Option<Mock>,
    pub archiver_flags: Vec<String>,
    pub model: Model,
    pub folder: tempfile::TempDir,
    leases: Vec<i64>,
}

impl Site {
    /// Starts a site that suits these incidents.
    pub fn new(random: Random, incidents: &[Incident], size: usize) -> Site {
        let steps_clocks = incidents.iter().any(|incident| incident.steps_clocks());
        Site::with_fake_clocks(random, incidents, size, steps_clocks)
    }

    pub fn with_fake_clocks(
        mut random: Random,
        incidents: &[Incident],
        size: usize,
        has_fake_clocks: bool,
    ) -> Site {
        let has = |incident| incidents.contains(&incident);
        let (folder, mut model) = (directory(), Model::default());
        model.may_refuse = !incidents.iter().all(|incident| incident.is_ordinary());
        let work = format!("--work-dir={}", folder.path().join("work").display());
        let mut archiver_flags = vec!["--flush-interval=100ms".to_owned(), work];
        let may_expire = has(Incident::DamagedFile) || !model.may_refuse;
        if has(Incident::FullDestination) || (may_expire && random.chance(40, 100)) {
            model.retention = Some(SHORT_RETENTION);
            archiver_flags.push(format!("--retention={}s", SHORT_RETENTION.as_secs()));
        }
        if model.retention.is_some() || random.chance(60, 100) {
            archiver_flags.push("--every=1s".to_owned());
        }
        let has_bucket = incidents.iter().any(|incident| incident.needs_bucket());
        let bucket = (has_bucket || random.chance(20, 100)).then(Mock::start);
        let in_directory = || Archive::at(&folder.path().join("archive"));
        let mut site = Site {
            random,
            archiver: None,
            is_redundant: false,
            second_archiver: None,
            members: Vec::new(),
            clocks: (0..=size).map(|_| Clock::new()).collect(),
            has_fake_clocks,
            archive: bucket.as_ref().map_or_else(in_directory, archive_in),
            bucket,
            archiver_flags,
            model,
            folder,
            leases: Vec::new(),
        };
        let launches = form((0..size).map(|_| launch()));
        for (member, launch) in launches.into_iter().enumerate() {
            site.members.push(site.on_host(member, launch).spawn());
        }
        site.await_members();
        site.start_archiver();
        site.settle();
        site
    }

    /// Makes a server read the clock of a member's host.
    pub fn on_host(&self, member: usize, launch: Launch) -> Launch {
        if self.has_fake_clocks {
            self.clocks[member].attach(launch)
        } else {
            launch
        }
    }

    pub fn await_members(&self) {
        let is_ready = self.members.iter().all(Server::wait_until_ready);
        assert!(is_ready, "the cluster did not start");
    }

    /// Starts all members, which have been stopped.
    pub fn start_members(&mut self) {
        for member in &mut self.members {
            *member = member.launch().spawn();
        }
        self.await_members();
    }

    pub fn work_directory(&self) -> PathBuf {
        self.folder.path().join("work")
    }

    /// A command for the site's destination, on the archiver's host.
    pub fn reevectl(&self, servers: &[Server], args: &[&str]) -> Command {
        let mut command = reevectl(servers, args);
        command.arg(&self.archive.place).args(&self.archive.flags);
        if self.has_fake_clocks {
            command.envs(self.clocks.last().unwrap().environment());
        }
        command
    }

    pub fn archiver_of(&self, servers: &[Server]) -> Archiver {
        let mut command = self.reevectl(servers, &["backup", "--continuous"]);
        command.args(&self.archiver_flags);
        Archiver::spawn(command)
    }

    /// Kills the archivers that are running, and starts them with all endpoints.
    pub fn start_archiver(&mut self) {
        (self.archiver, self.second_archiver) = (None, None);
        self.archiver = Some(self.archiver_of(&self.members));
        self.second_archiver = self.is_redundant.then(|| self.archiver_of(&self.members));
        // A signal would kill an archiver that has not begun.
        for archiver in self.archiver.iter().chain(&self.second_archiver) {
            archiver.wait_for_output("ing history ");
        }
    }

    /// Stops the archivers, after which the archive holds every write.
    pub fn stop_archiver(&mut self) {
        let running = self
            .archiver
            .take()
            .into_iter()
            .chain(self.second_archiver.take());
        running.for_each(Archiver::stop);
    }

    /// `backup status` as monitoring runs it. Returns its errors if it fails.
    pub fn status(&self, max_age: &str) -> Result<(), String> {
        let mut command = self.reevectl(&[], &["backup", "status", "--max-age", max_age]);
        let output = output_of(&mut command);
        (output.code == Some(0)).then_some(()).ok_or(output.stderr)
    }

    /// Asserts that `status` passes after ordinary incidents.
    pub fn check_status(&self) {
        if !self.model.may_refuse {
            self.status("1h").unwrap();
        }
    }

    /// Runs `backup adopt`, unless faults can have left clusters that the operator still needs.
    pub fn adopt(&mut self) {
        if !self.model.may_refuse {
            self.model.log(succeeds(
                self.reevectl(&self.members, &["backup", "adopt", "--yes"]),
            ));
        }
    }

    pub fn store(&self) -> Store {
        Store::new(&self.members[0])
    }

    /// Changes the state a few times.
    pub fn write(&mut self, store: &Store) {
        for _ in 0..self.random.between(1, 6) {
            let key = format!("{}/{}", self.random.below(3), self.random.below(4));
            let value = self.random.next().to_string();
            let name = format!("name{}", self.random.below(2));
            match self.random.below(12) {
                0 => self.leases.push(store.grant(LONG_TTL)),
                1 if !self.leases.is_empty() => store.revoke(self.leases.remove(0)),
                2 => store.delete_prefix(&key[..2]),
                3 | 4 => toggle_user(store, name),
                5 => toggle_role(store, name),
                6 => _ = store.put_leased(&key, &value, self.leases.last().copied().unwrap_or(0)),
                _ => _ = store.put(&key, &value),
            }
        }
    }

    /// Returns the number of the point.
    pub fn record(&mut self, store: &Store) -> usize {
        self.model.record(&self.clocks[0], store.state())
    }

    /// Writes, and records the state, twice.
    pub fn work(&mut self) {
        let store = self.store();
        for _ in 0..2 {
            self.write(&store);
            self.record(&store);
        }
    }

    /// Notes that another cluster has replaced the production cluster.
    pub fn begin_generation(&mut self) {
        self.model.generation += 1;
        self.leases.clear();
    }

    /// Waits until the newest of the histories that are new, or belong to `generation`, can restore this revision.
    pub fn await_archived(&mut self, generation: Generation, revision: i64) {
        wait_until("the archive to catch up", || {
            let mut end = None;
            for history in self.archive.histories() {
                let id = history["history"].as_str().unwrap();
                if self.model.attribute(id, generation) == generation {
                    let last = history["restorable"].as_array().and_then(|all| all.last());
                    end = last.and_then(|range| range["last"]["revision"].as_i64());
                }
            }
            end >= Some(revision)
        });
    }

    /// Records a last state, and waits until the archive holds it.
    pub fn settle(&mut self) {
        let store = self.store();
        let revision = store.put("settled", "");
        self.await_archived(self.model.generation, revision);
        self.record(&store);
        // Until the archive has passed the time of this point, a restore to it is refused.
        let revision = store.put("settled", "");
        self.await_archived(self.model.generation, revision);
        self.model.latest = Some(store.state());
    }

    /// Waits until retention has left nothing of production but its current state.
    fn await_expiry(&mut self) {
        self.adopt();
        if let Some(bucket) = &self.bucket {
            bucket.state().refuses_deletes = false;
        }
        let revision = self.store().state().revision;
        wait_until("everything older to expire", || {
            let mut histories = self.archive.histories();
            histories.retain(|history| history["drill"] == false);
            matches!(&histories[..], [only] if only["restorable"][0]["first"]["revision"] == revision)
        });
    }

    /// Records the final state, stops the archivers and the members, and checks the archive.
    pub fn finish(&mut self) {
        if self.model.retention.is_some() && !self.model.may_refuse {
            self.await_expiry();
        }
        let store = self.store();
        self.write(&store);
        self.model.latest = Some(store.state());
        self.stop_archiver();
        self.members.clear();
        self.model.check_finally(&self.archive, &mut self.random);
        if !self.model.may_refuse {
            let mut verify = self.reevectl(&[], &["backup", "verify", "--max-age=1h"]);
            verify.args(&self.model.identities);
            succeeds(verify);
        }
        wait_until("status to notice the stop", || self.status("1s").is_err());
    }
}

pub fn toggle_user(store: &Store, name: String) {
    let add = pb::AuthUserAddRequest {
        name: name.clone(),
        password: "password".into(),
        ..Default::default()
    };
    if store.try_call::<()>(auth_methods::USER_ADD, &add).is_err() {
        store.call::<()>(
            auth_methods::USER_DELETE,
            &pb::AuthUserDeleteRequest { name },
        );
    }
}

fn toggle_role(store: &Store, role: String) {
    let add = pb::AuthRoleAddRequest { name: role.clone() };
    if store.try_call::<()>(auth_methods::ROLE_ADD, &add).is_err() {
        store.call::<()>(
            auth_methods::ROLE_DELETE,
            &pb::AuthRoleDeleteRequest { role },
        );
    }
}
