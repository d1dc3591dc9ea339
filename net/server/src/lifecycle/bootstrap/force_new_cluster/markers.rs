//! The files in the directory `member` that record a removal, and the outcome of `--force-new-cluster`.
//!
//! A refusal is an empty file, which needs no data block on a full disk. It has the file name of a spent flag.
//! A removal names the member, unless the disk was full or release 0.6.0 recorded it.

use crate::lifecycle::bootstrap::copied::{has_origin, is_copy};
use reeve_datadir::failure::Failure;
use reeve_datadir::files;
use reeve_datadir::names::{FORCED, REMOVED};
use std::io::ErrorKind;
use std::path::Path;

const SPENT_TEXT: &str = "--force-new-cluster has taken effect, or was set when this member's data was created. While this file exists, the \
 flag is ignored unless the member's only peer is down, or a single member runs on a copy. A start without the flag removes this file.\n";

/// The state of `--force-new-cluster` at this start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flag {
    Unset,
    Unspent,
    /// It has been set ever since it took effect, or since the Raft log was created.
    Spent,
    /// It has been set ever since a start at which the peers had a quorum.
    Refused,
}

/// What earlier starts have recorded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Markers {
    pub(crate) flag: Flag,
    /// The files have run elsewhere, and never here.
    pub(crate) is_copy: bool,
    is_removed: bool,
}

impl Markers {
    /// Reads the markers. A start without the flag removes the flag's marker.
    pub(crate) fn at_start(flag_is_set: bool, directory: &Path) -> Result<Self, Failure> {
        let marker = directory.join(FORCED);
        let flag = if flag_is_set {
            match marker.metadata() {
                Ok(file) if file.len() == 0 => Flag::Refused,
                Ok(_) => Flag::Spent,
                Err(error) if error.kind() == ErrorKind::NotFound => Flag::Unspent,
                Err(error) => return Err(files::at(&marker)(error)),
            }
        } else {
            files::remove(&marker)?;
            Flag::Unset
        };

        let removal = directory.join(REMOVED);
        let is_removed = removal.try_exists().map_err(files::at(&removal))?;
        Ok(Markers {
            flag,
            is_copy: is_copy(directory),
            is_removed,
        })
    }

    /// Members that another one has removed by force still list each other, and would form a second cluster while it is down.
    pub(crate) fn stays_removed(self) -> bool {
        self.is_removed && self.flag != Flag::Unspent
    }
}

/// Records that the flag is spent. Call this before a Raft log is created, or before any member can join a forced cluster.
pub(crate) fn spend_flag(directory: &Path) -> Result<(), Failure> {
    // In the other order, a crash would leave a removed member whose flag is spent.
    files::remove(&directory.join(REMOVED))?;
    files::replace(&directory.join(FORCED), SPENT_TEXT.as_bytes())
}

/// Records that the flag was refused because the peers have a quorum.
pub(crate) fn record_refusal(directory: &Path) -> Result<(), Failure> {
    files::replace(&directory.join(FORCED), b"")
}

/// Records that this member was removed from its cluster.
pub(crate) fn record_removal(directory: &Path, cluster: u64, member: u64) -> Result<(), Failure> {
    let marker = directory.join(REMOVED);
    files::replace(&marker, removal_text(cluster, member).as_bytes())
        .or_else(|_| files::replace(&marker, b""))
}

fn removal_text(cluster: u64, member: u64) -> String {
    format!("member {member:x} was removed from cluster {cluster:x}\n")
}

/// Deletes the record of a removal if other data has replaced that of the removed member. `cluster` and `member` are the IDs in
/// the WAL. A restore can repeat them, but no member has started on its files.
pub(crate) fn forget_other_removal(
    directory: &Path,
    cluster: u64,
    member: u64,
) -> Result<(), Failure> {
    let marker = directory.join(REMOVED);
    let Ok(text) = std::fs::read_to_string(&marker) else {
        return Ok(());
    };
    let may_be_own = text.is_empty() || text == removal_text(cluster, member);
    if may_be_own && has_origin(directory) {
        return Ok(());
    }
    crate::info!("deleting the record of a removal, because the removed member's data was replaced", "path" => &marker);
    files::remove(&marker).map(drop)
}
