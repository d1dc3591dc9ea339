//! An etcd member whose data differs from the other members' must never overwrite theirs. bbolt has no checksums, so the tests edit
//! the database of a stopped member.

use std::fs;
use std::path::{Path, PathBuf};

use super::check::{BLOCKED, assert_check, reeveutl};
use super::old_etcd::old_etcd;
use super::refusals::assert_unfenced;
use super::rolling::{FORWARDING, await_serving};
use super::{READY, as_reeve, await_log, ctl, data_flag, has_logged, oracle, status_of, tool};
use crate::bad_input::identifiers;
use crate::members::{Cluster, Plan};
use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Server;
use reeve_testing::{run, scheduler};

const DIFFERENT: &str = "have different data";
const BEHIND: &str = "has not reached revision";
const VALUE: &[u8] = b"the original value";

fn start(etcd: &Path) -> Cluster {
    let cluster = Plan::new(3)
        .program(etcd.to_owned())
        .without_proxies()
        .start();
    cluster.wait_for_etcd_versions();
    cluster
}

fn put_keys(server: &Server) {
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for key in 0..20 {
            client.put(&[b'a' + key], VALUE).await.expect("put failed");
        }
    });
}

fn database(server: &Server) -> PathBuf {
    server.data_dir().join("member/snap/db")
}

/// Stops a member, and returns its database.
fn stop(server: &mut Server) -> Vec<u8> {
    server.terminate();
    fs::read(database(server)).expect("a database")
}

/// The offsets that follow each occurrence of `text`.
fn offsets_after(bytes: &[u8], text: &[u8]) -> Vec<usize> {
    let found = regex::bytes::Regex::new(&String::from_utf8_lossy(text)).expect("a pattern");
    found.find_iter(bytes).map(|found| found.end()).collect()
}

/// Stops a member and replaces its database with an `old` one that claims to be up to date, as after a crash of etcd 3.5.2.
fn lose_writes(server: &mut Server, mut old: Vec<u8>) {
    const INDEX: &[u8] = b"consistent_index";
    let current = stop(server);
    let indexes = offsets_after(&current, INDEX)
        .into_iter()
        .map(|at| &current[at..at + 8]);
    // Free pages hold earlier values, and other text may follow the name there.
    let index = indexes
        .filter(|index| index[0] == 0)
        .max()
        .expect("an index");
    for at in offsets_after(&old, INDEX) {
        old[at..at + 8].copy_from_slice(index);
    }
    fs::write(database(server), old).expect("a database");
}

/// Stops a member, and changes its values but not its revisions.
fn change_values(server: &mut Server) {
    let mut bytes = stop(server);
    for at in offsets_after(&bytes, VALUE) {
        bytes[at - 1] ^= 1;
    }
    fs::write(database(server), bytes).expect("a database");
}

fn start_reeve(server: &mut Server) {
    *server = as_reeve(server).spawn();
}

fn start_etcd(cluster: &mut Cluster, members: &[usize], etcd: &Path) {
    for member in members {
        let server = &mut cluster.members[*member];
        server.kill();
        *server = server.launch().with_program(etcd).spawn();
    }
    await_serving(cluster, members);
}

/// The check and the first replaced member report the diverged member 1, and replacing that member next fences nothing.
fn assert_migration_stops(oracle: &Oracle, reeveutl: &Path, cluster: &mut Cluster, reason: &str) {
    for member in [0, 1] {
        let data = data_flag(cluster.members[member].data_dir());
        assert_check(reeveutl, &[&data], BLOCKED, &[reason]);
    }
    cluster.members[0].terminate();
    start_reeve(&mut cluster.members[0]);
    await_log(&cluster.members[0], reason);
    assert_eq!(status_of(&cluster.members[0].endpoint(), "/readyz"), 503);
    ctl(oracle, &cluster.members[2], "get a");

    cluster.members[1].terminate();
    start_reeve(&mut cluster.members[1]);
    await_log(&cluster.members[1], DIFFERENT);
    cluster.members[..2].iter().for_each(assert_unfenced);
}

#[test]
fn a_voter_with_another_value_stops_the_migration() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::other_value"), reeveutl()) else {
        return;
    };
    let mut cluster = start(&oracle.etcd());
    put_keys(&cluster.members[1]);
    // At the revision of a compaction, etcd returns a cached hash.
    ctl(&oracle, &cluster.members[1], "compact 21 --physical");
    change_values(&mut cluster.members[1]);
    cluster.restart(1);
    assert_migration_stops(&oracle, &reeveutl, &mut cluster, DIFFERENT);
}

#[test]
fn a_dispute_ends_when_the_voter_is_repaired_or_removed() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::dispute_ends") else {
        return;
    };
    for is_repaired in [true, false] {
        // Four voters keep their quorum without the replaced member, and three after the removal.
        let plan = Plan::new(4).program(oracle.etcd()).without_proxies();
        let mut cluster =
            plan.start_with(|_, launch| launch.argument("--strict-reconfig-check=false"));
        cluster.wait_for_etcd_versions();
        let (_, ids) = identifiers(&cluster);
        put_keys(&cluster.members[1]);
        cluster.await_caught_up();
        let intact = stop(&mut cluster.members[1]);
        change_values(&mut cluster.members[1]);
        cluster.restart(1);
        // Before the replacement: a member that forwards its clients reports the status of another member as its own.
        cluster.make_leader(2);
        cluster.members[0].terminate();
        start_reeve(&mut cluster.members[0]);
        await_log(&cluster.members[0], DIFFERENT);
        if is_repaired {
            cluster.kill(1);
            fs::write(database(&cluster.members[1]), intact).expect("a database");
            // The member checks its dispute every 2 s.
            std::thread::sleep(std::time::Duration::from_secs(3));
            assert!(!has_logged(&cluster.members[0], "repaired or removed"));
            cluster.restart(1);
        } else {
            ctl(
                &oracle,
                &cluster.members[2],
                &format!("member remove {:x}", ids[1]),
            );
        }
        await_log(&cluster.members[0], FORWARDING);
    }
}

#[test]
fn a_voter_that_has_lost_writes_stops_the_migration() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl), Some(etcd)) =
        (oracle("switch::lost_writes"), reeveutl(), old_etcd())
    else {
        return;
    };
    let mut cluster = start(&etcd);
    // etcd 3.4 stores its index only with a write.
    ctl(&oracle, &cluster.members[1], "put first 1");
    let empty = stop(&mut cluster.members[1]);
    cluster.restart(1);
    put_keys(&cluster.members[1]);
    lose_writes(&mut cluster.members[1], empty);
    cluster.restart(1);
    assert_eq!(ctl(&oracle, &cluster.members[1], "get a"), "");
    assert_migration_stops(&oracle, &reeveutl, &mut cluster, BEHIND);
}

#[test]
fn a_voter_that_diverges_after_the_comparison_does_not_provide_the_data() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::diverges_later"), reeveutl()) else {
        return;
    };
    let mut cluster = start(&oracle.etcd());
    let empty = stop(&mut cluster.members[1]);
    cluster.restart(1);
    cluster.members[0].terminate();
    start_reeve(&mut cluster.members[0]);
    await_log(&cluster.members[0], FORWARDING);
    cluster.await_members_caught_up(1..3);
    put_keys(&cluster.members[1]);
    lose_writes(&mut cluster.members[1], empty);
    start_reeve(&mut cluster.members[1]);
    await_log(&cluster.members[1], DIFFERENT);

    for server in &mut cluster.members[..2] {
        assert!(!has_logged(server, READY));
        server.kill();
        let (succeeded, printed) = tool(&reeveutl, &["rollback", &data_flag(server.data_dir())]);
        assert!(succeeded, "{printed}");
    }
    start_etcd(&mut cluster, &[0], &oracle.etcd());
    assert_eq!(
        ctl(&oracle, &cluster.members[0], "get t").lines().count(),
        2
    );
}

#[test]
fn data_that_could_not_be_compared_does_not_overwrite_the_others() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::not_compared") else {
        return;
    };
    let mut cluster = start(&oracle.etcd());
    put_keys(&cluster.members[0]);
    change_values(&mut cluster.members[0]);
    await_serving(&mut cluster, &[1, 2]);
    ctl(&oracle, &cluster.members[1], "put later 1");
    ctl(&oracle, &cluster.members[1], "compact 22 --physical");
    cluster.await_members_caught_up(1..3);
    start_reeve(&mut cluster.members[0]);
    await_log(&cluster.members[0], "cannot compare");
    await_log(&cluster.members[0], FORWARDING);
    cluster.members[1].terminate();
    start_reeve(&mut cluster.members[1]);
    await_log(&cluster.members[0], READY);
    let found = ctl(&oracle, &cluster.members[0], "get a --print-value-only");
    assert_eq!(found.trim_end().as_bytes(), VALUE);
}
