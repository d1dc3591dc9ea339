//! The changes that a decision asks for, and their executor.

use crate::failure::Failure;
use crate::files;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// One change to a path. It is durable before the next one begins.
#[derive(Debug)]
pub(crate) enum Step {
    /// [`files::create_data_directory`].
    CreateDirectory,
    /// Replaces the file atomically.
    Write(Vec<u8>),
    RenameTo(PathBuf),
    /// Moves those of the named entries that exist to another directory.
    MoveTo(PathBuf, Vec<String>),
    /// [`files::keep_as`].
    KeepAs(&'static str),
    /// [`files::keep_inside`].
    KeepInside(&'static str, Vec<String>),
    HardLink(PathBuf),
    LinkOrCopy(PathBuf),
    /// Creates a symbolic link. If the file system has none, writes the given file instead.
    Symlink(PathBuf, Option<&'static [u8]>),
    /// Removes the file or directory tree, if it exists.
    Remove,
    RemoveEmptyDirectory,
}

/// The steps of an operation, in order.
#[derive(Debug, Default)]
#[must_use]
pub struct Plan(pub(crate) Vec<(PathBuf, Step)>);

impl Plan {
    pub(crate) fn of(path: impl AsRef<Path>, step: Step) -> Self {
        Plan::default().and(path, step)
    }

    pub(crate) fn and(mut self, path: impl AsRef<Path>, step: Step) -> Self {
        self.0.push((path.as_ref().to_owned(), step));
        self
    }

    pub(crate) fn then(mut self, next: Plan) -> Self {
        self.0.extend(next.0);
        self
    }

    pub(crate) fn only_if(self, is_needed: bool) -> Self {
        if is_needed { self } else { Plan::default() }
    }

    /// Executes the steps, up to the first that fails.
    pub fn run(&self) -> Result<(), Failure> {
        self.run_and_list_kept().map(drop)
    }

    /// Like [`Plan::run`]. Returns the directories in which the replaced files are kept.
    pub fn run_and_list_kept(&self) -> Result<Vec<PathBuf>, Failure> {
        let mut kept = Vec::new();
        for (path, step) in &self.0 {
            #[cfg(test)]
            crate::test_faults::inject_fault(path).map_err(files::at(path))?;
            match step {
                Step::CreateDirectory => {
                    files::create_data_directory(path).map_err(files::at(path))?
                }
                Step::Write(content) => files::replace(path, content)?,
                Step::RenameTo(to) => files::rename(path, to)?,
                Step::MoveTo(to, names) => files::move_entries(path, to, among(names))?,
                Step::KeepAs(name) => kept.push(files::keep_as(path, name)?),
                Step::KeepInside(owner, names) => {
                    kept.extend(files::keep_inside(path, owner, among(names))?);
                }
                Step::HardLink(from) => files::synced(path, std::fs::hard_link(from, path))?,
                Step::LinkOrCopy(from) => files::link_or_copy(from, path)?,
                Step::Symlink(target, substitute) => match (symlink(target, path), substitute) {
                    (Err(_), Some(text)) if !files::exists(path) => files::replace(path, text)?,
                    (linked, _) => files::synced(path, linked)?,
                },
                Step::Remove => files::remove(path)?,
                Step::RemoveEmptyDirectory => files::synced(path, std::fs::remove_dir(path))?,
            }
        }
        Ok(kept)
    }
}

fn among(names: &[String]) -> impl Fn(&str) -> bool {
    |found| names.iter().any(|name| name == found)
}
