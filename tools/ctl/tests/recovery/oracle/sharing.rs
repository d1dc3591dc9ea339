//! The oracle for a shared destination. Each seed runs up to three clusters that stem from one snapshot: restores with and without
//! `--drill`, moved volumes and cloned disks, all with a copy of their source's `--adopt` flags. It checks these properties:
//!
//! 1. A backup deletes no file of another cluster, unless it has adopted that one since that one's last backup.
//! 2. A restore that succeeds has the data of the cluster that it names. Without `--history`, the latest state or a revision is also
//!    a state of the cluster that was backed up last, because that one cannot have been abandoned.
//! 3. After `backup adopt`, no check and no restore of the cluster is refused, and the files of all others expire.
//!
//! The clusters take turns to run their backups, so that each deletion has a known author.

use crate::cluster::Store;
use crate::identity::{clone_running_disk, copy_data_dir};
use crate::tools::{
    Archive, Archiver, directory, has_programs, now, output_of, reevectl, reeveutl, succeeds,
    wait_until,
};
use reeve_backup::archive::Writer;
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{notice, tier};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

const STEPS: usize = 5;
const MAX_RUNNING: usize = 3;
const KEEP: usize = 2;

/// An archiver leaves another cluster's files alone for 15 seconds after its last one.
const GRACE: Duration = Duration::from_secs(16);

/// The value of each revision from 2 on, and a time just after it was written.
type Writes = Vec<(String, String)>;

#[derive(Clone, Default)]
struct Cluster {
    writes: Writes,
    /// The `--adopt` flags, as the chart's values hold them.
    flags: Vec<String>,
    is_drill: bool,
    /// The cluster whose disk this one has, at the block level.
    disk: usize,
}

struct Fleet {
    random: Random,
    servers: BTreeMap<usize, Server>,
    clusters: Vec<Cluster>,
    folder: tempfile::TempDir,
    archive: Archive,
    has_archivers: bool,
    has_snapshots: bool,
    is_retention_short: bool,
    /// The contents of the snapshot that clusters are restored from.
    template: Writes,
    /// The cluster that first wrote under each identity.
    owners: BTreeMap<String, usize>,
    /// For each cluster and one that it has adopted, whether that still holds.
    consents: BTreeMap<(usize, usize), bool>,
    /// A cluster that is known to be in service.
    production: Option<usize>,
    /// The files that were deleted without consent. They fail the seed at its end, so that they hide no wrong restore.
    lost: Vec<String>,
    restores: u64,
    events: Vec<String>,
}

impl Fleet {
    fn new(seed: u64) -> Fleet {
        let mut random = Random::new(seed);
        let folder = directory();
        let archive = Archive::at(&folder.path().join("backups"));
        fs::create_dir(&archive.place).unwrap();
        let mut fleet = Fleet {
            is_retention_short: random.chance(40, 100),
            random,
            servers: BTreeMap::from([(0, launch().start())]),
            clusters: vec![Cluster::default()],
            folder,
            archive,
            has_archivers: !seed.is_multiple_of(3),
            has_snapshots: seed % 3 != 1,
            template: Writes::new(),
            owners: BTreeMap::new(),
            consents: BTreeMap::new(),
            production: None,
            lost: Vec::new(),
            restores: 0,
            events: Vec::new(),
        };
        fleet.write(0, 2);
        let mut save = reevectl(fleet.servers.values(), &["snapshot", "save"]);
        save.arg(fleet.path("template"));
        succeeds(save);
        fleet.template = fleet.clusters[0].writes.clone();
        fleet.back_up(0, 4);
        fleet
    }

    fn path(&self, name: impl ToString) -> PathBuf {
        self.folder.path().join(name.to_string())
    }

    fn write(&mut self, number: usize, count: usize) {
        let store = Store::new(&self.servers[&number]);
        let writes = &mut self.clusters[number].writes;
        for _ in 0..count {
            let value = format!("{number}/{}", writes.len() + 2);
            store.put("key", &value);
            writes.push((value, now()));
        }
    }

    /// The files with data, and the identities that they were written under.
    fn files(&self) -> BTreeMap<String, String> {
        let entries = fs::read_dir(&self.archive.place).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let names = BTreeSet::from_iter(names);
        let with_identity = |name: &String| {
            let (head, rest) = name.split_once('_')?;
            let file = match rest.rsplit('.').next()? {
                "changes" | "snapshot" => name,
                _ => names.get(&format!("backup-{}.db", rest.replace('_', "-r")))?,
            };
            Some((file.clone(), head.rsplit('-').next()?.to_owned()))
        };
        names.iter().filter_map(with_identity).collect()
    }

    fn start_archiver(&self, number: usize) -> Archiver {
        let mut command = reevectl(
            [&self.servers[&number]],
            &["backup", "--continuous", "--snapshot-now"],
        );
        command
            .arg(&self.archive.place)
            .args(&self.clusters[number].flags);
        if self.is_retention_short {
            command.args(["--every=1s", "--retention=1s"]);
        }
        let archiver = Archiver::spawn(command);
        archiver.wait_for_output("Snapshot stored");
        archiver
    }

    fn take_snapshot(&mut self, number: usize) {
        let keep = format!("--keep={KEEP}");
        let mut command = reevectl([&self.servers[&number]], &["backup", &keep]);
        command
            .arg(&self.archive.place)
            .args(&self.clusters[number].flags);
        let before = self.archive.files("db");
        let output = succeeds(command);
        self.events.push(output.clone());
        for file in before.iter().filter(|file| !file.exists()) {
            assert!(output.contains(&format!("Deleted {}", file.display())));
        }
    }

    fn back_up(&mut self, number: usize, writes: usize) {
        self.events.push(format!("backup of {number}"));
        let before = self.files();
        let archiver = self.has_archivers.then(|| self.start_archiver(number));
        self.write(number, writes);
        if self.has_snapshots {
            self.take_snapshot(number);
        }
        if let Some(archiver) = archiver {
            if self.is_retention_short {
                sleep(Duration::from_millis(2300));
            }
            self.events.push(archiver.output());
            archiver.stop();
        }
        let after = self.files();
        for identity in after.values() {
            self.owners.entry(identity.clone()).or_insert(number);
        }
        for (file, identity) in before.iter().filter(|(file, _)| !after.contains_key(*file)) {
            let owner = self.owners[identity];
            if owner != number && self.consents.get(&(number, owner)) != Some(&true) {
                self.lost.push(format!("{file} of {owner}, by {number}"));
            }
        }
        for ((_, replaced), holds) in &mut self.consents {
            *holds &= *replaced != number;
        }
        if !self.clusters[number].is_drill {
            self.production = Some(number);
        } else if self
            .consents
            .keys()
            .any(|(new, _)| self.clusters[*new].is_drill)
        {
            // It may be an adopted drill, or have been moved from one.
            self.production = None;
        }
    }

    fn pick_running(&mut self) -> usize {
        *self
            .random
            .pick(&Vec::from_iter(self.servers.keys().copied()))
    }

    fn step(&mut self) {
        let source = self.pick_running();
        let number = self.clusters.len();
        let mut copy = Cluster {
            disk: number,
            ..self.clusters[source].clone()
        };
        let has_space = self.servers.len() < MAX_RUNNING;
        let data = self.path(number);
        let (event, server) = match self.random.below(10) {
            0..4 => {
                if !has_space || self.random.chance(40, 100) {
                    self.servers.remove(&source);
                }
                copy.writes = self.template.clone();
                copy.is_drill = self.random.chance(30, 100);
                let flags = Vec::from_iter(copy.is_drill.then_some("--drill"));
                let launch = launch();
                succeeds(Archive::at(&self.path("template")).restore_command(&launch, &flags));
                ("restore", launch.start())
            }
            4 => {
                let mut server = self.servers.remove(&source).unwrap();
                server.terminate();
                copy_data_dir(&server, &data);
                ("move", launch().data_dir(&data).start())
            }
            5 | 6 if has_space && self.clusters[source].disk == source => {
                clone_running_disk(&self.servers[&source], &data);
                // Nothing tells a clone from its original before it lacks a change that was backed up.
                self.back_up(source, 3);
                copy.disk = source;
                ("clone", launch().data_dir(&data).start())
            }
            7 | 8 => return self.adopt(source),
            _ => return self.back_up_after_pause(source),
        };
        self.events.push(format!(
            "{number}: {event} of {source}, drill: {}",
            copy.is_drill
        ));
        self.clusters.push(copy);
        self.servers.insert(number, server);
        self.back_up(number, 1);
    }

    fn back_up_after_pause(&mut self, number: usize) {
        if self.has_archivers && self.is_retention_short {
            sleep(GRACE);
        }
        self.back_up(number, 2);
    }

    /// Adopts all other clusters, even running ones, with the command or the chart's flag.
    fn adopt(&mut self, number: usize) {
        let disks = Vec::from_iter(self.clusters.iter().map(|cluster| cluster.disk));
        let has_twin = |own: usize| disks.iter().filter(|disk| **disk == disks[own]).count() > 1;
        // Once their files have expired, nothing tells a clone from its original.
        self.servers
            .retain(|other, _| *other == number || !has_twin(*other));
        if self.consents.keys().any(|(_, old)| *old == number) {
            self.back_up(number, 1);
        }
        let files = self.files();
        let is_own = |(file, identity): &(&String, &String)| {
            self.owners[*identity] == number && file.ends_with(".db") != self.has_archivers
        };
        let own = files.iter().rfind(is_own).unwrap().1;
        let others = BTreeSet::from_iter(files.values().filter(|other| *other != own));
        let is_first = self.consents.keys().all(|(new, _)| *new != number);
        if is_first && self.random.chance(50, 100) {
            let flags = others.iter().map(|old| format!("--adopt={own}:{old}"));
            self.clusters[number].flags.extend(flags);
        } else {
            let args = ["backup", "adopt", "--yes", &self.archive.place];
            let mut command = reevectl([&self.servers[&number]], &args);
            if has_twin(number) {
                command.args(["--cluster", own]);
            }
            self.events.push(succeeds(command));
        }
        self.events.push(format!("{number} adopts {others:?}"));
        self.consents
            .extend(others.iter().map(|old| ((number, self.owners[*old]), true)));
        self.back_up(number, 1);
        self.production = Some(number);
        let status = succeeds(self.archive.ctl(&["backup", "status"], &["--max-age=1h"]));
        assert!(!status.contains("Warning"), "{status}");
        if self.has_archivers {
            let writes = &self.clusters[number].writes;
            let revision = format!("--to-revision={}", writes.len() + 1);
            let time = format!("--to-time={}", writes.last().unwrap().1);
            let target = self
                .random
                .pick(&[None, Some(revision), Some(time)])
                .clone();
            assert!(self.restore(target, None), "REFUSED after adopt");
        }
    }

    /// Returns whether the restore succeeded.
    fn restore(&mut self, target: Option<String>, history: Option<String>) -> bool {
        let file = self.path("restored");
        let mut command = reeveutl(&["snapshot", "restore", &self.archive.place]);
        command.arg("--output-snapshot").arg(&file);
        let output = output_of(command.args(&target).args(&history));
        let text = output.stderr;
        self.events
            .push(format!("restore {target:?} {history:?}: {text}"));
        if output.code != Some(0) {
            assert!(!text.contains("panicked") && !file.exists());
            return false;
        }
        let found = values_in(fs::File::open(&file).unwrap());
        fs::remove_file(file).unwrap();
        let line = text.lines().find(|line| line.contains(" in history "));
        let identity = line.unwrap().rsplit('-').next().unwrap();
        assert!(text.contains(&format!("backup of cluster {identity}")));
        let target = target.as_deref().and_then(|flag| flag.split_once('='));
        let expected = |number: usize| {
            let writes = (2..).zip(&self.clusters[number].writes);
            let included = writes.filter(|(revision, (_, time))| match target {
                Some(("--to-time", last)) => time.as_str() <= last,
                Some((_, last)) => *revision <= last.parse::<i64>().unwrap(),
                None => true,
            });
            Vec::from_iter(included.map(|(_, (value, _))| value.clone()))
        };
        assert_eq!(found, expected(self.owners[identity]), "WRONG RESTORE");
        if let Some(production) = self.production
            && history.is_none()
            && !matches!(target, Some(("--to-time", _)))
        {
            assert_eq!(found, expected(production), "ABANDONED DATA");
        }
        self.restores += 1;
        true
    }

    /// Restores a point that any of the clusters has had.
    fn restore_any(&mut self) {
        let writes = &self.random.pick(&self.clusters).writes;
        let index = writes.len() - 1 - self.random.below(3) as usize;
        let target = match self.random.below(4) {
            0 => None,
            1 => Some(format!("--to-time={}", writes[index].1)),
            _ => Some(format!("--to-revision={}", index + 2)),
        };
        // A clone's latest state can be under a later identity than the history's.
        if !self.restore(target.clone(), None) && target.is_some() {
            let files = self.archive.files("snapshot");
            let name = self
                .random
                .pick(&files)
                .file_name()
                .unwrap()
                .to_str()
                .unwrap();
            let history = name.split('_').next().unwrap();
            self.restore(target, Some(format!("--history={history}")));
        }
    }

    fn finish(&mut self) {
        let number = self.pick_running();
        self.servers.retain(|other, _| *other == number);
        self.adopt(number);
        succeeds(self.archive.ctl(&["backup", "verify"], &["--max-age=1h"]));
        self.is_retention_short = true;
        let _archiver = self.has_archivers.then(|| {
            sleep(GRACE);
            self.start_archiver(number)
        });
        wait_until("the adopted archives to expire", || {
            let mut files = self.files().into_iter();
            files.all(|(file, identity)| file.ends_with(".db") || self.owners[&identity] == number)
        });
        if self.has_snapshots {
            self.write(number, 1);
            self.take_snapshot(number);
            assert_eq!(self.archive.files("db").len(), KEEP);
        }
        let mut identities = self.files().into_values();
        assert!(identities.all(|identity| self.owners[&identity] == number));
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let name = std::thread::current().name().map(str::to_owned);
            println!("{name:?}:\n{}", self.events.join("\n"));
        }
    }
}

fn launch() -> Launch {
    Launch::under_test().argument("--reactors=1")
}

fn values_in(snapshot: fs::File) -> Vec<String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let (snapshot, _) = runtime.block_on(Writer::check_snapshot(snapshot)).unwrap();
    let mut values = Vec::new();
    snapshot
        .each_version(|kv| values.push(kv.value.escape_ascii().to_string()))
        .unwrap();
    values
}

/// Returns the number of restores that succeeded.
fn run(seed: u64) -> u64 {
    let mut fleet = Fleet::new(seed);
    for _ in 0..STEPS {
        fleet.step();
        if fleet.has_archivers {
            fleet.restore_any();
        }
    }
    fleet.finish();
    assert!(fleet.lost.is_empty(), "DELETED {:?}", fleet.lost);
    fleet.restores
}

#[test]
fn clusters_that_share_a_destination_keep_their_backups() {
    if !has_programs() {
        return;
    }
    let count = tier::size(1, 3, 12);
    let restores: u64 = super::run_seeds(count, run).into_iter().sum();
    notice(&format!("sharing: {count} seeds, {restores} restores"));
}
