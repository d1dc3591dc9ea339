//! The clients that generate a history.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use reeve_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, RangeRequest, RequestOp,
    ResponseHeader, TxnRequest, TxnResponse, kv_methods,
};
use reeve_api::mvccpb::KeyValue;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::{Call, Found, KEY_PREFIX, Operation, Outcome};
use reeve_testing::grpc::Client;
use reeve_testing::random::Random;

/// How long a client waits for a response before it switches to another member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The longest pause between two operations of a client, in milliseconds.
const MAX_PAUSE_MS: u64 = 30;
/// The number of keys in use at a time. Each round uses new keys. This limits the number of unknown outcomes per key, on which the
/// checker's run time depends.
const KEYS: u64 = 4;
/// After this many operations, a client returns to its original member.
const RETURN_AFTER: u64 = 100;

/// Clients that run until they are stopped.
pub struct Workload {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
    runtime: tokio::runtime::Runtime,
}

struct Shared {
    endpoints: Vec<String>,
    started_at: Instant,
    stopped: AtomicBool,
    round: AtomicU64,
    values: AtomicU64,
    acknowledged: AtomicU64,
    history: Mutex<Vec<Operation>>,
}

impl Workload {
    /// Starts the clients, spread over all members.
    pub fn start(endpoints: Vec<String>, clients: usize, random: &mut Random) -> Workload {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("failed to start tokio");
        let shared = Arc::new(Shared {
            endpoints,
            started_at: Instant::now(),
            stopped: AtomicBool::new(false),
            round: AtomicU64::new(0),
            values: AtomicU64::new(0),
            acknowledged: AtomicU64::new(0),
            history: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for number in 0..clients {
            let worker = Worker {
                number,
                member: number % shared.endpoints.len(),
                client: None,
                random: Random::new(random.next()),
                shared: Arc::clone(&shared),
            };
            tasks.spawn_on(worker.run(), runtime.handle());
        }
        Workload {
            shared,
            clients: tasks,
            runtime,
        }
    }

    /// Switches the clients to new keys.
    pub fn next_round(&self) {
        self.shared.round.fetch_add(1, Ordering::Relaxed);
    }

    /// How many writes have been acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until `more` additional writes are acknowledged. Returns `false` on timeout.
    pub fn await_writes(&self, more: u64, max_wait: Duration) -> bool {
        let target_count = self.acknowledged() + more;
        let deadline = Instant::now() + max_wait;
        while self.acknowledged() < target_count {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        true
    }

    /// Stops the clients after their current operations, and returns the history.
    pub fn finish(self) -> Vec<Operation> {
        self.shared.stopped.store(true, Ordering::Relaxed);
        self.runtime.block_on(self.clients.join_all());
        let history = self.shared.history.lock();
        std::mem::take(&mut *history.unwrap_or_else(PoisonError::into_inner))
    }
}

/// One client.
struct Worker {
    number: usize,
    /// The member that this client currently uses.
    member: usize,
    client: Option<Client>,
    random: Random,
    shared: Arc<Shared>,
}

impl Worker {
    async fn run(mut self) {
        let mut operations = 0;
        while !self.shared.stopped.load(Ordering::Relaxed) {
            let Some(client) = self.connected().await else {
                self.switch_to_another();
                sleep(RETRY_DELAY).await;
                continue;
            };
            if !self.operate(client).await {
                self.switch_to_another();
                sleep(RETRY_DELAY).await;
            }
            operations += 1;
            if operations % RETURN_AFTER == 0 {
                self.switch_to(self.number % self.shared.endpoints.len());
            }
            sleep(Duration::from_millis(self.random.below(MAX_PAUSE_MS))).await;
        }
    }

    fn switch_to(&mut self, member: usize) {
        if self.member != member {
            self.member = member;
            self.client = None;
        }
    }

    fn switch_to_another(&mut self) {
        self.client = None;
        self.member = (self.member + 1) % self.shared.endpoints.len();
    }

    async fn connected(&mut self) -> Option<Client> {
        if self.client.is_none() {
            let endpoint = &self.shared.endpoints[self.member];
            let connecting = Client::try_connect(endpoint, CONNECT_TIMEOUT);
            self.client = timeout(CONNECT_TIMEOUT, connecting).await.ok()?.ok();
        }
        self.client.clone()
    }

    /// Performs one operation. Returns whether it got a response.
    async fn operate(&mut self, mut client: Client) -> bool {
        let round = self.shared.round.load(Ordering::Relaxed);
        let key = format!("{KEY_PREFIX}{round} key {}", self.random.below(KEYS));
        let call = match self.random.below(100) {
            0..40 => Call::Put {
                value: self.value(),
            },
            40..70 => Call::Get,
            70..90 => {
                // Read the expected value first, as real clients do.
                let Some(expected) = self.expected(&mut client, &key).await else {
                    return false;
                };
                let value = self.value();
                Call::Swap { expected, value }
            }
            _ => Call::Delete,
        };
        self.execute_and_record(&mut client, key, call)
            .await
            .is_some()
    }

    async fn expected(&mut self, client: &mut Client, key: &str) -> Option<Option<String>> {
        match self
            .execute_and_record(client, key.to_string(), Call::Get)
            .await?
        {
            Outcome::Found(found) => Some(found.map(|found| found.value)),
            _ => None,
        }
    }

    fn value(&self) -> String {
        let number = self.shared.values.fetch_add(1, Ordering::Relaxed);
        format!("value {number}")
    }

    /// Performs and records an operation, and returns its outcome if known. A read without a response has no effect, so it is not
    /// recorded.
    async fn execute_and_record(
        &mut self,
        client: &mut Client,
        key: String,
        call: Call,
    ) -> Option<Outcome> {
        let called = self.shared.started_at.elapsed();
        let response = timeout(REQUEST_TIMEOUT, execute(client, &key, &call)).await;
        let returned = self.shared.started_at.elapsed();
        let (outcome, revision) = match response {
            Ok(Ok(response)) => response,
            _ if call == Call::Get => return None,
            _ => (Outcome::Unknown, 0),
        };
        if outcome == Outcome::Wrote {
            self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        let history = self.shared.history.lock();
        history
            .unwrap_or_else(PoisonError::into_inner)
            .push(Operation {
                client: self.number,
                member: self.member,
                key,
                call,
                called,
                returned,
                outcome: outcome.clone(),
                revision,
            });
        (outcome != Outcome::Unknown).then_some(outcome)
    }
}

/// Sends the request. Returns the outcome and the revision of the response.
async fn execute(client: &mut Client, key: &str, call: &Call) -> Result<(Outcome, i64), Status> {
    match call {
        Call::Put { value } => {
            let revision = client.put(key.as_bytes(), value.as_bytes()).await?;
            Ok((Outcome::Wrote, revision))
        }
        Call::Get => {
            let response = client.get(key.as_bytes()).await?;
            Ok((found(response.kvs.first()), revision(response.header)))
        }
        Call::Swap { expected, value } => {
            let request = swap(key, expected.as_deref(), value);
            let response: TxnResponse = client.call(kv_methods::TXN, &request).await?;
            let outcome = match response
                .responses
                .first()
                .and_then(|op| op.response.as_ref())
            {
                _ if response.succeeded => Outcome::Wrote,
                Some(Response::ResponseRange(range)) => found(range.kvs.first()),
                other => panic!("unexpected txn response {other:?}"),
            };
            Ok((outcome, revision(response.header)))
        }
        Call::Delete => {
            let request = DeleteRangeRequest {
                key: Bytes::copy_from_slice(key.as_bytes()),
                ..DeleteRangeRequest::default()
            };
            let response: DeleteRangeResponse =
                client.call(kv_methods::DELETE_RANGE, &request).await?;
            let outcome = match response.deleted {
                0 => Outcome::Found(None),
                _ => Outcome::Wrote,
            };
            Ok((outcome, revision(response.header)))
        }
    }
}

fn revision(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

fn found(pair: Option<&KeyValue>) -> Outcome {
    Outcome::Found(pair.map(|pair| Found {
        value: String::from_utf8_lossy(&pair.value).into_owned(),
        mod_revision: pair.mod_revision,
    }))
}

/// A compare-and-swap on the value, or on the key's absence.
fn swap(key: &str, expected: Option<&str>, value: &str) -> TxnRequest {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let (target, union) = match expected {
        Some(expected) => (CompareTarget::Value, TargetUnion::Value(bytes(expected))),
        None => (CompareTarget::Create, TargetUnion::CreateRevision(0)),
    };
    let operation = |request: Request| {
        vec![RequestOp {
            request: Some(request),
        }]
    };
    TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Equal.into(),
            target: target.into(),
            key: bytes(key),
            target_union: Some(union),
            ..Compare::default()
        }],
        success: operation(Request::RequestPut(PutRequest {
            key: bytes(key),
            value: bytes(value),
            ..PutRequest::default()
        })),
        failure: operation(Request::RequestRange(RangeRequest {
            key: bytes(key),
            ..RangeRequest::default()
        })),
    }
}
