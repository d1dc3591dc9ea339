//! Ties a restored or copied page file to the WAL that `reeveutl` created for it.
//!
//! A restore with the old cluster token repeats the old cluster and member IDs, so the old WAL would pass for the member's own, and
//! its entries would be applied again on top of the backup.

use crate::failure::Failure;
use crate::files;
use crate::layout::Layout;
use std::fs;
use std::io::ErrorKind;
use std::time::UNIX_EPOCH;

/// The marker's name, in both `member/snap` and the WAL directory.
const MARKER: &str = "reeve.restored";

/// Marks the page file and the WAL as the result of one restore.
///
/// # Errors
/// A marker cannot be written.
pub fn write(layout: &Layout) -> Result<(), Failure> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let content = format!("{} {}\n", now.as_nanos(), std::process::id());
    files::replace(&layout.reeve_wal().join(MARKER), content.as_bytes())?;
    files::create_directory(&layout.snap())?;
    files::replace(&layout.snap().join(MARKER), content.as_bytes())
}

/// Checks that a restored member starts with the WAL of its restore.
///
/// # Errors
/// The WAL is another one, or a marker cannot be read.
pub fn check(layout: &Layout) -> Result<(), Failure> {
    let (marker, wal) = (layout.snap().join(MARKER), layout.reeve_wal());
    let expected = match fs::read(&marker) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        read => read.map_err(files::at(&marker))?,
    };
    if !fs::read(wal.join(MARKER)).is_ok_and(|found| found == expected) {
        let what = format!(
            "this WAL was not created by the restore of {}, or its file {MARKER} is missing or unreadable. Use the WAL \
             directory of that restore with all its files. If that is lost and the restored cluster is running, run `reeve rebuild`. \
             If the cluster has never served clients, move both directories away and restore again with the member's --wal-dir",
            layout.member().display()
        );
        return Err(Failure::at(&wal, what));
    }
    Ok(())
}

/// Removes the markers, if they exist.
///
/// # Errors
/// A marker cannot be removed.
pub fn remove(layout: &Layout) -> Result<(), Failure> {
    // A crash in between leaves only the WAL's marker, which has no effect.
    files::remove(&layout.snap().join(MARKER))?;
    files::remove(&layout.reeve_wal().join(MARKER))
}
