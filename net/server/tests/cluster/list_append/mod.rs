//! Transactions that read and append to several lists, under kills, pauses, partitions and membership changes.
//!
//! etcd has no append. A client reads its lists, and then writes them in a transaction that compares their mod revisions and reads
//! further lists.

mod checker;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use reeve_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse, kv_methods,
};
use reeve_api::mvccpb::KeyValue;
use reeve_testing::grpc::Client;
use reeve_testing::random::Random;
use reeve_testing::{notice, run, scheduler, tier, wait_until};
use tokio::time::{sleep, timeout};

use crate::members::{Cluster, Plan};
use crate::membership;
use crate::network::Rule;
use checker::{Lists, Transaction};

const CLIENTS: usize = 6;
/// The number of keys in use at a time. The window moves on after [`APPENDS_PER_KEY`] appends, so that lists stay short.
const KEYS: u64 = 6;
const APPENDS_PER_KEY: u64 = 50;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

struct Shared {
    started_at: Instant,
    endpoints: Mutex<Vec<String>>,
    next_element: AtomicU64,
    committed: AtomicU64,
    is_stopped: AtomicBool,
}

fn name(key: u64) -> Bytes {
    format!("list/{key}").into()
}

fn elements(pair: &KeyValue) -> Vec<u64> {
    pair.value
        .as_chunks()
        .0
        .iter()
        .map(|bytes| u64::from_be_bytes(*bytes))
        .collect()
}

fn operation(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

/// Sends `request` with reads of `keys` before its operations. Returns `None` without a response, and no pairs if a compare failed.
async fn send(
    client: &mut Client,
    keys: &[u64],
    mut request: TxnRequest,
) -> Option<BTreeMap<u64, KeyValue>> {
    let read = |key: &u64| {
        operation(Request::RequestRange(RangeRequest {
            key: name(*key),
            ..RangeRequest::default()
        }))
    };
    request.success.splice(..0, keys.iter().map(read));
    let response: TxnResponse = client.call(kv_methods::TXN, &request).await.ok()?;
    let pairs = response
        .responses
        .into_iter()
        .filter_map(|one| match one.response {
            Some(Response::ResponseRange(range)) => {
                Some(range.kvs.into_iter().next().unwrap_or_default())
            }
            _ => None,
        });
    Some(keys.iter().copied().zip(pairs).collect())
}

fn lists(pairs: &BTreeMap<u64, KeyValue>) -> Lists {
    pairs
        .iter()
        .map(|(key, pair)| (*key, elements(pair)))
        .collect()
}

impl Shared {
    fn first_key(&self) -> u64 {
        self.committed.load(Ordering::Relaxed) / APPENDS_PER_KEY
    }

    /// Runs a read and an append. Returns `None` if the member did not respond.
    async fn transact(
        &self,
        client: &mut Client,
        random: &mut Random,
        history: &mut Vec<Transaction>,
    ) -> Option<()> {
        let mut keys = |count| -> Vec<u64> {
            (0..count)
                .map(|_| self.first_key() + random.below(KEYS))
                .collect()
        };
        let (written, read) = (keys(2), keys(2));
        let invoked = self.started_at.elapsed();
        let before = timeout(
            REQUEST_TIMEOUT,
            send(client, &written, TxnRequest::default()),
        )
        .await
        .ok()??;
        let completed = Some(self.started_at.elapsed());
        history.push(Transaction {
            invoked,
            completed,
            reads: lists(&before),
            ..Transaction::default()
        });

        let (mut request, mut append) = (TxnRequest::default(), Transaction::default());
        for (key, pair) in before {
            let element = self.next_element.fetch_add(1, Ordering::Relaxed);
            append.appends.insert(key, element);
            request.compare.push(Compare {
                key: name(key),
                target: CompareTarget::Mod.into(),
                target_union: Some(TargetUnion::ModRevision(pair.mod_revision)),
                ..Compare::default()
            });
            request
                .success
                .push(operation(Request::RequestPut(PutRequest {
                    key: name(key),
                    value: [&pair.value[..], &element.to_be_bytes()].concat().into(),
                    ..PutRequest::default()
                })));
        }
        append.invoked = self.started_at.elapsed();
        let Ok(Some(pairs)) = timeout(REQUEST_TIMEOUT, send(client, &read, request)).await else {
            history.push(append);
            return None;
        };
        if !pairs.is_empty() {
            (append.completed, append.reads) = (Some(self.started_at.elapsed()), lists(&pairs));
            history.push(append);
            self.committed.fetch_add(1, Ordering::Relaxed);
        }
        Some(())
    }

    async fn run_client(&self, mut random: Random) -> Vec<Transaction> {
        let mut history = Vec::new();
        while !self.is_stopped.load(Ordering::Relaxed) {
            let endpoint = random
                .pick(&self.endpoints.lock().expect("poisoned"))
                .clone();
            if let Ok(mut client) = Client::try_connect(&endpoint, REQUEST_TIMEOUT).await {
                while self
                    .transact(&mut client, &mut random, &mut history)
                    .await
                    .is_some()
                    && random.chance(95, 100)
                {
                    sleep(Duration::from_millis(random.below(20))).await;
                }
            }
            sleep(Duration::from_millis(10)).await;
        }
        history
    }

    fn await_appends(&self, cluster: &mut Cluster) {
        let committed = || self.committed.load(Ordering::Relaxed);
        let target = committed() + 30;
        wait_until!(
            Duration::from_secs(60),
            committed() >= target,
            "no appends\n{}",
            cluster.printed()
        );
    }
}

/// Injects each fault once, into the leader or a follower.
fn inject_faults(cluster: &mut Cluster, shared: &Shared, random: &mut Random) {
    let mut victim =
        |cluster: &mut Cluster| (cluster.leader() + usize::from(random.chance(30, 100))) % 3;
    let member = victim(cluster);
    cluster.kill(member);
    shared.await_appends(cluster);
    cluster.restart(member);

    let member = victim(cluster);
    cluster.pause(member);
    shared.await_appends(cluster);
    cluster.resume(member);
    shared.await_appends(cluster);

    let member = victim(cluster);
    cluster.network().isolate(member, Rule::Held);
    shared.await_appends(cluster);
    cluster.network().heal();
    shared.await_appends(cluster);
}

/// Adds a learner, promotes it, makes it the leader and removes it.
fn change_membership(cluster: &mut Cluster, shared: &Shared) {
    let (launch, endpoint) = (
        membership::new_member(cluster, 3),
        cluster.members[0].endpoint(),
    );
    let added = membership::add(&endpoint, launch.peer_listen_port(), true);
    let member = cluster.start_member(launch);
    *shared.endpoints.lock().expect("poisoned") = cluster.endpoints();
    membership::promote(&endpoint, added.id);
    cluster.make_leader(member);
    shared.await_appends(cluster);
    cluster.make_leader(0);
    membership::remove(&endpoint, added.id);
    shared.await_appends(cluster);
    cluster.members.truncate(3);
}

/// Runs the clients during `faults`, and checks their history.
fn check_under(
    test: &str,
    mut cluster: Cluster,
    faults: impl FnOnce(&mut Cluster, &Shared, &mut Random),
) {
    let mut random = Random::with_logged_seed(test);
    let shared = Arc::new(Shared {
        started_at: Instant::now(),
        endpoints: Mutex::new(cluster.endpoints()),
        next_element: AtomicU64::new(1),
        committed: AtomicU64::new(0),
        is_stopped: AtomicBool::new(false),
    });
    let start = |_| {
        let (shared, random) = (Arc::clone(&shared), Random::new(random.next()));
        thread::spawn(move || run(shared.run_client(random)))
    };
    let clients: Vec<_> = (0..CLIENTS).map(start).collect();
    let stop = StopOnDrop(&shared.is_stopped);
    shared.await_appends(&mut cluster);
    faults(&mut cluster, &shared, &mut random);
    drop(stop);
    let history: Vec<Transaction> = clients
        .into_iter()
        .flat_map(|client| client.join().expect("a client panicked"))
        .collect();
    cluster.await_caught_up();
    let last = run(async {
        let all = RangeRequest {
            key: "list/".into(),
            range_end: "list0".into(),
            ..RangeRequest::default()
        };
        let mut client = Client::connect(&cluster.members[0].endpoint()).await;
        let response =
            client.call::<reeve_api::etcdserverpb::RangeResponse>(kv_methods::RANGE, &all);
        response.await.expect("the final read failed").kvs
    });
    let key_of = |pair: &KeyValue| {
        String::from_utf8_lossy(&pair.key["list/".len()..])
            .parse()
            .expect("an unknown key")
    };
    let last: Lists = last
        .iter()
        .map(|pair| (key_of(pair), elements(pair)))
        .collect();
    checker::check(&history, &last).unwrap_or_else(|reason| panic!("{test}: {reason}"));
    let unknown = history.iter().filter(|one| one.completed.is_none()).count();
    notice(&format!(
        "{test}: {} transactions, {unknown} of them with an unknown outcome",
        history.len()
    ));
}

/// Stops the clients of a test that has failed, too.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn appends_are_strictly_serializable_under_faults() {
    let test = "appends_are_strictly_serializable_under_faults";
    let _permit = scheduler::shared();
    check_under(test, Plan::new(3).start(), |cluster, shared, random| {
        for _ in 0..tier::size(1, 1, 2) {
            inject_faults(cluster, shared, random);
        }
    });
}

#[test]
fn appends_are_strictly_serializable_under_membership_changes() {
    let test = "appends_are_strictly_serializable_under_membership_changes";
    let _permit = scheduler::shared();
    check_under(
        test,
        Plan::new(3).without_proxies().start(),
        |cluster, shared, _| {
            change_membership(cluster, shared);
        },
    );
}
