//! Store-wide state, kept in the rows of the `meta` tree.
//!
//! ```text
//! row key       inline part (numbers are 8 bytes little-endian)            shared by
//! "state"       current revision, compacted revision, applied index,       all members
//!               applied term, digest, index at which the digest starts
//!               (early releases did not write the last two)
//! "alarm/"...   an alarm, see `crate::alarms`                              all members
//! "bump"        marker revision of --bump-revision (16 bytes big-endian)   all members
//! "compaction"  finished revision, target revision, next main, next sub    this store and its snapshots
//! "facts"       progress of the layout migration, see `layout_migration`   this store only
//! "history"     sizes of the history, see `ledger`                         this store and its snapshots
//! "jump"        the last revision jump, see `crate::jump`                  all members that know it
//! "origin/"...  the origin of the Raft log, see `crate::origin`            all members that know it
//! "quota/"...   the quota of a prefix, see `crate::quota`                  all members
//! "usage/"...   the usage of those quotas                                  all members
//! ```

use super::digest::Digest;
use super::revision::Revision;
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{RowReader, Writer, bad_record};

const STATE_KEY: &[u8] = b"state";
const COMPACTION_KEY: &[u8] = b"compaction";

/// The compacted revision of a store that was never compacted, both on disk and in responses.
pub const NEVER_COMPACTED: i64 = -1;

/// The store's revisions, applied index and digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct State {
    /// The current revision; 1 for an empty store.
    pub revision: i64,
    /// The oldest readable revision, initially [`NEVER_COMPACTED`]. Earlier history cannot be read, although its rows may remain
    /// for a while.
    pub compacted: i64,
    /// Index of the last entry that was applied.
    pub applied_index: u64,
    /// Term of that entry.
    pub applied_term: u64,
    /// The digest of all applied entries.
    pub digest: Digest,
}

impl Default for State {
    fn default() -> Self {
        Self {
            revision: 1,
            compacted: NEVER_COMPACTED,
            applied_index: 0,
            applied_term: 0,
            digest: Digest::default(),
        }
    }
}

impl State {
    /// Reads the state from a view. If none was ever written, returns the state of an empty store.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn load(view: &impl View) -> Outcome<Self> {
        let Some(record) = view.get(TreeId::Meta, STATE_KEY)? else {
            return Ok(Self::default());
        };
        let mut reader = RowReader::new(record.inline());
        let mut word = || reader.word();
        let state = match (word(), word(), word(), word()) {
            (Some(revision), Some(compacted), Some(index), Some(term)) => Self {
                revision,
                compacted,
                applied_index: index.cast_unsigned(),
                applied_term: term.cast_unsigned(),
                digest: match (word(), word()) {
                    (Some(value), Some(since)) => Digest {
                        since: since.cast_unsigned(),
                        value: value.cast_unsigned(),
                    },
                    _ => Digest {
                        since: index.cast_unsigned(),
                        value: 0,
                    },
                },
            },
            _ => return bad_record(TreeId::Meta, STATE_KEY, "the state record is truncated"),
        };
        if state.revision < 1 || state.compacted > state.revision {
            return bad_record(TreeId::Meta, STATE_KEY, "the revisions are out of order");
        }
        Ok(state)
    }

    /// Writes the state.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    pub fn save(&self, store: &mut impl Writer) -> Outcome<()> {
        let row = [
            self.revision,
            self.compacted,
            self.applied_index.cast_signed(),
            self.applied_term.cast_signed(),
            self.digest.value.cast_signed(),
            self.digest.since.cast_signed(),
        ];
        let row = row.map(i64::to_le_bytes);
        store.insert(TreeId::Meta, STATE_KEY, row.as_flattened(), None, true)
    }
}

/// The progress of physical compaction on this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CompactionProgress {
    /// The revision of the last compaction whose scan has finished.
    pub(crate) finished: i64,
    /// The revision of the compaction in progress. Equal to `finished` if there is none.
    pub(crate) target: i64,
    /// The next revision to scan.
    pub(crate) next: Revision,
}

impl CompactionProgress {
    pub(crate) fn load(view: &impl View) -> Outcome<Self> {
        let Some(record) = view.get(TreeId::Meta, COMPACTION_KEY)? else {
            return Ok(Self {
                finished: NEVER_COMPACTED,
                target: NEVER_COMPACTED,
                next: Revision::default(),
            });
        };
        let mut reader = RowReader::new(record.inline());
        let mut word = || reader.word();
        match (word(), word(), word(), word()) {
            (Some(finished), Some(target), Some(main), Some(sub)) => Ok(Self {
                finished,
                target,
                next: Revision::new(main, sub),
            }),
            _ => bad_record(
                TreeId::Meta,
                COMPACTION_KEY,
                "the compaction progress record is truncated",
            ),
        }
    }

    pub(crate) fn save(&self, store: &mut impl Writer) -> Outcome<()> {
        let row = [self.finished, self.target, self.next.main, self.next.sub];
        let row = row.map(i64::to_le_bytes);
        store.insert(TreeId::Meta, COMPACTION_KEY, row.as_flattened(), None, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::btree::{Store, StoreOptions};

    #[test]
    fn state_round_trips() {
        let mut store = Store::in_memory(StoreOptions::default());
        assert_eq!(State::load(&store).unwrap(), State::default());
        let state = State {
            revision: 7,
            compacted: 2,
            applied_index: 40,
            applied_term: 3,
            digest: Digest {
                since: 5,
                value: u64::MAX,
            },
        };
        state.save(&mut store).unwrap();
        assert_eq!(State::load(&store).unwrap(), state);
    }

    #[test]
    fn a_missing_digest_starts_at_the_applied_index() {
        let mut store = Store::in_memory(StoreOptions::default());
        let row = [7_i64, -1, 40, 3].map(i64::to_le_bytes);
        let row = row.as_flattened();
        store
            .insert(TreeId::Meta, STATE_KEY, row, None, true)
            .unwrap();
        let state = State::load(&store).unwrap();
        assert_eq!((state.revision, state.applied_index), (7, 40));
        assert_eq!(
            state.digest,
            Digest {
                since: 40,
                value: 0
            }
        );
    }
}
