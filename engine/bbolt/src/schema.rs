//! The names of etcd's buckets and keys, and the encoding of its revisions.

/// The history: one record per change, keyed by revision.
pub const KEY: &str = "key";
/// Store-wide metadata, such as the compacted revision.
pub const META: &str = "meta";
/// Leases, by id (8 bytes, big-endian).
pub const LEASE: &str = "lease";
/// Alarms, each stored as a key.
pub const ALARM: &str = "alarm";
/// The cluster version and downgrade state.
pub const CLUSTER: &str = "cluster";
/// Members, by id (hexadecimal text).
pub const MEMBERS: &str = "members";
/// Ids of members that were removed.
pub const MEMBERS_REMOVED: &str = "members_removed";
/// Whether authentication is enabled, and the auth revision.
pub const AUTH: &str = "auth";
/// Users, by name.
pub const AUTH_USERS: &str = "authUsers";
/// Roles, by name.
pub const AUTH_ROLES: &str = "authRoles";

/// In [`META`]: index of the last entry applied (8 bytes, big-endian).
pub const CONSISTENT_INDEX: &[u8] = b"consistent_index";
/// In [`META`]: the term of that entry, in the same encoding. Since etcd 3.5.
pub const TERM: &[u8] = b"term";
/// In [`META`]: the voters and learners (JSON). Since etcd 3.5.
pub const CONF_STATE: &[u8] = b"confState";
/// In [`META`]: the revision of the last requested compaction.
pub const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
/// In [`META`]: the revision of the last finished compaction.
pub const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
/// In [`META`]: the version of this schema. Since etcd 3.6.
pub const STORAGE_VERSION: &[u8] = b"storageVersion";
/// In [`META`]: the cluster's identity and predecessors (`journalpb.ClusterLineage`). Only Reeve writes it, and etcd ignores it.
pub const LINEAGE: &[u8] = b"reeveLineage";
/// In [`META`]: the cluster's settings (`settingspb.ClusterSettings`). Only Reeve writes it, and etcd ignores it.
pub const SETTINGS: &[u8] = b"reeveSettings";
/// In [`AUTH`]: one byte, 1 if authentication is enabled.
pub const AUTH_ENABLED: &[u8] = b"authEnabled";
/// In [`AUTH`]: the auth revision (8 bytes, big-endian).
pub const AUTH_REVISION: &[u8] = b"authRevision";
/// In [`CLUSTER`]: the version of the cluster. Since etcd 3.5.
pub const CLUSTER_VERSION: &[u8] = b"clusterVersion";
/// In [`CLUSTER`]: the downgrade state (JSON). Since etcd 3.5.
pub const DOWNGRADE: &[u8] = b"downgrade";

const REVISION_BYTES: usize = 17;

/// The highest accepted revision. No real store reaches it, and it is low enough that later revisions cannot overflow.
pub const HIGHEST_REVISION: i64 = i64::MAX / 2;

/// A key of the [`KEY`] bucket: main revision, `_` and sub revision (8 bytes big-endian each), followed by `t` for a tombstone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RevisionKey {
    /// The main revision.
    pub main: i64,
    /// The sub revision.
    pub sub: i64,
    /// Whether the change is a deletion.
    pub is_tombstone: bool,
}

impl RevisionKey {
    /// The key's bytes.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let mut key = Vec::with_capacity(REVISION_BYTES + 1);
        key.extend_from_slice(&self.main.to_be_bytes());
        key.push(b'_');
        key.extend_from_slice(&self.sub.to_be_bytes());
        if self.is_tombstone {
            key.push(b't');
        }
        key
    }

    /// Decodes a key. Returns `None` if it is malformed.
    #[must_use]
    pub fn decode(key: &[u8]) -> Option<Self> {
        let (main, rest) = key.split_first_chunk()?;
        let (sub, rest) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let revision = RevisionKey {
            main: i64::from_be_bytes(*main),
            sub: i64::from_be_bytes(*sub),
            is_tombstone: rest == b"t",
        };
        let is_valid = |number| (0..=HIGHEST_REVISION).contains(&number);
        let is_valid =
            is_valid(revision.main) && is_valid(revision.sub) && matches!(rest, b"" | b"t");
        is_valid.then_some(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_keys_round_trip_and_malformed_ones_are_rejected() {
        for is_tombstone in [false, true] {
            let revision = RevisionKey {
                main: 5,
                sub: 300,
                is_tombstone,
            };
            let key = revision.encode();
            assert_eq!(RevisionKey::decode(&key), Some(revision));
            assert_eq!(RevisionKey::decode(&key[..16]), None);
            let longer = [&key[..], b"x"].concat();
            assert_eq!(RevisionKey::decode(&longer), None);
        }
        for main in [-1, i64::MAX] {
            let key = [&main.to_be_bytes()[..], b"_", &[0; 8]].concat();
            assert_eq!(RevisionKey::decode(&key), None);
            let key = [&[0; 8], &b"_"[..], &main.to_be_bytes()].concat();
            assert_eq!(RevisionKey::decode(&key), None);
        }
    }
}
