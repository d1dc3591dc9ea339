//! Migration includes the writes that a killed etcd had only in its WAL.

use crate::populate;
use crate::running::{Stop, await_writes, compare, spawn_writers, stage};
use crate::servers::{Oracle, Program, Server, reeveutl};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::{scope, sleep};

#[test]
fn the_wal_of_a_killed_etcd_is_replayed() {
    let Some(oracle) = Oracle::find() else { return };
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let mut etcd = Server::start(&oracle, Program::Etcd, &path("etcd"));
    populate(&etcd);
    // With these flags, etcd no longer commits to its database.
    let no_commit_flags = [
        "--backend-batch-interval=1h",
        "--backend-batch-limit=1000000000",
    ];
    etcd.restart(&no_commit_flags);
    let url = etcd.url().to_owned();
    let (stop, written) = (AtomicBool::new(false), AtomicU64::new(0));
    scope(|scope| {
        let _stop = Stop(&stop);
        spawn_writers(scope, &url, 5000, &stop, &written);
        sleep(stage());
        await_writes(&written);
        etcd.process.kill();
    });
    let from = format!("--from={}", path("etcd").display());
    let migrate = |name: &str| {
        let data = format!("--data-dir={}", path(name).display());
        reeveutl(&["migrate", &from, &data])
    };
    let migrated = migrate("reeve");
    assert_eq!(migrated.code, Some(0), "{}", migrated.stderr);
    let replayed = migrated.stdout.split(" and ").nth(1).unwrap();
    let replayed: u64 = replayed.split(' ').next().unwrap().parse().unwrap();
    assert!(replayed > 10, "{}", migrated.stdout);

    let reeve = Server::start(&oracle, Program::Reeve, &path("reeve"));
    etcd.restart(&[]);
    compare(&etcd, &reeve);

    // Replayed requests must get the same authorization result as originally. etcd commits auth changes to its database
    // immediately, so only the two puts are replayed.
    etcd.ctl("auth enable");
    etcd.ctl("--user root:root put later 1");
    etcd.fails("--user app:app put later 2");
    etcd.process.kill();
    let wal = path("elsewhere");
    std::fs::rename(path("etcd/member/wal"), &wal).unwrap();
    let refused = migrate("other");
    assert!(
        refused.stderr.contains("--from-wal-dir"),
        "{}",
        refused.stderr
    );
    assert!(!path("other").exists());
    let wal = format!("--from-wal-dir={}", wal.display());
    let data = format!("--data-dir={}", path("other").display());
    let migrated = reeveutl(&["migrate", &from, &wal, &data]);
    assert_eq!(migrated.code, Some(0), "{}", migrated.stderr);
    let other = Server::start(&oracle, Program::Reeve, &path("other"));
    assert_eq!(other.ctl("--user root:root get later"), "later\n1\n");
}
