//! Checks that revisions increase in real time: an operation that starts after another has finished sees the same or a later
//! revision, and every write has a unique revision.

use std::collections::BTreeMap;

use super::{Operation, Outcome};

/// Returns a description of the first violation.
pub fn check(history: &[Operation]) -> Result<(), String> {
    let with_outcome: Vec<&Operation> = history
        .iter()
        .filter(|operation| operation.outcome != Outcome::Unknown)
        .collect();
    let mut called = with_outcome.clone();
    called.sort_by_key(|operation| operation.called);
    let mut returned = with_outcome.clone();
    returned.sort_by_key(|operation| operation.returned);
    let mut ended = returned.into_iter().peekable();
    let mut highest: Option<&Operation> = None;
    for operation in called {
        while let Some(earlier) = ended.next_if(|earlier| earlier.returned < operation.called) {
            if highest.is_none_or(|highest| highest.revision < earlier.revision) {
                highest = Some(earlier);
            }
        }
        let Some(highest) = highest else { continue };
        let is_stale = if operation.wrote() {
            operation.revision <= highest.revision
        } else {
            operation.revision < highest.revision
        };
        if is_stale {
            return Err(format!(
                "the revision decreased: {operation:?} was called after {highest:?} had been answered"
            ));
        }
    }
    check_unique_revisions(&with_outcome)
}

fn check_unique_revisions(with_outcome: &[&Operation]) -> Result<(), String> {
    let mut writes: BTreeMap<i64, &Operation> = BTreeMap::new();
    for operation in with_outcome.iter().filter(|operation| operation.wrote()) {
        if let Some(other) = writes.insert(operation.revision, operation) {
            return Err(format!(
                "two writes at one revision: {other:?}, {operation:?}"
            ));
        }
    }
    Ok(())
}
