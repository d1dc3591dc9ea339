//! Tests of the validation of settings and recovered state at startup.

#![allow(clippy::unwrap_used, reason = "a test's failure is a panic")]

use bytes::Bytes;
use reeve_raft::{
    Config, ConfigurationState, Entry, EntryKind, HardState, LogPoint, Raft, Recovered, StartError,
};

fn entries(first: u64, terms: &[u64]) -> Vec<Entry> {
    let entry = |(&term, index)| Entry {
        term,
        index,
        kind: EntryKind::Command,
        data: Bytes::new(),
    };
    terms.iter().zip(first..).map(entry).collect()
}

fn recovered() -> Recovered {
    Recovered {
        hard_state: HardState {
            term: 5,
            vote: None,
            commit: 12,
        },
        configuration: ConfigurationState::new([1, 2, 3], []).unwrap(),
        start: LogPoint { index: 10, term: 3 },
        terms: Vec::new(),
        entries: entries(11, &[3, 4, 5]),
        applied: 11,
    }
}

/// A case's name, and a function that makes the value invalid.
type Case<T> = (&'static str, fn(&mut T));

fn at(index: u64, term: u64) -> LogPoint {
    LogPoint { index, term }
}

#[test]
fn valid_recovered_state_is_accepted() {
    let raft = Raft::new(Config::new(1), recovered()).unwrap();
    assert_eq!(raft.last_point(), at(13, 5));
    assert_eq!(
        (
            raft.commit_index(),
            raft.applied_index(),
            raft.durable_index()
        ),
        (12, 11, 13)
    );
    // Only the terms of the older entries are loaded.
    let partly = Recovered {
        terms: vec![at(11, 3), at(14, 4)],
        entries: entries(20, &[4, 5]),
        hard_state: HardState {
            term: 5,
            vote: None,
            commit: 20,
        },
        ..recovered()
    };
    let raft = Raft::new(Config::new(1), partly).unwrap();
    let terms: Vec<_> = (10..=21)
        .map(|index| raft.term_at(index).unwrap())
        .collect();
    assert_eq!(terms, [3, 3, 3, 3, 4, 4, 4, 4, 4, 4, 4, 5]);
}

#[test]
fn inconsistent_recovered_state_is_rejected() {
    let cases: [Case<Recovered>; 13] = [
        ("gap before the first entry", |state| {
            state.entries = entries(12, &[3, 4])
        }),
        ("gap between entries", |state| drop(state.entries.remove(1))),
        ("decreasing entry terms", |state| {
            state.entries = entries(11, &[4, 3])
        }),
        (
            "entry term lower than the term at the log's start",
            |state| state.entries = entries(11, &[2, 3]),
        ),
        ("last entry's term above the current term", |state| {
            state.hard_state.term = 4
        }),
        ("applied beyond the log", |state| state.applied = 14),
        ("applied before the log", |state| state.applied = 9),
        ("commit beyond the log", |state| {
            state.hard_state.commit = 14
        }),
        ("term ranges but no entries", |state| {
            state.terms = vec![at(11, 3)];
            state.entries.clear();
        }),
        ("gap before the first term range", |state| {
            state.terms = vec![at(12, 3)];
            state.entries = entries(13, &[5]);
        }),
        ("decreasing terms in the term ranges", |state| {
            state.terms = vec![at(11, 4), at(12, 3)];
            state.entries = entries(13, &[5]);
        }),
        ("term ranges overlap the entries", |state| {
            state.terms = vec![at(11, 3), at(13, 4)];
            state.entries = entries(13, &[5]);
        }),
        ("start point with an index but term 0", |state| {
            state.start.term = 0
        }),
    ];
    for (name, make_invalid) in cases {
        let mut state = recovered();
        make_invalid(&mut state);
        let result = Raft::new(Config::new(1), state);
        assert!(
            matches!(result, Err(StartError::Recovered(_))),
            "{name}: {result:?}"
        );
    }
}

#[test]
fn invalid_settings_are_rejected() {
    let cases: [Case<Config>; 7] = [
        ("id", |config| config.id = 0),
        ("heartbeat", |config| config.heartbeat_ticks = 0),
        ("election", |config| config.election_ticks = 1),
        ("append", |config| config.max_append_bytes = 0),
        ("window", |config| config.inflight_bytes = 0),
        ("apply", |config| config.apply_bytes = 0),
        ("reads", |config| config.max_waiting_reads = 0),
    ];
    for (name, make_invalid) in cases {
        let mut config = Config::new(1);
        make_invalid(&mut config);
        let result = Raft::new(config, recovered());
        assert!(
            matches!(result, Err(StartError::Config(_))),
            "{name}: {result:?}"
        );
    }
}
