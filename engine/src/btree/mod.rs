//! Copy-on-write B+trees: ordered maps from byte strings to records.
//!
//! A record has a small *inline* part, an optional *blob* of any size, and a *live* flag. Inner pages count the live records in
//! each subtree, so ranges can be counted without a scan.
//!
//! A single [`Store`] writes. A *root* is one immutable state of all trees, which the store publishes after each batch of changes.
//! [`Reader`]s on any thread see the last published root, or pin a root to keep reading it. Every operation either completes, or
//! fails with [`PageAccessError`](crate::pages::PageAccessError) and changes nothing.

mod append;
mod balance;
mod batch;
mod count;
mod cursor;
mod defragment;
#[cfg(test)]
mod dense_test;
mod descent;
mod editor;
#[cfg(test)]
mod epoch_test;
#[cfg(test)]
mod fill_up_test;
mod hints;
#[cfg(test)]
mod hints_test;
mod insert;
mod insert_queue;
#[cfg(test)]
mod insert_queue_test;
mod inspect;
mod interleaved;
#[cfg(test)]
mod key_prefix_test;
mod omitted_keys;
#[cfg(test)]
mod pin_test;
mod reader;
mod record;
mod refill_leaves;
mod remove;
mod repack;
mod root;
mod run;
mod scrub;
mod search;
#[cfg(test)]
mod search_test;
mod split;
mod store;
mod store_maintenance;
mod tree_end;
mod verify;
mod view;

pub use crate::pages::TreeId;
pub use cursor::Cursor;
pub use defragment::DefragmentTask;
pub use insert_queue::InsertQueue;
pub use inspect::{InspectedPage, TreeInspector, blocking_read};
pub use reader::{Pinned, ReadView, Reader};
pub use record::{Entry, Record};
pub use repack::RepackTask;
pub use scrub::Scrub;
pub use store::{OpenedStore, Store, StoreOptions};
pub use verify::TreeStats;
pub use view::View;

pub(crate) use crate::pages::key_prefix::KEY_PREFIX_LIMIT;
pub(crate) use batch::{BATCH_KEYS, get_batch};
pub(crate) use interleaved::INTERLEAVED_KEYS;
pub(crate) use omitted_keys::omitted_key_bytes;
pub(crate) use record::BlobHandle;
pub(crate) use run::{RUN_LIMIT, blob_pages};
pub(crate) use tree_end::TreeEnd;
pub(crate) use view::sealed::Rooted;

#[cfg(test)]
pub(crate) use {root::TreeRoot, store::DENSE_LAYOUT_FORMAT};

/// Keys up to this length are stored entirely in the tree's pages. For longer keys, only a prefix may be.
pub(crate) const KEY_INLINE_LIMIT: usize = crate::pages::PAGE_BYTES / 8;

/// With the dense layout, the leaves of the key indexes hold keys up to this length. A longer key would fill most of a page anyway.
const DENSE_KEY_INLINE_LIMIT: usize = 6000;

/// The maximum length of a record's inline part. The blob is also stored in the leaf if key, inline part and blob together fit in
/// about half a page. Otherwise it goes to overflow pages.
pub(crate) const RECORD_INLINE_LIMIT: usize = crate::pages::PAGE_BYTES / 4;
