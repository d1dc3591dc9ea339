//! The v3 value that stores a v2 key or directory: a protobuf [`Record`].
//!
//! This is an on-disk format. Fields and enum values may be added, but not renumbered.

use crate::clock;
use crate::json::{Event, Node, lossy_text};
use crate::path::KeyPath;
use bytes::Bytes;
use prost::Message;
use reeve_api::mvccpb::KeyValue;

/// The encoded record of every key sorts after these bytes, and that of every directory before them, because `kind` is encoded
/// first. This lets a transaction test for "exists and is not a directory" with one value comparison.
pub(crate) const BEFORE_ALL_FILES: &[u8] = &[0x08, Kind::File as u8];

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Kind {
    Unknown = 0,
    Directory = 1,
    File = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Action {
    /// No watch event is sent. Used for a TTL refresh, an implicitly created directory, an import or an internal update.
    Silent = 0,
    Set = 1,
    Create = 2,
    Update = 3,
    CompareAndSwap = 4,
    Delete = 5,
    CompareAndDelete = 6,
    Expire = 7,
}

impl Action {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Action::Silent => "",
            Action::Set => "set",
            Action::Create => "create",
            Action::Update => "update",
            Action::CompareAndSwap => "compareAndSwap",
            Action::Delete => "delete",
            Action::CompareAndDelete => "compareAndDelete",
            Action::Expire => "expire",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Ttl {
    /// Nanoseconds since the Unix epoch.
    #[prost(int64, tag = "1")]
    pub(crate) expiration: i64,
    /// The TTL that the client asked for.
    #[prost(uint32, tag = "2")]
    pub(crate) seconds: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Record {
    #[prost(enumeration = "Kind", tag = "1")]
    pub(crate) kind: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
    /// `createdIndex`. A writer does not know its revision in advance, so it stores 0, which means the record's own v3 mod
    /// revision.
    #[prost(uint64, tag = "3")]
    pub(crate) created: u64,
    /// `modifiedIndex`. As for `created`, 0 means the record's own v3 mod revision.
    #[prost(uint64, tag = "4")]
    pub(crate) modified: u64,
    #[prost(message, optional, tag = "5")]
    pub(crate) ttl: Option<Ttl>,
    /// The action in the watch event for the write of this record.
    #[prost(enumeration = "Action", tag = "6")]
    pub(crate) action: i32,
    /// The action in the watch event for the deletion of this record, unless it is the default action. It is stored here because a
    /// v3 delete event carries only the previous value.
    #[prost(enumeration = "Action", tag = "7")]
    pub(crate) removal: i32,
    /// Set only in the root directory's record: the first index after an import from etcd. Earlier events are not in the v3
    /// history.
    #[prost(uint64, tag = "8")]
    pub(crate) history_start: u64,
}

impl Record {
    pub(crate) fn directory() -> Self {
        Record {
            kind: Kind::Directory.into(),
            ..Record::default()
        }
    }

    pub(crate) fn file(value: Bytes) -> Self {
        Record {
            kind: Kind::File.into(),
            value,
            ..Record::default()
        }
    }

    /// Decodes a stored record. A value in any other format, written by a v3 client, is treated as a v2 key with that value.
    pub(crate) fn of(stored: &KeyValue) -> Self {
        let decoded = Record::decode(stored.value.clone()).ok();
        let known = decoded.filter(|record| record.kind() != Kind::Unknown);
        let record = known.unwrap_or_else(|| Record {
            action: Action::Set.into(),
            ..Record::file(stored.value.clone())
        });
        record.written_at(index_of(stored.mod_revision))
    }

    /// Replaces a `created` or `modified` of 0 with `index`, the revision at which the record was written.
    pub(crate) fn written_at(mut self, index: u64) -> Self {
        for field in [&mut self.created, &mut self.modified] {
            if *field == 0 {
                *field = index;
            }
        }
        self
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.kind() == Kind::Directory
    }

    /// The action in the watch event when this record is deleted.
    pub(crate) fn removal_action(&self) -> Action {
        match self.removal() {
            Action::Silent if self.ttl.is_some() => Action::Expire,
            Action::Silent => Action::Delete,
            action => action,
        }
    }

    pub(crate) fn to_node(&self, path: &KeyPath, now: i64) -> Node {
        let remaining = |ttl: Ttl| clock::seconds_until(ttl.expiration, now).into();
        Node {
            key: path.as_str().to_owned(),
            value: (!self.is_directory()).then(|| lossy_text(&self.value)),
            dir: self.is_directory(),
            expiration: self.ttl.map(|ttl| clock::format(ttl.expiration)),
            ttl: self.ttl.map_or(0, remaining),
            nodes: Vec::new(),
            modified_index: self.modified,
            created_index: self.created,
        }
    }
}

/// The v2 index of a v3 revision.
pub(crate) fn index_of(revision: i64) -> u64 {
    u64::try_from(revision).unwrap_or(0)
}

/// A committed change of one node.
#[derive(Clone, Debug)]
pub(crate) struct Mutation {
    pub(crate) action: Action,
    pub(crate) path: KeyPath,
    pub(crate) index: u64,
    /// `None` after a deletion.
    pub(crate) record: Option<Record>,
    pub(crate) previous: Option<Record>,
}

impl Mutation {
    pub(crate) fn to_event(&self, now: i64) -> Event {
        let previous = self.previous.as_ref();
        let mut node = match &self.record {
            Some(record) => Node {
                ttl: record.ttl.map_or(0, |ttl| ttl.seconds.into()),
                ..record.to_node(&self.path, now)
            },
            None => Node {
                key: self.path.as_str().to_owned(),
                dir: previous.is_some_and(Record::is_directory),
                created_index: previous.map_or(0, |previous| previous.created),
                ..Node::default()
            },
        };
        // The event has the new index even for an update of a directory, whose stored `modifiedIndex` does not change.
        node.modified_index = self.index;
        Event {
            action: self.action.name().to_owned(),
            node: Some(node),
            prev_node: previous.map(|previous| previous.to_node(&self.path, now)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_is_stable() {
        let record = Record {
            created: 3,
            modified: 4,
            ttl: Some(Ttl {
                expiration: 5,
                seconds: 6,
            }),
            action: Action::CompareAndSwap.into(),
            removal: Action::Delete.into(),
            ..Record::file("v".into())
        };
        let bytes = b"\x08\x02\x12\x01v\x18\x03\x20\x04\x2a\x04\x08\x05\x10\x06\x30\x04\x38\x05";
        assert_eq!(record.encode_to_vec(), bytes);
        assert!(&bytes[..] > BEFORE_ALL_FILES);
        let directory = Record {
            kind: Kind::Directory.into(),
            ..record
        };
        assert!(&directory.encode_to_vec()[..] < BEFORE_ALL_FILES);
    }
}
