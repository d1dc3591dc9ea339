//! Stale peer traffic: messages from old terms, and replays of whole connections.

use std::sync::Arc;
use std::time::Duration;

use reeve_raft::{Body, LogPoint, Message, Report};

use crate::history::{Workload, assert_consistent};
use crate::members::Plan;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::{notice, scheduler};

use super::raw_peer::{RawPeer, hello};
use super::{LeaderView, identifiers};

const CLIENTS: usize = 6;

/// Messages that a leader or candidate of an old term might still send.
fn old_term_messages(from: u64, to: u64) -> Vec<Message> {
    let point = LogPoint { index: 1, term: 1 };
    let bodies = [
        Body::PreVote { last: point },
        Body::Vote {
            last: point,
            transfer: true,
        },
        Body::VoteResponse { granted: true },
        Body::Append {
            previous: point,
            entries: Arc::from([]),
            commit: 1,
        },
        Body::AppendResponse { index: 1 },
        Body::Heartbeat {
            round: 1,
            wants_report: false,
        },
        Body::HeartbeatResponse {
            round: 1,
            commit: 1,
            matched: 1,
            report: Report::NotRequested,
        },
        Body::Commit { point },
        Body::TimeoutNow,
        Body::NewerTerm,
    ];
    let message = |body| Message {
        from,
        to,
        term: 1,
        body,
    };
    bodies.into_iter().map(message).collect()
}

#[test]
fn messages_of_old_terms() {
    let _permit = scheduler::shared();
    let test = "messages_of_old_terms";
    if !only_for_reeve(test) {
        return;
    }
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).without_proxies().stable_leader().start();
    cluster.leader();
    let (id, members) = identifiers(&cluster);
    cluster.kill(2);
    cluster.leader_other_than(Some(2));
    std::thread::sleep(Duration::from_secs(3));
    let workload = Workload::start(cluster.endpoints(), CLIENTS, &mut random);
    assert!(workload.await_writes(20, super::LOG_TIMEOUT), "timed out");
    let before = LeaderView::of(&cluster, &[0, 1]);
    for _ in 0..20 {
        for to in [0, 1] {
            let port = cluster.members[to].peer_port();
            let (mut link, response) =
                RawPeer::handshake(port, &hello(id, members[2], members[to]));
            response.expect("the handshake was rejected");
            for message in old_term_messages(members[2], members[to]) {
                assert!(link.send_message(&message));
            }
        }
    }
    assert!(workload.await_writes(20, super::LOG_TIMEOUT), "timed out");
    assert_eq!(LeaderView::of(&cluster, &[0, 1]), before);
    cluster.restart(2);
    assert_consistent(test, &workload.finish(), &cluster);
}

/// Records the members' peer traffic and replays it to the original recipients, while all members are running.
#[test]
fn replayed_peer_connections() {
    let _permit = scheduler::shared();
    let test = "replayed_peer_connections";
    if !only_for_reeve(test) {
        return;
    }
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).start();
    let workload = Workload::start(cluster.endpoints(), CLIENTS, &mut random);
    assert!(workload.await_writes(50, super::LOG_TIMEOUT), "timed out");
    // A restarted member opens new connections, which are recorded from the handshake on.
    cluster.network().recorder().start();
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.leader_other_than(Some(leader));
    cluster.restart(leader);
    assert!(workload.await_writes(50, super::LOG_TIMEOUT), "timed out");
    let recorded = cluster.network().recorder().recorded();
    assert!(!recorded.is_empty(), "nothing was recorded");
    for (to, bytes) in &recorded {
        let mut link = RawPeer::connect(cluster.members[*to].peer_port());
        // The member may close the connection before it has read everything.
        link.send(bytes);
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(workload.await_writes(50, super::LOG_TIMEOUT), "timed out");
    cluster.assert_all_running();
    assert_consistent(test, &workload.finish(), &cluster);
    notice(&format!("{test}: {} connections replayed", recorded.len()));
}
