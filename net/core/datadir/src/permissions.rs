//! Finds out whether this user may take every step of a plan, before the first one is taken.

use crate::failure::Failure;
use crate::files;
use crate::names::TRIAL;
use crate::plan::{Plan, Step};
use reeve_engine::seccomp::Optional;
use rustix::fs::{Access, AtFlags, CWD, Mode, StatxAttributes, accessat};
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const PROTECTED: StatxAttributes = StatxAttributes::IMMUTABLE.union(StatxAttributes::APPEND);

impl Plan {
    /// Fails if a step would fail for lack of permission. Leaves no file behind, and a server may be running.
    pub fn check(&self) -> Result<(), Failure> {
        let check_moves = |from: &Path, to: &Path, names: &[String]| {
            (names.iter()).try_for_each(|name| check_move(&from.join(name), &to.join(name)))
        };
        self.0.iter().try_for_each(|(path, step)| match step {
            Step::CreateDirectory => try_rename(path, path),
            Step::RenameTo(to) => check_move(path, to).and(check_move(to, to)),
            Step::MoveTo(to, names) => check_moves(path, to, names),
            Step::KeepInside(_, names) => check_moves(path, path, names),
            Step::Remove => check_removal(path),
            _ => check_move(path, path),
        })
    }
}

fn denied(path: &Path, action: &str, cause: impl Display) -> Failure {
    let user = rustix::process::geteuid().as_raw();
    let what = format!(
        "user {user} must {action}: {cause}. Correct its owner or permissions, or move it away if the member does not need it. \
         Nothing was changed"
    );
    Failure::at(path, what)
}

/// The directory itself or, if the plan has yet to create it, the closest one above it.
fn existing(directory: &Path) -> &Path {
    let found = directory.ancestors().find(|path| path.exists());
    found.unwrap_or(Path::new("."))
}

fn check_writable(directory: &Path) -> io::Result<()> {
    if files::has_attribute(directory, PROTECTED) {
        return Err(io::Error::other("it is immutable or append-only (chattr)"));
    }
    // An fsync of the directory needs read permission.
    let access = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
    let check = |flags| accessat(CWD, directory, access, flags);
    // Where a seccomp filter forbids `faccessat2`, check the real user instead of the effective one.
    match (!Optional::EffectiveAccess.is_fatal()).then(|| check(AtFlags::EACCESS)) {
        None | Some(Err(rustix::io::Errno::PERM)) => Ok(check(AtFlags::empty())?),
        Some(result) => Ok(result?),
    }
}

/// Moves a new file from one directory to the other. Modes do not show what a security module or a project quota forbids.
fn try_rename(from: &Path, to: &Path) -> Result<(), Failure> {
    let action = "rename files in this directory";
    let [from, to] = [from, to].map(existing);
    for directory in [from, to] {
        check_writable(directory).map_err(|error| denied(directory, action, error))?;
    }
    let (file, moved) = (from.join(TRIAL), to.join(TRIAL));
    // A leftover may be a hard link to etcd's database, so it must not be opened.
    let _ = fs::remove_file(&file);
    let tried = File::create_new(&file).and_then(|_| fs::rename(&file, &moved));
    let _ = (fs::remove_file(&file), fs::remove_file(&moved));
    tried.map_err(|error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            Failure::at(from, format!("{error}. Nothing was changed"))
        }
        _ => denied(from, action, error),
    })
}

/// The conditions of rename(2). If the paths are equal, these are the conditions for creating, replacing or unlinking the file.
fn check_move(from: &Path, to: &Path) -> Result<(), Failure> {
    let (source, target) = (files::parent(from), files::parent(to));
    try_rename(source, target)?;
    let (Ok(file), Ok(directory)) = (from.symlink_metadata(), source.metadata()) else {
        return Ok(());
    };
    let refuse = |cause: &dyn Display| Err(denied(from, "move or remove this", cause));
    let user = rustix::process::geteuid().as_raw();
    let is_sticky = Mode::from_raw_mode(directory.mode()).contains(Mode::SVTX);
    if is_sticky && ![0, file.uid(), directory.uid()].contains(&user) {
        return refuse(&"it belongs to another user, and its directory has the sticky bit");
    }
    if !file.is_symlink() && files::has_attribute(from, PROTECTED | StatxAttributes::MOUNT_ROOT) {
        return refuse(&"it is a mount point, or immutable or append-only (chattr)");
    }
    // Moving a directory to another parent rewrites its entry `..`.
    if file.is_dir() && source != target {
        return check_writable(from).or_else(|error| refuse(&error));
    }
    Ok(())
}

fn check_removal(path: &Path) -> Result<(), Failure> {
    let Ok(found) = path.symlink_metadata() else {
        return Ok(());
    };
    check_move(path, path)?;
    if found.is_dir() {
        let names = files::list(path).map_err(|error| denied(path, "remove this", error))?;
        (names.iter()).try_for_each(|(name, _)| check_removal(&path.join(name)))?;
    }
    Ok(())
}
