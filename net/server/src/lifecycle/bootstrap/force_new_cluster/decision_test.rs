//! The start decision, for the flag, the markers and the peers' answers.

use super::markers::Flag::{self, Refused, Spent, Unspent};
use super::markers::{Markers, record_refusal, record_removal, spend_flag};
use super::survey::Answer::{self, LastEntry, Quorum, Running, Silent};
use super::survey::Role::{self, Learner, Unlisted, Voter};
use super::survey::Survey;
use super::{ForceError, Refusal, should_apply};
use crate::replica::storage::FatalError;
use reeve_raft::LogPoint;
use std::path::Path;

const OWN: LogPoint = LogPoint { term: 5, index: 50 };
const EQUAL: Answer = LastEntry(OWN);
const LONGER: Answer = LastEntry(LogPoint { term: 5, index: 51 });
const LATER_TERM: Answer = LastEntry(LogPoint { term: 6, index: 40 });
const EARLIER_TERM: Answer = LastEntry(LogPoint { term: 4, index: 60 });

/// The flag is set, its marker, the member was removed, its role, the peers' answers; the outcome, the marker afterwards.
type Case = (
    bool,
    Flag,
    bool,
    Role,
    &'static [Answer],
    &'static str,
    Flag,
);

#[rustfmt::skip]
const CASES: &[Case] = &[
    (false, Unspent, false, Voter,    &[Silent],              "serve",      Unspent),
    (false, Spent,   false, Voter,    &[Silent],              "serve",      Unspent),
    (false, Refused, false, Voter,    &[Quorum, Quorum],      "serve",      Unspent),
    (false, Unspent, true,  Voter,    &[Silent, EQUAL],       "removed",    Unspent),
    (false, Spent,   true,  Voter,    &[Silent],              "removed",    Unspent),
    (false, Refused, true,  Voter,    &[Silent],              "removed",    Unspent),

    (true,  Unspent, false, Voter,    &[],                    "force",      Unspent),
    (true,  Unspent, false, Voter,    &[Silent, Running],     "force",      Unspent),
    (true,  Unspent, false, Voter,    &[EQUAL, EARLIER_TERM], "force",      Unspent),
    (true,  Unspent, false, Learner,  &[Silent],              "force",      Unspent),
    (true,  Unspent, false, Unlisted, &[],                    "force",      Unspent),
    (true,  Unspent, false, Voter,    &[LONGER, Quorum],      "quorum 1",   Refused),
    (true,  Unspent, false, Voter,    &[Silent, LONGER],      "newer 1",    Unspent),
    (true,  Unspent, false, Voter,    &[LATER_TERM, LONGER],  "newer 0",    Unspent),
    (true,  Unspent, false, Voter,    &[LONGER, LATER_TERM],  "newer 1",    Unspent),
    (true,  Unspent, true,  Voter,    &[Silent, Silent],      "force",      Unspent),
    (true,  Unspent, true,  Voter,    &[Quorum, Silent],      "quorum 0",   Refused),
    (true,  Unspent, true,  Voter,    &[LONGER, Silent],      "newer 0",    Unspent),
    (true,  Unspent, true,  Unlisted, &[Silent, Silent],      "not member", Unspent),

    (true,  Refused, false, Voter,    &[Silent, Silent],      "refused",    Refused),
    (true,  Refused, false, Voter,    &[Silent],              "refused",    Refused),
    (true,  Refused, true,  Voter,    &[Silent],              "removed",    Refused),

    (true,  Spent,   false, Voter,    &[],                    "serve",      Spent),
    (true,  Spent,   false, Voter,    &[Silent, Silent],      "serve",      Spent),
    (true,  Spent,   false, Voter,    &[Running],             "serve",      Spent),
    (true,  Spent,   false, Voter,    &[Silent],              "force",      Spent),
    (true,  Spent,   false, Learner,  &[Silent],              "serve",      Spent),
    (true,  Spent,   false, Unlisted, &[Silent],              "serve",      Spent),
    (true,  Spent,   true,  Voter,    &[Silent],              "removed",    Spent),
];

fn start(
    flag_is_set: bool,
    directory: &Path,
    role: Role,
    answers: &[Answer],
) -> Result<bool, ForceError> {
    let names = (0..answers.len()).map(|number| number.to_string());
    let peers = names.zip(answers.iter().copied()).collect();
    should_apply(flag_is_set, directory, |_| {
        Ok(Survey {
            role,
            last_entry: OWN,
            peers,
        })
    })
}

fn describe(outcome: Result<bool, ForceError>) -> String {
    match outcome {
        Ok(false) => "serve".to_owned(),
        Ok(true) => "force".to_owned(),
        Err(ForceError::Refused(refusal)) => match refusal {
            Refusal::Removed => "removed".to_owned(),
            Refusal::RefusedEarlier => "refused".to_owned(),
            Refusal::NotMember => "not member".to_owned(),
            Refusal::PeersHaveQuorum { peer } => format!("quorum {peer}"),
            Refusal::NewerPeer { peer } => format!("newer {peer}"),
        },
        Err(error) => error.to_string(),
    }
}

#[test]
fn each_start_has_its_outcome_and_leaves_its_markers() {
    for case @ &(flag_is_set, before, is_removed, role, answers, expected, after) in CASES {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        match before {
            Spent => spend_flag(directory).unwrap(),
            Refused => record_refusal(directory).unwrap(),
            _ => {}
        }
        if is_removed {
            record_removal(directory, 1, 2).unwrap();
        }

        let outcome = start(flag_is_set, directory, role, answers);
        assert_eq!(describe(outcome), expected, "{case:?}");

        // A start can still fail after the decision, so that alone neither spends the flag nor clears a removal.
        let markers = |flag_is_set| Markers::at_start(flag_is_set, directory).unwrap();
        assert_eq!(markers(true).flag, after, "{case:?}");
        assert_eq!(markers(false).stays_removed(), is_removed, "{case:?}");
    }
}

#[test]
fn a_refusal_that_cannot_be_recorded_is_not_retried() {
    let directory = tempfile::tempdir().unwrap();
    let error = start(true, &directory.path().join("missing"), Voter, &[Quorum]).unwrap_err();
    assert!(FatalError::from(error).needs_repair());
}
