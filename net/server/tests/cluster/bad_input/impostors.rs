//! Processes that use a member's address without being that member.

use std::fs;
use std::path::Path;
use std::process::Command;

use reeve_api::etcdserverpb::{MemberRemoveRequest, MemberRemoveResponse, cluster_methods};
use reeve_peer::Refusal;

use crate::members::{Cluster, Plan};
use reeve_testing::grpc::Client;
use reeve_testing::programs::{Oracle, only_for_reeve};
use reeve_testing::server::{Launch, Membership, Server};
use reeve_testing::{run, scheduler, wait, wait_until};

use super::raw_peer::{RawPeer, hello};
use super::{LeaderView, assert_logs, identifiers};

/// Starts three directly connected members and kills the last one.
fn two_of_three() -> (Cluster, Launch) {
    let mut cluster = Plan::new(3).without_proxies().stable_leader().start();
    cluster.leader();
    cluster.kill(2);
    cluster.leader_other_than(Some(2));
    let launch = cluster.members[2].launch();
    (cluster, launch)
}

/// Like [`two_of_three`], but returns the ID of the third member.
fn two_of_three_with_missing_id() -> (Cluster, u64) {
    let mut cluster = Plan::new(3).without_proxies().stable_leader().start();
    cluster.leader();
    let (_, members) = identifiers(&cluster);
    cluster.kill(2);
    cluster.leader_other_than(Some(2));
    (cluster, members[2])
}

fn empty_folder() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir")
}

/// Starts an impostor at the third member's address. Checks that both the impostor and the cluster log the problem, and that the
/// other two members are unaffected.
fn assert_refused(cluster: &mut Cluster, impostor: Launch, words: &[&str]) -> Server {
    let before = LeaderView::of(cluster, &[0, 1]);
    let impostor = impostor.spawn();
    assert_logs(&impostor, words);
    assert_logs(&cluster.members[0], words);
    assert_logs(&cluster.members[1], words);
    assert_eq!(LeaderView::of(cluster, &[0, 1]), before);
    run(async {
        let mut client = Client::connect(&cluster.members[0].endpoint()).await;
        client.put(b"key", b"value").await.expect("put failed");
    });
    impostor
}

#[test]
fn a_different_cluster_token_is_rejected() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_different_cluster_token_is_rejected") {
        return;
    }
    let (mut cluster, launch) = two_of_three();
    let folder = empty_folder();
    let impostor = launch
        .data_dir(folder.path().join("data"))
        .argument("--initial-cluster-token=another");
    let impostor = assert_refused(&mut cluster, impostor, &["cluster ID mismatch"]);
    assert_logs(
        &impostor,
        &["different bootstrap flags", "--initial-cluster-token"],
    );
    // Bitnami's start script waits for this text.
    assert_logs(&impostor, &[r#""error":"cluster ID mismatch""#]);
    drop(impostor);
    // The real member can still rejoin.
    cluster.restart(2);
    assert_eq!(LeaderView::of(&cluster, &[2]).0.len(), 1);
}

#[test]
fn a_new_token_replaces_a_cluster_member_by_member() {
    let _permit = scheduler::shared();
    let mut cluster = Plan::new(3).without_proxies().start();
    cluster.leader();
    let put = |endpoint: String| {
        run(async {
            let mut client = Client::connect(&endpoint).await;
            client.put(b"key", b"value").await.expect("put failed")
        })
    };
    assert_eq!(put(cluster.members[0].endpoint()), 2);
    let folder = empty_folder();
    // The third member keeps serving as the old cluster.
    for member in 0..2 {
        cluster.kill(member);
        let launch = cluster.members[member].launch();
        let launch = launch.data_dir(folder.path().join(member.to_string()));
        cluster.members[member] = launch.argument("--initial-cluster-token=another").spawn();
    }
    assert!(
        cluster.members[0].wait_until_ready(),
        "timed out: {}",
        cluster.printed()
    );
    // The new cluster starts empty, so its first write has revision 2 as well.
    assert_eq!(put(cluster.members[0].endpoint()), 2);
}

#[test]
fn the_data_directory_of_another_cluster() {
    let _permit = scheduler::shared();
    let test = "the_data_directory_of_another_cluster";
    if !only_for_reeve(test) {
        return;
    }
    let mut other = Launch::under_test().start();
    other.terminate();
    let (mut cluster, launch) = two_of_three();
    let impostor = launch.data_dir(other.data_dir());
    assert_refused(&mut cluster, impostor, &["cluster ID mismatch"]);
}

#[test]
fn a_copied_data_directory() {
    let _permit = scheduler::shared();
    let test = "a_copied_data_directory";
    if !only_for_reeve(test) {
        return;
    }
    let (mut cluster, launch) = two_of_three();
    cluster.kill(1);
    let folder = empty_folder();
    let copy = folder.path().join("data");
    copy_folder(cluster.members[1].data_dir(), &copy);
    cluster.restart(1);
    cluster.leader_other_than(Some(2));
    let before = LeaderView::of(&cluster, &[0, 1]);
    // The second member runs twice: at its own address and at the third member's.
    let duplicate = launch.data_dir(&copy).spawn();
    assert_logs(&duplicate, &["the same member runs twice"]);
    assert_logs(&cluster.members[0], &["the same member runs twice"]);
    assert_logs(&cluster.members[0], &["member ID mismatch"]);
    assert_logs(&duplicate, &["member ID mismatch"]);
    assert_eq!(LeaderView::of(&cluster, &[0, 1]), before);
}

fn copy_folder(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-r").arg(from).arg(to).status();
    assert!(status.is_ok_and(|status| status.success()));
    assert!(fs::read_dir(to).is_ok());
}

/// Hand-built handshakes, each with one wrong field.
#[test]
fn invalid_handshakes_are_rejected() {
    let _permit = scheduler::shared();
    if !only_for_reeve("invalid_handshakes_are_rejected") {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().stable_leader().start();
    // The second member must be connected to the first. Linearizable reads prove that only if one of the two is the leader.
    if cluster.leader() == 2 {
        cluster.make_leader(1);
    }
    cluster.await_caught_up();
    let (id, members) = identifiers(&cluster);
    let before = LeaderView::of(&cluster, &[0, 1, 2]);
    let valid_hello = hello(id, members[1], members[0]);
    let mut invalid_hellos = Vec::new();
    let mut other = valid_hello.clone();
    other.from.cluster ^= 1;
    invalid_hellos.push((other, "cluster ID mismatch"));
    let mut other = valid_hello.clone();
    other.to = members[2];
    invalid_hellos.push((other, "member ID mismatch"));
    let mut other = valid_hello.clone();
    other.from.member ^= 1;
    invalid_hellos.push((other.clone(), "is not in the cluster"));
    // An unknown ID with peer URLs is not mistaken for a recently added member, because the leader would know about that member.
    let url = vec!["http://127.0.0.1:1".to_string()];
    invalid_hellos.push((other.with_peer_urls(url), "is not in the cluster"));
    let mut other = valid_hello.clone();
    other.from.member = members[0];
    invalid_hellos.push((other, "the same member runs twice"));
    // The real member is already connected.
    invalid_hellos.push((valid_hello.clone(), "the same member runs twice"));
    let mut other = valid_hello;
    (other.protocol_oldest, other.protocol_newest) = (900, 901);
    invalid_hellos.push((other, "no common version of the peer protocol"));
    for (hello, text) in invalid_hellos {
        let port = cluster.members[0].peer_port();
        let (mut raw_peer, response) = RawPeer::handshake(port, &hello);
        let refusal: Refusal = response.expect_err(text);
        assert!(refusal.to_string().contains(text), "{refusal}");
        assert!(raw_peer.is_closed_within(super::LOG_TIMEOUT), "{text}");
        assert_logs(&cluster.members[0], &["rejected", text]);
    }
    assert_eq!(LeaderView::of(&cluster, &[0, 1, 2]), before);
}

/// As in etcd, a duplicate name or URL in `--initial-cluster` is a startup error.
#[test]
fn two_members_with_one_name_or_url() {
    let _permit = scheduler::shared();
    let test = "two_members_with_one_name_or_url";
    let launch = |launch: Launch, other: &str| {
        let advertised_url = "http://127.0.0.1:1";
        launch.membership(Membership {
            name: "m1".to_string(),
            peer_url: advertised_url.to_string(),
            initial_cluster: format!("m1={advertised_url},{other}"),
        })
    };
    for (other, text) in [
        ("m2=http://127.0.0.1:1", "duplicate url"),
        ("m1=http://127.0.0.1:2", "--initial-advertise-peer-urls"),
    ] {
        let exit = launch(Launch::under_test(), other).run_until_exit();
        assert!(exit.stderr.contains(text), "{}", exit.stderr);
        if let Some(oracle) = Oracle::find(test) {
            let expected = launch(Launch::program(oracle.etcd()), other).run_until_exit();
            assert_eq!(exit.code, expected.code, "{}", exit.stderr);
        }
    }
}

/// Removes a member through the first one, once the others have been connected long enough to pass the quorum check.
fn remove(cluster: &Cluster, id: u64) {
    wait::until_ok(super::LOG_TIMEOUT, || {
        let removed: Result<MemberRemoveResponse, _> = run(async {
            let mut client = Client::connect(&cluster.members[0].endpoint()).await;
            let request = MemberRemoveRequest { id };
            client.call(cluster_methods::MEMBER_REMOVE, &request).await
        });
        removed.inspect_err(|status| assert_eq!(status.message(), "etcdserver: unhealthy cluster"))
    });
}

#[test]
fn a_removed_member_that_returns() {
    let _permit = scheduler::shared();
    let test = "a_removed_member_that_returns";
    if !only_for_reeve(test) {
        return;
    }
    let (mut cluster, removed) = two_of_three_with_missing_id();
    remove(&cluster, removed);
    let before = LeaderView::of(&cluster, &[0, 1]);
    // The member was down during its removal, so it can learn of it only from its peers.
    cluster.respawn(2);
    let text = "permanently removed from the cluster";
    assert_logs(&cluster.members[2], &[text]);
    // The removed member exits after the first peer rejects it, possibly before it has dialed the second peer.
    let has_logged = |member: usize| {
        let lines = cluster.members[member].stderr.lines_so_far();
        lines.iter().any(|line| line.contains(text))
    };
    wait_until!(
        super::LOG_TIMEOUT,
        has_logged(0) || has_logged(1),
        "no peer logged the removal"
    );
    let exit = cluster.members[2].wait_for_exit();
    assert_eq!(exit.code, Some(0), "{}", exit.stderr);
    assert!(
        exit.stderr
            .contains("data-dir used by this member must be removed"),
        "{}",
        exit.stderr
    );
    assert_eq!(LeaderView::of(&cluster, &[0, 1]), before);
}
