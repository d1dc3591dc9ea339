//! What was asked how often, and which errors came: a comparison says little of what never happens in it.

use std::collections::BTreeMap;

use crate::notice;

/// From so many requests on, everything that a run can show has to have happened.
const LONG: u64 = 20_000;
/// Of fewer requests their shares say little.
const SHORT: u64 = 900;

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

    /// Counts a request, by the path of its method, and the text of its error.
    pub(super) fn count(&mut self, path: &'static str, error: Option<&str>) {
        self.total += 1;
        let kind = path.rsplit('/').next().unwrap_or(path);
        *self.kinds.entry(kind).or_default() += 1;
        if let Some(text) = error {
            *self.errors.entry(text.to_owned()).or_default() += 1;
        }
    }

    /// Prints the counts. Each kind has to be a hundredth of the requests, errors a tenth, and a long run must have had all of
    /// `expected`, which are texts without `etcdserver: ` before them.
    pub(super) fn finish(&self, expected: &[&str]) {
        let mut text = format!("{}: {} requests answered alike", self.test, self.total);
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
            text += &format!("\n  errors that have not come: {missing:?}");
        }
        notice(&text);
        if self.total < SHORT {
            return;
        }
        let rare = self
            .kinds
            .iter()
            .find(|(_, count)| **count < self.total / 100);
        assert!(rare.is_none(), "{}: {rare:?} of {}", self.test, self.total);
        assert!(refused >= self.total / 10, "{refused} of {}", self.total);
        assert!(
            missing.is_empty() || self.total < LONG,
            "{}: no {missing:?} in {} requests",
            self.test,
            self.total
        );
    }
}
