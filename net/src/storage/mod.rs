//! What a member has on its disk: the data directory and its locks, the log and the page file, and what an operator can do when
//! they are damaged.

mod cache_size;
mod data_directory;
mod durable;
pub(crate) mod fence;
mod lock;
mod log_size;
mod open;
mod remedy;

pub use data_directory::{DataDirectory, DataDirectoryError};
pub use open::StorageError;
pub use remedy::asks_for_repair;

pub(crate) use cache_size::{changed_page_bytes, recovered_bytes};
pub(crate) use data_directory::{holds_log, make_directory, mark_as_used};
pub(crate) use durable::{sync_parent, write_durably};
pub(crate) use lock::{Locks, Use};
pub(crate) use log_size::padding_bytes;
pub(crate) use open::{
    CLUSTER_LOG_CACHE_BYTES, LOG_CACHE_BYTES, MappedPageFiles, REBUILD, Storage, open_storage,
};
pub(crate) use remedy::{describe_log, describe_node};
