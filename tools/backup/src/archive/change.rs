//! Archived changes, and positions between them.

use super::times::format_time;
use reeve_api::journalpb::Entry;
use reeve_api::mvccpb::Event;
use twox_hash::XxHash3_64;

/// A point in a history: the state after one Raft entry, at a time at which no later entry had been acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Position {
    /// The Raft index of the entry.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The state digest after the entry; 0 if it is unknown.
    #[prost(fixed64, tag = "2")]
    pub digest: u64,
    /// The revision after the entry.
    #[prost(int64, tag = "3")]
    pub revision: i64,
    /// The time, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "4")]
    pub time_ms: i64,
}

impl Position {
    /// The position right after `entry`.
    pub fn after(entry: &Entry) -> Self {
        Position {
            index: entry.index,
            digest: entry.digest,
            revision: entry.revision,
            time_ms: entry.time_ms,
        }
    }

    /// The sort key, which is the order of the log. On an idle cluster only the time advances. Times alone are not ordered, because
    /// the clock can step back.
    pub fn order(&self) -> (u64, i64) {
        (self.index, self.time_ms)
    }
}

impl std::fmt::Display for Position {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            formatter,
            "revision {} at {}",
            self.revision,
            format_time(self.time_ms)
        )
    }
}

/// What one Raft entry changed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Change {
    /// The entry's record in the member's journal.
    #[prost(message, required, tag = "1")]
    pub entry: Entry,
    /// The watch events of its changes to keys.
    #[prost(message, repeated, tag = "2")]
    pub events: Vec<Event>,
}

/// The contents of a block of changes.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Changes {
    #[prost(message, repeated, tag = "1")]
    pub(super) changes: Vec<Change>,
}

impl Change {
    /// Whether the events are those that the cluster hashed when it applied the entry.
    pub fn matches_hash(&self) -> bool {
        key_changes_hash(&self.events) == Some(self.entry.key_changes_hash)
    }
}

/// The hash that the engine computes for the same key changes. `None` if an event has no key.
pub(super) fn key_changes_hash(events: &[Event]) -> Option<u64> {
    let mut hash = 0;
    for event in events {
        let kv = event.kv.as_ref()?;
        let numbers = [
            kv.mod_revision,
            kv.create_revision,
            kv.version,
            kv.lease,
            kv.value.len() as i64,
            (XxHash3_64::oneshot(&kv.value) as u32).into(),
        ];
        hash = XxHash3_64::oneshot_with_seed(hash, numbers.map(i64::to_le_bytes).as_flattened());
        hash = XxHash3_64::oneshot_with_seed(hash, &kv.key);
    }
    Some(hash)
}
