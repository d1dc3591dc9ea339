//! The page layer: the numbered, checksummed 8 KiB pages of the page file.
//!
//! Pages are copy-on-write, so a page that a reader can see is never modified. A modified page gets a new number and stays in
//! memory as an *image* until a *write-out* (a checkpoint, or a write without a meta page) stores it. Clean pages are read through
//! one mmap of the file. See `docs/internals/architecture.md` for how this module and [`crate::btree`] fit together.

mod allocator;
mod bitmap;
pub mod blocking;
pub(crate) mod cell;
mod check;
mod checkpoint;
mod epoch;
mod fault;
mod fill;
mod frozen;
mod growth;
#[allow(
    dead_code,
    reason = "the macro generates a getter and a setter for every field"
)]
pub(crate) mod header;
mod identity;
mod image;
pub(crate) mod key_prefix;
mod limbo;
mod lines;
mod meta;
pub(crate) mod node;
pub(crate) mod node_edit;
mod page_file;
mod paging;
mod pin_budget;
mod pins;
mod prefetch;
mod read_plan;
mod recycle;
mod relocate;
mod residency;
mod source;
mod space;
mod staging;
#[cfg(test)]
mod stale_fault_test;
mod table;
mod tree_id;
mod used_map;
mod validate;
mod warm_up;
mod workspace;
mod write_out;
mod written;
mod zone;

pub use checkpoint::{CheckpointJob, Progress, WritePlan};
pub use fault::{
    BadRecord, Corruption, CorruptionKind, NoSpace, Outcome, PageAccess, PageAccessError, PageFault,
};
pub use growth::SpaceRequest;
pub use identity::{Generation, PAGE_BYTES, PageBytes, PageNumber, Reference};
pub use meta::{CheckpointSummary, FORMAT_VERSION, MetaError};
pub use page_file::{OpenError, create_page_file, newest_applied};
pub use read_plan::ReadPlan;
pub use source::{MappedSource, PageSource, exit_on_bus_error};
pub use space::PageSpace;
pub use tree_id::TreeId;
pub use warm_up::WarmUp;
pub use write_out::WriteOutSummary;

pub(crate) use allocator::Allocator;
pub(crate) use epoch::{EpochCell, EpochGuard, Participant};
pub(crate) use fill::run_references;
pub(crate) use meta::Meta;
pub(crate) use page_file::{EmptyFile, open_page_file};
pub(crate) use pins::{PinKind, Pins};
pub(crate) use prefetch::{prefetch_ends, prefetch_lines, prefetch_slots};
pub(crate) use relocate::RunSearchCache;
pub(crate) use space::{Pages, lock};
pub(crate) use validate::validate_tree_page;
pub(crate) use workspace::Workspace;
