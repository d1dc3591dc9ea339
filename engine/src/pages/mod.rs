//! Pages: the numbered, checksummed blocks of the store's one file.
//!
//! A page that a reader can see is never changed. Changed pages get a new number and live as images in
//! memory until a checkpoint writes them; all others are read through one mapping of the file. See
//! `docs/internals/architecture.md` for how this module and [`crate::btree`] fit together.

mod ahead;
mod allocator;
mod bitmap;
pub(crate) mod cell;
mod check;
mod checkpoint;
pub mod drive;
mod epoch;
mod fault;
mod fill;
mod frozen;
mod growth;
#[allow(dead_code, reason = "each field is read and set alike")]
pub(crate) mod header;
mod identity;
mod image;
mod limbo;
mod lines;
mod meta;
pub(crate) mod node;
pub(crate) mod node_edit;
mod page_file;
mod paging;
mod pins;
mod relocate;
mod residency;
mod source;
mod space;
mod staging;
#[cfg(test)]
mod stale_fault_test;
pub(crate) mod stem;
mod table;
mod tree_id;
mod twins;
mod used_map;
mod validate;
mod workspace;
mod write_out;
mod written;
mod zone;

pub use checkpoint::{CheckpointJob, Progress, WritePlan};
pub use fault::{BadRecord, Damage, DamageKind, NoSpace, Outcome, PageFault, Stop};
pub use growth::SpaceRequest;
pub use identity::{Generation, PAGE_BYTES, PageBytes, PageNumber, Reference};
pub use meta::{CheckpointSummary, FORMAT_VERSION, MetaError};
pub use page_file::{OpenError, create_page_file, newest_applied};
pub use pins::PinInfo;
pub use source::{MappedSource, PageSource, SimulatedSource};
pub use space::PageSpace;
pub use tree_id::TreeId;
pub use write_out::WriteOutSummary;

pub(crate) use ahead::{load_lines, load_slots};
pub(crate) use allocator::Allocator;
pub(crate) use epoch::{EpochCell, EpochGuard, Seat};
pub(crate) use fill::run_references;
pub(crate) use meta::Meta;
pub(crate) use page_file::{EmptyFile, open_page_file};
pub(crate) use pins::Pins;
pub(crate) use relocate::Places;
pub(crate) use space::{Pages, lock};
pub(crate) use validate::validate_tree_page;
pub(crate) use workspace::Workspace;
