//! Revisions: every write makes a new one, and all of them stay readable until they are compacted.
//!
//! Two trees hold them. `keys` holds the current state of each user key ([`key_row`]), so that reads
//! of the present need no history; `revisions` holds every change that is retained, in the order in
//! which they happened ([`revision_row`]), with a skip chain ([`spine`]) from each change of a key
//! to older ones. In a large store, what puts change of the keys stands apart ([`facts`]). Small trees hold leases, and the single facts that go with it all ([`state`]).
//!
//! Writing is the business of [`apply`](crate::apply), one command at a time, on the store's working root.
//! Reading needs nothing but a [`View`](crate::btree::View): [`RangeTask`], [`ReadTxnTask`], [`WatchScan`],
//! [`HashKvTask`], [`HashTask`]. All of them are tasks that are stepped: a step ends when the work is
//! done, when its [`Budget`] is spent, or when pages are missing, and it may then be stepped again.

mod compact;
mod compare;
mod count;
mod describe;
mod digest;
mod etcd_records;
mod events;
mod hash;
mod history;
mod import;
mod key_metadata;
mod key_row;
mod key_value;
mod layout_migration;
mod pieces;
mod prefetch;
mod range;
mod response;
mod revision;
mod revision_row;
mod sorted;
mod space_estimate;
mod spine;
mod state;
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
mod row_test;

pub use crate::rows::{Budget, Refusal, Step, Writer};
pub use compact::{CompactTask, Thoroughness};
pub use describe::{Field, describe_row};
pub use digest::Digest;
pub use etcd_records::{EtcdRecord, EtcdRecordsTask};
#[allow(deprecated)]
pub use events::previous_pair;
pub use events::{Event, Events, append_previous, append_previous_pair, with_previous_pair};
pub use hash::{HashKvTask, HashTask, KvHash};
pub use import::{HistoryImport, ImportedState, load_bump, save_bump};
pub use key_value::{KeyValue, KeyValues};
pub use layout_migration::LayoutMigrationTask;
pub use prefetch::{missing_pages, missing_pages_of_key, prefetch_keys};
pub use range::{RangeSummary, RangeTask, Values};
pub use response::{ANSWER_BYTES, Answer};
pub use revision::Revision;
pub use revision_row::ChangeKind;
pub use space_estimate::{Demand, SpaceEstimate, SpacePurpose};
pub use state::{NEVER_COMPACTED, State};
pub use txn::{OperationResult, ReadTxnTask, TxnResult};
pub use watch::{Observer, ScanSummary, WatchScan};

#[allow(deprecated)]
pub use crate::deprecated_store::mvcc::{Room, RoomFor, SeparateTask, TakeOver, TakenOverState};

pub(crate) use compact::DeadRowLookup;
pub(crate) use digest::Mixer;
pub(crate) use history::{ReadPoint, Version, common_key_row};
pub(crate) use pieces::{append_whole, is_piece, whole_blob};
pub(crate) use response::ResponseBudget;
pub(crate) use txn::{Flat, TxnProgress};
pub(crate) use write::{Change, NewValue, Scratch, refuse_put};

/// Values up to this many bytes also lie in the key's row, so that reading them takes one lookup.
/// To be measured; 64 is where the copy costs about what the second lookup's cache misses do.
pub const VALUE_INLINE_LIMIT: usize = 64;

/// Keys longer than this lie in the blob of a revision's row instead of its inline part.
const KEY_INLINE_LIMIT: usize = 1024;

const _: () = assert!(
    KEY_INLINE_LIMIT + 128 <= crate::btree::RECORD_INLINE_LIMIT,
    "a revision's row with its key must fit in the inline part"
);
