//! `backup --continuous`: three loops on one thread. The first reads changes from a member, the second stores them, and the third
//! takes snapshots, merges files and deletes old ones.

mod changes;
mod forks;
mod maintenance;
mod members;
mod resume;

use super::Context;
use super::session::stop_signal;
use crate::failure::Failure;
use crate::options::Backup;
use crate::output::print_stderr;
use members::{Members, Source};
use reeve_backup::archive::{ArchiveError, HistoryId, Tail, Writer};
use reeve_backup::{Job, Options};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const DEFAULT_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(6 * 3600);
const DEFAULT_RETENTION: Duration = Duration::from_secs(7 * 86_400);
const DEFAULT_FLUSH_INTERVAL: Duration = Duration::from_millis(500);

/// The delay before a failed request is repeated, and between checks of a condition.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A refusal lasts until an operator acts, and each failed login costs a member a password check and a warning.
const REFUSAL_RETRY_DELAY: Duration = Duration::from_secs(2);
/// After this long, a refused archiver exits, so that its supervisor starts it with the current password.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_STORE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How long the last changes may take to be stored after SIGINT or SIGTERM.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// How many more times the archiver connects after a signal. The cluster may have been stopped first.
const FINAL_ATTEMPTS: u32 = 3;

/// The minimum interval between reports of a failure that persists.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

struct Archiver {
    members: Members,
    writer: Writer,
    snapshot_interval: Duration,
    retention: Duration,
    flush_interval: Duration,
    /// The end of the changes that were passed to the writer.
    tail: Cell<Option<Tail>>,
    /// The member process that `tail` is being continued from.
    source: Cell<Option<Source>>,
    /// A later history of the same cluster, which another archiver has started.
    rival: Cell<Option<Tail>>,
    /// Tails after which the cluster no longer has the keys.
    dead_ends: RefCell<Vec<Tail>>,
    /// The last revision before a gap, until a member has been told for its metrics; otherwise 0.
    unreported_gap: Cell<i64>,
    /// The current history, while it has a snapshot and the next one is not overdue.
    restorable: Cell<Option<HistoryId>>,
    /// The histories that the cluster has diverged from, although they may have its identity.
    forked_from: RefCell<Vec<HistoryId>>,
    /// A history that another copy of the cluster writes to as well.
    abandoned: Cell<Option<HistoryId>>,
    /// The Raft indexes and digests at the ends of files that need no comparison with the journal.
    known_entries: RefCell<BTreeSet<(u64, u64)>>,
    /// The latest time that the cluster's clock was seen to show since its last time mark.
    idle_until_ms: Cell<i64>,
    /// The latest reading of the cluster's current clock, and when it was received.
    clock_reading: Cell<Option<(i64, Instant)>>,
    /// Set by `--snapshot-now`, SIGUSR1 and a change of the keys.
    wants_snapshot: Arc<AtomicBool>,
    /// The last attempt to store changes has failed.
    is_store_failing: Cell<bool>,
    is_stopping: Cell<bool>,
    /// Every change up to the signal has been read.
    has_finished: Cell<bool>,
}

/// Why reading changes from a member has ended.
enum Interruption {
    /// Another attempt may continue the history.
    Failed(String),
    /// The history cannot be continued.
    Gap(String),
    /// No attempt can succeed with these flags.
    Refused(String),
}

impl From<ArchiveError> for Interruption {
    fn from(error: ArchiveError) -> Self {
        Interruption::Failed(error.to_string())
    }
}

impl Interruption {
    fn into_text(self) -> String {
        let (Self::Failed(text) | Self::Gap(text) | Self::Refused(text)) = self;
        text
    }
}

/// Prints the failures of a loop without flooding the log.
#[derive(Default)]
struct FailureLog {
    reported_at: Option<Instant>,
}

impl FailureLog {
    fn report(&mut self, text: &str) {
        if self
            .reported_at
            .is_none_or(|at| at.elapsed() >= REPORT_INTERVAL)
        {
            self.reported_at = Some(Instant::now());
            print_stderr(&format!(
                "Error: {}; retrying",
                reeve_cli::escape_controls(text)
            ));
        }
    }
}

pub(super) async fn run(
    context: &Context,
    backup: &Backup,
    options: &Options,
    job: Job,
) -> Result<(), Failure> {
    if options.keep.is_some() {
        return Err(Failure::arguments(
            "--continuous deletes by age: use --retention instead of --keep",
        ));
    }
    let flush_interval = backup
        .flush_interval
        .map_or(DEFAULT_FLUSH_INTERVAL, |interval| interval.0);
    if !(100..=10_000).contains(&flush_interval.as_millis()) {
        return Err(Failure::arguments(
            "--flush-interval must be between 100ms and 10s",
        ));
    }
    let wants_snapshot = Arc::new(AtomicBool::new(backup.snapshot_now));
    let registered =
        signal_hook::flag::register(signal_hook::consts::SIGUSR1, Arc::clone(&wants_snapshot));
    registered.map_err(|error| Failure::error(error.to_string()))?;
    let archiver = Archiver {
        members: Members::new(&context.globals)?,
        writer: Writer::open(options, job).await?,
        snapshot_interval: options.every.unwrap_or(DEFAULT_SNAPSHOT_INTERVAL),
        retention: backup.retention.unwrap_or(DEFAULT_RETENTION),
        flush_interval,
        tail: Cell::default(),
        source: Cell::default(),
        rival: Cell::default(),
        dead_ends: RefCell::default(),
        unreported_gap: Cell::default(),
        restorable: Cell::default(),
        forked_from: RefCell::default(),
        abandoned: Cell::default(),
        known_entries: RefCell::default(),
        idle_until_ms: Cell::default(),
        clock_reading: Cell::default(),
        wants_snapshot,
        is_store_failing: Cell::default(),
        is_stopping: Cell::default(),
        has_finished: Cell::default(),
    };
    let signal = stop_signal()?;
    let shutdown = async {
        let _ = signal.await;
        archiver.is_stopping.set(true);
        sleep(SHUTDOWN_TIMEOUT).await;
    };
    tokio::select! {
        result = archiver.follow() => result,
        never = archiver.store() => match never {},
        never = archiver.maintain() => match never {},
        () = shutdown => Err(Failure::error("timed out storing the last changes")),
    }
}

impl Archiver {
    /// Reads changes until a signal arrives or a refusal lasts, and then waits until they are stored.
    async fn follow(&self) -> Result<(), Failure> {
        let (mut failures, mut refusals) = (FailureLog::default(), FailureLog::default());
        let (mut final_attempts, mut refused_since, mut outcome) = (0, None, Ok(()));

        while !self.has_finished.get() {
            if self.writer.is_full() {
                sleep(RETRY_DELAY).await;
                continue;
            }
            final_attempts += u32::from(self.is_stopping.get());
            if final_attempts > FINAL_ATTEMPTS {
                print_stderr("Warning: stopping without having read the latest changes");
                break;
            }

            let resumed = self.resume().await;
            let is_refused = matches!(resumed, Err(Interruption::Refused(_)));
            refused_since = is_refused.then(|| refused_since.unwrap_or_else(Instant::now));
            let result = match resumed {
                Ok(source) => {
                    self.source.set(Some(source));
                    self.read_changes(source).await
                }
                Err(interruption) => Err(interruption),
            };
            self.source.set(None);

            match result {
                Ok(()) => {}
                Err(Interruption::Refused(text))
                    if self.tail.get().is_none()
                        || refused_since.is_some_and(|at| at.elapsed() >= REFUSAL_TIMEOUT) =>
                {
                    outcome = Err(Failure::error(text));
                    break;
                }
                Err(Interruption::Refused(text)) => {
                    refusals.report(&text);
                    sleep(REFUSAL_RETRY_DELAY).await;
                }
                Err(Interruption::Failed(text)) => {
                    failures.report(&text);
                    sleep(RETRY_DELAY).await;
                }
                Err(Interruption::Gap(reason)) => {
                    if let Some(tail) = self.tail.get() {
                        resume::warn_of_gap(tail, &reason);
                        self.dead_ends.borrow_mut().push(tail);
                        self.unreported_gap.set(tail.position.revision);
                    }
                }
            }
        }

        while !self.writer.is_flushed() {
            sleep(RETRY_DELAY).await;
        }
        outcome
    }

    async fn store(&self) -> Infallible {
        let (mut log, mut delay) = (FailureLog::default(), RETRY_DELAY);
        loop {
            let stored = self.writer.store_next().await;
            self.is_store_failing.set(stored.is_err());
            match stored {
                Ok(()) => delay = RETRY_DELAY,
                Err(error) => {
                    log.report(&format!("failed to store changes: {error}"));
                    sleep(delay).await;
                    delay = (delay * 2).min(MAX_STORE_RETRY_DELAY);
                }
            }
        }
    }

    /// The time for the member's metric. While snapshots are missing it is the earliest possible time, which counts as stale.
    fn archived_time_ms(&self) -> i64 {
        let stored = self
            .writer
            .stored()
            .filter(|tail| Some(tail.history) == self.restorable.get());
        stored.map_or(1, |tail| tail.position.time_ms)
    }
}
