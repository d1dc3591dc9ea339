//! The history of operations and watch events that `verify` records and checks.

use std::fmt;

use serde::Serialize;

use crate::clock::Nanos;

/// A client's request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) enum Call {
    /// Put `value`, which no other operation of the history writes.
    Put {
        /// The value.
        value: String,
    },
    /// Read the key.
    Get {
        /// Whether the read is serializable instead of linearizable.
        serializable: bool,
    },
    /// Delete the key.
    Delete,
    /// Put `value` if the key's mod revision is `expected` (0 if the key must not exist). Otherwise read the key.
    Swap {
        /// The revision expected.
        expected: i64,
        /// The value found at that revision, `None` for no key.
        expected_value: Option<String>,
        /// The new value.
        value: String,
    },
}

/// A key-value returned by a read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Found {
    /// The value.
    pub(crate) value: String,
    /// Revision of the last put.
    pub(crate) mod_revision: i64,
    /// Revision of the first put since the last deletion.
    pub(crate) create_revision: i64,
    /// Number of puts since the last deletion.
    pub(crate) version: i64,
}

/// The server's response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Answer {
    /// `header.revision`.
    pub(crate) revision: i64,
    /// The key was written: put, deleted, or swapped.
    pub(crate) wrote: bool,
    /// The key as read, `None` when it does not exist (or nothing was read).
    pub(crate) found: Option<Found>,
}

/// One operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Operation {
    /// Index in the history.
    pub(crate) id: usize,
    /// Index of the client that sent it.
    pub(crate) client: usize,
    /// The endpoint that it was sent to.
    pub(crate) endpoint: String,
    /// The key that it accesses.
    pub(crate) key: String,
    /// The request.
    pub(crate) call: Call,
    /// When it was sent.
    pub(crate) invoked: Nanos,
    /// When the response arrived; `None` if it never did.
    pub(crate) returned: Option<Nanos>,
    /// The response; `None` if the outcome is unknown.
    pub(crate) answer: Option<Answer>,
}

impl Operation {
    /// Whether the operation is a write or a conditional write.
    #[must_use]
    pub(crate) fn may_write(&self) -> bool {
        !matches!(self.call, Call::Get { .. })
    }

    /// Whether the operation must respect real-time order relative to all other operations.
    #[must_use]
    pub(crate) fn is_linearizable(&self) -> bool {
        !matches!(self.call, Call::Get { serializable: true })
    }

    /// The value it writes, `None` for deletions and reads.
    #[must_use]
    pub(crate) fn value(&self) -> Option<&str> {
        match &self.call {
            Call::Put { value } | Call::Swap { value, .. } => Some(value),
            _ => None,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            id,
            client,
            endpoint,
            key,
            ..
        } = self;
        write!(formatter, "#{id} (client {client} through {endpoint}, ")?;
        let ms = |at: Nanos| at as f64 / 1e6;
        match self.returned {
            Some(returned) => {
                write!(
                    formatter,
                    "{:.3} to {:.3} ms): ",
                    ms(self.invoked),
                    ms(returned)
                )?;
            }
            None => write!(formatter, "{:.3} ms, outcome unknown): ", ms(self.invoked))?,
        }
        match &self.call {
            Call::Put { value } => write!(formatter, "put {key} = {value}")?,
            Call::Get {
                serializable: false,
            } => write!(formatter, "linearizable get {key}")?,
            Call::Get { serializable: true } => write!(formatter, "serializable get {key}")?,
            Call::Delete => write!(formatter, "delete {key}")?,
            Call::Swap {
                expected, value, ..
            } => {
                write!(
                    formatter,
                    "put {key} = {value} if its revision is {expected}"
                )?;
            }
        }
        let Some(answer) = &self.answer else {
            return Ok(());
        };
        write!(formatter, " -> revision {}", answer.revision)?;
        match (&self.call, &answer.found) {
            (Call::Put { .. }, _) => Ok(()),
            (Call::Delete, _) => write!(formatter, ", deleted {}", u8::from(answer.wrote)),
            (Call::Swap { .. }, _) if answer.wrote => write!(formatter, ", done"),
            (_, None) => write!(formatter, ", no such key"),
            (_, Some(found)) => write!(
                formatter,
                ", found {} of revision {}",
                found.value, found.mod_revision
            ),
        }
    }
}

/// A change that the watcher saw.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Change {
    /// The key.
    pub(crate) key: String,
    /// Its revision.
    pub(crate) revision: i64,
    /// The value, `None` for a deletion.
    pub(crate) value: Option<String>,
}

/// All recorded operations and events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct History {
    /// The operations, by index.
    pub(crate) operations: Vec<Operation>,
    /// The watch events, in order of arrival.
    pub(crate) changes: Vec<Change>,
    /// Whether the watcher caught up with the last acknowledged write.
    pub(crate) watch_complete: bool,
}

/// A behaviour that a correct server cannot exhibit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Violation {
    /// The rule that was violated.
    pub(crate) rule: &'static str,
    /// Index of the violating operation.
    pub(crate) operation: Option<usize>,
    /// A description that lists the operations involved.
    pub(crate) text: String,
}
