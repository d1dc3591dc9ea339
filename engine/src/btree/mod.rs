//! The copy-on-write B+trees: ordered maps from byte strings to records, with counts of live records.
//!
//! One [`Store`] writes. [`Reader`]s on any thread see the root that was published last, or pin an older one.
//! Every operation completes or stops with [`Stop`](crate::pages::Stop), having changed nothing.

mod count;
mod cursor;
mod defragment;
mod descent;
mod editor;
#[cfg(test)]
mod epoch_test;
mod fill_up;
#[cfg(test)]
mod fill_up_test;
mod insert;
mod inspect;
mod lent;
mod reader;
mod record;
mod remove;
mod root;
mod run;
mod scrub;
mod search;
#[cfg(test)]
mod search_test;
mod split;
#[cfg(test)]
mod stem_test;
mod store;
mod store_maintenance;
mod tree_end;
mod verify;
mod view;

pub use crate::pages::TreeId;
pub use cursor::Cursor;
pub use defragment::DefragmentTask;
pub use inspect::{InspectedPage, TreeInspector, blocking_read};
pub use reader::{Pinned, ReadView, Reader};
pub use record::{Entry, Record};
pub use scrub::Scrub;
pub use store::{OpenedStore, Store, StoreOptions};
pub use verify::TreeStats;
pub use view::View;

#[allow(deprecated)]
pub use crate::deprecated_store::btree::{Census, patiently};

pub(crate) use crate::pages::stem::STEM_LIMIT;
pub(crate) use run::{RUN_LIMIT, blob_pages};
pub(crate) use tree_end::TreeEnd;

#[cfg(test)]
pub(crate) use {root::TreeRoot, view::sealed::Rooted};

/// Keys up to this many bytes lie wholly in the pages of the tree; of longer ones the beginning does.
pub const KEY_INLINE_LIMIT: usize = crate::pages::PAGE_BYTES / 8;

/// The longest inline part of a record. Records whose key, inline part and blob fit together in
/// about half a page lie in the leaf, else the blob moves to overflow pages.
pub const RECORD_INLINE_LIMIT: usize = crate::pages::PAGE_BYTES / 4;
