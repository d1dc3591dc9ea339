//! Opens the file that `snapshot status`, `snapshot restore` and `hashkv` read: a snapshot, or a copy of `member/snap/db`.

use crate::snapshot_file::SnapshotFile;
use reeve_datadir::failure::Failure;
use reeve_datadir::layout;
use std::path::Path;

/// Opens a bbolt file. A page file is converted to one in the directory for temporary files.
pub(crate) fn open(path: &Path) -> Result<SnapshotFile, Failure> {
    if layout::is_page_file(path) {
        return crate::page_file::convert(path, &std::env::temp_dir());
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
