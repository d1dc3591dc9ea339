//! Handshakes and member lists that name the wrong member. The simulator has the processes that use another member's address.

use reeve_peer::Refusal;

use crate::members::Plan;
use reeve_testing::programs::{Oracle, only_for_reeve};
use reeve_testing::scheduler;
use reeve_testing::server::{Launch, Membership};

use super::raw_peer::{RawPeer, hello};
use super::{LeaderView, assert_logs, identifiers};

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
