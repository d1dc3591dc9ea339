//! A member that was down while all others were replaced. It knows none of the current members, so they have to contact it.

use std::time::{Duration, Instant};

use reeve_api::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, MemberRemoveRequest, MemberRemoveResponse, cluster_methods,
};

use crate::bad_input::identifiers;
use crate::members::{Cluster, Plan, await_applied, name};
use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::incompressible;
use reeve_testing::server::{Launch, Membership, Server};
use reeve_testing::{ports, run, scheduler};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// An adjustment to every member's launch.
type Change = fn(Launch) -> Launch;

/// Adds a member through the server `via`, and starts it. `members` holds the names and peer ports of the existing members, and
/// `endpoints` the client endpoints of those that are running.
fn join(
    via: &Server,
    endpoints: &[String],
    members: &[(String, u16)],
    name_and_port: &(String, u16),
    change: Change,
) -> Server {
    run(async {
        let mut client = Client::connect(&via.endpoint()).await;
        let request = MemberAddRequest {
            peer_ur_ls: vec![url(name_and_port.1)],
            is_learner: false,
        };
        let added: Result<MemberAddResponse, _> =
            client.call(cluster_methods::MEMBER_ADD, &request).await;
        added.expect("member add failed");
    });
    // The new member exits if it fetches the member list from a member that has not applied the change.
    await_applied(endpoints);
    let all = members.iter().chain([name_and_port]);
    let pairs: Vec<String> = all
        .map(|(name, port)| format!("{name}={}", url(*port)))
        .collect();
    let launch = Launch::under_test()
        .peer_port(name_and_port.1)
        .membership(Membership {
            name: name_and_port.0.clone(),
            peer_url: url(name_and_port.1),
            initial_cluster: pairs.join(","),
        })
        .argument("--initial-cluster-state=existing");
    let server = change(launch).spawn();
    assert!(
        server.wait_until_ready(),
        "timed out: {} did not become ready:\n{}",
        name_and_port.0,
        server.stderr.lines_so_far().concat()
    );
    server
}

fn remove(via: &Server, id: u64) {
    run(async {
        let mut client = Client::connect(&via.endpoint()).await;
        let request = MemberRemoveRequest { id };
        let removed: Result<MemberRemoveResponse, _> =
            client.call(cluster_methods::MEMBER_REMOVE, &request).await;
        removed.expect("member remove failed");
    });
}

/// Puts a key through the server `via`, retrying until it succeeds.
fn put(via: &Server, value: &str) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let result = run(async {
            let mut client = Client::connect(&via.endpoint()).await;
            let put = client.put(b"key", value.as_bytes());
            tokio::time::timeout(Duration::from_secs(10), put).await
        });
        match result {
            Ok(Ok(_)) => return,
            other => assert!(
                Instant::now() < deadline,
                "timed out: {other:?}\n{}",
                via.stderr.lines_so_far().concat()
            ),
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_member_that_was_away_while_all_others_were_replaced() {
    let _permit = scheduler::shared();
    let mut rejoined = rejoin_after_replacement(
        |launch| launch.argument("--strict-reconfig-check=false"),
        |_| {},
    );
    rejoined.assert_votes();
}

/// The other members also write more than their Raft logs retain, so the returning member needs a snapshot from peers that it does
/// not know.
#[test]
fn a_member_far_behind_while_all_others_were_replaced() {
    let _permit = scheduler::shared();
    let test = "a_member_far_behind_while_all_others_were_replaced";
    if !only_for_reeve(test) {
        return;
    }
    let short_log = |launch: Launch| {
        launch
            .small_checkpoints()
            .argument("--snapshot-catchup-entries=10")
            .argument("--strict-reconfig-check=false")
    };
    let mut rejoined = rejoin_after_replacement(short_log, |via| {
        run(async {
            let mut client = Client::connect(&via.endpoint()).await;
            for number in 0..400 {
                let key = format!("large {number}");
                let put = client.put(key.as_bytes(), &incompressible(16 << 10)).await;
                put.expect("write failed");
            }
        });
    });
    let installed = |line: &String| line.contains("installed a snapshot of entry");
    let log = &rejoined.cluster.members[2].stderr;
    assert!(
        log.wait(WAIT_TIMEOUT, |lines| lines.iter().any(installed)),
        "timed out"
    );
    rejoined.assert_votes();
}

/// A member that has rejoined its cluster after all other members were replaced.
struct Rejoined {
    /// The original cluster. Only its third member is still running.
    cluster: Cluster,
    new_members: Vec<Server>,
}

impl Rejoined {
    /// Asserts that the member completes the quorum when one of the others is killed.
    fn assert_votes(&mut self) {
        self.new_members[0].kill();
        put(&self.cluster.members[2], "it counts");
        put(&self.new_members[1], "for all");
    }
}

/// Stops the third member, replaces the other two, runs `meanwhile` against a replacement, and restarts the third member.
fn rejoin_after_replacement(change: Change, meanwhile: impl Fn(&Server)) -> Rejoined {
    let mut plan = Plan::new(3);
    plan.through_network = false;
    let mut members: Vec<(String, u16)> = plan
        .ports
        .iter()
        .enumerate()
        .map(|(member, (_, peer))| (name(member), *peer))
        .collect();
    let mut cluster = plan.start_with(|_, launch| change(launch));
    cluster.leader();
    let (_, ids) = identifiers(&cluster);
    // Kill it rather than pause it, because the kernel would buffer the messages for a paused process.
    cluster.kill(2);
    cluster.leader_other_than(Some(2));
    let mut new_members: Vec<Server> = Vec::new();
    for old in [0, 1] {
        let name_and_port = (name(3 + old), ports::free());
        let running = cluster.members[old..2].iter().chain(&new_members);
        let endpoints: Vec<String> = running.map(Server::endpoint).collect();
        let new_member = join(
            &cluster.members[1],
            &endpoints,
            &members,
            &name_and_port,
            change,
        );
        members.push(name_and_port);
        remove(&new_member, ids[old]);
        members.retain(|(known, _)| *known != name(old));
        new_members.push(new_member);
        cluster.kill(old);
    }
    put(&new_members[0], "while it was away");
    meanwhile(&new_members[0]);
    cluster.restart(2);
    put(&cluster.members[2], "it is back");
    let found = run(async {
        let mut client = Client::connect(&cluster.members[2].endpoint()).await;
        client.get(b"key").await.expect("read failed")
    });
    assert_eq!(found.kvs[0].value, "it is back");
    Rejoined {
        cluster,
        new_members,
    }
}
