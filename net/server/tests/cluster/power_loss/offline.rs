//! Power cuts while a data directory is being created: by a first start, an import from etcd or a snapshot restore.

use std::path::Path;
use std::sync::Arc;

use reeve_testing::programs::{self, Oracle, only_for_reeve};
use reeve_testing::random::Random;
use reeve_testing::scheduler;
use reeve_testing::server::{Launch, Server};

use super::disk::{Disk, FileSystem, execute};
use super::writers::{Ledger, Writers};
use super::{cut_during_startup, cuts, report};

/// A disk of each file system, or none if the test must be skipped.
fn disks(test: &str) -> Vec<Disk> {
    let kinds = [FileSystem::Ext4, FileSystem::Xfs].into_iter();
    kinds
        .filter(|_| only_for_reeve(test))
        .filter_map(|kind| Disk::new(test, kind))
        .collect()
}

fn fill(server: &Server) -> Arc<Ledger> {
    let ledger = Arc::<Ledger>::default();
    let _writers = Writers::start(&ledger, &[server.endpoint()]);
    ledger.await_writes(300);
    ledger
}

/// Starts the member, checks its data, and empties the disk for the next round.
fn check_and_clear(launch: Launch, disk: &Disk, ledger: &Ledger) {
    let mut server = launch.spawn();
    assert!(
        server.wait_until_ready(),
        "timed out: no start:\n{}",
        server.printed()
    );
    let outcome = ledger.check(&server.endpoint());
    outcome.unwrap_or_else(|reason| panic!("{reason}\n{}", server.printed()));
    server.kill();
    std::fs::remove_dir_all(disk.data_dir()).expect("failed to remove the data directory");
    disk.sync();
}

#[test]
fn during_the_first_start() {
    let test = "during_the_first_start";
    let _permit = scheduler::shared();
    let (mut random, ledger) = (Random::with_logged_seed(test), Ledger::default());
    for mut disk in disks(test) {
        let launch = Launch::under_test().data_dir(disk.data_dir());
        for _ in 0..cuts() / 2 {
            cut_during_startup(launch.clone(), &mut disk, &mut random);
            check_and_clear(launch.clone(), &disk, &ledger);
        }
        report(test, cuts() / 2, &ledger);
    }
}

#[test]
fn during_an_import() {
    let test = "during_an_import";
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find(test) else {
        return;
    };
    let mut random = Random::with_logged_seed(test);
    let mut etcd = Launch::program(oracle.etcd()).start();
    let ledger = fill(&etcd);
    etcd.kill();
    for mut disk in disks(test) {
        let launch = etcd
            .launch()
            .with_program(&programs::under_test())
            .data_dir(disk.data_dir());
        let copy = |disk: &Disk| {
            execute(
                "cp",
                &["-a", "--sparse=always"],
                &[etcd.data_dir(), &disk.data_dir()],
            )
            .expect("cp failed");
            disk.sync();
        };
        copy(&disk);
        let before = disk.flushes();
        check_and_clear(launch.clone(), &disk, &ledger);
        let flushes = disk.flushes() - before;
        for _ in 0..cuts() / 2 {
            copy(&disk);
            let launch = launch
                .clone()
                .io(["uring", "epoll"][random.below(2) as usize]);
            disk.cut_after_flushes(random.below(flushes));
            let mut server = launch.clone().spawn();
            disk.await_cut();
            server.kill();
            disk.power_on(&mut random);
            check_and_clear(launch, &disk, &ledger);
        }
        report(test, cuts() / 2, &ledger);
    }
}

#[test]
fn after_a_snapshot_was_saved() {
    let test = "after_a_snapshot_was_saved";
    let _permit = scheduler::shared();
    let Some(reevectl) = programs::built_program("reevectl") else {
        return;
    };
    let mut random = Random::with_logged_seed(test);
    let source = Launch::under_test().start();
    let endpoint = format!("--endpoints={}", source.endpoint());
    for mut disk in disks(test) {
        let file = disk.data_dir().with_file_name("backup.db");
        execute(&reevectl, &[&endpoint, "snapshot", "save"], &[&file]).expect("no snapshot");
        let saved = std::fs::read(&file).expect("no file");

        disk.power_on(&mut random);
        let file = disk.data_dir().with_file_name("backup.db");
        assert!(std::fs::read(file).is_ok_and(|found| found == saved));
    }
}

/// A restore that reported success is durable. One that did not can be run again.
#[test]
fn during_a_restore() {
    let test = "during_a_restore";
    let _permit = scheduler::shared();
    let (Some(reevectl), Some(reeveutl)) = (
        programs::built_program("reevectl"),
        programs::built_program("reeveutl"),
    ) else {
        return;
    };
    let mut random = Random::with_logged_seed(test);
    let source = Launch::under_test().start();
    let ledger = fill(&source);
    let folder = tempfile::tempdir().expect("no temporary directory");
    let (snapshot, endpoint) = (
        folder.path().join("snapshot.db"),
        format!("--endpoints={}", source.endpoint()),
    );
    execute(reevectl, &[&endpoint, "snapshot", "save"], &[&snapshot]).expect("no snapshot");
    for mut disk in disks(test) {
        let launch = Launch::under_test().data_dir(disk.data_dir());
        let restore = |disk: &Disk| restore(&reeveutl, &snapshot, &launch, &disk.data_dir());
        let before = disk.flushes();
        restore(&disk).expect("the restore failed");
        let flushes = disk.flushes() - before;
        check_and_clear(launch.clone(), &disk, &ledger);
        for _ in 0..cuts() / 2 {
            disk.cut_after_flushes(random.below(flushes + 2));
            let is_restored = restore(&disk).is_ok();
            disk.power_on(&mut random);
            // The cut can come after the restore is complete, and a second restore then finds its result.
            if !is_restored && let Err(reason) = restore(&disk) {
                assert!(reason.contains("not empty"), "{reason}");
            }
            check_and_clear(launch.clone(), &disk, &ledger);
        }
        report(test, cuts() / 2, &ledger);
    }
}

fn restore(
    reeveutl: &Path,
    snapshot: &Path,
    launch: &Launch,
    data_dir: &Path,
) -> Result<(), String> {
    let member = launch.cluster_config();
    let flags = [
        format!("--data-dir={}", data_dir.display()),
        format!("--name={}", member.name),
        format!("--initial-cluster={}", member.initial_cluster),
        format!("--initial-advertise-peer-urls={}", member.peer_url),
    ];
    let arguments: Vec<&str> = ["snapshot", "restore"]
        .into_iter()
        .chain(flags.iter().map(String::as_str))
        .collect();
    execute(reeveutl, &arguments, &[snapshot])
}
