//! Limits on the response data that a command collects while it is applied.

/// Maximum bytes of key-values in one response. They stay in memory until the client has received them.
pub const MAX_RESPONSE_BYTES: u64 = 256 << 20;

/// A sort inside a command may require this many times the size limit of the response.
pub const SORT_LIMIT_FACTOR: u64 = 2;

/// Whether a client on this member waits for the command's response. If none does, applying the command skips the work that only
/// the response needs: previous key-values, and ranges in transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseMode {
    /// A client waits for the response.
    Wanted,
    /// No client waits here, for example because another member proposed the command.
    Unwanted,
}

/// The remaining size allowance of a response. The allowance must never affect what a command changes or whether it is refused,
/// because the other members build no response and must reach the same result.
#[derive(Debug)]
pub(crate) struct ResponseBudget {
    response: ResponseMode,
    /// `None` once the response has exceeded its limit, which is at most [`MAX_RESPONSE_BYTES`].
    left: Option<u64>,
    limit: u64,
}

impl ResponseBudget {
    pub(crate) fn new(response: ResponseMode) -> Self {
        Self {
            response,
            left: Some(MAX_RESPONSE_BYTES),
            limit: MAX_RESPONSE_BYTES,
        }
    }

    pub(crate) fn limit(&mut self, bytes: u64) {
        self.left = self.left.map(|left| left.min(bytes));
        self.limit = self.limit.min(bytes);
    }

    /// The bytes of whole values that a sort by value may keep.
    pub(super) fn sort_value_bytes(&self) -> usize {
        (self.limit / 4) as usize
    }

    /// Gives up the response if a sort requires too much memory.
    pub(super) fn check_sort(&mut self, required: usize) {
        if required as u64 > self.limit * SORT_LIMIT_FACTOR {
            self.left = None;
        }
    }

    /// Whether key-values are still being collected.
    pub(crate) fn is_wanted(&self) -> bool {
        self.response == ResponseMode::Wanted && self.left.is_some()
    }

    /// Charges `bytes` to the allowance. Returns false if the response has become too large.
    pub(crate) fn take(&mut self, bytes: u64) -> bool {
        self.left = self.left.and_then(|left| left.checked_sub(bytes));
        self.left.is_some()
    }

    /// Whether a client waits for a response that has become too large.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.response == ResponseMode::Wanted && self.left.is_none()
    }
}
