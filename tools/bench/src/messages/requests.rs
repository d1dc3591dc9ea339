//! Requests of the etcd v3 API. Field numbers are those of `rpc.proto`, `v3lock.proto` and
//! `v3election.proto`.

use super::{boolean, bytes, integer, nested};

/// A range request. The default is a linearizable read of one key at the current revision.
#[derive(Debug, Clone, Copy, Default)]
pub struct Range<'a> {
    /// First key.
    pub key: &'a [u8],
    /// Exclusive range end. Empty means a single key, and `\0` means all keys from `key` on.
    pub end: &'a [u8],
    /// Maximum number of keys to return; 0 means no limit.
    pub limit: i64,
    /// Revision to read at, 0 for the current one.
    pub revision: i64,
    /// Read from the member's local state, without a quorum.
    pub serializable: bool,
    /// Omit the values.
    pub keys_only: bool,
    /// Return only the number of keys.
    pub count_only: bool,
}

impl Range<'_> {
    /// Appends the request.
    pub fn write(&self, out: &mut Vec<u8>) {
        bytes(out, 1, self.key);
        bytes(out, 2, self.end);
        integer(out, 3, self.limit);
        integer(out, 4, self.revision);
        boolean(out, 7, self.serializable);
        boolean(out, 8, self.keys_only);
        boolean(out, 9, self.count_only);
    }
}

/// Appends a put request. A `lease` of 0 means none.
pub fn put(out: &mut Vec<u8>, key: &[u8], value: &[u8], lease: i64) {
    bytes(out, 1, key);
    bytes(out, 2, value);
    integer(out, 3, lease);
}

/// Appends a request to delete one key or the range `[key, end)`.
pub fn delete(out: &mut Vec<u8>, key: &[u8], end: &[u8]) {
    bytes(out, 1, key);
    bytes(out, 2, end);
}

/// Appends a request to compact at `revision`. With `physical`, the response waits until the old revisions are removed.
pub fn compact(out: &mut Vec<u8>, revision: i64, physical: bool) {
    integer(out, 1, revision);
    boolean(out, 2, physical);
}

/// Appends a HashKV request for `revision`; 0 means the current revision.
pub fn hash_kv(out: &mut Vec<u8>, revision: i64) {
    integer(out, 1, revision);
}

/// A builder that appends the parts of a transaction request.
pub struct Txn<'a>(pub &'a mut Vec<u8>);

impl Txn<'_> {
    /// Compares the key's modification revision for equality (0: the key does not exist).
    pub fn if_revision(&mut self, key: &[u8], revision: i64) -> &mut Self {
        const TARGET_MOD: i64 = 2;
        nested(self.0, 1, |out| {
            integer(out, 2, TARGET_MOD);
            bytes(out, 3, key);
            // A oneof field must be written even if it is zero.
            super::varint(out, 6 << 3);
            super::varint(out, revision as u64);
        });
        self
    }

    /// Compares the key's version for equality (0: the key does not exist).
    pub(crate) fn if_version(&mut self, key: &[u8], version: i64) -> &mut Self {
        nested(self.0, 1, |out| {
            bytes(out, 3, key);
            // A oneof field must be written even if it is zero.
            super::varint(out, 4 << 3);
            super::varint(out, version as u64);
        });
        self
    }

    /// Adds a put to the success branch.
    pub fn then_put(&mut self, key: &[u8], value: &[u8], lease: i64) -> &mut Self {
        nested(self.0, 2, |out| {
            nested(out, 2, |out| put(out, key, value, lease))
        });
        self
    }

    /// Adds a delete to the success branch.
    pub fn then_delete(&mut self, key: &[u8]) -> &mut Self {
        nested(self.0, 2, |out| nested(out, 3, |out| delete(out, key, &[])));
        self
    }

    /// Adds a range to the success branch.
    pub fn then_range(&mut self, range: &Range<'_>) -> &mut Self {
        nested(self.0, 2, |out| nested(out, 1, |out| range.write(out)));
        self
    }

    /// Adds a range to the failure branch.
    pub fn else_range(&mut self, range: &Range<'_>) -> &mut Self {
        nested(self.0, 3, |out| nested(out, 1, |out| range.write(out)));
        self
    }
}

/// Appends a request to create a watcher. `start` is the start revision; 0 watches future changes only.
pub fn watch_create(out: &mut Vec<u8>, key: &[u8], end: &[u8], start: i64, previous: bool) {
    nested(out, 1, |out| {
        bytes(out, 1, key);
        bytes(out, 2, end);
        integer(out, 3, start);
        boolean(out, 6, previous);
    });
}

/// Like [`watch_create`], with progress notifications and without previous values.
pub(crate) fn watch_create_with_progress(out: &mut Vec<u8>, key: &[u8], end: &[u8], start: i64) {
    nested(out, 1, |out| {
        bytes(out, 1, key);
        bytes(out, 2, end);
        integer(out, 3, start);
        boolean(out, 4, true);
    });
}

/// Grants a lease of `ttl` seconds with a server-assigned ID.
pub fn lease_grant(out: &mut Vec<u8>, ttl: i64) {
    integer(out, 1, ttl);
}

/// Appends a LeaseRevoke or LeaseKeepAlive request, which have the same encoding.
pub fn lease(out: &mut Vec<u8>, id: i64) {
    integer(out, 1, id);
}

/// Authenticates `name` with `password`.
pub fn authenticate(out: &mut Vec<u8>, name: &str, password: &str) {
    bytes(out, 1, name.as_bytes());
    bytes(out, 2, password.as_bytes());
}

/// Acquires the lock `name` under `lease`.
pub fn lock(out: &mut Vec<u8>, name: &[u8], lease: i64) {
    bytes(out, 1, name);
    integer(out, 2, lease);
}

/// Releases the lock whose ownership key is `key`.
pub(crate) fn unlock(out: &mut Vec<u8>, key: &[u8]) {
    bytes(out, 1, key);
}

/// Campaigns in the election `name` under `lease` with the proclaimed `value`.
pub fn campaign(out: &mut Vec<u8>, name: &[u8], lease: i64, value: &[u8]) {
    bytes(out, 1, name);
    integer(out, 2, lease);
    bytes(out, 3, value);
}

/// Resigns the leadership identified by the `LeaderKey` from a campaign response.
pub(crate) fn resign(out: &mut Vec<u8>, leader: &[u8]) {
    bytes(out, 1, leader);
}
