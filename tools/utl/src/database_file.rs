//! Opens the file that `snapshot status`, `snapshot restore` and `hashkv` read: a snapshot, or a copy of `member/snap/db`.

use crate::failure::Failure;
use crate::snapshot_file::SnapshotFile;
use reeve_import::{export, layout};
use std::fs::File;
use std::path::Path;

/// Opens a bbolt file. A page file is converted to one in the directory for temporary files.
pub(crate) fn open(path: &Path) -> Result<SnapshotFile, Failure> {
    if layout::is_page_file(path) {
        return Ok(convert(path, &std::env::temp_dir())?.0);
    }
    let is_old_marker = |target: std::path::PathBuf| target.ends_with("reeve.pages");
    if !path.exists() && path.read_link().is_ok_and(is_old_marker) {
        let what = "this is only the symbolic link that an earlier Reeve release kept in member/snap: the data was in \
                    member/reeve.pages";
        return Err(Failure::at(path, what));
    }
    if std::fs::File::open(path).is_ok_and(|file| reeve_backup::is_encrypted_file(&file)) {
        let what = "the backup is encrypted: decrypt it with `reeveutl snapshot restore --identity=KEY --output-snapshot=FILE`";
        return Err(Failure::at(path, what));
    }
    SnapshotFile::open(path)
}

/// Converts the last checkpoint of a page file to a bbolt file in `directory`, which is unlinked once it is open. Also returns the
/// revision.
pub(crate) fn convert(pages: &Path, directory: &Path) -> Result<(SnapshotFile, i64), Failure> {
    let temporary = tempfile::Builder::new()
        .prefix("reeveutl-")
        .tempdir_in(directory);
    let temporary = temporary.map_err(|error| Failure::at(directory, error))?;
    let (copy, database) = (temporary.path().join("pages"), temporary.path().join("db"));
    // Opening a page file may write to it, and this one may be read-only or belong to a running member.
    let mut source = File::open(pages).map_err(|error| Failure::at(pages, error))?;
    let copied = File::create(&copy).and_then(|mut copy| std::io::copy(&mut source, &mut copy));
    copied.map_err(|error| {
        let what = format!(
            "cannot make a temporary copy of {}: {error}",
            pages.display()
        );
        Failure::at(directory, what)
    })?;
    let revision =
        export::page_file_to_database(&copy, &database).map_err(|failure| match failure {
            Failure::At { path, what } if path == copy => Failure::at(pages, what),
            other => other,
        })?;
    let mut file = SnapshotFile::open(&database)?;
    file.path = pages.to_path_buf();
    Ok((file, revision))
}
