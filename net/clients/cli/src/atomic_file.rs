//! Atomic file creation: write to a temporary name, fsync, then rename.

use reeve_client::describe_io_error;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The file is synced after this many bytes. Otherwise the kernel would buffer gigabytes and write them at once, stalling the
/// fsyncs of a server on the same disk for seconds.
const SYNC_INTERVAL_BYTES: usize = 1 << 20;

/// A file that is being written. It is removed on drop unless [`AtomicFile::finish`] succeeds.
#[derive(Debug)]
pub struct AtomicFile {
    file: BufWriter<SyncingFile>,
    path: PathBuf,
    part: PathBuf,
}

impl AtomicFile {
    /// Creates `<path>.part`, readable only by its owner.
    ///
    /// # Errors
    /// The file cannot be created. The message includes its path.
    pub fn create(path: &Path) -> Result<Self, String> {
        let mut part = path.as_os_str().to_owned();
        part.push(".part");
        let part = PathBuf::from(part);
        let opened = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&part);
        let file = opened.map_err(|error| {
            let (part, reason) = (part.display(), describe_io_error(&error));
            format!("could not open {part} (open {part}: {reason})")
        })?;
        Ok(AtomicFile {
            file: BufWriter::new(SyncingFile {
                file,
                unsynced_bytes: 0,
            }),
            path: path.to_owned(),
            part,
        })
    }

    /// Fsyncs the file and renames it to its final path.
    ///
    /// # Errors
    /// Writing, syncing or renaming fails.
    pub fn finish(mut self) -> Result<(), String> {
        let written = self.file.flush();
        let written = written.and_then(|()| self.file.get_ref().file.sync_all());
        let written = written.and_then(|()| fs::rename(&self.part, &self.path));
        written.map_err(|error| named(&self.part, &error))
    }

    /// Formats a write error with the file's path.
    #[must_use]
    pub fn named(&self, error: &io::Error) -> String {
        named(&self.part, error)
    }
}

fn named(part: &Path, error: &io::Error) -> String {
    format!(
        "could not write {}: {}",
        part.display(),
        describe_io_error(error)
    )
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A file that is synced every [`SYNC_INTERVAL_BYTES`].
#[derive(Debug)]
struct SyncingFile {
    file: File,
    unsynced_bytes: usize,
}

impl Write for SyncingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self
            .file
            .write(&bytes[..bytes.len().min(SYNC_INTERVAL_BYTES)])?;
        self.unsynced_bytes += written;
        if self.unsynced_bytes >= SYNC_INTERVAL_BYTES {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        // After `finish`, this path no longer exists.
        let _ = fs::remove_file(&self.part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncs_periodically_and_appears_only_when_finished() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let mut file = AtomicFile::create(&path).unwrap();
        let bytes: Vec<u8> = (0..3 * SYNC_INTERVAL_BYTES + 5)
            .map(|at| (at / 7) as u8)
            .collect();
        for chunk in bytes.chunks(SYNC_INTERVAL_BYTES + SYNC_INTERVAL_BYTES / 3) {
            file.write_all(chunk).unwrap();
            assert!(file.file.get_ref().unsynced_bytes < SYNC_INTERVAL_BYTES);
        }
        assert!(!path.exists(), "the file must not appear before finish");
        file.finish().unwrap();
        assert_eq!(fs::read(&path).unwrap(), bytes);
    }
}
