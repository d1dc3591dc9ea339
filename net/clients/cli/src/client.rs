//! The API client of the command-line tools, with password prompts and snapshot download.

mod login;
mod snapshot;

pub use login::{ask_password, login};
pub use reeve_client::{
    Address, Client, ConnectError, Connection, UNLIMITED, describe_io_error, describe_status,
    insecure_tls_config, is_unavailable,
};
pub use snapshot::{SnapshotError, download_snapshot, save_snapshot};
