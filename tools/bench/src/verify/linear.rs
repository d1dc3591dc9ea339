//! Checks the linearizability of each key's history without relying on revisions.
//!
//! The algorithm is that of Wing and Gong ("Testing and verifying concurrent objects", 1993) with Lowe's memoization of visited
//! states ("Testing for linearizability", 2017). It tries every operation whose invocation precedes all pending returns, and never
//! revisits the same set of operations with the same resulting value. An operation with an unknown outcome may take effect at any
//! time after its invocation, or never.

use std::collections::{BTreeMap, HashSet};

use super::history::{Call, History, Operation, Violation};
use crate::clock::Nanos;

/// Maximum number of states visited per key. Beyond it, the key is reported as undecided.
const MAX_STATES: usize = 20_000_000;

/// Checks every key of `history`. Returns the violations and the undecided keys.
#[must_use]
pub(crate) fn check(history: &History) -> (Vec<Violation>, Vec<String>) {
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in history
        .operations
        .iter()
        .filter(|operation| operation.is_linearizable())
    {
        // A read without a response constrains nothing.
        if operation.answer.is_some() || operation.may_write() {
            keys.entry(&operation.key).or_default().push(operation);
        }
    }
    let (mut violations, mut undecided) = (Vec::new(), Vec::new());
    for (key, mut operations) in keys {
        operations.sort_by_key(|operation| operation.invoked);
        match Search::new(&operations).run() {
            Verdict::Linearizable => {}
            Verdict::Undecided => undecided.push(key.to_owned()),
            Verdict::Stuck { operation, value } => violations.push(Violation {
                rule: "linearizability",
                operation: Some(operation.id),
                text: format!(
                    "no linearization of the operations on {key} allows this operation; at that \
                     point, the key was {}:\n  {operation}",
                    value.unwrap_or("absent")
                ),
            }),
        }
    }
    (violations, undecided)
}

enum Verdict<'a> {
    Linearizable,
    Undecided,
    /// The first operation that could not be linearized at the deepest point of the search, and the key's value at that point.
    Stuck {
        operation: &'a Operation,
        value: Option<&'a str>,
    },
}

/// One step of the search: the linearized operation, and the state to restore when backtracking.
struct SearchStep<'a> {
    operation: usize,
    value_before: Option<&'a str>,
    /// The candidate to try next after backtracking.
    next_candidate: usize,
}

struct Search<'a> {
    operations: &'a [&'a Operation],
    /// Operations of unknown outcome.
    unknown: Vec<usize>,
    linearized: Vec<bool>,
    /// Every completed operation below this index has been linearized.
    first_remaining: usize,
    remaining_completed: usize,
    value: Option<&'a str>,
    visited: HashSet<(usize, Vec<u32>, Option<&'a str>)>,
    furthest: (usize, Option<(usize, Option<&'a str>)>),
}

impl<'a> Search<'a> {
    fn new(operations: &'a [&'a Operation]) -> Self {
        let answered = operations
            .iter()
            .filter(|operation| operation.answer.is_some());
        Self {
            unknown: (0..operations.len())
                .filter(|&index| operations[index].answer.is_none())
                .collect(),
            linearized: vec![false; operations.len()],
            first_remaining: 0,
            remaining_completed: answered.count(),
            value: None,
            visited: HashSet::new(),
            furthest: (0, None),
            operations,
        }
    }

    fn run(mut self) -> Verdict<'a> {
        let mut path: Vec<SearchStep<'a>> = Vec::new();
        let mut candidate = 0;
        loop {
            self.advance_first_remaining();
            if self.remaining_completed == 0 {
                return Verdict::Linearizable;
            }
            if let Some((number, operation, value)) = self.next_step(candidate) {
                let value_before = self.value;
                self.linearize(operation, value);
                if self.visited.len() > MAX_STATES {
                    return Verdict::Undecided;
                }
                if self.visited.insert(self.state()) {
                    self.record_progress(path.len() + 1);
                    path.push(SearchStep {
                        operation,
                        value_before,
                        next_candidate: number + 1,
                    });
                    candidate = 0;
                } else {
                    self.backtrack(operation, value_before);
                    candidate = number + 1;
                }
                continue;
            }
            if path.is_empty() {
                self.record_progress(0);
            }
            let Some(last) = path.pop() else {
                return self.stuck();
            };
            self.backtrack(last.operation, last.value_before);
            candidate = last.next_candidate;
        }
    }

    /// Finds the next candidate, starting at number `from`, that may be linearized now and is consistent with its response. Returns
    /// the candidate's number, the operation and the resulting value. Completed operations are numbered before those with an
    /// unknown outcome, which are best tried last.
    fn next_step(&self, from: usize) -> Option<(usize, usize, Option<&'a str>)> {
        let earliest_return = self.earliest_return();
        let count = self.operations.len();
        for index in from.max(self.first_remaining)..count {
            let operation = self.operations[index];
            if operation.invoked > earliest_return {
                break;
            }
            if !self.linearized[index]
                && operation.answer.is_some()
                && let Some(value) = value_after(operation, self.value)
            {
                return Some((index, index, value));
            }
        }
        for (position, &index) in self
            .unknown
            .iter()
            .enumerate()
            .skip(from.saturating_sub(count))
        {
            let operation = self.operations[index];
            if !self.linearized[index]
                && operation.invoked <= earliest_return
                && let Some(value) = value_after(operation, self.value)
                && value != self.value
            {
                return Some((count + position, index, value));
            }
        }
        None
    }

    /// The earliest return time among the remaining operations. No operation invoked after it can be linearized next.
    fn earliest_return(&self) -> Nanos {
        let first = self.earliest_remaining();
        first
            .and_then(|index| self.operations[index].returned)
            .unwrap_or(Nanos::MAX)
    }

    /// The remaining completed operation that returned first. The scan stops at operations invoked after that return, because a
    /// history can be long.
    fn earliest_remaining(&self) -> Option<usize> {
        let mut first: Option<(usize, Nanos)> = None;
        for (index, operation) in self
            .operations
            .iter()
            .enumerate()
            .skip(self.first_remaining)
        {
            if first.is_some_and(|(_, returned)| operation.invoked > returned) {
                break;
            }
            if !self.linearized[index]
                && operation.answer.is_some()
                && let Some(returned) = operation.returned
                && first.is_none_or(|(_, earliest)| returned < earliest)
            {
                first = Some((index, returned));
            }
        }
        first.map(|(index, _)| index)
    }

    fn linearize(&mut self, operation: usize, value: Option<&'a str>) {
        self.linearized[operation] = true;
        self.remaining_completed -= usize::from(self.operations[operation].answer.is_some());
        self.value = value;
        self.advance_first_remaining();
    }

    fn backtrack(&mut self, operation: usize, value: Option<&'a str>) {
        self.linearized[operation] = false;
        self.remaining_completed += usize::from(self.operations[operation].answer.is_some());
        self.value = value;
        self.first_remaining = self.first_remaining.min(operation);
    }

    fn advance_first_remaining(&mut self) {
        while let Some(operation) = self.operations.get(self.first_remaining)
            && (self.linearized[self.first_remaining] || operation.answer.is_none())
        {
            self.first_remaining += 1;
        }
    }

    /// A compact form of the set of linearized operations, plus the current value.
    fn state(&self) -> (usize, Vec<u32>, Option<&'a str>) {
        let mut linearized_indexes: Vec<u32> = Vec::new();
        linearized_indexes.extend(
            self.unknown
                .iter()
                .filter(|&&index| self.linearized[index])
                .map(|&i| i as u32),
        );
        let limit = self.first_remaining_return();
        for index in self.first_remaining..self.operations.len() {
            if self.operations[index].invoked > limit {
                break;
            }
            if self.linearized[index] && self.operations[index].answer.is_some() {
                linearized_indexes.push(index as u32);
            }
        }
        (self.first_remaining, linearized_indexes, self.value)
    }

    /// No operation invoked after this time can have been linearized yet.
    fn first_remaining_return(&self) -> Nanos {
        let first = self.operations.get(self.first_remaining);
        first
            .and_then(|operation| operation.returned)
            .unwrap_or(Nanos::MAX)
    }

    fn record_progress(&mut self, depth: usize) {
        if depth >= self.furthest.0 {
            let earliest_remaining = self.earliest_remaining();
            self.furthest = (depth, earliest_remaining.map(|index| (index, self.value)));
        }
    }

    fn stuck(self) -> Verdict<'a> {
        match self.furthest.1 {
            Some((index, value)) => Verdict::Stuck {
                operation: self.operations[index],
                value,
            },
            None => Verdict::Linearizable,
        }
    }
}

/// The key's value after applying `operation` to `value`, or `None` if that contradicts the response. An operation with an unknown
/// outcome is assumed to take effect.
#[allow(clippy::option_option)]
fn value_after<'a>(operation: &'a Operation, value: Option<&'a str>) -> Option<Option<&'a str>> {
    let found = |answer: &'a super::history::Answer| {
        answer.found.as_ref().map(|found| found.value.as_str())
    };
    match (&operation.call, &operation.answer) {
        (Call::Put { value }, _) => Some(Some(value)),
        (Call::Get { .. }, Some(answer)) => (found(answer) == value).then_some(value),
        (Call::Get { .. }, None) => Some(value),
        (Call::Delete, Some(answer)) => (answer.wrote == value.is_some()).then_some(None),
        (Call::Delete, None) => Some(None),
        (
            Call::Swap {
                expected_value,
                value: new,
                ..
            },
            answer,
        ) => {
            let compare_succeeds = expected_value.as_deref() == value;
            match answer {
                Some(answer) if answer.wrote => compare_succeeds.then_some(Some(new)),
                Some(answer) => (!compare_succeeds && found(answer) == value).then_some(value),
                None if compare_succeeds => Some(Some(new)),
                None => Some(value),
            }
        }
    }
}
