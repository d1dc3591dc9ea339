//! The origin of a Raft log: the state that its first entry applies to.
//!
//! Raft assumes that entries with the same index and term have the same effect. That holds only among logs of one origin, and a
//! restore repeats the cluster ID, the member IDs and the first log position. Members therefore compare their origins before they
//! replicate.
//!
//! ```text
//! row of the `meta` tree   inline part (8 bytes little-endian)
//! "origin/contents"        the digest of the data that was restored or imported
//! "origin/start"           a number that tells this log from others that started with the same data
//! ```
//!
//! Releases up to 0.3.0 write neither row, and pass both on in snapshots. No hash covers the `meta` tree, so members may differ in
//! which rows they have.

use crate::btree::{TreeId, View};
use crate::command::{Header, RequestId};
use crate::mvcc::{Mixer, State};
use crate::pages::Outcome;
use crate::rows::{Writer, bad_record};
use crate::settings::StoredSettings;
use std::fmt;

const CONTENTS: &[u8] = b"origin/contents";
const START: &[u8] = b"origin/start";

/// The header with which this release proposes a cluster version. Only such an entry starts a log, so that the log of an earlier
/// release has no start on any member, even on one that replays it. Those releases ignore an auth revision without a user.
pub const START_HEADER: Header<'static> = Header {
    request: RequestId {
        member: 0,
        sequence: 0,
    },
    user: &[],
    auth_revision: 1,
};

/// What is known of the origin of a member's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOrigin {
    /// The log index of the restored or imported data; 0 if the cluster started empty. Every release records it.
    pub(crate) index: u64,
    /// The digest of that data; 0 if there was none, or if an earlier release restored it.
    pub(crate) contents: u64,
    /// The hash of the entry that first set the cluster version, which holds the first leader's term and time. It is 0 before that
    /// entry, and if an earlier release proposed or applied it.
    pub(crate) start: u64,
    /// The cluster identity, or 0. It can change within one log, so it decides only where another part is unknown.
    pub(crate) identity: u64,
    /// The length of the log if it holds only the entries with which members found a cluster, and otherwise 0.
    pub founding_entries: u64,
}

impl LogOrigin {
    /// Whether members with these origins must not replicate.
    #[must_use]
    pub fn conflicts_with(self, other: LogOrigin) -> bool {
        // A member that was started on an empty directory has nothing to lose. Raft replaces its log if that ends before the data.
        let gets_snapshot =
            |one: Self, other: Self| (1..other.index).contains(&one.founding_entries);
        if gets_snapshot(self, other) || gets_snapshot(other, self) {
            return false;
        }
        let differ = |one: u64, other: u64| one != 0 && other != 0 && one != other;
        // The hosts of one restore may have had different releases. Such members share an identity once they have replicated.
        let have_replicated = self.identity != 0 && self.identity == other.identity;
        // A log of an earlier release has an identity but no start. Its peers may have been wiped and founded again.
        let is_older = |one: Self, other: Self| {
            one.start == 0 && one.identity != 0 && other.start != 0 && !have_replicated
        };
        self.index != other.index
            || differ(self.start, other.start)
            || is_older(self, other)
            || is_older(other, self)
            || differ(self.contents, other.contents)
            || (self.contents != other.contents && !have_replicated)
    }

    /// Whether an earlier release has restored the data without a digest, and this member has not replicated since.
    #[must_use]
    pub fn is_unverified(self) -> bool {
        self.index != 0 && (self.contents, self.start, self.identity) == (0, 0, 0)
    }

    /// Whether the cluster was founded without data.
    #[must_use]
    pub fn started_empty(self) -> bool {
        self.index == 0
    }

    /// Whether the log's first leader has committed the cluster version. Release 0.3.0 records only the identity.
    #[must_use]
    pub fn has_started(self) -> bool {
        self.start != 0 || self.identity != 0
    }

    /// The encoding between members.
    #[must_use]
    pub fn to_bytes(self) -> Vec<u8> {
        let words = [
            self.index,
            self.contents,
            self.start,
            self.identity,
            self.founding_entries,
        ];
        words.map(u64::to_le_bytes).concat()
    }

    /// Decodes the output of [`Self::to_bytes`], which a later release may extend. Returns `None` for fewer bytes.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let words = bytes.as_chunks::<8>().0.first_chunk::<5>()?;
        let [index, contents, start, identity, founding_entries] = words.map(u64::from_le_bytes);
        Some(LogOrigin {
            index,
            contents,
            start,
            identity,
            founding_entries,
        })
    }
}

impl fmt::Display for LogOrigin {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.index, self.contents) {
            (0, _) => write!(to, "created empty")?,
            (index, 0) => write!(to, "restored by an earlier release at index {index}")?,
            (index, contents) => write!(to, "restored from data {contents:016x} at index {index}")?,
        }
        match self.start {
            0 => Ok(()),
            start => write!(to, ", start {start:016x}"),
        }
    }
}

/// Reads the digest of the contents and the start. A missing row counts as 0.
pub(crate) fn load(view: &impl View) -> Outcome<(u64, u64)> {
    let word = |key| match view.get(TreeId::Meta, key)? {
        None => Ok(0),
        Some(record) => match record.inline().first_chunk() {
            Some(row) => Ok(u64::from_le_bytes(*row)),
            None => bad_record(TreeId::Meta, key, "the origin is truncated"),
        },
    };
    Ok((word(CONTENTS)?, word(START)?))
}

fn save(store: &mut impl Writer, key: &[u8], hash: Mixer) -> Outcome<u64> {
    let word = hash.value().max(1);
    store.insert(TreeId::Meta, key, &word.to_le_bytes(), None, true)?;
    Ok(word)
}

/// Records the start of a log in `term`, and returns it. `unique` must be the same on all its members, and differ for other logs.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError). The call can be retried.
pub fn save_start(store: &mut impl Writer, term: u64, unique: &[u8]) -> Outcome<u64> {
    let mut hash = Mixer::new(term);
    hash.bytes(unique);
    save(store, START, hash)
}

/// Records the digest of a store that was restored or imported: its history, revisions, leases, users, roles, settings and whether
/// authentication is enabled. The hosts of one restore may have different releases, so the input must never change.
#[derive(Debug, Default)]
pub struct ContentsTask {
    /// The number of trees that have been hashed.
    tree: usize,
    resume: Vec<u8>,
    hash: Mixer,
}

impl ContentsTask {
    /// Computes and stores the digest.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). The next call resumes the work.
    pub fn run(&mut self, store: &mut impl Writer) -> Outcome<()> {
        while let Some(&tree) = [TreeId::Leases, TreeId::Auth].get(self.tree) {
            self.hash_tree(store, tree)?;
            self.tree += 1;
            self.resume.clear();
        }
        // The import has hashed the history.
        let (state, mut hash) = (State::load(store)?, self.hash);
        let history = state.digest.value.cast_signed();
        hash.numbers([history, state.revision, state.compacted]);
        // Members with different settings would disagree on whether a change of settings succeeds.
        if let settings @ 1.. = StoredSettings::load(store)?.hash() {
            hash.numbers([settings.cast_signed()]);
        }
        save(store, CONTENTS, hash).map(drop)
    }

    fn hash_tree(&mut self, view: &impl View, tree: TreeId) -> Outcome<()> {
        let mut cursor = view.cursor(tree);
        let mut entry = cursor.seek(&self.resume)?;
        while let Some(current_entry) = entry {
            let (key, record) = (&*current_entry.key()?, current_entry.record());
            let (mut inline, blob) = (record.inline(), record.blob()?.unwrap_or_default());
            if tree == TreeId::Leases {
                // Only the granted TTL has an effect.
                inline = inline.get(..8).unwrap_or(inline);
            }
            for part in [key, inline, blob] {
                self.hash.bytes(part);
            }
            self.resume = [key, &[0]].concat();
            entry = cursor.next()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{AuthState, RoleRecord, Secret, UserRecord};
    use crate::auth::{import_role, import_state, import_user};
    use crate::btree::{Store, StoreOptions};
    use crate::lease::{LeaseRow, save_lease};

    #[test]
    fn only_evidence_of_another_log_is_a_conflict() {
        let origin = |[index, contents, start, identity]: [u64; 4]| LogOrigin {
            index,
            contents,
            start,
            identity,
            founding_entries: 0,
        };
        for (case, one, other, conflicts) in [
            ("a founder lags", [0, 0, 0, 0], [0, 0, 5, 9], false),
            ("a restored member lags", [3, 7, 0, 0], [3, 7, 5, 9], false),
            ("a forced new identity", [3, 7, 5, 8], [3, 7, 5, 9], false),
            ("an old restore", [3, 0, 0, 0], [3, 0, 5, 9], false),
            ("old and new reeveutl", [3, 0, 0, 9], [3, 7, 5, 9], false),
            ("restored and founded", [3, 7, 0, 0], [0, 0, 5, 9], true),
            (
                "a log replayed on a backup",
                [3, 0, 0, 9],
                [0, 0, 0, 9],
                true,
            ),
            (
                "restored after an old restore",
                [3, 7, 0, 0],
                [3, 0, 0, 0],
                true,
            ),
            ("two backups", [3, 7, 5, 9], [3, 6, 5, 9], true),
            ("one backup, twice", [3, 7, 4, 0], [3, 7, 5, 9], true),
            ("founded twice", [0, 0, 4, 0], [0, 0, 5, 9], true),
            ("founded after an upgrade", [0, 0, 0, 8], [0, 0, 5, 0], true),
            ("an old log is replayed", [0, 0, 0, 8], [0, 0, 0, 9], false),
        ] {
            let (one, other) = (origin(one), origin(other));
            assert_eq!(one.conflicts_with(other), conflicts, "{case}");
            assert_eq!(other.conflicts_with(one), conflicts, "{case}");
            let extended = [one.to_bytes(), vec![1; 9]].concat();
            assert_eq!(LogOrigin::from_bytes(&extended), Some(one));
        }
        assert_eq!(LogOrigin::from_bytes(&[0; 39]), None);
        let unverified = [[3, 0, 0, 0], [3, 7, 0, 0], [3, 0, 0, 9], [0; 4]];
        let unverified = unverified.map(|words| origin(words).is_unverified());
        assert_eq!(unverified, [true, false, false, false]);
        let founder = LogOrigin {
            founding_entries: 3,
            ..origin([0; 4])
        };
        assert!(founder.conflicts_with(origin([3, 7, 0, 0])));
        assert!(!founder.conflicts_with(origin([4, 7, 5, 9])));
    }

    #[test]
    fn the_digest_covers_everything_that_clients_can_observe() {
        let digest = |change: &dyn Fn(&mut Store) -> Outcome<()>| {
            let mut store = Store::in_memory(StoreOptions::default());
            change(&mut store).unwrap();
            ContentsTask::default().run(&mut store).unwrap();
            load(&store).unwrap().0
        };
        let lease = |id, ttl, remaining| {
            digest(&|store| save_lease(store, id, LeaseRow { ttl, remaining }))
        };
        let auth = |enabled| {
            let revision = 1;
            digest(&|store| import_state(store, AuthState { enabled, revision }))
        };
        let user = |password: &[u8]| {
            let user = UserRecord {
                password: Secret(password.to_vec()),
                no_password: false,
                roles: Vec::new(),
            };
            digest(&|store| import_user(store, b"user", &user))
        };
        let state = |revision, compacted, history| {
            let mut state = State::default();
            (state.revision, state.compacted, state.digest.value) = (revision, compacted, history);
            digest(&|store| state.save(store))
        };
        let permissions = Vec::new();
        let role = RoleRecord { permissions };
        let digests = [
            lease(1, 60, 0),
            lease(2, 60, 0),
            lease(1, 61, 0),
            auth(false),
            auth(true),
            user(b"one"),
            user(b"two"),
            digest(&|store| import_role(store, b"role", &role)),
            state(5, 2, 0),
            state(6, 2, 0),
            state(5, 3, 0),
            state(5, 2, 1),
        ];
        let distinct = std::collections::BTreeSet::from(digests);
        assert_eq!(distinct.len(), digests.len(), "{digests:x?}");
        assert_eq!(lease(1, 60, 30), lease(1, 60, 0));
        // Members of different releases compare this value.
        assert_eq!(lease(1, 60, 0), 0x026b_a163_96e2_0bd4);
    }
}
