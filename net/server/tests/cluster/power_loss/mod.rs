//! Power cuts under real members, on ext4 and XFS. The device loses or tears whatever was not flushed.
//!
//! After each cut, the members must start without any repair and hold every acknowledged write. The tier sets the number
//! of cuts per test. The tests need root, FUSE, loop devices, `mkfs.ext4` and `mkfs.xfs`, and are skipped without them.

mod device;
pub mod disk;
mod offline;
mod writers;

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{CompactionRequest, kv_methods, maintenance_methods};
use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{notice, run, scheduler, tier};

use crate::members::{Cluster, Plan};
use disk::{Disk, FileSystem};
use writers::{Ledger, Writers};

/// Cuts per test. In the release tier, the six tests make 500 together.
fn cuts() -> u64 {
    tier::size(2, 2, 84)
}

fn report(test: &str, cuts: u64, ledger: &Ledger) {
    notice(&format!(
        "{test}: {cuts} power cuts, {} acknowledged writes, none lost",
        ledger.acknowledged()
    ));
}

/// Compacts the history and defragments. The power may fail meanwhile, so errors are ignored.
async fn defragment(endpoint: String) -> Option<()> {
    let mut client = Client::try_connect(&endpoint, Duration::from_secs(5))
        .await
        .ok()?;
    let revision = client.get(b"any").await.ok()?.header?.revision;
    let compact = CompactionRequest {
        revision,
        physical: true,
    };
    client
        .call_raw(kv_methods::COMPACT, compact.encode_to_vec().into())
        .await
        .ok()?;
    client
        .call_raw(maintenance_methods::DEFRAGMENT, Bytes::new())
        .await
        .ok()
        .map(drop)
}

/// Starts a member, and cuts its power during one of the first flushes: in recovery, or while it creates its data directory.
fn cut_during_startup(launch: Launch, disk: &mut Disk, random: &mut Random) {
    disk.cut_after_flushes(random.below(25));
    let mut server = launch.spawn();
    disk.await_cut();
    server.kill();
    disk.power_on(random);
}

/// Cuts the power of a single member during writes, checkpoints, defragmentation and startup. Returns the first lost write.
fn cut_a_single_member(
    test: &str,
    file_system: FileSystem,
    flags: &[&str],
    cuts: u64,
) -> Option<Result<(), String>> {
    let _permit = scheduler::shared();
    let mut disk = Disk::new(test, file_system).filter(|_| only_for_reeve(test))?;
    let (mut random, ledger) = (Random::with_logged_seed(test), Arc::<Ledger>::default());
    let launch = Launch::under_test()
        .data_dir(disk.data_dir())
        .small_checkpoints();
    let launch = flags
        .iter()
        .fold(launch, |launch, flag| launch.argument(*flag));
    let mut server: Server = launch.clone().start();
    disk.sync();
    let mut done = 0;
    while done < cuts {
        let writers = Writers::start(&ledger, &[server.endpoint()]);
        ledger.await_writes(20 + random.below(150));
        let endpoint = server.endpoint();
        let maintenance = random
            .chance(40, 100)
            .then(|| thread::spawn(|| run(defragment(endpoint))));
        if flags.is_empty() {
            disk.cut_after_flushes(random.below(60));
            disk.await_cut();
        }
        disk.cut();
        server.kill();
        drop(writers);
        maintenance.map(|thread| thread.join().expect("the operator panicked"));
        disk.power_on(&mut random);
        done += 1;
        let launch = launch
            .clone()
            .io(["uring", "epoll"][random.below(2) as usize]);
        if random.chance(30, 100) {
            cut_during_startup(launch.clone(), &mut disk, &mut random);
            done += 1;
        }
        server = launch.spawn();
        if !server.wait_until_ready() {
            return Some(Err(format!(
                "no start after cut {done}:\n{}",
                server.printed()
            )));
        }
        if let Err(reason) = ledger.check(&server.endpoint()) {
            return Some(Err(format!(
                "after cut {done}: {reason}\n{}",
                server.printed()
            )));
        }
    }
    report(test, done, &ledger);
    Some(Ok(()))
}

#[test]
fn a_single_member_on_ext4() {
    let outcome = cut_a_single_member("a_single_member_on_ext4", FileSystem::Ext4, &[], cuts());
    outcome
        .transpose()
        .unwrap_or_else(|reason| panic!("{reason}"));
}

#[test]
fn a_single_member_on_xfs() {
    let outcome = cut_a_single_member("a_single_member_on_xfs", FileSystem::Xfs, &[], cuts());
    outcome
        .transpose()
        .unwrap_or_else(|reason| panic!("{reason}"));
}

/// Shows that the other tests can fail.
#[test]
fn a_member_without_fsync_loses_writes() {
    let (test, flags) = ("a_member_without_fsync_loses_writes", ["--unsafe-no-fsync"]);
    if let Some(outcome) = cut_a_single_member(test, FileSystem::Ext4, &flags, 20) {
        let reason = outcome.expect_err("20 power cuts lost nothing");
        notice(&format!(
            "{test}: {}",
            reason.lines().next().unwrap_or_default()
        ));
    }
}

fn has_installed(server: &Server) -> bool {
    server
        .stderr
        .lines_so_far()
        .concat()
        .contains("installed a snapshot")
}

/// Waits until a member stores a snapshot from the leader. The installation may end unnoticed.
fn await_installation(server: &Server) {
    let (folder, started) = (server.data_dir().join("member/snap"), Instant::now());
    loop {
        let mut files = folder.read_dir().expect("readdir failed").flatten();
        if files.any(|file| file.file_name().to_string_lossy().contains(".snapshot-"))
            || has_installed(server)
        {
            return;
        }
        assert!(
            started.elapsed() < Duration::from_secs(60),
            "the member received no snapshot:\n{}",
            server.stderr.lines_so_far().concat()
        );
        thread::sleep(Duration::from_millis(1));
    }
}

/// Cuts the power of these members at once, during one of the next `flushes` flushes of the first.
fn cut_members(
    cluster: &mut Cluster,
    disks: &mut [Disk],
    members: &[usize],
    flushes: u64,
    random: &mut Random,
) {
    disks[members[0]].cut_after_flushes(random.below(flushes));
    disks[members[0]].await_cut();
    members.iter().for_each(|member| disks[*member].cut());
    for member in members {
        cluster.kill(*member);
        disks[*member].power_on(random);
    }
}

/// Cuts the power of all members, or of one member and then again while it installs a snapshot.
#[test]
fn a_cluster_on_both_file_systems() {
    let test = "a_cluster_on_both_file_systems";
    let _permit = scheduler::shared();
    let kinds = [FileSystem::Ext4, FileSystem::Xfs, FileSystem::Xfs];
    let disks: Option<Vec<Disk>> = kinds
        .into_iter()
        .map(|kind| Disk::new(test, kind))
        .collect();
    let Some(mut disks) = disks.filter(|_| only_for_reeve(test)) else {
        return;
    };
    let (mut random, ledger) = (Random::with_logged_seed(test), Arc::<Ledger>::default());
    let mut cluster = Plan::new(3).without_proxies().start_with(|member, launch| {
        let launch = launch
            .data_dir(disks[member].data_dir())
            .small_checkpoints();
        launch.argument("--snapshot-catchup-entries=10")
    });
    let (mut done, mut interrupted) = (0, 0);
    for round in 0.. {
        let writers = Writers::start(&ledger, &cluster.endpoints());
        ledger.await_writes(30);
        let member = random.below(3) as usize;
        if round % 2 == 0 {
            let members = [0, 1, 2].map(|offset| (member + offset) % 3);
            cut_members(&mut cluster, &mut disks, &members, 30, &mut random);
            drop(writers);
            (0..3).for_each(|member| cluster.respawn(member));
        } else {
            cut_members(&mut cluster, &mut disks, &[member], 30, &mut random);
            // These span several checkpoints, so the leader discards the entries that the member needs.
            ledger.await_writes(500);
            drop(writers);
            run(defragment(cluster.members[(member + 1) % 3].endpoint()));
            cluster.respawn(member);
            await_installation(&cluster.members[member]);
            cut_members(&mut cluster, &mut disks, &[member], 5, &mut random);
            interrupted += u64::from(!has_installed(&cluster.members[member]));
            cluster.respawn(member);
            done += 1;
        }
        done += 1;
        for member in 0..3 {
            assert!(
                cluster.members[member].wait_until_ready(),
                "timed out: no start after cut {done}:\n{}",
                cluster.printed()
            );
        }
        cluster.await_caught_up();
        for endpoint in cluster.endpoints() {
            let outcome = ledger.check(&endpoint);
            outcome.unwrap_or_else(|reason| {
                panic!("after cut {done}: {reason}\n{}", cluster.printed())
            });
        }
        if done >= cuts() && (interrupted > 0 || round >= 30) {
            break;
        }
    }
    report(test, done, &ledger);
    assert!(
        interrupted > 0,
        "no cut interrupted a snapshot installation"
    );
}
