//! Converts the v2 store of etcd 3.5 or older into v3 keys.
//!
//! etcd persists that store only as JSON in `member/snap/*.snap`, and rebuilds it at each start by replaying the WAL after the
//! snapshot. [`Store`] does the same. The replay must reproduce etcd's v2 index exactly, because the names of in-order keys and
//! `prevIndex` conditions depend on it. Membership changes also advance that index, so they are replayed too.

mod membership;
mod snapshot;
mod tree;

use crate::clock;
use crate::path::KeyPath;
use crate::record::{Action, Record, Ttl};
use crate::rules::{Expected, Operation, Write};
use bytes::Bytes;
use membership::Membership;
use prost::Message;
use tree::Tree;

/// Why etcd's v2 store cannot be converted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// The snapshot's JSON is invalid.
    #[error("invalid v2 store in the snapshot: {0}")]
    Snapshot(String),
    /// A WAL entry cannot be decoded.
    #[error("invalid configuration change in the WAL: {0}")]
    Entry(String),
    /// A key exceeds a limit of the v2 API.
    #[error("cannot import the v2 key {key:?}: {reason}")]
    Key {
        /// The key.
        key: String,
        /// The limit that it exceeds.
        reason: String,
    },
}

/// etcd's `etcdserverpb.Request`, the WAL entry of a v2 request.
#[derive(Clone, PartialEq, Message)]
struct LoggedRequest {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    value: Bytes,
    #[prost(bool, tag = "5")]
    directory: bool,
    #[prost(bytes = "bytes", tag = "6")]
    previous_value: Bytes,
    #[prost(uint64, tag = "7")]
    previous_index: u64,
    #[prost(bool, optional, tag = "8")]
    must_exist: Option<bool>,
    #[prost(int64, tag = "9")]
    expiration: i64,
    #[prost(bool, tag = "12")]
    recursive: bool,
    /// The leader's clock in a `SYNC` request.
    #[prost(int64, tag = "15")]
    time: i64,
    #[prost(bool, tag = "17")]
    refresh: bool,
}

/// The `etcdserverpb.InternalRaftRequest` that wraps a v2 request in some versions.
#[derive(Clone, PartialEq, Message)]
struct WrappedRequest {
    #[prost(message, optional, tag = "2")]
    v2: Option<LoggedRequest>,
}

/// etcd's v2 store. The default is the store of a cluster that has no snapshot yet.
#[derive(Default)]
pub struct Store {
    index: u64,
    /// The keys of v2 clients, which etcd stores under `/1`.
    keys: Tree,
    /// The v2 users and roles, which etcd stores under `/2`. They are not imported, but changes to them advance the index.
    auth: Tree,
    /// The cluster's members, which etcd stores under `/0`.
    membership: Membership,
}

impl Store {
    /// Applies the data of a committed normal entry. v3 requests are ignored.
    ///
    /// # Errors
    /// [`ImportError::Key`].
    pub fn apply_request(&mut self, data: &[u8]) -> Result<(), ImportError> {
        // Protobuf field 2 is the method in a `LoggedRequest`, but the nested request in a `WrappedRequest`. Try `LoggedRequest`
        // first, because the bytes "POST" also decode as a valid nested message.
        let unwrapped_request = LoggedRequest::decode(data).ok().filter(|request| {
            ["POST", "PUT", "DELETE", "QGET", "SYNC"].contains(&request.method.as_str())
        });
        let request = unwrapped_request.or_else(|| WrappedRequest::decode(data).ok()?.v2);
        let Some(request) = request else {
            return Ok(());
        };
        if request.method == "SYNC" {
            self.keys.expire(request.time, &mut self.index);
            return Ok(());
        }
        let expected = Expected {
            value: request.previous_value,
            index: request.previous_index,
        };
        let (method, must_exist) = (&request.method, request.must_exist);
        let Some(operation) = Operation::choose(method, must_exist, expected, request.recursive)
        else {
            return Ok(());
        };
        // etcd's own snapshots replace invalid UTF-8 in the same way.
        let path = crate::json::lossy_text(&request.path);
        let (tree, key) = match path.split_at_checked(2) {
            Some(("/1", key)) => (&mut self.keys, key),
            Some(("/2", _)) => (&mut self.auth, &path[..]),
            _ => {
                self.index += self.membership.apply_put(&path);
                return Ok(());
            }
        };
        let write = Write {
            path: parse_key(key)?,
            operation,
            value: request.value,
            directory: request.directory,
            ttl: ttl_until(request.expiration),
            refresh: request.refresh,
        };
        tree.apply(&write, &mut self.index)
    }

    /// Applies the data of a committed configuration change entry.
    ///
    /// # Errors
    /// [`ImportError::Entry`].
    pub fn apply_configuration_change(&mut self, data: &[u8]) -> Result<(), ImportError> {
        self.index += self.membership.apply_change(data)?;
        Ok(())
    }

    /// etcd's v2 index. The new store's revision must be at least this, so that v2 indexes keep increasing.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The number of keys and directories.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.keys.len()
    }

    /// Whether etcd's v2 API required authentication.
    #[must_use]
    pub fn had_authentication(&self) -> bool {
        let flag = KeyPath::parse("/2/enabled").ok();
        let flag = flag.and_then(|path| self.auth.get(&path));
        flag.is_some_and(|record| record.value == "true")
    }

    /// The v3 keys and values that store the v2 keys with their indexes and expiration times.
    pub fn to_v3(&self) -> impl Iterator<Item = (Bytes, Vec<u8>)> {
        let root = Record {
            history_start: self.index + 1,
            ..Record::directory()
        };
        let nodes = self.keys.iter().map(|(path, record)| {
            let record = Record {
                action: Action::Silent.into(),
                ..record.clone()
            };
            (path.key(), record.encode_to_vec())
        });
        std::iter::once((KeyPath::default().key(), root.encode_to_vec())).chain(nodes)
    }
}

fn parse_key(key: &str) -> Result<KeyPath, ImportError> {
    KeyPath::parse(key).map_err(|error| ImportError::Key {
        key: key.to_owned(),
        reason: error.to_string(),
    })
}

/// Converts an expiration time to a TTL. As in etcd, a time before the year 2000 means that there is no TTL.
fn ttl_until(expiration: i64) -> Option<Ttl> {
    const YEAR_2000: i64 = 946_684_800 * clock::SECOND;
    (expiration >= YEAR_2000).then_some(Ttl {
        expiration,
        seconds: 0,
    })
}
