//! In-place migration of etcd clusters with several members. The clients' history is checked for lost writes and for
//! linearizability.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use reeve_datadir::layout::Layout;
use reeve_import::election::{Imported, Stage};
use reeve_import::switch::Switch;

use super::secured::{INITIAL_CHECK, Secured};
use super::{
    NO_COMMIT_FLAGS, READY, TIMEOUT, as_reeve, await_log, await_true, ctl, data_flag, has_logged,
    oracle, status_of, tool,
};
use crate::faults::{assert_writes, start_workload};
use crate::history::{Workload, assert_consistent};
use crate::members::{Cluster, Plan, name, url};
use reeve_testing::grpc::Client;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{ports, run, scheduler};

pub(super) const FORWARDING: &str = "forwarding clients to etcd";
pub(super) const WAITING: &str = "waiting for a majority";
const IMPORTED_RESTORE: &str = "imported a restored snapshot";
const IMPORTING: &str = "imported etcd's data";
const FIRST_SEGMENT: &str = "member/wal/0000000000000000-0000000000000000.wal";

pub(super) fn etcd_cluster(oracle: &Oracle, size: usize) -> Cluster {
    let plan = Plan::new(size).program(oracle.etcd()).without_proxies();
    plan.start_with(|_, launch| {
        launch
            .argument(NO_COMMIT_FLAGS[0])
            .argument(NO_COMMIT_FLAGS[1])
    })
}

/// Starts clients that switch to new keys often. The checker's run time is exponential in the number of unknown outcomes per key,
/// and an outage causes many.
pub(super) fn start_load(cluster: &Cluster, random: &mut Random) -> Arc<Workload> {
    let workload = Arc::new(start_workload(cluster, random));
    let weak = Arc::downgrade(&workload);
    std::thread::spawn(move || {
        while weak
            .upgrade()
            .map(|workload| workload.next_round())
            .is_some()
        {
            std::thread::sleep(Duration::from_millis(400));
        }
    });
    workload
}

/// Kills a member if it is running, and starts this program in its place.
pub(super) fn replace(cluster: &mut Cluster, member: usize, program: &Path) {
    cluster.kill(member);
    cluster.members[member] = cluster.members[member]
        .launch()
        .with_program(program)
        .spawn();
}

pub(super) fn await_serving(cluster: &mut Cluster, members: &[usize]) {
    for member in members {
        let is_ready = |lines: &[String]| lines.iter().any(|line| line.contains(READY));
        let is_ready = cluster.members[*member].stderr.wait(TIMEOUT, is_ready);
        assert!(
            is_ready,
            "timed out waiting for {} to serve:\n{}",
            name(*member),
            cluster.printed()
        );
    }
}

pub(super) fn finish(test: &str, workload: Arc<Workload>, cluster: &mut Cluster) {
    let all: Vec<usize> = (0..cluster.members.len()).collect();
    await_serving(cluster, &all);
    assert_writes(&workload, cluster, "at the end");
    let mut workload = workload;
    let workload = loop {
        // The thread that `start_load` spawned holds a reference briefly from time to time, so retry.
        match Arc::try_unwrap(workload) {
            Ok(workload) => break workload,
            Err(shared) => workload = shared,
        }
    };
    assert_consistent(test, &workload.finish(), cluster);
}

#[test]
fn five_members_are_replaced_while_they_are_killed() {
    let test = "switch::five";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let reeve = programs::under_test();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = etcd_cluster(&oracle, 5);
    let members = |cluster: &Cluster| ctl(&oracle, &cluster.members[4], "member list");
    let original = members(&cluster);
    let workload = start_load(&cluster, &mut random);
    for member in [0, 1] {
        replace(&mut cluster, member, &reeve);
        await_log(&cluster.members[member], FORWARDING);
        assert_writes(&workload, &mut cluster, "with a minority in standby");
    }
    replace(&mut cluster, 2, &reeve);
    // Each time a Reeve member logs one of these lines, one of the three is killed at random. A restarted member does not log the
    // earlier lines again, so a later line also ends the wait.
    let lines = [
        "can no longer start",
        "received the rest of etcd's log",
        "applied the rest of etcd's log",
        "switched from etcd",
        READY,
        "is a voter again",
    ];
    for step in 0..lines.len() {
        let deadline = Instant::now() + TIMEOUT;
        let has_passed =
            |server: &Server| lines[step..].iter().any(|text| has_logged(server, text));
        let is_serving = |server: &Server| has_logged(server, READY);
        while !cluster.members[..3].iter().any(has_passed)
            && !cluster.members[..3].iter().all(is_serving)
        {
            assert!(
                Instant::now() < deadline,
                "timed out: {}",
                cluster.printed()
            );
            std::thread::sleep(Duration::from_millis(2));
        }
        replace(&mut cluster, random.below(3) as usize, &reeve);
    }
    await_serving(&mut cluster, &[0, 1, 2]);
    assert_writes(&workload, &mut cluster, "with a majority migrated");
    replace(&mut cluster, 3, &reeve);
    replace(&mut cluster, 4, &reeve);
    finish(test, workload, &mut cluster);
    assert_eq!(members(&cluster), original);
}

#[test]
fn all_members_are_replaced_at_once() {
    let test = "switch::at_once";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let reeve = programs::under_test();
    let mut cluster = etcd_cluster(&oracle, 3);
    let workload = start_load(&cluster, &mut Random::with_logged_seed(test));
    cluster.kill(0);
    assert_writes(&workload, &mut cluster, "without member 0");
    cluster.kill(1);
    cluster.kill(2);
    // The lagging member is replaced first. The new cluster must not start from its outdated data.
    replace(&mut cluster, 0, &reeve);
    await_log(&cluster.members[0], WAITING);
    replace(&mut cluster, 1, &reeve);
    replace(&mut cluster, 2, &reeve);
    finish(test, workload, &mut cluster);
}

/// Replaces the data of a stopped member by running `etcdutl snapshot restore`.
pub(super) fn restore(oracle: &Oracle, launch: &Launch, snapshot: &str) {
    let (data, config) = (launch.folder(), launch.cluster_config());
    std::fs::remove_dir_all(data.join("member")).expect("a directory");
    let flags = [
        data_flag(data),
        format!("--name={}", config.name),
        format!("--initial-cluster={}", config.initial_cluster),
        format!("--initial-advertise-peer-urls={}", config.peer_url),
    ];
    let mut arguments = vec!["snapshot", "restore", snapshot];
    arguments.extend(flags.iter().map(String::as_str));
    let (succeeded, printed) = tool(&oracle.etcdutl(), &arguments);
    assert!(succeeded, "{printed}");
}

/// Three members that `etcdutl` has restored, and that have never run.
fn restored_cluster(oracle: &Oracle) -> Cluster {
    let mut cluster = etcd_cluster(oracle, 3);
    let snapshot = cluster.members[0].data_dir().with_file_name("snapshot");
    let snapshot = snapshot.display().to_string();
    ctl(
        oracle,
        &cluster.members[0],
        &format!("snapshot save {snapshot}"),
    );
    for member in 0..3 {
        cluster.kill(member);
        restore(oracle, &cluster.members[member].launch(), &snapshot);
    }
    cluster
}

/// Three restored members. The first has never run, and the others run etcd and have written the key `a`.
fn restored_without_first(oracle: &Oracle) -> Cluster {
    let mut cluster = restored_cluster(oracle);
    (1..3).for_each(|member| cluster.respawn(member));
    await_serving(&mut cluster, &[1, 2]);
    ctl(oracle, &cluster.members[1], "put a 1");
    cluster
}

#[test]
fn a_restored_member_does_not_keep_the_majority_from_migrating() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::restored_first") else {
        return;
    };
    let mut cluster = restored_without_first(&oracle);
    (1..3).for_each(|member| cluster.kill(member));
    replace(&mut cluster, 0, &programs::under_test());
    await_log(&cluster.members[0], "failed to reach the peer");
    (1..3).for_each(|member| replace(&mut cluster, member, &programs::under_test()));
    await_serving(&mut cluster, &[1, 2]);
    await_log(&cluster.members[0], "this member cannot serve");
    cluster.kill(0);
    let snapshot = cluster.members[0].data_dir().with_file_name("snapshot");
    restore(
        &oracle,
        &cluster.members[0].launch(),
        &snapshot.display().to_string(),
    );
    cluster.restart(0);
    for server in &cluster.members {
        assert_eq!(ctl(&oracle, server, "get a"), "a\n1\n");
    }
}

#[test]
fn a_member_that_awaits_the_seed_does_not_elect_a_restored_member() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::restored_candidate") else {
        return;
    };
    let mut cluster = restored_without_first(&oracle);
    (1..3).for_each(|member| cluster.kill(member));
    Switch::open(Layout::new(cluster.members[1].data_dir(), None))
        .and_then(|mut switch| switch.advance(Stage::Joins))
        .expect("a fence");
    (0..2).for_each(|member| replace(&mut cluster, member, &programs::under_test()));
    let joining = &cluster.members[1];
    await_true("a refusal or an election", || {
        has_logged(joining, "the peer was restored from a snapshot") || has_logged(joining, READY)
    });
    assert!(!has_logged(joining, READY), "the snapshot's data is served");
}

/// The member that never ran is part of the migration, because its peers have later writes.
#[test]
fn a_restored_member_whose_peers_went_on_under_etcd_is_migrated() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::restored") else {
        return;
    };
    let mut cluster = restored_without_first(&oracle);
    replace(&mut cluster, 0, &programs::under_test());
    await_log(&cluster.members[0], FORWARDING);
    replace(&mut cluster, 1, &programs::under_test());
    await_serving(&mut cluster, &[0, 1]);
    assert_eq!(ctl(&oracle, &cluster.members[0], "get a"), "a\n1\n");
}

#[test]
fn a_restored_member_joins_a_peer_in_standby_unless_it_was_restored_again() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::restored_standby") else {
        return;
    };
    let mut cluster = restored_without_first(&oracle);
    cluster.kill(2);
    cluster.members[1].terminate();
    replace(&mut cluster, 1, &programs::under_test());
    await_log(&cluster.members[1], WAITING);

    let snapshot = cluster.members[0].data_dir().with_file_name("snapshot");
    let snapshot = snapshot.display().to_string();
    restore(&oracle, &cluster.members[2].launch(), &snapshot);
    replace(&mut cluster, 2, &programs::under_test());
    await_log(&cluster.members[2], IMPORTED_RESTORE);
    cluster.kill(2);

    replace(&mut cluster, 0, &programs::under_test());
    await_serving(&mut cluster, &[0, 1]);
    assert_eq!(ctl(&oracle, &cluster.members[0], "get a"), "a\n1\n");
}

#[test]
fn a_restored_member_does_not_wait_for_an_etcd_that_never_had_a_leader() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::restored_leaderless") else {
        return;
    };
    let mut cluster = restored_cluster(&oracle);
    cluster.respawn(0);
    await_log(&cluster.members[0], "serving peer traffic");
    replace(&mut cluster, 1, &programs::under_test());
    await_log(&cluster.members[1], IMPORTED_RESTORE);
    replace(&mut cluster, 0, &programs::under_test());
    await_serving(&mut cluster, &[0, 1]);
}

#[test]
fn a_cluster_with_tls_and_auth_is_replaced() {
    let test = "switch::secured";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let secured = Secured::new(3);
    let mut cluster = secured.start(&oracle, |launch| launch.argument(INITIAL_CHECK));
    let run = |cluster: &Cluster, member: usize, command: &str| {
        secured.ctl(&oracle, &cluster.members[member], command)
    };
    let members = run(&cluster, 0, "member list");
    cluster.members[0].terminate();
    cluster.members[0] = as_reeve(&cluster.members[0]).spawn();
    await_log(&cluster.members[0], FORWARDING);
    assert_eq!(status_of(&secured.metrics_endpoint(0), "/readyz"), 200);
    // The first member's import has none of these changes, so they must come from the second member's WAL.
    let granted = run(&cluster, 0, "lease grant 5000");
    let lease = granted.split(' ').nth(1).expect("an ID");
    run(&cluster, 0, &format!("put a forwarded --lease={lease}"));
    run(&cluster, 0, "user add late:secret");
    run(&cluster, 0, "user grant-role late root");
    cluster.members[1].terminate();
    cluster.members[1] = as_reeve(&cluster.members[1]).spawn();
    await_serving(&mut cluster, &[0, 1]);
    assert!(!has_logged(&cluster.members[1], IMPORTING));
    assert!(!has_logged(&cluster.members[0], "initial corruption check"));
    // Password authentication works before the last member is replaced.
    assert_eq!(
        run(&cluster, 0, "--user=late:secret get a"),
        "a\nforwarded\n"
    );
    replace(&mut cluster, 2, &programs::under_test());
    await_serving(&mut cluster, &[2]);
    assert!(run(&cluster, 2, &format!("lease timetolive {lease} --keys")).contains("keys([a])"));
    await_true("the same members", || {
        run(&cluster, 2, "member list") == members
    });
}

/// The first member's log ends with an entry that the cluster has overwritten, and lacks a later membership change.
#[test]
fn an_import_is_completed_from_the_log_of_the_next_member() {
    let test = "switch::overwritten";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let plan = Plan::new(3).program(oracle.etcd()).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument("--strict-reconfig-check=false"));
    await_true("an uncommitted entry", || {
        let is_appended = append_without_quorum(&mut cluster, b"never committed");
        (1..3).for_each(|member| cluster.respawn(member));
        await_serving(&mut cluster, &[1, 2]);
        if !is_appended {
            cluster.restart(0);
        }
        is_appended
    });
    replace(&mut cluster, 0, &programs::under_test());
    await_log(&cluster.members[0], FORWARDING);
    // These entries are transferred in more than one chunk.
    put_megabytes(&cluster.members[1], 4);
    let added = format!(
        "member add added --learner --peer-urls={}",
        url(ports::free())
    );
    ctl(&oracle, &cluster.members[1], &added);
    let state = |server: &Server| {
        ["get a --from-key --keys-only", "member list"].map(|command| ctl(&oracle, server, command))
    };
    let expected = state(&cluster.members[1]);
    assert!(!expected[0].contains("never committed"));
    for member in 1..3 {
        replace(&mut cluster, member, &programs::under_test());
        await_serving(&mut cluster, &[0, member]);
        assert!(!has_logged(&cluster.members[member], IMPORTING));
    }
    assert_eq!(state(&cluster.members[2]), expected);
}

/// Makes member 0 the leader, kills its followers, puts `key` and kills member 0 too. Returns whether its WAL has the key, which it
/// does not if the leader stepped down first.
fn append_without_quorum(cluster: &mut Cluster, key: &[u8]) -> bool {
    cluster.make_leader(0);
    run(async {
        let mut client = Client::connect(&cluster.members[0].endpoint()).await;
        (1..3).for_each(|member| cluster.kill(member));
        let put = tokio::time::timeout(Duration::from_secs(1), client.put(key, b"")).await;
        assert!(!matches!(put, Ok(Ok(_))));
    });
    cluster.kill(0);
    let segment = File::open(cluster.members[0].data_dir().join(FIRST_SEGMENT));
    let mut start = Vec::new();
    let read = segment.and_then(|file| file.take(1 << 20).read_to_end(&mut start));
    read.expect("a WAL segment");
    start.windows(key.len()).any(|window| window == key)
}

fn put_megabytes(server: &Server, count: usize) {
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let value = vec![b'x'; 1 << 20];
        for number in 0..count {
            let (key, deadline) = (format!("large/{number}"), Instant::now() + TIMEOUT);
            while let Err(status) = client.put(key.as_bytes(), &value).await {
                assert!(Instant::now() < deadline, "timed out: {status}");
            }
        }
    });
}

#[test]
fn the_next_member_imports_its_own_data_if_its_wal_was_purged() {
    let test = "switch::purged";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let plan = Plan::new(3).program(oracle.etcd()).without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument("--snapshot-count=2"));
    replace(&mut cluster, 0, &programs::under_test());
    await_log(&cluster.members[0], FORWARDING);
    // This fills the first segment, and causes a snapshot in the second one. etcd would purge the first segment only after 30 s and
    // with --max-wals=1, so the test removes it instead.
    put_megabytes(&cluster.members[1], 70);
    let keys = |server: &Server| ctl(&oracle, server, "get a --from-key --keys-only");
    let expected = keys(&cluster.members[1]);
    cluster.members[1].terminate();
    std::fs::remove_file(cluster.members[1].data_dir().join(FIRST_SEGMENT)).expect("a segment");
    replace(&mut cluster, 1, &programs::under_test());
    await_log(&cluster.members[1], "etcd has purged the WAL entries");
    await_serving(&mut cluster, &[0, 1]);
    assert_eq!(keys(&cluster.members[0]), expected);
}

/// A peer's database has a write that its WAL entries do not explain, as if its etcd version had applied them differently.
#[test]
fn a_replay_that_differs_from_etcd_is_discarded() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::differs") else {
        return;
    };
    let mut cluster = Plan::new(3)
        .program(oracle.etcd())
        .without_proxies()
        .start();
    cluster.members[0].terminate();
    put_megabytes(&cluster.members[1], 1);
    cluster.members[1].terminate();
    let open = |server: &Server| Switch::open(Layout::new(server.data_dir(), None));
    let (mut first, second) = (open(&cluster.members[0]), open(&cluster.members[1]));
    let (first, second) = (first.as_mut().expect("files"), second.expect("files"));
    first.import(&mut |_| {}).expect("an import");
    first.advance(Stage::Fenced).expect("a fence");
    let Imported::Committed(index) = first.report().imported else {
        panic!("no import");
    };
    let mut status = serde_json::to_value(second.status()).expect("JSON");
    let revision = status["database"][1].as_i64().expect("a revision");
    assert!(revision > 1);
    status["database"][1] = (revision + 1).into();
    let status = serde_json::from_value(status).expect("a status");
    let suffix = second.log().read_after(index).expect("the later entries");
    let error = first
        .complete(Some((&status, suffix)))
        .expect_err("a difference");
    assert!(error.to_string().contains("but etcd reached"), "{error}");
    assert_eq!(first.report().imported, Imported::Nothing);
}

#[test]
fn the_last_member_of_a_lost_cluster_continues_with_force_new_cluster() {
    let test = "switch::forced";
    let _permit = scheduler::shared();
    let Some(oracle) = oracle(test) else { return };
    let mut cluster = etcd_cluster(&oracle, 3);
    ctl(&oracle, &cluster.members[0], "put a 1");
    cluster.kill(0);
    let forced = as_reeve(&cluster.members[0]).argument("--force-new-cluster");
    let refusal = forced.clone().run_until_exit();
    assert!(
        refusal.stderr.contains("other members are serving"),
        "{}",
        refusal.stderr
    );
    cluster.kill(1);
    cluster.kill(2);

    super::assert_exits(forced.clone(), "refused at an earlier start");
    std::fs::remove_file(forced.folder().join("member/reeve.forced")).expect("no marker");
    let reeve = forced.start();
    let found: serde_json::Value =
        serde_json::from_str(&ctl(&oracle, &reeve, "get a -w json")).expect("no JSON");
    assert_eq!(found["kvs"][0]["mod_revision"], 2);
    assert!(found["header"]["revision"].as_i64() > Some(1_000_000_000));
    assert_eq!(ctl(&oracle, &reeve, "member list").lines().count(), 1);
}

#[test]
fn an_ignored_root_password_is_refused_while_etcd_can_still_start() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::ignored_password") else {
        return;
    };
    let mut cluster = etcd_cluster(&oracle, 1);
    cluster.kill(0);

    let reeve = as_reeve(&cluster.members[0]).environment("ETCD_ROOT_PASSWORD", "secret");
    super::assert_exits(reeve, "Rename it to REEVE_ROOT_PASSWORD");
    cluster.restart(0);
}
