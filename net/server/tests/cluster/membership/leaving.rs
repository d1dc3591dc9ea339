//! Members that leave: a leader that is shut down, and members that are removed.

use std::pin::pin;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use reeve_api::etcdserverpb::maintenance_methods;
use rustix::process::Signal;

use super::{CHANGE_TIMEOUT, id_of, list, remove};
use crate::faults::{assert_writes, start_workload};
use crate::history::{assert_consistent, longest_outage};
use crate::members::{Plan, name, statuses};
use crate::network::Rule;
use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::{notice, run, scheduler, wait_until};

#[test]
fn a_stopping_leader_transfers_leadership() {
    let test = "a_stopping_leader_transfers_leadership";
    let _permit = scheduler::shared();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).stable_leader().without_proxies().start();
    let workload = start_workload(&cluster, &mut random);
    for stop in 1..=3 {
        workload.next_round();
        let leader = cluster.leader();
        let status = cluster.members[leader].stop_with_signal(Signal::TERM);
        let printed = cluster.members[leader].stderr.finished();
        for line in [
            "leadership transfer starting",
            "leadership transfer finished",
        ] {
            assert!(printed.contains(line), "stop {stop}: no {line}: {printed}");
        }
        notice(&format!("{test}: {} exited: {status}", name(leader)));
        assert_writes(&workload, &mut cluster, &format!("stop {stop}"));
        cluster.restart(leader);
    }
    let history = workload.finish();
    assert_consistent(test, &history, &cluster);
    notice(&format!(
        "{test}: longest write outage {} ms",
        longest_outage(&history).as_millis()
    ));
}

/// Without a quorum, requests cannot complete, and shutdown waits for them.
#[test]
fn shutdown_without_a_quorum_logs_that_it_waits_for_requests() {
    let test = "shutdown_without_a_quorum_logs_that_it_waits_for_requests";
    let _permit = scheduler::shared();
    if !only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    cluster.kill(0);
    cluster.kill(1);
    let stopped = &mut cluster.members[2];
    run(async {
        let mut client = Client::connect(&stopped.endpoint()).await;
        let mut same_connection = client.clone();
        let mut put = pin!(client.put(b"key", b"value"));
        let early_result = tokio::time::timeout(Duration::from_millis(300), &mut put).await;
        assert!(early_result.is_err(), "{early_result:?}");
        // A response to a later request shows that the member has received the put.
        let status = same_connection.call_raw(maintenance_methods::STATUS, Bytes::new());
        status.await.expect("status failed");
        stopped.terminate();
    });
    let printed = stopped.stderr.finished();
    let expected_message = "waiting for in-flight requests before shutting down";
    assert!(printed.contains(expected_message), "{printed}");
}

/// A member that is asked to remove itself responds before it exits, whether or not it is the leader.
#[test]
fn members_can_remove_themselves() {
    let _permit = scheduler::shared();
    let mut cluster = Plan::new(4).without_proxies().start();
    for is_leader in [false, true, false] {
        let member = if is_leader {
            cluster.leader()
        } else {
            cluster.follower()
        };
        let endpoint = cluster.members[member].endpoint();
        let id = id_of(&list(&endpoint), cluster.members[member].name());
        remove(&endpoint, id);
        let exit = cluster.members.remove(member).wait_for_exit();
        assert_eq!(exit.code, Some(0), "{}", exit.stderr);
        let remaining_endpoint = cluster.members[0].endpoint();
        assert_eq!(list(&remaining_endpoint).len(), cluster.members.len());
    }
}

/// When a member learns after a delay that it was removed, it fails the requests that are waiting for a leader, so that their
/// clients can try another member.
#[test]
fn pending_requests_fail_when_their_member_is_removed() {
    let test = "pending_requests_fail_when_their_member_is_removed";
    let _permit = scheduler::shared();
    if !only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).start();
    let member = cluster.follower();
    let endpoint = cluster.members[member].endpoint();
    let other_endpoint = cluster.endpoints()[(member + 1) % 3].clone();
    let id = id_of(&list(&other_endpoint), cluster.members[member].name());
    cluster.network().isolate(member, Rule::Held);
    remove(&other_endpoint, id);
    let knows_a_leader = || {
        let status = run(statuses(std::slice::from_ref(&endpoint))).remove(0);
        status.is_none_or(|status| status.leader != 0)
    };
    wait_until!(
        CHANGE_TIMEOUT,
        !knows_a_leader(),
        "the member still has a leader"
    );
    let (connected_sender, connected) = mpsc::channel();
    let waiting = thread::spawn(move || {
        run(async {
            let mut client = Client::connect(&endpoint).await;
            connected_sender.send(()).expect("the channel is closed");
            client.put(b"key", b"value").await
        })
    });
    connected.recv().expect("the client did not connect");
    thread::sleep(Duration::from_millis(500));
    cluster.network().heal();
    let result = waiting.join().expect("the thread panicked");
    let error = result.expect_err("must fail without a leader");
    assert_eq!(error.message(), "etcdserver: server stopped");
    let exit = cluster.members.remove(member).wait_for_exit();
    assert_eq!(exit.code, Some(0), "{}", exit.stderr);
}
