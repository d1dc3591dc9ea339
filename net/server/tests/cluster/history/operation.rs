//! One operation of a client.

use std::time::Duration;

use serde_json::{Value, json};

/// A client's request. Every written value is unique.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Write a value.
    Put { value: String },
    /// Read.
    Get,
    /// Write a value if the key holds `expected` (`None`: if it is absent), and otherwise read it.
    Swap {
        expected: Option<String>,
        value: String,
    },
    /// Remove the key.
    Delete,
}

/// The result of reading an existing key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub value: String,
    pub mod_revision: i64,
}

/// The result that a client observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The key was written or deleted, at the revision of the response.
    Wrote,
    /// The key was only read, with this result.
    Found(Option<Found>),
    /// There was no response. The request may have been applied, may be applied later, or may never be.
    Unknown,
}

/// One operation on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub client: usize,
    /// The member that received the request.
    pub member: usize,
    pub key: String,
    pub call: Call,
    /// When the request was sent, relative to the start of the history.
    pub called: Duration,
    /// When the response arrived or the client gave up.
    pub returned: Duration,
    pub outcome: Outcome,
    /// The revision in the response header, which for a write is its own revision. 0 if unknown.
    pub revision: i64,
}

impl Operation {
    /// Whether the operation definitely changed the key.
    pub fn wrote(&self) -> bool {
        self.outcome == Outcome::Wrote
    }

    /// The value that the operation may have written. `None` for reads and deletes.
    pub fn value(&self) -> Option<&str> {
        match &self.call {
            Call::Put { value } | Call::Swap { value, .. } => Some(value),
            Call::Get | Call::Delete => None,
        }
    }

    /// The checker's input format: times in nanoseconds, and null for an absent value.
    pub fn to_json(&self) -> Value {
        let (call, value, expected) = match &self.call {
            Call::Put { value } => ("put", Some(value), None),
            Call::Get => ("get", None, None),
            Call::Swap { expected, value } => ("swap", Some(value), expected.as_ref()),
            Call::Delete => ("delete", None, None),
        };
        let (outcome, found) = match &self.outcome {
            Outcome::Wrote => ("wrote", None),
            Outcome::Found(found) => ("found", found.as_ref()),
            Outcome::Unknown => ("unknown", None),
        };
        json!({
            "client": self.client,
            "member": self.member,
            "key": self.key,
            "call": call,
            "value": value,
            "expected": expected,
            "called": self.called.as_nanos() as u64,
            "returned": self.returned.as_nanos() as u64,
            "outcome": outcome,
            "revision": self.revision,
            "found": found.map(|found| &found.value),
            "found_revision": found.map_or(0, |found| found.mod_revision),
        })
    }
}
