//! A cluster, its archiver and their clocks.

use super::incident::Incident;
use super::model::{Generation, Model};
use crate::cluster::{LONG_TTL, Store, launch};
use crate::fake_clock::Clock;
use crate::s3::archive_in;
use crate::tools::{Archive, Archiver, directory, reevectl, wait_until};
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_s3_mock::Mock;
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};

pub struct Site {
    pub random: Random,
    pub archiver: Option<Archiver>,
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
    pub fn new(mut random: Random, incidents: &[Incident]) -> Site {
        let has = |incident| incidents.contains(&incident);
        let size = if has(Incident::PausedMember) || random.chance(15) {
            3
        } else {
            1
        };
        let (folder, mut model) = (directory(), Model::default());
        let mut archiver_flags = vec!["--flush-interval=100ms".to_owned()];
        model.has_short_retention = has(Incident::DamagedFile) && random.chance(50);
        if model.has_short_retention {
            archiver_flags.push("--retention=3s".to_owned());
        }
        if model.has_short_retention || random.chance(60) {
            archiver_flags.push("--every=1s".to_owned());
        }
        let has_bucket = has(Incident::SlowBucket) || has(Incident::BucketOutage);
        let bucket = (has_bucket || random.chance(20)).then(Mock::start);
        let in_directory = || Archive::at(&folder.path().join("archive"));
        let mut site = Site {
            random,
            archiver: None,
            members: Vec::new(),
            clocks: (0..=size).map(|_| Clock::new()).collect(),
            has_fake_clocks: incidents.iter().any(|incident| incident.steps_clocks()),
            archive: bucket.as_ref().map_or_else(in_directory, archive_in),
            bucket,
            archiver_flags,
            model,
            folder,
            leases: Vec::new(),
        };
        let launches: Vec<Launch> = (0..size).map(|_| launch()).collect();
        let urls = launches
            .iter()
            .map(|launch| launch.cluster_config().peer_url);
        let urls: Vec<String> = urls.collect();
        let listed = (0..size).map(|member| format!("m{member}={}", urls[member]));
        let initial_cluster = listed.collect::<Vec<_>>().join(",");
        for (member, launch) in launches.into_iter().enumerate() {
            let launch = launch.member(&format!("m{member}"), &urls[member], &initial_cluster);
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

    pub fn archiver_of(&self, servers: &[Server]) -> Archiver {
        let mut command = reevectl(servers, &["backup", "--continuous", &self.archive.place]);
        command.args(&self.archive.flags).args(&self.archiver_flags);
        if self.has_fake_clocks {
            command.envs(self.clocks.last().unwrap().environment());
        }
        Archiver::spawn(command)
    }

    /// Kills the archiver if it is running, and starts it with all endpoints.
    pub fn start_archiver(&mut self) {
        self.archiver = None;
        self.archiver = Some(self.archiver_of(&self.members));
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
        self.model.record(self.clocks[0].read(), store.state())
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

    /// Waits until a history that is new, or belongs to `generation`, can restore this revision.
    pub fn await_archived(&mut self, generation: Generation, revision: i64) {
        wait_until("the archive to catch up", || {
            let mut is_archived = false;
            for history in self.archive.histories() {
                let id = history["history"].as_str().unwrap();
                let last = history["restorable"].as_array().unwrap().last();
                let end = last.and_then(|range| range["last"]["revision"].as_i64());
                is_archived |=
                    self.model.attribute(id, generation) == generation && end >= Some(revision);
            }
            is_archived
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

    /// Records the final state, and stops the archiver and the members.
    pub fn shut_down(&mut self) {
        let store = self.store();
        self.write(&store);
        self.model.latest = Some(store.state());
        self.archiver.take().unwrap().stop();
        self.members.clear();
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
