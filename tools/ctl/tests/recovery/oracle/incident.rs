//! What happens to a site between two recorded states. Each incident but the first begins with an archive that has caught up.

use super::model::By;
use super::site::{Site, toggle_user};
use crate::cluster::{Store, launch};
use crate::identity::copy_data_dir;
use crate::tools::directory;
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
    /// The cluster is replaced by a restore of an earlier point.
    Restore,
    /// The same twice, to points that have one revision but different users.
    RestoreTwice,
    DamagedFile,
}

/// Clock steps, in seconds.
const STEPS: [i64; 6] = [2, -2, 3600, -3600, 30 * 86_400, -86_400];

/// The archiver's maintenance interval is 10 s.
const IDLE: Duration = Duration::from_secs(11);

impl Incident {
    pub const ALL: [Incident; 19] = [
        Incident::Idle,
        Incident::GracefulRestart,
        Incident::ArchiverRestart,
        Incident::PausedMember,
        Incident::KeyChange,
        Incident::LargestValue,
        Incident::LargeDelete,
        Incident::SlowBucket,
        Incident::BucketOutage,
        Incident::Crash,
        Incident::ClockGlitch,
        Incident::ClockStep,
        Incident::ClockStepWhileDown,
        Incident::Wipe,
        Incident::Drill,
        Incident::Copy,
        Incident::Restore,
        Incident::RestoreTwice,
        Incident::DamagedFile,
    ];

    /// Whether every point must stay restorable without further options.
    pub fn is_routine(self) -> bool {
        (self as usize) < Incident::Crash as usize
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
            Incident::ClockGlitch => glitch(site),
            Incident::ClockStep => {
                let seconds = *site.random.pick(&STEPS);
                step_all(site, seconds);
            }
            Incident::Wipe => wipe(site),
            Incident::Copy if site.members.len() == 1 => copy(site),
            Incident::Drill | Incident::Copy => drill(site),
            Incident::Restore => restore(site),
            Incident::RestoreTwice => restore_twice(site),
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
    let hosts = if site.random.chance(50) {
        host..host + 1
    } else {
        0..site.clocks.len()
    };
    site.model.log(format!("clocks {hosts:?} {seconds:+} s"));
    let clocks = &mut site.clocks[hosts.clone()];
    clocks.iter_mut().for_each(|clock| clock.step(seconds));
    if site.random.chance(70) {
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
    site.archiver = Some(site.archiver_of(&site.members[paused..=paused]));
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
    site.start_archiver();
    site.archiver
        .as_ref()
        .unwrap()
        .wait_for_output("Snapshot stored");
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
    let transactions = if site.random.chance(4) { 80 } else { 1 };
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
        reeve_s3_mock::error(503, "SlowDown").filter(|_| count % interval == 0)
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
    site.archiver.take().unwrap().stop();
    site.members[0].terminate();
    copy_data_dir(&site.members[0], &copy);
    site.start_members();
    let server = site.on_host(0, launch().data_dir(&copy)).start();
    archive_other_cluster(site, &server);
    site.start_archiver();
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
    if let Some(server) = site.model.check_any(&site.archive, &mut site.random) {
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
    site.archiver.take().unwrap().stop();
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
    if let Some(archiver) = site.archiver.take() {
        archiver.stop();
    }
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
        Some(last) if site.random.chance(50) => last,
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
    if site.model.has_short_retention {
        site.settle();
        let was_restorable = site.model.check_latest(&site.archive);
        sleep(IDLE);
        let is_restorable = site.model.check_latest(&site.archive);
        assert!(is_restorable || !was_restorable, "LOST the latest state");
    }
}
