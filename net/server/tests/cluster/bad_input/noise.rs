//! Invalid peer traffic: garbage, oversized frames and idle connections.

use std::collections::VecDeque;
use std::io::Write as _;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use reeve_peer::{FrameKind, MAGIC, Output};

use crate::history::{Workload, assert_consistent};
use crate::members::{Cluster, Plan};
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::{notice, process, scheduler, tier};

use super::raw_peer::{RawPeer, hello};
use super::{LeaderView, assert_logs, identifiers};

/// The allowed growth of a member's memory.
const MAX_MEMORY_GROWTH: u64 = 96 << 20;
const CLIENTS: usize = 6;
/// The number of idle connections held open to two members.
const IDLE_CONNECTIONS: usize = 3000;

/// Runs `noise` against a cluster under load, and checks that clients are not affected.
fn assert_clients_unaffected_by(test: &str, noise: impl FnOnce(&mut Cluster, &mut Random)) {
    let _permit = scheduler::shared();
    if !only_for_reeve(test) {
        return;
    }
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).without_proxies().stable_leader().start();
    cluster.leader();
    let workload = Workload::start(cluster.endpoints(), CLIENTS, &mut random);
    assert!(workload.await_writes(20, super::LOG_TIMEOUT), "timed out");
    let before = LeaderView::of(&cluster, &[0, 1, 2]);
    let memory = |cluster: &Cluster| -> Vec<u64> {
        let pids = cluster.members.iter().map(|member| member.pid());
        pids.map(process::resident_bytes).collect()
    };
    let memory_before = memory(&cluster);
    noise(&mut cluster, &mut random);
    assert!(workload.await_writes(20, super::LOG_TIMEOUT), "timed out");
    cluster.assert_all_running();
    assert_eq!(LeaderView::of(&cluster, &[0, 1, 2]), before);
    for (before, after) in memory_before.iter().zip(memory(&cluster)) {
        assert!(
            after < before + MAX_MEMORY_GROWTH,
            "{before} bytes before, {after} after"
        );
    }
    assert_consistent(test, &workload.finish(), &cluster);
}

#[test]
fn garbage_at_the_peer_port() {
    assert_clients_unaffected_by("garbage_at_the_peer_port", |cluster, random| {
        let (id, members) = identifiers(cluster);
        let mut handshake_bytes = Output::default();
        hello(id, members[1], members[0]).push(&mut handshake_bytes);
        let handshake_bytes = handshake_bytes.to_vec();
        let rounds = tier::size(200, 200, 1000);
        for round in 0..rounds {
            let member = &cluster.members[(round % 3) as usize];
            let mut raw_peer = RawPeer::connect(member.peer_port());
            let bytes = match random.below(4) {
                0 => random.bytes(1 + (round as usize * 37) % 4000),
                1 => [MAGIC.as_slice(), &random.bytes(200)].concat(),
                // A handshake with one bit flipped.
                2 => {
                    let mut bytes = handshake_bytes.clone();
                    let offset = random.below(bytes.len() as u64) as usize;
                    bytes[offset] ^= 1 << random.below(8);
                    bytes
                }
                // A truncated handshake.
                _ => {
                    handshake_bytes[..random.below(handshake_bytes.len() as u64) as usize].to_vec()
                }
            };
            raw_peer.send(&bytes);
        }
        assert_logs(&cluster.members[0], &["rejected", "invalid handshake"]);
    });
}

#[test]
fn idle_peer_connections() {
    assert_clients_unaffected_by("idle_peer_connections", |cluster, _| {
        process::raise_open_file_limit();
        let silent: Vec<RawPeer> = (0..900)
            .map(|number| RawPeer::connect(cluster.members[number % 3].peer_port()))
            .collect();
        std::thread::sleep(Duration::from_millis(500));
        drop(silent);
    });
}

/// Opens more connections than a member serves concurrently. Each connection sends one element of `payloads`. A restarting member
/// must still reach the others.
fn assert_member_connects_during_flood(test: &str, payloads: &'static [&'static [u8]]) {
    let _permit = scheduler::exclusive();
    if !only_for_reeve(test) {
        return;
    }
    process::raise_open_file_limit();
    let mut cluster = Plan::new(3).without_proxies().stable_leader().start();
    cluster.leader();
    cluster.kill(2);
    cluster.leader_other_than(Some(2));
    let before = LeaderView::of(&cluster, &[0, 1]);
    let ports = [0, 1].map(|member: usize| cluster.members[member].peer_port());
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let (complete, all_connected) = mpsc::channel();
    let flood = std::thread::spawn(move || {
        let mut flood = VecDeque::new();
        let mut number = 0;
        // Also stop if the test thread panics, which drops `stop` without setting it.
        while !stopped.load(Ordering::Relaxed) && Arc::strong_count(&stopped) > 1 {
            let Ok(mut one) = TcpStream::connect(("127.0.0.1", ports[number % 2])) else {
                continue;
            };
            let _ = one.write_all(payloads[number / 2 % payloads.len()]);
            flood.push_back(one);
            if flood.len() == IDLE_CONNECTIONS {
                let _ = complete.send(());
            }
            if flood.len() > IDLE_CONNECTIONS {
                flood.pop_front();
                // Closed connections are replaced continuously.
                std::thread::sleep(Duration::from_millis(1));
            }
            number += 1;
        }
    });
    let _ = all_connected.recv_timeout(Duration::from_secs(3));
    std::thread::sleep(Duration::from_secs(1));
    // The member becomes ready only when it is connected in both directions.
    cluster.restart(2);
    assert_eq!(LeaderView::of(&cluster, &[0, 1]), before);
    assert_eq!(LeaderView::of(&cluster, &[2]).0[0], before.0[0]);
    stop.store(true, Ordering::Relaxed);
    flood.join().expect("the thread panicked");
}

#[test]
fn idle_connections_do_not_lock_out_a_member() {
    let payloads: &[&[u8]] = &[b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n", b""];
    assert_member_connects_during_flood("idle_connections_do_not_lock_out_a_member", payloads);
}

/// A connection that sends only the start of a handshake does not count as a member.
#[test]
fn partial_handshakes_do_not_lock_out_a_member() {
    let payloads: &[&[u8]] = &[MAGIC];
    assert_member_connects_during_flood("partial_handshakes_do_not_lock_out_a_member", payloads);
}

type Misbehaviour = Box<dyn Fn(&mut RawPeer, &mut Random)>;

/// Completes a handshake as the third member, which is down, and then violates the protocol.
#[test]
fn protocol_violations_close_the_peer_connection() {
    let test = "protocol_violations_close_the_peer_connection";
    let _permit = scheduler::shared();
    if !only_for_reeve(test) {
        return;
    }
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).without_proxies().stable_leader().start();
    cluster.leader();
    let (id, members) = identifiers(&cluster);
    cluster.kill(2);
    cluster.leader_other_than(Some(2));
    // Wait until the other members have noticed that the killed member is disconnected.
    std::thread::sleep(Duration::from_secs(3));
    let before = LeaderView::of(&cluster, &[0, 1]);
    let huge = [&[0xff; 4][..], &[1, 4, 0, 0], &[0; 8]].concat();
    let unknown_frame = [&[4, 0, 0, 0][..], &[200, 4, 0, 0], &[0; 8]].concat();
    let cases: Vec<(&str, Misbehaviour)> = vec![
        (
            "frame of 4294967295 bytes",
            Box::new(move |link, _| {
                link.send(&huge);
            }),
        ),
        (
            "frame of version 200",
            Box::new(move |link, _| {
                link.send(&unknown_frame);
            }),
        ),
        (
            "wrong checksum",
            Box::new(|link, _| {
                link.send(&[[4, 0, 0, 0].as_slice(), &[1, 4, 0, 0], &[7; 12]].concat());
            }),
        ),
        (
            "",
            Box::new(|link, random| {
                link.send_frame(FrameKind::Message, &random.bytes(400));
            }),
        ),
    ];
    for (text, misbehave) in cases {
        let (mut link, response) = RawPeer::handshake(
            cluster.members[0].peer_port(),
            &hello(id, members[2], members[0]),
        );
        response.expect("the handshake was rejected");
        misbehave(&mut link, &mut random);
        assert!(link.is_closed_within(super::LOG_TIMEOUT), "{text}");
        assert_logs(
            &cluster.members[0],
            &["closed an inbound peer connection", text],
        );
    }
    assert_eq!(LeaderView::of(&cluster, &[0, 1]), before);
    cluster.restart(2);
    assert_eq!(LeaderView::of(&cluster, &[0, 1, 2]).0[0], before.0[0]);
    notice(&format!(
        "{test}: every connection was closed, and the reason was logged"
    ));
}
