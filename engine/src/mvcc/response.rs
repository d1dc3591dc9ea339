//! What a command gathers for who waits for it.

/// Bytes of pairs in one answer. They lie in memory until the client has taken them.
pub const ANSWER_BYTES: u64 = 256 << 20;

/// Whether somebody waits for a command's answer on this member. If not, what only the answer needs
/// is left out: old pairs, and ranges in transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The answer will be given.
    Wanted,
    /// The command came from elsewhere.
    Unwanted,
}

/// The room for an answer. What a command changes and whether it is refused never depend on it,
/// because other members have none.
#[derive(Debug)]
pub(crate) struct ResponseBudget {
    answer: Answer,
    /// `None` once the answer is larger than an answer may be.
    left: Option<u64>,
}

impl ResponseBudget {
    pub(crate) fn new(answer: Answer) -> Self {
        Self {
            answer,
            left: Some(ANSWER_BYTES),
        }
    }

    /// Whether pairs are still gathered.
    pub(crate) fn is_wanted(&self) -> bool {
        self.answer == Answer::Wanted && self.left.is_some()
    }

    /// Takes room for a pair; false if the answer has become too large.
    pub(crate) fn take(&mut self, bytes: u64) -> bool {
        self.left = self.left.and_then(|left| left.checked_sub(bytes));
        self.left.is_some()
    }

    /// Whether the answer was wanted and cannot be given.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.answer == Answer::Wanted && self.left.is_none()
    }
}
