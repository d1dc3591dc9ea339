//! The multi-version key-value store. Every write creates a revision, which stays readable until it is compacted.
//!
//! Two trees hold the data. `keys` has the current state of each user key ([`key_row`]), so reads at the current revision need no
//! history. `revisions` has every retained change in order ([`revision_row`]), with a skip chain ([`spine`]) from each change of a
//! key to its older ones. A large store keeps key metadata in a third tree ([`key_metadata`]). Small trees hold the leases and the
//! store-wide [`state`].
//!
//! [`apply`](crate::apply) performs writes, one command at a time, on the store's unpublished state. Reads need only a
//! [`View`](crate::btree::View): see [`RangeTask`], [`BranchTask`], [`WatchScan`], [`HashKvTask`] and [`HashTask`]. These tasks
//! run in *slices*, which are steps with a bounded amount of work. A call of `step` returns when the task is done, its [`Budget`]
//! is spent or pages must be loaded, and the next call resumes the work.

mod command_pages;
mod compact;
mod compare;
mod count;
mod describe;
mod digest;
mod etcd_records;
mod events;
mod found;
mod hash;
mod history;
mod import;
mod key_metadata;
mod key_row;
mod key_value;
mod key_values;
mod layout_migration;
mod ledger;
mod pieces;
mod prefetch;
mod range;
mod range_encoder;
mod range_search;
mod response;
mod revision;
mod revision_row;
mod row_batch;
mod sort_candidate;
mod sorted;
mod sorted_revisions;
mod space_estimate;
mod spine;
mod state;
mod stored_changes;
mod superseded_set;
mod txn;
mod walk;
mod watch;
mod write;

#[cfg(test)]
mod model_test;
#[cfg(test)]
mod pieces_test;
#[cfg(test)]
mod range_test;
#[cfg(test)]
mod row_test;

pub use crate::rows::{Budget, Refusal, Step, Writer};
pub use command_pages::{CommandPages, missing_pages, with_upcoming_pages};
pub use compact::{CompactTask, SweepMode};
pub use describe::{Field, describe_row};
pub use digest::Digest;
pub use etcd_records::{EtcdRecord, EtcdRecordsTask};
pub use events::{Event, Events, LazyEvent, append_previous_pair, with_previous_pair};
pub use hash::{HashKvTask, HashTask, KvHash};
pub use import::{HistoryImport, ImportPacker, ImportedState, load_bump, save_bump};
pub use key_value::KeyValue;
pub use key_values::KeyValues;
pub use layout_migration::LayoutMigrationTask;
pub use ledger::{HistoryLedger, HistorySizes, Span};
pub use prefetch::{missing_pages_of_key, prefetch_keys, warm_cache, with_previous_prefetch};
pub use range::RangeTask;
pub use range_encoder::{PieceLimit, RangeEncoder};
pub use range_search::RangeSummary;
pub use response::{MAX_RESPONSE_BYTES, ResponseMode, SORT_LIMIT_FACTOR};
pub use revision::Revision;
pub use revision_row::ChangeKind;
pub use sort_candidate::sort_bytes;
pub use sorted::SortMemory;
pub use space_estimate::{Demand, SpaceEstimate, SpacePurpose};
pub use state::{NEVER_COMPACTED, State};
pub use stored_changes::{StoredChange, StoredChangesTask};
pub use txn::{BranchTask, FlatOperation, OperationResult, TxnResult};
pub use watch::{Observer, ScanSummary, WatchScan};

pub(crate) use compact::DeadRowLookup;
pub(crate) use digest::Mixer;
pub(crate) use history::{ReadPoint, Version, common_key_row};
pub(crate) use pieces::{append_whole, is_piece, whole_blob, whole_row};
pub(crate) use prefetch::{with_blob_prefetch, with_delete_prefetch, with_row_prefetch};
pub(crate) use response::ResponseBudget;
pub(crate) use txn::TxnProgress;
pub(crate) use walk::{Flow, Walk, single_version};
pub(crate) use write::{BatchedDelete, Change, NewValue, Scratch, Tombstones, validate_put};

/// Values up to this size are also stored in the key's row, so that reading them takes one lookup. At about this size, storing the
/// copy is estimated to cost as much as the cache misses of a second lookup.
pub(crate) const VALUE_INLINE_LIMIT: usize = 64;

/// With the dense layout, only values up to this length are also stored in the key's row. A second copy of a longer value would make
/// a store of short keys up to half as large again as etcd's.
const DENSE_VALUE_INLINE_LIMIT: usize = 8;

/// Keys longer than this are stored in the blob of a revision's row instead of its inline part.
const KEY_INLINE_LIMIT: usize = 1024;

const _: () = assert!(
    KEY_INLINE_LIMIT + 128 <= crate::btree::RECORD_INLINE_LIMIT,
    "a revision's row with its key must fit in the inline part"
);
