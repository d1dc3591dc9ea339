//! Detects that the data directory is a copy. One file in it holds its own birth time, which no copy of the file preserves.
//!
//! A block-level clone keeps birth times, so it is not detected here.

use crate::runtime::log::DisplayValue;
use reeve_datadir::files::sync_parent;
use reeve_datadir::names::ORIGIN;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// What the file holds on a file system without birth times.
const UNKNOWN: &str = "unknown\n";

/// The file is in `member/snap`, because a copy of only that directory and the WAL must include it.
fn origin_path(member: &Path) -> PathBuf {
    let snap = member.join("snap");
    // A directory of the first two releases has no `snap` until it is converted.
    if snap.is_dir() {
        snap.join(ORIGIN)
    } else {
        member.join(ORIGIN)
    }
}

fn birth_time(file: &File) -> io::Result<String> {
    let created = file.metadata()?.created().ok();
    let since_epoch = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(since_epoch.map_or(UNKNOWN.to_owned(), |time| format!("{}\n", time.as_nanos())))
}

fn is_original(path: &Path) -> io::Result<bool> {
    let recorded = fs::read_to_string(path)?;
    Ok(recorded == UNKNOWN || recorded == birth_time(&File::open(path)?)?)
}

fn record(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(birth_time(&file)?.as_bytes())?;
    file.sync_all()?;
    sync_parent(path).map_err(io::Error::other)
}

/// Whether this is the first start in this `member` directory, as opposed to the one that its files came from.
pub(crate) fn is_first_start_here(member: &Path) -> bool {
    !is_original(&origin_path(member)).unwrap_or(false)
}

/// Whether a member has started on these files, here or elsewhere.
pub(crate) fn has_origin(member: &Path) -> bool {
    origin_path(member).exists()
}

/// Whether these files have run elsewhere, and never here.
pub(crate) fn is_copy(member: &Path) -> bool {
    has_origin(member) && is_first_start_here(member)
}

/// Ends the first start in this directory.
pub(crate) fn record_origin(member: &Path) {
    let path = origin_path(member);
    // A member must start on a full disk.
    if let Err(error) = record(&path) {
        crate::warn!(
            "failed to record the origin of the data directory",
            "path" => reeve_datadir::files::shown_path(&path).display().to_string(),
            "error" => DisplayValue(error),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_detected_until_it_is_recorded_and_a_rename_is_not() {
        let parent = tempfile::tempdir().unwrap();
        let [original, renamed, copy] = ["a", "b", "c"].map(|name| parent.path().join(name));
        fs::create_dir(&original).unwrap();
        assert!(is_first_start_here(&original) && !has_origin(&original));
        record_origin(&original);
        fs::rename(&original, &renamed).unwrap();
        assert!(!is_first_start_here(&renamed));
        // Birth times advance once per timer tick.
        std::thread::sleep(std::time::Duration::from_millis(20));
        fs::create_dir(&copy).unwrap();
        fs::copy(renamed.join(ORIGIN), copy.join(ORIGIN)).unwrap();
        let has_birth_times = fs::metadata(&copy).unwrap().created().is_ok();
        assert!(has_origin(&copy));
        for _ in 0..2 {
            assert_eq!(is_first_start_here(&copy), has_birth_times);
        }
        record_origin(&copy);
        assert!(!is_first_start_here(&copy));
    }
}
