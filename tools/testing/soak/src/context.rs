//! The state shared by all threads of a run, and the client wrapper that checks the revision of every response.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::contested::Contested;
use super::values::Pool;
use super::{SoakResult, violation};
use reeve_bench::client::Client;
use reeve_bench::clock::{Nanos, now};
use reeve_bench::error::{BenchError, BenchResult};
use reeve_bench::messages::responses;
use reeve_bench::method::Method;
use reeve_bench::target::Target;

/// A request that takes longer than this has failed.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The shared state of a run.
pub(super) struct RunContext {
    pub(super) seed: u64,
    pub(super) pool: Pool,
    /// Keys that all workers write.
    pub(super) contested: Mutex<Contested>,
    /// The highest revision in any response so far.
    newest: AtomicI64,
    /// Number of revisions that the workers' writes have created.
    writes: AtomicI64,
    /// The revisions of the latest compaction that was requested, and of the latest that was acknowledged.
    pub(super) compaction_begun: AtomicI64,
    pub(super) compaction_done: AtomicI64,
    responses: AtomicU64,
    max_latency: AtomicU64,
    /// The maximum latency of each method over the whole run.
    slowest: [AtomicU64; Method::COUNT],
    end_time: AtomicU64,
    interrupted: Arc<AtomicBool>,
    failed: AtomicBool,
}

impl RunContext {
    pub(super) fn new(seed: u64, workers: usize, interrupted: &Arc<AtomicBool>) -> Self {
        Self {
            seed,
            pool: Pool::new(seed),
            contested: Mutex::new(Contested::new(workers)),
            newest: AtomicI64::new(1),
            writes: AtomicI64::new(0),
            compaction_begun: AtomicI64::new(0),
            compaction_done: AtomicI64::new(0),
            responses: AtomicU64::new(0),
            max_latency: AtomicU64::new(0),
            slowest: [const { AtomicU64::new(0) }; Method::COUNT],
            end_time: AtomicU64::new(Nanos::MAX),
            interrupted: Arc::clone(interrupted),
            failed: AtomicBool::new(false),
        }
    }

    /// Locks the model of the contested keys.
    pub(super) fn contested(&self) -> MutexGuard<'_, Contested> {
        self.contested
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Schedules the end of the run `nanos` from now.
    pub(super) fn end_in(&self, nanos: Nanos) {
        self.end_time.store(now().saturating_add(nanos), SeqCst);
    }

    pub(super) fn is_over(&self) -> bool {
        now() >= self.end_time.load(SeqCst) || self.has_stopped()
    }

    /// Whether the run has failed or was interrupted.
    pub(super) fn has_stopped(&self) -> bool {
        self.failed.load(SeqCst) || self.interrupted.load(SeqCst)
    }

    /// Sleeps for `length`, or until the run ends.
    pub(super) fn pause(&self, length: Duration) {
        let until = now() + reeve_bench::clock::nanos(length);
        while now() < until && !self.is_over() {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Passes `outcome` through, and stops the other threads if it is an error.
    pub(super) fn stop_on_error<T>(&self, outcome: SoakResult<T>) -> SoakResult<T> {
        if outcome.is_err() {
            self.failed.store(true, SeqCst);
        }
        outcome
    }

    /// The newest revision that is known to exist.
    pub(super) fn newest(&self) -> i64 {
        self.newest.load(SeqCst)
    }

    /// The store's expected revision while no write is in flight. An empty store has revision 1.
    pub(super) fn expected_revision(&self) -> i64 {
        1 + self.writes.load(SeqCst)
    }

    /// The number of responses and their maximum latency since the previous call.
    pub(super) fn take_counts(&self) -> (u64, Nanos) {
        (
            self.responses.swap(0, SeqCst),
            self.max_latency.swap(0, SeqCst),
        )
    }

    /// The maximum latency of each method, slowest first.
    pub(super) fn slowest(&self) -> Vec<(Method, Nanos)> {
        let times = Method::ALL.map(|method| (method, self.slowest[method as usize].load(SeqCst)));
        let mut used_methods: Vec<_> = times.into_iter().filter(|&(_, time)| time > 0).collect();
        used_methods.sort_by_key(|&(_, time)| std::cmp::Reverse(time));
        used_methods
    }
}

/// One thread's connection to the server.
pub(super) struct Caller<'a> {
    pub(super) context: &'a RunContext,
    client: Client,
}

/// A response, and the highest revision known before its request was sent.
pub(super) struct Response {
    pub(super) message: Vec<u8>,
    pub(super) revision: i64,
    known: i64,
}

impl<'a> Caller<'a> {
    pub(super) fn connect(context: &'a RunContext, target: &Target) -> BenchResult<Self> {
        Self::connect_with(context, target, REQUEST_TIMEOUT)
    }

    /// Connects with a custom request timeout.
    pub(super) fn connect_with(
        context: &'a RunContext,
        target: &Target,
        timeout: Duration,
    ) -> BenchResult<Self> {
        let client = Client::connect(target, &target.endpoints[0], timeout)?;
        Ok(Self { context, client })
    }

    /// Sends a request and checks that the response's revision is not lower than that of any earlier response.
    pub(super) fn call(
        &mut self,
        method: Method,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> SoakResult<Response> {
        let known = self.context.newest();
        let begin = now();
        let outcome = self.client.call(method, encode);
        let latency = now() - begin;
        self.context.max_latency.fetch_max(latency, SeqCst);
        self.context.slowest[method as usize].fetch_max(latency, SeqCst);
        self.context.responses.fetch_add(1, SeqCst);
        let message = outcome?;
        let revision = responses::revision(&message);
        if revision < known {
            let path = method.path();
            return Err(violation!(
                "{path} returned revision {revision} after revision {known} had been returned"
            ));
        }
        self.context.newest.fetch_max(revision, SeqCst);
        Ok(Response {
            message,
            revision,
            known,
        })
    }

    /// Counts a write that changed the store, and checks that it created a new revision.
    pub(super) fn record_write(&self, response: &Response) -> SoakResult<i64> {
        self.context.writes.fetch_add(1, SeqCst);
        if response.revision > response.known {
            return Ok(response.revision);
        }
        Err(violation!(
            "a write returned revision {}, which already existed",
            response.revision
        ))
    }

    /// Accepts a "compacted" error if a compaction past `revision` has been requested. Any other error fails the run.
    pub(super) fn expect_compacted(&self, revision: i64, error: BenchError) -> SoakResult {
        let BenchError::Refused { status, .. } = &error else {
            return Err(error);
        };
        let is_compacted = revision < self.context.compaction_begun.load(SeqCst);
        if is_compacted
            && status
                .message
                .contains("required revision has been compacted")
        {
            return Ok(());
        }
        Err(violation!(
            "a read at revision {revision} was rejected: {status}"
        ))
    }
}
