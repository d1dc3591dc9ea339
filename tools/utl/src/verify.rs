//! `verify`: checks the checksum of every page and WAL record.

use crate::member_files::{MemberFiles, disk, state};
use reeve_datadir::failure::Failure;
use std::path::Path;

pub(crate) fn verify(data_dir: &Path, wal_dir: Option<&Path>) -> Result<String, Failure> {
    let files = MemberFiles::lock(data_dir, wal_dir)?;
    let mut disk = disk()?;
    let log = files.open_log(&mut disk)?;
    let opened = files.open_pages(&mut disk, &log.wal)?;
    let corruption_error = |error: &dyn std::fmt::Display| Failure::at(&files.pages, error);
    opened
        .store
        .verify()
        .map_err(|corruption| corruption_error(&corruption))?;
    let state = state(&opened.store, &files.pages)?;
    let (first, last) = (log.wal.first_index(), log.wal.last_index());
    let entries = if first > last {
        "no entries".to_owned()
    } else {
        format!("entries {first} to {last}")
    };
    // Operators compare this position to find the most up-to-date member.
    let term = log.wal.term_of(last).unwrap_or(state.applied_term);
    // Opening has rewritten that page, so the server will not report it.
    let warning = opened.passed_over.as_ref().map_or_else(String::new, |error| {
        format!("warning: replaced an unreadable meta page, which is expected only after a crash: {error}\n")
    });
    let summary = format!(
        "{warning}{} is OK: {} bytes in use, revision {} at entry {}\n{} is OK: {entries}\nlast Raft entry: term {term}, index {last}\n",
        files.pages.display(),
        opened.store.used_bytes(),
        state.revision,
        state.applied_index,
        files.log.display(),
    );
    drop(opened);
    log.wal.close(&mut disk);
    Ok(summary)
}
