//! Files that get their name when they are whole and durable.

use reeve_client::describe_io_error;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// What is written is made durable in steps of so many bytes. Otherwise the kernel would hold back gigabytes and then write them all at
/// once, and a server on the same disk would wait for seconds with each put.
const STEP: usize = 1 << 20;

/// A file in the making. What is not finished is removed.
#[derive(Debug)]
pub struct AtomicFile {
    file: BufWriter<InSteps>,
    path: PathBuf,
    part: PathBuf,
}

impl AtomicFile {
    /// Begins one for the owner's eyes only.
    ///
    /// # Errors
    /// Says which file could not be written, as all that follows.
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
            let (part, why) = (part.display(), describe_io_error(&error));
            format!("could not open {part} (open {part}: {why})")
        })?;
        Ok(AtomicFile {
            file: BufWriter::new(InSteps { file, pending: 0 }),
            path: path.to_owned(),
            part,
        })
    }

    /// Makes it durable and gives it its name.
    ///
    /// # Errors
    /// As [`AtomicFile::create`].
    pub fn finish(mut self) -> Result<(), String> {
        let written = self.file.flush();
        let written = written.and_then(|()| self.file.get_ref().file.sync_all());
        let written = written.and_then(|()| fs::rename(&self.part, &self.path));
        written.map_err(|error| named(&self.part, &error))
    }

    /// A failure to write to it.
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

/// A file that never has much more than [`STEP`] bytes that the disk has not.
#[derive(Debug)]
struct InSteps {
    file: File,
    pending: usize,
}

impl Write for InSteps {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(&bytes[..bytes.len().min(STEP)])?;
        self.pending += written;
        if self.pending >= STEP {
            self.file.sync_data()?;
            self.pending = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        // It has another name if it is finished.
        let _ = fs::remove_file(&self.part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_in_steps_is_whole_and_little_is_left_to_the_kernel() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let mut file = AtomicFile::create(&path).unwrap();
        let bytes: Vec<u8> = (0..3 * STEP + 5).map(|at| (at / 7) as u8).collect();
        for piece in bytes.chunks(STEP + STEP / 3) {
            file.write_all(piece).unwrap();
            assert!(file.file.get_ref().pending < STEP);
        }
        assert!(!path.exists(), "it has no name before it is whole");
        file.finish().unwrap();
        assert_eq!(fs::read(&path).unwrap(), bytes);
    }
}
