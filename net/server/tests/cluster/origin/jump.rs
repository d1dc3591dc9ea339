//! No revision that a client has seen is issued again, after a restore or `--force-new-cluster`.

use std::path::Path;

use super::{Operator, SAME_TOKEN, TIMEOUT, await_ready, contents, put};
use crate::bad_input::assert_logs;
use crate::members::{Cluster, Plan};
use reeve_testing::grpc::Client;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{run, scheduler, wait};

/// Release 0.8.0, which discards the entry of a jump before it accepts later ones.
const RELEASED: &str = "released/ad4777cb/reeve";

pub(super) fn revision(server: &Server) -> i64 {
    let get = || run(async { Client::connect(&server.endpoint()).await.get(b"key").await });
    let header = wait::until_ok(TIMEOUT, get).header;
    header.expect("no header").revision
}

/// Writes a key, and returns the revision that a client has then seen.
pub(super) fn write(server: &Server, key: &str) -> i64 {
    put(server, key);
    revision(server)
}

/// Asserts that the member is past `seen`, and tells a watcher that has seen it to read its keys again.
pub(super) fn assert_jumped(operator: &Operator, server: &Server, seen: i64) {
    let current = revision(server);
    assert!(
        (seen + 1..10_i64.pow(14)).contains(&current),
        "{seen}, {current}"
    );
    let watched = operator.try_ctl(server, &format!("watch lost --rev={}", seen + 1));
    assert!(watched.stderr.contains("has been compacted"), "{watched:?}");
}

/// Asserts that a write through each member gives all of them the same revision, contents and hash.
fn assert_agree(operator: &Operator, cluster: &Cluster) {
    for server in &cluster.members {
        put(server, "agreed");
    }
    let state = |server| {
        let (revision, hash) = (revision(server), operator.ctl(server, "endpoint hashkv"));
        let hash = hash.split_once(", ").expect("no hash").1.to_owned();
        (revision, contents(server), hash)
    };
    for server in &cluster.members[1..] {
        assert_eq!(state(server), state(&cluster.members[0]));
    }
    assert_eq!(operator.ctl(&cluster.members[0], "alarm list"), "");
}

fn spawn_as(cluster: &mut Cluster, member: usize, program: &Path) {
    let server = &mut cluster.members[member];
    server.kill();
    *server = server.launch().with_program(program).spawn();
}

/// A cluster whose members are restored but not started, and a revision that it has lost.
fn restored_cluster(operator: &Operator) -> (Cluster, i64) {
    let plan = Plan::new(3).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument("--corrupt-check-time=100ms"));
    put(&cluster.members[0], "kept");
    operator.ctl(&cluster.members[0], "snapshot save backup");
    let seen = write(&cluster.members[0], "lost");
    for server in &mut cluster.members {
        operator.restore(server, "backup", SAME_TOKEN);
    }
    (cluster, seen)
}

#[test]
fn every_restore_passes_the_revisions_of_all_earlier_ones() {
    let _permit = scheduler::shared();
    let (Some(operator), Some(oracle)) =
        (Operator::new("jump::again"), Oracle::find("jump::again"))
    else {
        return;
    };
    let mut server = Launch::under_test().start();
    put(&server, "kept");
    operator.ctl(&server, "snapshot save old");
    let saved = contents(&server);

    let (reeveutl, etcdutl) = (&operator.reeveutl, &oracle.etcdutl());
    for (tool, snapshot) in [
        (reeveutl, "old"),
        (reeveutl, "old"),
        (reeveutl, "jumped"),
        (etcdutl, "jumped"),
        (etcdutl, "old"),
        (&operator.reevectl, "old"),
    ] {
        let seen = write(&server, "lost");
        operator.restore_with(tool, &mut server, snapshot, SAME_TOKEN);
        server.restart();
        assert_jumped(&operator, &server, seen);
        assert_eq!(contents(&server), saved);
        operator.ctl(&server, "snapshot save jumped");
    }

    let jumped = revision(&server);
    server.kill();
    server.restart();
    assert_eq!(revision(&server), jumped);
}

#[test]
fn the_bump_of_etcds_runbook_selects_the_jump() {
    let _permit = scheduler::shared();
    let (Some(operator), Some(oracle)) = (Operator::new("jump::bump"), Oracle::find("jump::bump"))
    else {
        return;
    };
    let mut server = Launch::under_test().start();
    put(&server, "kept");
    operator.ctl(&server, "snapshot save old");
    let saved = contents(&server);

    server.kill();
    let forced = server.launch().argument("--force-new-cluster");
    let mut forced = forced
        .argument("--force-new-cluster-bump-amount=1000000000")
        .start();
    assert!(revision(&forced) > 10_i64.pow(12));
    operator.ctl(&forced, "snapshot save jumped");
    let mut seen = write(&forced, "lost");
    forced.kill();

    // A bump before the jump would put the recent snapshot ahead of the clock, and both of its restores on the same revision.
    let (reeveutl, etcdutl) = (&operator.reeveutl, &oracle.etcdutl());
    for (tool, snapshot) in [
        (reeveutl, "old"),
        (reeveutl, "jumped"),
        (etcdutl, "jumped"),
        (etcdutl, "old"),
    ] {
        let flags = format!("{snapshot} --bump-revision=1000000000 --mark-compacted");
        operator.restore_with(tool, &mut server, &flags, SAME_TOKEN);
        server.restart();
        assert_jumped(&operator, &server, seen);
        assert_eq!(contents(&server), saved);
        seen = write(&server, "lost");
    }
}

#[test]
fn a_restore_announces_the_revision_after_the_jump() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("jump::announced") else {
        return;
    };
    let mut server = Launch::under_test().start();
    operator.ctl(&server, "snapshot save backup");
    let announced = ["--dry-run", "--data-dir=other"].map(|flag| {
        let command = format!("snapshot restore backup {flag}");
        let printed = operator.run(&operator.reeveutl, &command).stdout;
        assert!(printed.contains("use --bump-revision=0"), "{printed}");
        let mut words = printed.split(' ').skip_while(|word| *word != "about");
        words.nth(1).and_then(|number| number.parse::<i64>().ok())
    });

    operator.restore(&mut server, "backup", SAME_TOKEN);
    server.restart();
    let reached = revision(&server);
    for announced in announced {
        let is_near = |announced| (reached / 100 * 99..=reached).contains(&announced);
        assert!(announced.is_some_and(is_near), "{announced:?}, {reached}");
    }
}

#[test]
fn an_exact_amount_is_added_and_a_drill_keeps_its_history() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("jump::exact") else {
        return;
    };
    let mut server = Launch::under_test().start();
    operator.ctl(&server, "put key old");
    operator.ctl(&server, "put key new");
    operator.ctl(&server, "snapshot save backup");

    for tool in [&operator.reeveutl, &operator.reevectl] {
        let flags = "backup --bump-revision-exactly=1000";
        operator.restore_with(tool, &mut server, flags, SAME_TOKEN);
        server.restart();
        assert_eq!(revision(&server), 1003);
    }
    for flags in ["backup --bump-revision=0", "backup --drill"] {
        operator.restore_with(&operator.reevectl, &mut server, flags, SAME_TOKEN);
        server.restart();
        assert_eq!(revision(&server), 3);
        assert_eq!(operator.ctl(&server, "get key --rev=2"), "key\nold\n");
    }

    let restore = |flags| operator.run(&operator.reeveutl, flags).stdout;
    let printed = restore("snapshot restore backup --data-dir=kept --bump-revision=0");
    assert!(printed.contains("does not jump"), "{printed}");
}

#[test]
fn a_member_without_a_jump_cannot_prevent_it() {
    let _permit = scheduler::shared();
    let Some(operator) = Operator::new("jump::undecided") else {
        return;
    };
    let (mut cluster, seen) = restored_cluster(&operator);
    operator.restore(
        &mut cluster.members[0],
        "backup --bump-revision=0",
        SAME_TOKEN,
    );
    (0..2).for_each(|member| cluster.respawn(member));
    assert_logs(&cluster.members[1], &["restored with a revision jump"]);

    cluster.respawn(2);
    await_ready(&mut cluster, &[0, 1, 2]);
    assert_jumped(&operator, &cluster.members[0], seen);
    assert_logs(&cluster.members[1], &["the revision has jumped"]);
    assert_agree(&operator, &cluster);
}

#[test]
fn members_of_0_8_0_share_a_jump_and_continue_after_it() {
    let _permit = scheduler::shared();
    let (Some(operator), Some(old)) = (Operator::new("jump::mixed"), programs::fetched(RELEASED))
    else {
        return;
    };
    let new = programs::under_test();

    // The majority leads, and the late member follows a leader of the other release.
    for (majority, late) in [(&old, &new), (&new, &old)] {
        let (mut cluster, seen) = restored_cluster(&operator);
        (0..2).for_each(|member| spawn_as(&mut cluster, member, majority));
        await_ready(&mut cluster, &[0, 1]);
        put(&cluster.members[0], "later");
        spawn_as(&mut cluster, 2, late);
        await_ready(&mut cluster, &[2]);
        assert_jumped(&operator, &cluster.members[2], seen);
        assert_agree(&operator, &cluster);

        // After a crash, each release finds the other's WAL.
        (0..2).for_each(|member| spawn_as(&mut cluster, member, late));
        spawn_as(&mut cluster, 2, majority);
        await_ready(&mut cluster, &[0, 1, 2]);
        assert_agree(&operator, &cluster);
    }
}

#[test]
fn the_revision_of_a_jump_can_be_compacted() {
    let _permit = scheduler::shared();
    let (Some(operator), Some(old)) = (Operator::new("jump::compact"), programs::fetched(RELEASED))
    else {
        return;
    };
    let (mut cluster, _) = restored_cluster(&operator);
    spawn_as(&mut cluster, 0, &old);
    (1..3).for_each(|member| cluster.respawn(member));
    await_ready(&mut cluster, &[0, 1, 2]);
    let server = &cluster.members[1];
    let is_refused = |revision: i64| {
        let compacted = operator.try_ctl(server, &format!("compact {revision}"));
        compacted.stderr.contains("has been compacted")
    };

    let jumped = revision(server);
    operator.ctl(server, &format!("compact {jumped}"));
    operator.ctl(server, &format!("compact --physical {jumped}"));
    operator.ctl(server, "defrag");
    assert!(is_refused(jumped - 1));
    assert_agree(&operator, &cluster);

    // As in etcd, a client's own compaction cannot be repeated.
    let later = revision(server);
    operator.ctl(server, &format!("compact {later}"));
    assert!(is_refused(later) && is_refused(jumped));
}

#[test]
fn a_revision_that_is_ahead_of_the_clock_is_reported() {
    const AHEAD: &str = "the revision is ahead of the clock";
    let _permit = scheduler::shared();
    let (Some(operator), Some(oracle)) =
        (Operator::new("jump::ahead"), Oracle::find("jump::ahead"))
    else {
        return;
    };
    let is_reported = |server: &Server| operator.try_ctl(server, "doctor").stdout.contains(AHEAD);

    // An ordinary jump ends exactly at the clock.
    let mut server = Launch::under_test().start();
    operator.ctl(&server, "snapshot save backup");
    operator.restore(&mut server, "backup", SAME_TOKEN);
    server.restart();
    put(&server, "key");
    assert!(!is_reported(&server));
    assert!(!server.stderr.lines_so_far().concat().contains(AHEAD));

    // A migration keeps the revision that etcd has reached.
    let (reeve, etcdutl) = (server.launch(), oracle.etcdutl());
    let flags = "backup --bump-revision=1000000000000000 --mark-compacted";
    operator.restore_with(&etcdutl, &mut server, flags, SAME_TOKEN);
    let etcd = Launch::program(etcdutl.with_file_name("etcd")).data_dir(server.data_dir());
    let etcd = etcd.peer_port(server.peer_port());
    let mut etcd = etcd.membership(reeve.cluster_config()).start_serving();
    put(&etcd, "key");
    etcd.terminate();

    let server = reeve.start();
    assert_logs(&server, &[AHEAD]);
    assert!(is_reported(&server));
}
