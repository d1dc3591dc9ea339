//! The result type of all checks.

use crate::phrase::Phrase;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Something is failing, or will fail after one more fault.
    Problem,
    /// Needs attention soon.
    Warning,
    /// Information only.
    Note,
}

/// The result of a check that did not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Its severity.
    pub severity: Severity,
    /// What was observed.
    pub text: Phrase,
    /// What to do about it.
    pub advice: Phrase,
}

impl Finding {
    pub(crate) fn new(severity: Severity, text: Phrase, advice: Phrase) -> Self {
        Finding {
            severity,
            text,
            advice,
        }
    }
}
