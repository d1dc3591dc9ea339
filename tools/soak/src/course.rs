//! What all threads of a run share, and how each of them makes its calls.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::contested::Contested;
use super::values::Pool;
use super::{Checked, wrong};
use reeve_bench::client::Client;
use reeve_bench::clock::{Nanos, now};
use reeve_bench::error::{BenchError, BenchResult};
use reeve_bench::messages::answers;
use reeve_bench::method::Method;
use reeve_bench::target::Target;

/// A call that takes longer has failed.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// A run.
pub(super) struct Course {
    pub(super) seed: u64,
    pub(super) pool: Pool,
    /// Keys that all workers write.
    pub(super) contested: Mutex<Contested>,
    /// The newest revision that any answer has told.
    newest: AtomicI64,
    /// Revisions that our writes have made.
    writes: AtomicI64,
    /// A compaction at this revision may have happened, and one has for sure.
    pub(super) compaction_begun: AtomicI64,
    pub(super) compaction_done: AtomicI64,
    answers: AtomicU64,
    longest: AtomicU64,
    /// The longest time of the whole run, by method.
    slowest: [AtomicU64; Method::COUNT],
    ends_at: AtomicU64,
    interrupted: Arc<AtomicBool>,
    failed: AtomicBool,
}

impl Course {
    pub(super) fn new(seed: u64, workers: usize, interrupted: &Arc<AtomicBool>) -> Self {
        Self {
            seed,
            pool: Pool::new(seed),
            contested: Mutex::new(Contested::new(workers)),
            newest: AtomicI64::new(1),
            writes: AtomicI64::new(0),
            compaction_begun: AtomicI64::new(0),
            compaction_done: AtomicI64::new(0),
            answers: AtomicU64::new(0),
            longest: AtomicU64::new(0),
            slowest: [const { AtomicU64::new(0) }; Method::COUNT],
            ends_at: AtomicU64::new(Nanos::MAX),
            interrupted: Arc::clone(interrupted),
            failed: AtomicBool::new(false),
        }
    }

    /// The keys that all write.
    pub(super) fn contested(&self) -> MutexGuard<'_, Contested> {
        self.contested
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on it takes so long.
    pub(super) fn end_in(&self, nanos: Nanos) {
        self.ends_at.store(now().saturating_add(nanos), SeqCst);
    }

    pub(super) fn is_over(&self) -> bool {
        now() >= self.ends_at.load(SeqCst) || self.has_stopped()
    }

    /// Whether it ends before its time.
    pub(super) fn has_stopped(&self) -> bool {
        self.failed.load(SeqCst) || self.interrupted.load(SeqCst)
    }

    /// Sleeps, but not beyond the end.
    pub(super) fn pause(&self, length: Duration) {
        let until = now() + reeve_bench::clock::nanos(length);
        while now() < until && !self.is_over() {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// An error of one thread ends the others.
    pub(super) fn heed<T>(&self, outcome: Checked<T>) -> Checked<T> {
        if outcome.is_err() {
            self.failed.store(true, SeqCst);
        }
        outcome
    }

    /// The newest revision that is known to exist.
    pub(super) fn newest(&self) -> i64 {
        self.newest.load(SeqCst)
    }

    /// What the store's revision has to be when nobody writes: it begins at 1.
    pub(super) fn expected_revision(&self) -> i64 {
        1 + self.writes.load(SeqCst)
    }

    /// Answers since the last time, and the longest time that one of them took.
    pub(super) fn take_counts(&self) -> (u64, Nanos) {
        (self.answers.swap(0, SeqCst), self.longest.swap(0, SeqCst))
    }

    /// How long the slowest answer of each method took, the longest first.
    pub(super) fn slowest(&self) -> Vec<(Method, Nanos)> {
        let times = Method::ALL.map(|method| (method, self.slowest[method as usize].load(SeqCst)));
        let mut called: Vec<_> = times.into_iter().filter(|&(_, time)| time > 0).collect();
        called.sort_by_key(|&(_, time)| std::cmp::Reverse(time));
        called
    }
}

/// A connection.
pub(super) struct Caller<'a> {
    pub(super) course: &'a Course,
    client: Client,
}

/// An answer, and the newest revision that was known before it was asked for.
pub(super) struct Answer {
    pub(super) message: Vec<u8>,
    pub(super) revision: i64,
    known: i64,
}

impl<'a> Caller<'a> {
    pub(super) fn connect(course: &'a Course, target: &Target) -> BenchResult<Self> {
        Self::connect_with(course, target, PATIENCE)
    }

    /// With calls that may take so long.
    pub(super) fn connect_with(
        course: &'a Course,
        target: &Target,
        patience: Duration,
    ) -> BenchResult<Self> {
        let client = Client::connect(target, &target.endpoints[0], patience)?;
        Ok(Self { course, client })
    }

    /// Makes a call. What it answers is not older than anything that was answered before.
    pub(super) fn call(
        &mut self,
        method: Method,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Checked<Answer> {
        let known = self.course.newest();
        let begin = now();
        let outcome = self.client.call(method, encode);
        let taken = now() - begin;
        self.course.longest.fetch_max(taken, SeqCst);
        self.course.slowest[method as usize].fetch_max(taken, SeqCst);
        self.course.answers.fetch_add(1, SeqCst);
        let message = outcome?;
        let revision = answers::revision(&message);
        if revision < known {
            let path = method.path();
            return Err(wrong!(
                "{path} returned revision {revision} after revision {known} had been returned"
            ));
        }
        self.course.newest.fetch_max(revision, SeqCst);
        Ok(Answer {
            message,
            revision,
            known,
        })
    }

    /// Notes that the answer is of a write that changed something, and has a revision of its own for that.
    pub(super) fn wrote(&self, answer: &Answer) -> Checked<i64> {
        self.course.writes.fetch_add(1, SeqCst);
        if answer.revision > answer.known {
            return Ok(answer.revision);
        }
        Err(wrong!(
            "a write returned revision {}, which already existed",
            answer.revision
        ))
    }

    /// Takes the refusal that a read at `revision` has earned; any other is an error.
    pub(super) fn excuse(&self, revision: i64, error: BenchError) -> Checked {
        let BenchError::Refused { status, .. } = &error else {
            return Err(error);
        };
        let is_compacted = revision < self.course.compaction_begun.load(SeqCst);
        if is_compacted
            && status
                .message
                .contains("required revision has been compacted")
        {
            return Ok(());
        }
        Err(wrong!("a read at revision {revision} is refused: {status}"))
    }
}
