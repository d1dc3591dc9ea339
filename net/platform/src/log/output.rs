//! Log outputs: stderr, stdout, the journal and files.

use super::journal::{self, Journal};
use super::line::Level;
use super::rotated_file::{RotatedFile, Rotation};
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Lines that are written together.
#[derive(Default)]
pub(super) struct Batch {
    text: String,
    /// The end offset and level of each line.
    line_ends: Vec<(usize, Level)>,
}

impl Batch {
    pub(super) fn push(&mut self, level: Level, line: &str) {
        self.text.push_str(line);
        self.line_ends.push((self.text.len(), level));
    }

    pub(super) fn clear(&mut self) {
        self.text.clear();
        self.line_ends.clear();
    }

    fn lines(&self) -> impl Iterator<Item = (Level, &str)> {
        let starts = std::iter::once(0).chain(self.line_ends.iter().map(|(end, _)| *end));
        let lines = starts.zip(&self.line_ends);
        lines.filter_map(|(begin, (end, level))| Some((*level, self.text.get(begin..*end)?)))
    }
}

/// One log output.
pub(super) enum Output {
    Stderr,
    Stdout,
    Journal(Journal),
    File(File),
    Rotated(RotatedFile),
}

impl Output {
    /// Opens an entry of `--log-outputs`.
    pub(super) fn open(name: &str, rotation: Option<Rotation>) -> io::Result<Output> {
        // etcd's logger also accepts file URLs.
        let target = name.strip_prefix("file://").unwrap_or(name);
        let opened = match (target, rotation) {
            ("default" | "stderr", _) => Ok(Output::Stderr),
            ("stdout", _) => Ok(Output::Stdout),
            ("systemd/journal", _) => {
                Journal::connect(Path::new(journal::SOCKET)).map(Output::Journal)
            }
            (path, Some(rules)) => RotatedFile::open(Path::new(path), rules).map(Output::Rotated),
            (path, None) => OpenOptions::new()
                .append(true)
                .create(true)
                // Lines about requests name keys.
                .mode(0o600)
                .open(path)
                .map(Output::File),
        };
        opened
            .map_err(|error| io::Error::new(error.kind(), format!("cannot log to {name}: {error}")))
    }

    /// Writes the lines, falling back to stderr on failure.
    pub(super) fn write(&mut self, batch: &Batch) {
        let bytes = batch.text.as_bytes();
        let written = match self {
            Output::Stderr => return write_to_stderr(bytes),
            Output::Stdout => io::stdout()
                .write_all(bytes)
                .and_then(|()| io::stdout().flush()),
            Output::File(file) => file.write_all(bytes),
            Output::Journal(journal) => {
                return write_each(batch, |level, line| journal.write(level, line));
            }
            Output::Rotated(file) => {
                return write_each(batch, |_, line| file.write(line.as_bytes()));
            }
        };
        if written.is_err() {
            write_to_stderr(bytes);
        }
    }
}

fn write_each(batch: &Batch, mut write: impl FnMut(Level, &str) -> io::Result<()>) {
    for (level, line) in batch.lines() {
        if write(level, line).is_err() {
            write_to_stderr(line.as_bytes());
        }
    }
}

pub(super) fn write_to_stderr(bytes: &[u8]) {
    // A failure to write to stderr cannot be reported anywhere.
    let _ = io::stderr().write_all(bytes);
}
