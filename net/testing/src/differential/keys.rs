//! Requests about keys and leases, and watches. Besides the answers, every event of a watch and every hash of the store must be the
//! same. Masked are only the cluster's and the members' identifiers, the Raft term, and the seconds that a lease has left.

use std::collections::VecDeque;
use std::path::PathBuf;

use reeve_api::etcdserverpb::WatchCreateRequest;

use crate::grpc::Client;
use crate::programs::{Oracle, under_test};
use crate::random::Random;
use crate::{notice, run, scheduler};

use super::Setup;
use super::call::{Answer, Call, Identity};
use super::generate::Generator;
use super::normalize;
use super::servers::Servers;
use super::tally::Tally;
use super::watches::{Shown, Tail, catch_up};

/// Of so many requests, one goes over the JSON gateway.
const AS_JSON: u64 = 8;

/// The errors that requests about keys and leases can have, but for those of the authorization.
const ERRORS: &[&str] = &[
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

/// One of the two sides with what is open on it.
struct Side {
    servers: Servers,
    /// A connection to each member, and what tells it from the others.
    members: Vec<(Client, Identity)>,
    tail: Tail,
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
        // The last one does not lead, unless it is alone.
        let (client, _) = members.last_mut().expect("a member");
        Side {
            tail: Tail::open(client).await,
            servers,
            members,
        }
    }

    async fn answer(&mut self, member: usize, call: &Call, as_json: bool) -> Answer {
        self.servers.turn_to(member);
        let (client, identity) = &mut self.members[member];
        let answer = match as_json {
            true => call.send_as_json(client, &mut self.servers).await,
            false => call.send(client).await,
        };
        normalize::answer(call, answer, identity)
    }

    async fn catch_up(&mut self, member: usize, create: &WatchCreateRequest, until: i64) -> Shown {
        self.servers.turn_to(member);
        catch_up(&mut self.members[member].0, create, until).await
    }

    /// The same servers after an end and a new start.
    async fn again(self, is_clean: bool) -> Side {
        Side::attach(self.servers.again(is_clean)).await
    }
}

/// Both sides and what has been sent to them.
struct Pair {
    etcd: Side,
    own: Side,
    /// Chooses whom to ask.
    random: Random,
    sent: u64,
    tally: Tally,
    last: VecDeque<String>,
}

impl Pair {
    async fn new(setup: &Setup, oracle: &Oracle, seed: u64) -> Pair {
        Pair {
            etcd: Side::new(setup, oracle.etcd()).await,
            own: Side::new(setup, under_test()).await,
            random: Random::new(seed),
            sent: 0,
            tally: Tally::new("differential::keys"),
            last: VecDeque::new(),
        }
    }

    fn any_member(&mut self) -> usize {
        self.random.below(self.own.members.len() as u64) as usize
    }

    /// Sends one request to both and counts it; the answer, which is the same.
    async fn send(&mut self, call: &Call) -> Answer {
        let answer = self.ask(call).await;
        let error = answer.as_ref().err().map(|(_, text)| text.as_str());
        self.tally.count(call.path(), error);
        answer
    }

    async fn ask(&mut self, call: &Call) -> Answer {
        self.sent += 1;
        let as_json = self.sent.is_multiple_of(AS_JSON);
        let way = if as_json { " as JSON" } else { "" };
        let member = self.any_member();
        let line = format!("  {} to member {member}{way}: {call:?}", self.sent);
        self.last.push_back(line);
        if self.last.len() > 12 {
            self.last.pop_front();
        }
        let (expected, actual) = tokio::join!(
            self.etcd.answer(member, call, as_json),
            self.own.answer(member, call, as_json)
        );
        assert!(
            expected == actual,
            "request {} is answered differently; the last requests were\n{}\netcd:       {expected:?}\nunder test: {actual:?}\n{}\n{}",
            self.sent,
            self.last.make_contiguous().join("\n"),
            self.etcd.servers.printed(),
            self.own.servers.printed(),
        );
        expected
    }

    /// Both tails have shown the same events up to `revision`.
    async fn drain(&mut self, revision: i64) {
        let (expected, actual) = tokio::join!(
            self.etcd.tail.drain(revision),
            self.own.tail.drain(revision)
        );
        for (expected, actual) in expected.iter().zip(&actual) {
            assert_eq!(expected, actual, "events up to revision {revision} differ");
        }
        assert_eq!(expected.len(), actual.len(), "events up to {revision}");
    }

    /// A watch that starts in the past shows the same.
    async fn watch(&mut self, generator: &mut Generator) {
        let create = generator.watch();
        let until = generator.revision;
        let member = self.any_member();
        let (expected, actual) = tokio::join!(
            self.etcd.catch_up(member, &create, until),
            self.own.catch_up(member, &create, until)
        );
        assert_eq!(expected, actual, "{create:?} until {until} differs");
    }

    /// Ends both sides and starts them again.
    async fn restart(self, is_clean: bool) -> Pair {
        Pair {
            etcd: self.etcd.again(is_clean).await,
            own: self.own.again(is_clean).await,
            ..self
        }
    }

    /// Reads everything at many revisions, with the hash of the store at each.
    async fn sweep(&mut self, generator: &mut Generator) {
        for call in generator.sweep() {
            let _same = self.ask(&call).await;
        }
    }
}

/// Runs the comparison, or skips it if etcd is not built.
pub fn test(setup: &Setup) {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("differential::keys") else {
        return;
    };
    let mut random = Random::announced("differential::keys");
    let seed = random.next();
    run(compare(setup, &oracle, seed, setup.requests));
}

async fn compare(setup: &Setup, oracle: &Oracle, seed: u64, requests: u64) {
    let mut generator = Generator::new(seed);
    let mut pair = Pair::new(setup, oracle, seed).await;
    let mut watches = 0;
    for number in 1..=requests {
        let call = generator.call();
        if matches!(call, Call::Compact(_)) {
            // A compaction takes from a slow watch the previous values that it would have shown.
            pair.drain(generator.revision).await;
        }
        let answer = pair.send(&call).await;
        generator.learn(&call, &answer);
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
            let is_clean = pair.random.chance(50);
            pair = pair.restart(is_clean).await;
            pair.sweep(&mut generator).await;
        }
    }
    notice(&format!(
        "differential::keys: {watches} watches from the past shown alike, revision {} reached",
        generator.revision
    ));
    pair.tally.finish(ERRORS);
}
