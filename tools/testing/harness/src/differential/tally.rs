//! Counts requests and errors, to check that a run covers the cases that it is meant to compare.

use std::collections::BTreeMap;

use crate::notice;

/// A run with at least this many requests must produce every expected error.
const FULL_COVERAGE_REQUESTS: u64 = 20_000;
/// A run with fewer requests than this is too short to check the share of each method and of errors.
const MIN_REQUESTS: u64 = 900;
/// In 1,000 requests, a method with a share of 2% occurs fewer than 10 times for one seed in 200, and there are 25 such methods.
const CHANCE_MARGIN: u64 = 7;

/// Counts of one run.
pub(super) struct Tally {
    test: &'static str,
    total: u64,
    kinds: BTreeMap<&'static str, u64>,
    errors: BTreeMap<String, u64>,
}

impl Tally {
    pub(super) fn new(test: &'static str) -> Tally {
        Tally {
            test,
            total: 0,
            kinds: BTreeMap::new(),
            errors: BTreeMap::new(),
        }
    }

    /// Counts a request by its method, and its error by message.
    pub(super) fn count(&mut self, path: &'static str, error: Option<&str>) {
        self.total += 1;
        let kind = path.rsplit('/').next().unwrap_or(path);
        *self.kinds.entry(kind).or_default() += 1;
        if let Some(text) = error {
            *self.errors.entry(text.to_owned()).or_default() += 1;
        }
    }

    /// Prints the counts and checks coverage. Each method must make up at least 1% of the requests and errors at least 10%, less a
    /// margin for chance. A long run must produce all of `expected`, which are messages without the `etcdserver: ` prefix.
    pub(super) fn finish(&self, expected: &[&str]) {
        let mut text = format!("{}: {} responses matched", self.test, self.total);
        for (kind, count) in &self.kinds {
            text += &format!("\n  {count:>8} {kind}");
        }
        let refused: u64 = self.errors.values().sum();
        text += &format!("\n  of them {refused} with an error:");
        for (error, count) in &self.errors {
            text += &format!("\n  {count:>8} {error}");
        }
        let missing: Vec<&str> = expected
            .iter()
            .filter(|text| !self.errors.contains_key(&format!("etcdserver: {text}")))
            .copied()
            .collect();
        if !missing.is_empty() {
            text += &format!("\n  expected errors that did not occur: {missing:?}");
        }
        notice(&text);
        if self.total < MIN_REQUESTS {
            return;
        }
        let rare = self
            .kinds
            .iter()
            .find(|(_, count)| **count + CHANCE_MARGIN < self.total / 100);
        assert!(
            rare.is_none(),
            "{}: a method is too rare: {rare:?} of {} requests",
            self.test,
            self.total
        );
        // About 12.5% of key-value requests fail, so the square root of the total is three standard deviations.
        assert!(
            refused + self.total.isqrt() >= self.total / 10,
            "only {refused} of {} requests failed",
            self.total
        );
        assert!(
            missing.is_empty() || self.total < FULL_COVERAGE_REQUESTS,
            "{}: the errors {missing:?} did not occur in {} requests",
            self.test,
            self.total
        );
    }
}
