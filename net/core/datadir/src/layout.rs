//! Finds the files in a data directory, and detects whether they belong to etcd or Reeve.

pub use crate::names::{Layout, etcd_segment_name, is_reeve_segment};
pub use crate::state::{Kind, has_reeve_segments, has_wal, is_page_file};
