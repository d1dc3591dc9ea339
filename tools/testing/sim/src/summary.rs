//! Event counts and the trace hash of a run.

use std::collections::BTreeMap;

/// Statistics of a run that passed all checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// A hash of the whole run. Equal seeds produce equal hashes.
    pub trace: u64,
    counts: BTreeMap<&'static str, u64>,
}

impl Summary {
    /// The count of the event `what`.
    #[must_use]
    pub fn of(&self, what: &str) -> u64 {
        self.counts.get(what).copied().unwrap_or(0)
    }

    /// Counts one event.
    pub(crate) fn count(&mut self, what: &'static str) {
        self.count_many(what, 1);
    }

    pub(crate) fn count_many(&mut self, what: &'static str, times: u64) {
        *self.counts.entry(what).or_default() += times;
    }

    /// Adds the counts and trace of another run.
    pub fn add(&mut self, other: &Summary) {
        self.trace = self.trace.rotate_left(7) ^ other.trace;
        for (what, times) in &other.counts {
            self.count_many(what, *times);
        }
    }

    /// Mixes values into the trace hash.
    pub(crate) fn mix_into_trace(&mut self, what: &[u64]) {
        for word in what {
            let mixed = (self.trace ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            self.trace = mixed ^ (mixed >> 29);
        }
    }
}

impl std::fmt::Display for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "trace {:016x}", self.trace)?;
        for (what, times) in &self.counts {
            write!(f, ", {what} {times}")?;
        }
        Ok(())
    }
}
