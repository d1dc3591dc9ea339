//! A machine's data directory, on which the server's own code decides how to start.
//!
//! It is a real directory, which holds the locks, the bootstrap record and the markers. The WAL and the page file are on the
//! simulated disk, and the directory has placeholders for them. Its own files get no faults; `reeve-datadir` tests those.

use super::disk::{PAGES, WAL};
use reeve_datadir::layout::Layout;
use reeve_datadir::names::{MEMBER_LOCK, ORIGIN, SNAP};
use reeve_engine::pages::PAGE_BYTES;
use reeve_simulated_disk::SimulatedDevice;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A copy of a machine's files, as `cp -a` makes it.
#[derive(Debug, Default)]
pub struct Files {
    pub(super) device: SimulatedDevice,
    /// The files of the real directory, by their path in `member`.
    pub(super) others: Vec<(PathBuf, Vec<u8>)>,
}

impl Files {
    /// Whether the data directory has no file.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.others.is_empty() && self.device.files().is_empty()
    }

    /// The files without a marker.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        self.others.retain(|(path, _)| !path.ends_with(name));
        self
    }

    /// The files that are left after `rm -r member/snap member/wal`.
    pub(crate) fn without_data(mut self) -> Self {
        self.others.retain(|(path, _)| !path.starts_with(SNAP));
        self.device = SimulatedDevice::new();
        self
    }
}

pub(super) struct Directory {
    pub(super) path: PathBuf,
    layout: Layout,
}

impl Directory {
    pub(super) fn new(path: PathBuf) -> Self {
        let layout = Layout::new(&path, None);
        Directory { path, layout }
    }

    /// Replaces the placeholders, and releases the locks, which the leaked memory of a killed process may still hold.
    pub(super) fn prepare_start(&self, device: &SimulatedDevice) -> io::Result<()> {
        let (database, wal) = (self.layout.database(), self.layout.etcd_wal());
        unless_missing(fs::remove_file(self.layout.member().join(MEMBER_LOCK)))?;
        unless_missing(fs::remove_file(&database))?;
        unless_missing(fs::remove_dir_all(&wal))?;

        // The meta pages tell a page file from etcd's database.
        let mut head = vec![0; 2 * PAGE_BYTES];
        if device.read_at(Path::new(PAGES), 0, &mut head).is_some() {
            write(&database, &head)?;
        }
        let files = device.files();
        let mut names = files.iter().flat_map(|file| file.strip_prefix(WAL));
        names.try_for_each(|name| write(&wal.join(name), b""))
    }

    pub(super) fn copy(&self) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
        let (member, mut copied) = (self.layout.member(), Vec::new());
        for name in reeve_datadir::files::names(member).map_err(io::Error::other)? {
            if member.join(&name).is_file() {
                copied.push((PathBuf::from(&name), fs::read(member.join(&name))?));
            }
        }
        // This file holds its own birth time. A real copy could be born within the same tick of the kernel's clock.
        let origin = self.layout.snap().join(ORIGIN);
        if let (true, Ok(path)) = (origin.exists(), origin.strip_prefix(member)) {
            copied.push((path.to_owned(), b"0\n".into()));
        }
        Ok(copied)
    }

    pub(super) fn replace(&self, files: &[(PathBuf, Vec<u8>)]) -> io::Result<()> {
        unless_missing(fs::remove_dir_all(&self.path))?;
        let member = self.layout.member();
        (files.iter()).try_for_each(|(path, bytes)| write(&member.join(path), bytes))
    }
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, bytes)
}

fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| match error.kind() {
        io::ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    })
}
