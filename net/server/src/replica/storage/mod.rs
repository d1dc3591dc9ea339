//! A member's on-disk state: the data directory and its locks, opening the WAL and the page file, and the errors when they are
//! corrupt.

mod cache_size;
mod data_directory;
mod fatal_error;
mod file_watch;
mod lock;
mod log_size;
mod old_layout;
mod open;
mod small_volume;
mod warm_up;

pub(crate) use data_directory::DataDirectory;
pub(crate) use open::StorageError;

pub(crate) use cache_size::{
    cache_share, certain_memory_limit, dirty_page_bytes, dirty_share, memory_limit, recovered_bytes,
};
pub use fatal_error::FatalError;
pub(crate) use file_watch::FileWatch;
pub(crate) use log_size::padding_bytes;
pub(crate) use old_layout::{ClusterHistory, allow_downgrade};
pub(crate) use open::{CLUSTER_LOG_CACHE_BYTES, LOG_CACHE_BYTES, REBUILD, Storage, open_storage};
pub(crate) use small_volume::fit_checkpoints;
