//! What happens to a site between two recorded states. Each incident but the first begins with an archive that has caught up.

use super::model::By;
use super::site::{Site, toggle_user};
use crate::cluster::{Store, launch};
use crate::identity::copy_data_dir;
use crate::tools::{directory, succeeds, wait_until};
use age::secrecy::ExposeSecret as _;
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request};
use reeve_testing::process::signal;
use reeve_testing::server::Server;
use rustix::process::Signal;
use std::fs;
use std::thread::sleep;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// Long enough for the archiver to merge and expire files.
    Idle,
    GracefulRestart,
    ArchiverRestart,
    /// The archiver's only endpoint is frozen while the other members commit writes.
    PausedMember,
    KeyChange,
    LargestValue,
    LargeDelete,
    /// From now on, the bucket delays responses, lists few keys per page and refuses deletes.
    SlowBucket,
    /// For a while, the bucket fails every request, or every second one.
    BucketOutage,
    Compaction,
    /// From now on, two archivers run.
    SecondArchiver,
    /// The files of a member are copied to another volume.
    Move,
    /// The cluster is replaced by a restore of an earlier point.
    Restore,
    /// The same twice, to points that have one revision but different users.
    RestoreTwice,
    /// All members are restored with their old IDs while the archivers run. The last one starts late.
    RestoreInPlace,
    /// A cluster that was restored with `--drill` archives to the same place, while production has no archiver.
    DeclaredDrill,
    /// The bucket is full after a gap, until the operator lowers the retention.
    FullDestination,
    /// For a while, `--work-dir` cannot take a snapshot.
    StagingFailure,
    Crash,
    /// One clock, or all, are wrong for a moment.
    ClockGlitch,
    /// All clocks step and stay there.
    ClockStep,
    /// The same while the cluster is down.
    ClockStepWhileDown,
    /// The members restart on empty disks.
    Wipe,
    /// Another cluster with the same cluster ID archives to the same place for a moment.
    Drill,
    /// The same with a copy of a single member's data directory, while the original has no archiver.
    Copy,
    DamagedFile,
}

/// Clock steps, in seconds.
const STEPS: [i64; 6] = [2, -2, 3600, -3600, 30 * 86_400, -86_400];

/// The archiver's maintenance interval is 10 s.
const IDLE: Duration = Duration::from_secs(11);

impl Incident {
    pub const ALL: [Incident; 26] = [
        Incident::Idle,
        Incident::GracefulRestart,
        Incident::ArchiverRestart,
        Incident::PausedMember,
        Incident::KeyChange,
        Incident::LargestValue,
        Incident::LargeDelete,
        Incident::SlowBucket,
        Incident::BucketOutage,
        Incident::Compaction,
        Incident::SecondArchiver,
        Incident::Move,
        Incident::Restore,
        Incident::RestoreTwice,
        Incident::RestoreInPlace,
        Incident::DeclaredDrill,
        Incident::FullDestination,
        Incident::StagingFailure,
        Incident::Crash,
        Incident::ClockGlitch,
        Incident::ClockStep,
        Incident::ClockStepWhileDown,
        Incident::Wipe,
        Incident::Drill,
        Incident::Copy,
        Incident::DamagedFile,
    ];

    /// Whether every point must stay restorable without further options.
    pub fn is_ordinary(self) -> bool {
        (self as usize) < Incident::Crash as usize
    }

    pub fn needs_bucket(self) -> bool {
        use Incident::{BucketOutage, FullDestination, SlowBucket};
        matches!(self, SlowBucket | BucketOutage | FullDestination)
    }

    pub fn steps_clocks(self) -> bool {
        use Incident::{ClockGlitch, ClockStep, ClockStepWhileDown};
        matches!(self, ClockGlitch | ClockStep | ClockStepWhileDown)
    }

    pub fn happen(self, site: &mut Site) {
        match self {
            Incident::Idle => sleep(IDLE),
            Incident::GracefulRestart => restart(site, Signal::TERM, 0),
            Incident::Crash => restart(site, Signal::KILL, 0),
            Incident::ClockStepWhileDown => {
                // The downtime could reduce a step of -2 s to less than the second that is evened out.
                let seconds = *site.random.pick(&STEPS[2..]);
                restart(site, Signal::TERM, seconds);
            }
            Incident::ArchiverRestart => {
                site.archiver = None;
                site.work();
                site.start_archiver();
            }
            Incident::PausedMember => pause_member(site),
            Incident::KeyChange => change_key(site),
            Incident::LargestValue => write_largest_value(site),
            Incident::LargeDelete => delete_many(site),
            Incident::SlowBucket => {
                let mut state = site.bucket.as_ref().unwrap().state();
                state.delay = Duration::from_millis(10);
                (state.page_size, state.refuses_deletes) = (Some(7), true);
            }
            Incident::BucketOutage => fail_requests(site),
            Incident::Compaction => {
                site.settle();
                site.store().compact(site.store().state().revision);
            }
            Incident::SecondArchiver => {
                site.is_redundant = true;
                site.start_archiver();
            }
            Incident::Move => {
                site.settle();
                move_volume(site, 0);
            }
            Incident::RestoreInPlace => restore_in_place(site),
            Incident::DeclaredDrill => declared_drill(site),
            Incident::FullDestination => fill_destination(site),
            Incident::StagingFailure => fail_staging(site),
            Incident::ClockGlitch => glitch(site),
            Incident::ClockStep => {
                let seconds = *site.random.pick(&STEPS);
                step_all(site, seconds);
            }
            Incident::Wipe => wipe(site),
            Incident::Copy if site.members.len() == 1 => copy(site),
            Incident::Drill | Incident::Copy => drill(site),
            Incident::Restore => {
                restore(site);
                site.adopt();
            }
            Incident::RestoreTwice => {
                restore_twice(site);
                site.adopt();
            }
            Incident::DamagedFile => damage(site),
        }
    }
}

fn step_all(site: &mut Site, seconds: i64) {
    site.model.log(format!("all clocks {seconds:+} s"));
    site.clocks.iter_mut().for_each(|clock| clock.step(seconds));
}

/// Stops all members right after writes that the archiver may not have read.
fn restart(site: &mut Site, signal: Signal, clock_step: i64) {
    site.work();
    for member in &mut site.members {
        member.stop_with_signal(signal);
    }
    step_all(site, clock_step);
    site.start_members();
}

fn glitch(site: &mut Site) {
    let (seconds, store) = (*site.random.pick(&STEPS), site.store());
    let host = site.random.below(site.clocks.len() as u64) as usize;
    let hosts = if site.random.chance(50, 100) {
        host..host + 1
    } else {
        0..site.clocks.len()
    };
    site.model.log(format!("clocks {hosts:?} {seconds:+} s"));
    let clocks = &mut site.clocks[hosts.clone()];
    clocks.iter_mut().for_each(|clock| clock.step(seconds));
    if site.random.chance(70, 100) {
        site.write(&store);
    }
    sleep(Duration::from_millis(1200));
    let clocks = &mut site.clocks[hosts];
    clocks.iter_mut().for_each(|clock| clock.step(-seconds));
}

fn pause_member(site: &mut Site) {
    let stores: Vec<Store> = site.members.iter().map(Store::new).collect();
    let leader = stores.iter().position(Store::is_leader).unwrap_or(0);
    // After a restore, the site has a single member.
    if stores.len() == 1 {
        return;
    }
    let paused = (leader + 1) % stores.len();
    site.archiver = None;
    let archiver = site.archiver_of(&site.members[paused..=paused]);
    archiver.wait_for_output("ing history ");
    site.archiver = Some(archiver);
    site.settle();
    signal(site.members[paused].pid(), Signal::STOP);
    for _ in 0..3 {
        site.write(&stores[leader]);
        site.record(&stores[leader]);
        sleep(Duration::from_millis(100));
    }
    signal(site.members[paused].pid(), Signal::CONT);
}

#[allow(deprecated, reason = "most existing keys are X25519")]
fn change_key(site: &mut Site) {
    let key = age::x25519::Identity::generate();
    let file = site.folder.path().join(key.to_public().to_string());
    fs::write(&file, key.to_string().expose_secret()).unwrap();
    let flags = &mut site.archiver_flags;
    flags.retain(|flag| !flag.starts_with("--encrypt-to"));
    flags.push(format!("--encrypt-to={}", key.to_public()));
    site.model
        .identities
        .push(format!("--identity={}", file.display()));
    // The first archiver to start with the new key takes the snapshot.
    let is_redundant = std::mem::take(&mut site.is_redundant);
    site.start_archiver();
    let archiver = site.archiver.as_ref().unwrap();
    archiver.wait_for_output("Snapshot stored");
    if is_redundant {
        Incident::SecondArchiver.happen(site);
    }
}

fn write_largest_value(site: &mut Site) {
    let store = site.store();
    let request = pb::PutRequest {
        key: "largest".into(),
        value: site.random.bytes((3 << 19) - 100).into(),
        ..Default::default()
    };
    store.call::<()>(kv_methods::PUT, &request);
    site.record(&store);
    store.delete_prefix("largest");
}

/// Usually deletes 256 KiB of keys in one revision, and sometimes 20 MiB.
fn delete_many(site: &mut Site) {
    let store = site.store();
    let transactions = if site.random.chance(4, 100) { 80 } else { 1 };
    for _ in 0..transactions {
        let mut put = || pb::RequestOp {
            request: Some(Request::RequestPut(pb::PutRequest {
                key: [b"many/a", &site.random.bytes(2048)[..]].concat().into(),
                ..Default::default()
            })),
        };
        let request = pb::TxnRequest {
            success: (0..128).map(|_| put()).collect(),
            ..Default::default()
        };
        store.call::<()>(kv_methods::TXN, &request);
    }
    store.delete_prefix("many/");
}

fn fail_requests(site: &mut Site) {
    let (interval, mut count) = (site.random.between(1, 2), 0);
    site.bucket.as_ref().unwrap().inject(move |_| {
        count += 1;
        reeve_testing::s3_mock::error(503, "SlowDown").filter(|_| count % interval == 0)
    });
    site.work();
    sleep(Duration::from_millis(500));
    site.work();
    site.bucket.as_ref().unwrap().inject(|_| None);
}

fn wipe(site: &mut Site) {
    for member in &mut site.members {
        member.kill();
    }
    for member in &site.members {
        fs::remove_dir_all(member.data_dir()).unwrap();
    }
    let lost = site.model.latest.take();
    site.begin_generation();
    site.start_members();
    site.settle();
    // The operator wants the lost data, so a restore must not silently select the empty cluster.
    if !site.model.is_damaged {
        let current = std::mem::replace(&mut site.model.latest, lost);
        site.model.check_latest(&site.archive);
        site.model.latest = current;
    }
}

fn drill(site: &mut Site) {
    // The cluster ID follows from the advertised peer URLs, so a single member has that of the production cluster.
    let mut membership = site.members[0].launch().cluster_config();
    membership.initial_cluster = format!("{}={}", membership.name, membership.peer_url);
    let server = site.on_host(0, launch().membership(membership)).start();
    archive_other_cluster(site, &server);
}

fn copy(site: &mut Site) {
    let folder = directory();
    let copy = folder.path().join("data");
    site.stop_archiver();
    site.members[0].terminate();
    copy_data_dir(&site.members[0], &copy);
    site.start_members();
    let server = site.on_host(0, launch().data_dir(&copy)).start();
    archive_other_cluster(site, &server);
    site.start_archiver();
}

/// Copies the first member's files while it is down, and steps all clocks meanwhile.
pub fn move_volume(site: &mut Site, clock_step: i64) {
    let volume = tempfile::tempdir_in(site.folder.path()).unwrap().keep();
    site.members[0].terminate();
    copy_data_dir(&site.members[0], &volume.join("data"));
    fs::remove_dir_all(site.members[0].data_dir()).unwrap();
    step_all(site, clock_step);
    site.members[0] = site.members[0]
        .launch()
        .data_dir(volume.join("data"))
        .start();
    if site.members.len() == 1 {
        site.begin_generation();
    }
    site.settle();
}

fn declared_drill(site: &mut Site) {
    site.settle();
    let Some(mut server) = site.model.restore_latest(&site.archive, &["--drill"]) else {
        return;
    };
    site.stop_archiver();
    server.terminate();
    let server = site.on_host(0, server.launch()).start();
    let archiver = site.archiver_of(std::slice::from_ref(&server));
    let drill = site.model.new_drill();
    site.await_archived(drill, Store::new(&server).put("drill", ""));
    site.model.check_latest(&site.archive);
    archiver.stop();
    site.start_archiver();
}

fn fill_destination(site: &mut Site) {
    let (flags, store) = (site.archiver_flags.clone(), site.store());
    site.archiver_flags
        .retain(|flag| !flag.starts_with("--retention"));
    site.start_archiver();
    // Only these snapshots can make space for the next one.
    let snapshots = |site: &Site| {
        let state = site.bucket.as_ref().unwrap().state();
        let names = state
            .objects
            .keys()
            .filter(|name| name.ends_with(".snapshot"));
        names.cloned().collect::<Vec<_>>()
    };
    for _ in 0..3 {
        let value = site.random.bytes(50_000).escape_ascii().to_string();
        let revision = format!("_r{}_", store.put("filler", &value));
        wait_until("a snapshot", || {
            snapshots(site).iter().any(|name| name.contains(&revision))
        });
    }
    site.stop_archiver();
    store.delete_prefix("filler");
    store.put("lost", "");
    store.compact(store.put("lost", ""));
    {
        let mut state = site.bucket.as_ref().unwrap().state();
        (state.quota, state.refuses_deletes) = (Some(state.size()), false);
    }
    wait_until("status to fail", || site.status("1s").is_err());
    site.archiver_flags = flags;
    site.start_archiver();
    site.settle();
    site.bucket.as_ref().unwrap().state().quota = None;
}

fn fail_staging(site: &mut Site) {
    let request_snapshot = |site: &Site| site.archiver.as_ref().unwrap().signal(Signal::USR1);
    let is_overdue = |site: &Site| {
        let status = site.status("1h");
        status.is_err_and(|errors| errors.contains("fails to store snapshots"))
    };
    // After a fault, `status` may fail for another cause first.
    if site.status("1h").is_err() {
        return site.check_status();
    }
    wait_until("the running snapshot to end", || {
        fs::remove_dir(site.work_directory()).is_ok()
    });
    request_snapshot(site);
    wait_until("status to fail", || {
        site.store().put("unstaged", "");
        is_overdue(site)
    });
    fs::create_dir(site.work_directory()).unwrap();
    request_snapshot(site);
    wait_until("status to pass", || !is_overdue(site));
}

fn restore_in_place(site: &mut Site) {
    site.settle();
    if !site.model.check_latest(&site.archive) {
        return;
    }
    site.members.iter_mut().for_each(Server::kill);
    for member in &site.members {
        fs::remove_dir_all(member.data_dir()).unwrap();
        let mut restore = site.archive.restore_command(&member.launch(), &[]);
        restore.args(&site.model.identities);
        succeeds(restore);
    }
    site.begin_generation();
    let quorum = site.members.len() / 2 + 1;
    for members in [0..quorum, quorum..site.members.len()] {
        let members = &mut site.members[members];
        members
            .iter_mut()
            .for_each(|member| *member = member.launch().spawn());
        assert!(members.iter().all(Server::wait_until_ready));
        site.settle();
        site.check_status();
    }
}

fn archive_other_cluster(site: &mut Site, server: &Server) {
    let archiver = site.archiver_of(std::slice::from_ref(server));
    let (store, drill) = (Store::new(server), site.model.new_drill());
    let writes = site.random.between(1, 40);
    let revision = (0..writes).map(|_| store.put("drill", "")).max().unwrap();
    site.await_archived(drill, revision);
    site.work();
    archiver.stop();
}

fn restore(site: &mut Site) {
    site.settle();
    let restored = site.model.check_any(&site.archive, &mut site.random);
    if let Some(server) = restored.or_else(|| site.model.restore_latest(&site.archive, &[])) {
        replace_cluster(site, server);
        site.settle();
    }
}

fn restore_twice(site: &mut Site) {
    let store = site.store();
    let [earlier, later] = [(); 2].map(|()| {
        toggle_user(&store, "twice".to_owned());
        site.record(&store)
    });
    site.settle();
    let Some(first) = site.model.check(&site.archive, later, By::Time) else {
        return;
    };
    replace_cluster(site, first);
    // A write would tell the two restored clusters apart.
    let revision = site.store().state().revision;
    site.await_archived(site.model.generation, revision);
    site.stop_archiver();
    site.members[0].terminate();
    // The same URLs give the same cluster ID.
    let data = site.folder.path().join(site.model.generation.to_string());
    site.model.target = Some(site.members[0].launch().data_dir(data));
    let second = site.model.check(&site.archive, earlier, By::Time);
    site.model.target = None;
    if let Some(second) = second {
        replace_cluster(site, second);
    } else {
        site.start_members();
        site.start_archiver();
    }
    site.settle();
}

fn replace_cluster(site: &mut Site, mut restored: Server) {
    site.stop_archiver();
    let revision = Store::new(&restored).state().revision;
    site.model.restored_revisions.push(revision);
    restored.terminate();
    site.members = vec![site.on_host(0, restored.launch()).start()];
    site.begin_generation();
    site.start_archiver();
}

/// Flips a bit in a file, truncates it, or returns `None` to delete it.
fn damaged(mut bytes: Vec<u8>, site: &mut Site, file: &str) -> Option<Vec<u8>> {
    let at = site.random.below(bytes.len().max(1) as u64) as usize;
    let kind = site.random.below(3);
    site.model.log(format!("damage {kind} at {at} of {file}"));
    match (kind, bytes.get_mut(at)) {
        (0, Some(byte)) => *byte ^= 1,
        (1, _) => bytes.truncate(at),
        _ => return None,
    }
    Some(bytes)
}

fn damage_file(site: &mut Site) {
    let extension = *site.random.pick(&["snapshot", "snapshot", "changes"]);
    let mut files: Vec<String> = match &site.bucket {
        Some(bucket) => bucket.state().objects.keys().cloned().collect(),
        None => Vec::from_iter(
            site.archive
                .files(extension)
                .iter()
                .map(|file| file.display().to_string()),
        ),
    };
    files.retain(|file| file.ends_with(extension));
    let file = match files.last() {
        Some(last) if site.random.chance(50, 100) => last,
        Some(_) => site.random.pick(&files),
        None => return,
    };
    let bytes = match &site.bucket {
        Some(bucket) => bucket.state().objects.get(file).cloned(),
        None => fs::read(file).ok(),
    };
    // The archiver may have merged or expired the file meanwhile.
    let Some(bytes) = bytes else {
        return;
    };
    match (damaged(bytes, site, file), &site.bucket) {
        (Some(bytes), Some(bucket)) => _ = bucket.state().objects.insert(file.clone(), bytes),
        (None, Some(bucket)) => _ = bucket.state().objects.remove(file),
        (Some(bytes), None) => fs::write(file, bytes).unwrap(),
        (None, None) => _ = fs::remove_file(file),
    }
}

fn damage(site: &mut Site) {
    damage_file(site);
    site.model.record_damage();
    if site.model.retention.is_some() {
        site.settle();
        let was_restorable = site.model.check_latest(&site.archive);
        sleep(IDLE);
        let is_restorable = site.model.check_latest(&site.archive);
        assert!(is_restorable || !was_restorable, "LOST the latest state");
    }
}
