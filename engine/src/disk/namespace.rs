//! The directories that a disk has opened, and the names under which it expects its open files.
//!
//! Writes to a deleted file succeed, so only a look at the directory reveals the loss. That can block, so another thread looks
//! periodically ([`Namespace::scan`]). It may catch the disk in the middle of a rename. The disk's owner therefore looks again, but
//! only after the scan has missed a file ([`Namespace::take_lost`]).

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::directory::{Directory, Location, split};
use super::{Action, DiskError, FileHandle};

/// The names of one disk. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Namespace(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    directories: Vec<Directory>,
    files: Mutex<BTreeMap<FileHandle, Named>>,
    is_file_missed: AtomicBool,
}

#[derive(Debug, Clone)]
struct Named {
    /// Weak, so that closing the file frees its space at once.
    file: Weak<File>,
    location: Location,
    /// The disk is renaming, replacing or removing the file.
    is_changing: bool,
}

impl Named {
    fn is_lost(&self) -> bool {
        let file = self.file.upgrade().filter(|_| !self.is_changing);
        file.is_some_and(|file| self.location.lacks(&file))
    }
}

impl Namespace {
    /// A namespace in which the paths of these directories, and of their entries, lead through the handles.
    #[must_use]
    pub fn new(directories: Vec<Directory>) -> Self {
        Namespace(Arc::new(Shared {
            directories,
            ..Shared::default()
        }))
    }

    /// The opened directories.
    #[must_use]
    pub fn directories(&self) -> &[Directory] {
        &self.0.directories
    }

    /// The equivalent of `path` for code that does not use the disk; see [`Directory::handle_path`].
    #[must_use]
    pub fn handle_path(&self, path: &Path) -> PathBuf {
        match split(self.directories(), path) {
            Some((directory, name)) => directory.handle_path().join(name),
            None => path.to_owned(),
        }
    }

    /// Looks for every open file under its name. Blocks, and may be called from any thread.
    pub fn scan(&self) {
        if self.copy_of_files().values().any(Named::is_lost) {
            self.0.is_file_missed.store(true, Ordering::Relaxed);
        }
    }

    /// The open files that another process has deleted, moved away or replaced. Makes no system call unless a scan has missed a
    /// file since the last call. Only the disk's owner may call it.
    #[must_use]
    pub fn take_lost(&self) -> Vec<(FileHandle, PathBuf)> {
        if !self.0.is_file_missed.load(Ordering::Relaxed) {
            return Vec::new();
        }
        self.0.is_file_missed.store(false, Ordering::Relaxed);

        let files = self.copy_of_files().into_iter();
        let lost = files.filter(|(_, named)| named.is_lost());
        lost.map(|(handle, named)| (handle, named.location.path.to_path_buf()))
            .collect()
    }

    /// Whether this open file is lost. Blocks. Only the disk's owner may call it.
    #[must_use]
    pub fn is_lost(&self, file: FileHandle) -> bool {
        let named = self.files().get(&file).cloned();
        named.is_some_and(|named| named.is_lost())
    }

    pub(super) fn locate(&self, action: Action, path: PathBuf) -> Result<Location, DiskError> {
        Location::new(self.directories(), action, path)
    }

    /// Locates a file that the disk is about to rename, replace or remove. [`Namespace::end_change`] must follow.
    pub(super) fn begin_change(
        &self,
        action: Action,
        path: PathBuf,
    ) -> Result<Location, DiskError> {
        let location = self.locate(action, path)?;
        self.update(&location, |named| named.is_changing = true);
        Ok(location)
    }

    /// Records the outcome of the rename of `from` to `to` or, without `to`, of the removal of `from`.
    pub(super) fn end_change(&self, from: &Location, to: Option<&Location>, has_succeeded: bool) {
        for location in to.into_iter().chain([from]) {
            self.update(location, |named| named.is_changing = false);
        }
        if !has_succeeded {
            return;
        }

        let unlinked = &to.unwrap_or(from).path;
        (self.files()).retain(|_, named| named.location.path != *unlinked);
        if let Some(to) = to {
            self.update(from, |named| named.location = to.clone());
        }
    }

    pub(super) fn record_open(&self, handle: FileHandle, file: &Arc<File>, location: &Location) {
        let named = Named {
            file: Arc::downgrade(file),
            location: location.clone(),
            is_changing: false,
        };
        self.files().insert(handle, named);
    }

    pub(super) fn record_close(&self, handle: FileHandle) {
        self.files().remove(&handle);
    }

    fn update(&self, location: &Location, change: impl FnMut(&mut Named)) {
        let mut files = self.files();
        let is_there = |named: &&mut Named| named.location.path == location.path;
        files.values_mut().filter(is_there).for_each(change);
    }

    /// The lock must not be held during a system call, or a stalled file system would block the disk's owner.
    fn copy_of_files(&self) -> BTreeMap<FileHandle, Named> {
        self.files().clone()
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<FileHandle, Named>> {
        self.0.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
