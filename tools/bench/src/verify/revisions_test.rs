//! Tests the revision checker on histories whose watcher stopped early.

use super::history::{Answer, Call, Change, History, Operation};
use super::revisions::check;

/// A history of puts at revisions 1 to 5, of which the watcher saw `watched`.
fn history(watched: &[i64], watch_complete: bool) -> History {
    let put = |revision: i64| Operation {
        id: revision as usize,
        client: 0,
        endpoint: "e".into(),
        key: "k".into(),
        call: Call::Put {
            value: revision.to_string(),
        },
        invoked: 2 * revision as u64,
        returned: Some(2 * revision as u64 + 1),
        answer: Some(Answer {
            revision,
            wrote: true,
            found: None,
        }),
    };
    let change = |&revision: &i64| Change {
        key: "k".into(),
        revision,
        value: Some(revision.to_string()),
    };
    History {
        operations: (1..=5).map(put).collect(),
        changes: watched.iter().map(change).collect(),
        watch_complete,
    }
}

fn lost_writes(history: &History) -> Vec<Option<usize>> {
    let violations = check(history).into_iter();
    let lost = violations.filter(|violation| violation.rule == "an acknowledged write is not lost");
    lost.map(|violation| violation.operation).collect()
}

/// A lost write can itself keep the watcher from catching up, so an incomplete watch must still be checked for gaps.
#[test]
fn a_lost_write_is_found_even_if_the_watcher_did_not_catch_up() {
    assert_eq!(lost_writes(&history(&[1, 3, 4], false)), [Some(2)]);
}

#[test]
fn writes_after_the_last_event_of_a_slow_watcher_are_not_reported() {
    assert_eq!(lost_writes(&history(&[1, 2, 3], false)), []);
    assert_eq!(lost_writes(&history(&[], false)), []);
}
