//! Snapshot transfer to a member that needs entries which the leader's log no longer holds.
//!
//! The leader pins its published root (a consistent version of its store) and streams it in node messages, which are peer messages
//! outside Raft ([`sender`]). The receiver builds a new page file while it keeps serving ([`incoming`]), and then installs that
//! file ([`install`]). Each step is durable before the next one starts:
//!
//! 1. Write the file under a temporary name.
//! 2. Append a WAL record that names the file and discards all entries. From here on, a restart uses the new file.
//! 3. Rename the file over the page file. The old file's space is freed when its last reader closes it.
//!
//! The node then switches to the new store. At startup, [`page_files`] completes or removes an interrupted snapshot.
//! The leader retains the entries after the snapshot until the receiver has them too ([`catch_up`]).

mod catch_up;
mod incoming;
mod install;
mod meter;
mod options;
mod outgoing;
mod page_files;
mod part;
mod probe;
mod sender;

pub use catch_up::CatchUpStatus;
pub use options::SnapshotOptions;
pub use page_files::recover_page_files;
pub use reeve_engine::snapshot::PageFiles;

pub(crate) use incoming::Incoming;
pub(crate) use install::{Installed, TOKEN_CLOSE, owns};
pub(crate) use outgoing::Outgoing;
pub(crate) use part::{Ack, KIND_ACK, KIND_PART};
pub(crate) use probe::{KIND_PROBE_REPORT, ProbeReport, TransferMessage};
