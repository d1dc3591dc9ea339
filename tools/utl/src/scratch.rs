//! Temporary files and directories for keys and values.

use reeve_datadir::failure::Failure;
use reeve_engine::disk::descriptor_path;
use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use tempfile::{TempDir, TempPath};

/// A private file without a name, which the kernel frees however the process ends.
#[derive(Debug)]
pub(crate) struct ScratchFile {
    pub(crate) file: File,
    path: PathBuf,
    /// On a host without `/proc`, the file needs a name to be opened again.
    _name: Option<TempPath>,
}

impl ScratchFile {
    pub(crate) fn create(directory: &Path) -> Result<Self, Failure> {
        let failed = |error| Failure::at(directory, error);
        let file = tempfile::tempfile_in(directory).map_err(failed)?;
        if let Some(path) = descriptor_path(&file) {
            return Ok(ScratchFile {
                file,
                path,
                _name: None,
            });
        }

        let named = tempfile::NamedTempFile::with_prefix_in("reeveutl-", directory);
        let (file, name) = named.map_err(failed)?.into_parts();
        Ok(ScratchFile {
            file,
            path: name.to_path_buf(),
            _name: Some(name),
        })
    }

    /// A path with which this process can open the file.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces that path in an error, because it means nothing to the user.
    pub(crate) fn shown_as(&self, shown: &Path, failure: Failure) -> Failure {
        match failure {
            Failure::At { path, what } if path == self.path => {
                let own = self.path.display().to_string();
                Failure::at(shown, what.replace(&own, "a temporary file"))
            }
            other => other,
        }
    }
}

/// A private directory, which is removed when it is dropped. It or its parent must also be removed after a signal.
pub(crate) fn work_directory(parent: &Path) -> Result<TempDir, Failure> {
    let created = tempfile::Builder::new()
        .prefix(".reeve-restore-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent);
    created.map_err(|error| Failure::at(parent, error))
}
