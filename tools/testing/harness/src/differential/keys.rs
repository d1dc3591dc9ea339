//! Compares key-value requests, lease requests and watches. Every response, watch event and HashKV must be equal. Only cluster and
//! member IDs, the Raft term and remaining lease TTLs are masked.

use std::collections::VecDeque;
use std::path::PathBuf;

use reeve_api::etcdserverpb::WatchCreateRequest;

use crate::grpc::Client;
use crate::programs::{Oracle, under_test};
use crate::random::Random;
use crate::{notice, run, scheduler};

use super::Setup;
use super::call::{Call, Identity, Outcome};
use super::generate::Generator;
use super::normalize;
use super::servers::Servers;
use super::tally::Tally;
use super::watches::{LiveWatch, WatchResult, catch_up};

/// One in this many requests goes over the JSON gateway.
const JSON_ONE_IN: u64 = 8;

/// The errors that key-value and lease requests can return, except authorization errors.
const EXPECTED_ERRORS: &[&str] = &[
    "key is not provided",
    "key not found",
    "value is provided",
    "lease is provided",
    "too many operations in txn request",
    "duplicate key given in txn request",
    "invalid sort option",
    "requested lease not found",
    "lease already exists",
    "too large lease TTL",
    "mvcc: required revision has been compacted",
    "mvcc: required revision is a future revision",
];

/// One of the two clusters being compared (etcd or the server under test), with its open connections.
struct Side {
    servers: Servers,
    /// A connection to each member, and that member's IDs.
    members: Vec<(Client, Identity)>,
    live_watch: LiveWatch,
}

impl Side {
    async fn new(setup: &Setup, program: PathBuf) -> Side {
        Side::attach(Servers::start(setup, program, &[])).await
    }

    /// Connects to all members, and watches everything from now on.
    async fn attach(mut servers: Servers) -> Side {
        let mut members = Vec::new();
        for endpoint in servers.endpoints() {
            let mut client = Client::connect(&endpoint).await;
            let identity = Identity::of(&mut client).await;
            members.push((client, identity));
        }
        // Watch through the last member, which is a follower unless it is the only member.
        let (client, _) = members.last_mut().expect("no members");
        Side {
            live_watch: LiveWatch::open(client).await,
            servers,
            members,
        }
    }

    async fn response(&mut self, member: usize, call: &Call, as_json: bool) -> Outcome {
        self.servers.select(member);
        let (client, identity) = &mut self.members[member];
        let response = if as_json {
            call.send_as_json(client, &mut self.servers).await
        } else {
            call.send(client).await
        };
        normalize::outcome(call, response, identity)
    }

    async fn catch_up(
        &mut self,
        member: usize,
        create: &WatchCreateRequest,
        until: i64,
    ) -> WatchResult {
        self.servers.select(member);
        catch_up(&mut self.members[member].0, create, until).await
    }

    /// Restarts the servers and reconnects.
    async fn restart(self, is_clean: bool) -> Side {
        Side::attach(self.servers.restart(is_clean)).await
    }
}

/// The two clusters being compared, and a record of recent requests.
struct ClusterPair {
    etcd: Side,
    reeve: Side,
    /// Chooses the member for each request.
    random: Random,
    sent: u64,
    tally: Tally,
    last: VecDeque<String>,
}

impl ClusterPair {
    async fn new(setup: &Setup, oracle: &Oracle, seed: u64) -> ClusterPair {
        ClusterPair {
            etcd: Side::new(setup, oracle.etcd()).await,
            reeve: Side::new(setup, under_test()).await,
            random: Random::new(seed),
            sent: 0,
            tally: Tally::new("differential::keys"),
            last: VecDeque::new(),
        }
    }

    fn any_member(&mut self) -> usize {
        self.random.below(self.reeve.members.len() as u64) as usize
    }

    /// Sends a request to both clusters, counts it, asserts that the responses are equal, and returns the response.
    async fn send(&mut self, call: &Call) -> Outcome {
        let response = self.request(call).await;
        let error = response.as_ref().err().map(|(_, text)| text.as_str());
        self.tally.count(call.path(), error);
        response
    }

    async fn request(&mut self, call: &Call) -> Outcome {
        self.sent += 1;
        let as_json = self.sent.is_multiple_of(JSON_ONE_IN);
        let encoding = if as_json { " as JSON" } else { "" };
        let member = self.any_member();
        let line = format!("  {} to member {member}{encoding}: {call:?}", self.sent);
        self.last.push_back(line);
        if self.last.len() > 12 {
            self.last.pop_front();
        }
        let (expected, actual) = tokio::join!(
            self.etcd.response(member, call, as_json),
            self.reeve.response(member, call, as_json)
        );
        super::assert_not_timed_out([&expected, &actual]);
        assert!(
            expected == actual,
            "request {} got different responses; the last requests were\n{}\netcd:       {expected:?}\nunder test: {actual:?}\n{}\n{}",
            self.sent,
            self.last.make_contiguous().join("\n"),
            self.etcd.servers.printed(),
            self.reeve.servers.printed(),
        );
        expected
    }

    /// Asserts that both live watches deliver the same events up to `revision`.
    async fn drain(&mut self, revision: i64) {
        let (expected, actual) = tokio::join!(
            self.etcd.live_watch.drain(revision),
            self.reeve.live_watch.drain(revision)
        );
        for (expected, actual) in expected.iter().zip(&actual) {
            assert_eq!(expected, actual, "events up to revision {revision} differ");
        }
        assert_eq!(expected.len(), actual.len(), "events up to {revision}");
    }

    /// Asserts that a watch from a past revision delivers the same events in both clusters.
    async fn watch(&mut self, generator: &mut Generator) {
        let create = generator.watch();
        let until = generator.revision;
        let member = self.any_member();
        let (expected, actual) = tokio::join!(
            self.etcd.catch_up(member, &create, until),
            self.reeve.catch_up(member, &create, until)
        );
        assert_eq!(expected, actual, "{create:?} until {until} differs");
    }

    /// Restarts both clusters.
    async fn restart(self, is_clean: bool) -> ClusterPair {
        ClusterPair {
            etcd: self.etcd.restart(is_clean).await,
            reeve: self.reeve.restart(is_clean).await,
            ..self
        }
    }

    /// Compares all keys and the hash at many revisions.
    async fn sweep(&mut self, generator: &mut Generator) {
        for call in generator.sweep() {
            let _same = self.request(&call).await;
        }
    }
}

/// Runs the comparison, or skips it if etcd is not built.
pub fn test(setup: &Setup) {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("differential::keys") else {
        return;
    };
    let mut random = Random::with_logged_seed("differential::keys");
    let seed = random.next();
    run(compare(setup, &oracle, seed, setup.requests));
}

async fn compare(setup: &Setup, oracle: &Oracle, seed: u64, requests: u64) {
    let mut generator = Generator::new(seed);
    let mut pair = ClusterPair::new(setup, oracle, seed).await;
    let mut watches = 0;
    for number in 1..=requests {
        let call = generator.call();
        if matches!(call, Call::Compact(_)) {
            // Drain the watches first: a compaction would remove previous values that a lagging watch has yet to deliver.
            pair.drain(generator.revision).await;
        }
        let response = pair.send(&call).await;
        generator.learn(&call, &response);
        if number % 200 == 0 {
            pair.drain(generator.revision).await;
        }
        if number % 100 == 0 {
            pair.watch(&mut generator).await;
            watches += 1;
        }
        if number % (requests / setup.restarts).max(1) == 0 {
            pair.drain(generator.revision).await;
            pair.sweep(&mut generator).await;
            let is_clean = pair.random.chance(50, 100);
            pair = pair.restart(is_clean).await;
            pair.sweep(&mut generator).await;
        }
    }
    notice(&format!(
        "differential::keys: {watches} historical watches matched, revision {} reached",
        generator.revision
    ));
    pair.tally.finish(EXPECTED_ERRORS);
}
