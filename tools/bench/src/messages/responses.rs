//! Extracts the fields that the load generator needs from etcd v3 responses.

use super::{Fields, Value};

/// The first occurrence of field `number` in `message`.
fn field(message: &[u8], number: u32) -> Option<Value<'_>> {
    Fields(message)
        .find(|(found, _)| *found == number)
        .map(|(_, value)| value)
}

/// The value of bytes field `number`, or an empty slice if it is absent.
#[must_use]
pub fn bytes_of(message: &[u8], number: u32) -> &[u8] {
    field(message, number).map_or(&[], Value::bytes)
}

/// The value of integer field `number`, or 0 if it is absent.
#[must_use]
pub fn number_of(message: &[u8], number: u32) -> i64 {
    field(message, number).map_or(0, Value::number)
}

/// `header.revision`. In every response the header is field 1, and the revision is the header's field 3.
#[must_use]
pub fn revision(response: &[u8]) -> i64 {
    number_of(bytes_of(response, 1), 3)
}

/// A key with its value and revisions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyValue<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Revision of the first put since the last deletion.
    pub create_revision: i64,
    /// Revision of the last put.
    pub mod_revision: i64,
    /// Number of puts since the last deletion.
    pub version: i64,
    /// The value.
    pub value: &'a [u8],
    /// The lease, 0 for none.
    pub lease: i64,
}

impl<'a> KeyValue<'a> {
    /// Reads a `mvccpb.KeyValue`.
    #[must_use]
    pub fn read(message: &'a [u8]) -> Self {
        let mut out = Self::default();
        for (number, value) in Fields(message) {
            match number {
                1 => out.key = value.bytes(),
                2 => out.create_revision = value.number(),
                3 => out.mod_revision = value.number(),
                4 => out.version = value.number(),
                5 => out.value = value.bytes(),
                6 => out.lease = value.number(),
                _ => {}
            }
        }
        out
    }
}

/// The key-values of a range response.
pub fn range_keys(response: &[u8]) -> impl Iterator<Item = KeyValue<'_>> {
    Fields(response)
        .filter(|(number, _)| *number == 2)
        .map(|(_, value)| KeyValue::read(value.bytes()))
}

/// Whether a range response was truncated by its limit.
#[must_use]
pub fn range_more(response: &[u8]) -> bool {
    number_of(response, 3) != 0
}

/// The `count` field of a range response.
#[must_use]
pub fn range_count(response: &[u8]) -> i64 {
    number_of(response, 4)
}

/// Whether a transaction's comparisons succeeded.
#[must_use]
pub fn txn_succeeded(response: &[u8]) -> bool {
    number_of(response, 2) != 0
}

/// The keys that the range operations of a transaction returned.
pub(crate) fn txn_keys(response: &[u8]) -> impl Iterator<Item = KeyValue<'_>> {
    Fields(response)
        .filter(|(number, _)| *number == 3)
        .map(|(_, operation)| bytes_of(operation.bytes(), 1))
        .flat_map(range_keys)
}

/// The ID and TTL in seconds of a granted or renewed lease.
#[must_use]
pub fn lease(response: &[u8]) -> (i64, i64) {
    (number_of(response, 2), number_of(response, 3))
}

/// The fields of a watch response other than its events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchHead {
    /// The watch ID.
    pub watch: i64,
    /// The watcher was created.
    pub created: bool,
    /// The watcher was cancelled.
    pub canceled: bool,
    /// The compact revision if a compaction cancelled the watcher, otherwise 0.
    pub compacted: i64,
}

/// Reads the fields of a watch response other than its events.
#[must_use]
pub fn watch_head(response: &[u8]) -> WatchHead {
    let mut head = WatchHead {
        watch: 0,
        created: false,
        canceled: false,
        compacted: 0,
    };
    for (number, value) in Fields(response) {
        match number {
            2 => head.watch = value.number(),
            3 => head.created = value.number() != 0,
            4 => head.canceled = value.number() != 0,
            5 => head.compacted = value.number(),
            _ => {}
        }
    }
    head
}

/// The `cancel_reason` of a watch response; empty if there is none.
#[must_use]
pub(crate) fn watch_cancel_reason(response: &[u8]) -> String {
    String::from_utf8_lossy(bytes_of(response, 6)).into_owned()
}

/// The events of a watch response, each as a deletion flag and a key-value.
pub fn watch_events(response: &[u8]) -> impl Iterator<Item = (bool, KeyValue<'_>)> {
    const EVENTS: u32 = 11;
    Fields(response)
        .filter(|(number, _)| *number == EVENTS)
        .map(|(_, event)| {
            let event = event.bytes();
            (number_of(event, 1) != 0, KeyValue::read(bytes_of(event, 2)))
        })
}

/// Selected fields of a status response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServerStatus {
    /// The server's version.
    pub version: String,
    /// The cluster ID, or 0 if absent.
    pub cluster: u64,
    /// The member ID.
    pub member: u64,
    /// The leader's member ID, or 0 if there is no known leader.
    pub leader: u64,
}

impl ServerStatus {
    /// Reads a status response.
    #[must_use]
    pub fn read(response: &[u8]) -> Self {
        let header = |number| number_of(bytes_of(response, 1), number).cast_unsigned();
        Self {
            version: String::from_utf8_lossy(bytes_of(response, 2)).into_owned(),
            cluster: header(1),
            member: header(2),
            leader: number_of(response, 4).cast_unsigned(),
        }
    }

    /// Whether this member is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader != 0 && self.leader == self.member
    }
}

/// The `prev_kv` of each deletion event in a watch response that has one.
pub(crate) fn watch_previous(response: &[u8]) -> impl Iterator<Item = KeyValue<'_>> {
    const EVENTS: u32 = 11;
    Fields(response)
        .filter(|(number, _)| *number == EVENTS)
        .filter(|(_, event)| number_of(event.bytes(), 1) != 0)
        .filter_map(|(_, event)| field(event.bytes(), 3))
        .map(|previous| KeyValue::read(previous.bytes()))
}
