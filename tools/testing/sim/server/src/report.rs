//! The result of the run on this thread: event counts, the trace hash and the first failed check.

use crate::scheduler::{self, MILLISECOND};
use reeve_sim_checks::Violation;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;

/// The guarantees that the simulator checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// KV responses are strictly serializable, and every revision was requested by a client.
    Linearizability,
    /// Watch events are complete, ordered, unique and atomic, and progress notifications are correct.
    Watch,
    /// After a recovery, no revision is issued again, and earlier watchers are cancelled as compacted.
    Recovery,
    /// A lease lasts at least as long as its renewals promise, and expires once they stop.
    Lease,
    /// Raft's safety properties hold, and all members go through the same states.
    Consensus,
    /// A lock has one holder at a time.
    Lock,
    /// No request succeeds without permission or with an invalid token.
    Permission,
    /// A process stays within its memory limit, and releases its budget when its clients have left.
    Memory,
    /// No task does more than a bounded amount of work without offering to yield.
    Work,
    /// The cluster serves requests while there are no faults, and recovers once faults stop.
    Availability,
    /// A healthy majority serves and keeps its leader, whatever the faults of the other members.
    Liveness,
    /// Requests fail only with errors that the workload or the injected faults can cause.
    Error,
    /// A process stops only because of an injected fault, and never panics.
    Crash,
}

/// A failed check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The guarantee that was violated.
    pub check: Check,
    /// The virtual time of the violation, in milliseconds.
    pub milliseconds: u64,
    /// A description of the violation.
    pub text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (check, time) = (self.check, self.milliseconds);
        write!(to, "{check:?} check failed at {time} ms: {}", self.text)
    }
}

impl std::error::Error for Finding {}

/// Statistics of runs that passed all checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// A hash of all bytes sent on the simulated network, and their times. Equal seeds produce equal hashes.
    pub trace: u64,
    counts: BTreeMap<&'static str, u64>,
    peaks: BTreeMap<&'static str, u64>,
}

impl Summary {
    /// How often the event `what` occurred.
    #[must_use]
    pub fn of(&self, what: &str) -> u64 {
        self.counts.get(what).copied().unwrap_or(0)
    }

    /// Adds the statistics of another run.
    pub fn add(&mut self, other: &Summary) {
        self.trace = self.trace.wrapping_add(other.trace);
        for (what, times) in &other.counts {
            *self.counts.entry(what).or_default() += times;
        }
        for (what, value) in &other.peaks {
            self.raise_peak(what, *value);
        }
    }

    fn raise_peak(&mut self, what: &'static str, value: u64) {
        let peak = self.peaks.entry(what).or_default();
        *peak = value.max(*peak);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "trace {:016x}", self.trace)?;
        for (what, value) in self.counts.iter().chain(&self.peaks) {
            write!(to, ", {what} {value}")?;
        }
        Ok(())
    }
}

thread_local! {
    static SUMMARY: RefCell<Summary> = RefCell::default();
    static FINDING: RefCell<Option<Finding>> = const { RefCell::new(None) };
    static IS_LOGGING: Cell<bool> = const { Cell::new(false) };
}

/// Counts one event.
pub(crate) fn count(what: &'static str) {
    count_many(what, 1);
}

pub(crate) fn count_many(what: &'static str, times: u64) {
    SUMMARY.with_borrow_mut(|summary| *summary.counts.entry(what).or_default() += times);
}

/// Records a measurement, of which the summary keeps the maximum.
pub(crate) fn peak(what: &'static str, value: u64) {
    SUMMARY.with_borrow_mut(|summary| summary.raise_peak(what, value));
}

/// Mixes a value and the current time into the trace hash.
pub(crate) fn trace(value: u64) {
    SUMMARY.with_borrow_mut(|summary| {
        let mixed = summary.trace ^ value ^ scheduler::now().rotate_left(32);
        summary.trace = mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    });
}

/// Enables [`log`] on this thread.
pub(crate) fn set_logging(is_logging: bool) {
    IS_LOGGING.set(is_logging);
}

/// Writes a line to stderr, if the run is logged.
pub(crate) fn log(line: fmt::Arguments<'_>) {
    #[allow(clippy::print_stderr, reason = "requested with --log")]
    if IS_LOGGING.get() {
        eprintln!("== {} ms: {line}", scheduler::now() / MILLISECOND);
    }
}

/// Records a failed check, which ends the run. Only the first is kept.
pub(crate) fn record(check: Check, text: String) {
    let finding = Finding {
        check,
        milliseconds: scheduler::now() / MILLISECOND,
        text,
    };
    FINDING.with_borrow_mut(|first| {
        first.get_or_insert(finding);
    });
}

/// Records the failure of a shared check, or returns its result.
pub(crate) fn unless_violated<T>(result: Result<T, Violation>) -> Option<T> {
    match result {
        Ok(value) => return Some(value),
        Err(Violation::Linearizability(text)) => record(Check::Linearizability, text),
        Err(Violation::Watch(text)) => record(Check::Watch, text),
        Err(Violation::Lease(text)) => record(Check::Lease, text),
        Err(Violation::Consensus(text)) => record(Check::Consensus, text),
    }
    None
}

/// Calls [`record`] with a format string.
macro_rules! fail {
    ($check:ident, $($text:tt)*) => {
        $crate::report::record($crate::report::Check::$check, format!($($text)*))
    };
}
pub(crate) use fail;

pub(crate) fn has_failed() -> bool {
    FINDING.with_borrow(Option::is_some)
}

/// Takes the result of the run.
pub(crate) fn take() -> Result<Summary, Finding> {
    FINDING.take().map_or(Ok(SUMMARY.take()), Err)
}
