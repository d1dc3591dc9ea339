//! A file system of its own that can be frozen, so that every write to it hangs.

use crate::power_loss::disk::execute;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The image is sparse.
const BYTES: u64 = 2 << 30;

pub struct Volume(TempDir);

/// Thaws its volume on drop. Create it after the cluster, because a process that writes to a frozen volume cannot be killed.
pub struct Frozen<'a>(&'a Volume);

impl Volume {
    /// Prints a skip notice and returns `None` without root, loop devices or `mkfs.ext4`.
    pub fn mount(test: &str) -> Option<Volume> {
        Volume::mount_in(test, &std::env::temp_dir())
    }

    /// Like [`Volume::mount`], with the image below `parent`.
    pub fn mount_in(test: &str, parent: &Path) -> Option<Volume> {
        let volume = Volume(tempfile::tempdir_in(parent).expect("no temporary directory"));
        let image = volume.0.path().join("image");
        let created = std::fs::File::create(&image).and_then(|file| file.set_len(BYTES));
        created.expect("failed to create the image");
        std::fs::create_dir(volume.path()).expect("failed to create the mount point");
        let options = ["-qF", "-Enodiscard,assume_storage_prezeroed=1"];
        let mounted = execute("mkfs.ext4", &options, &[&image])
            .and_then(|()| execute("mount", &["-text4", "-oloop"], &[&image, &volume.path()]));
        let skip = |reason: &String| reeve_testing::skip(&format!("{test}: {reason}"));
        mounted.inspect_err(skip).ok().map(|()| volume)
    }

    pub fn path(&self) -> PathBuf {
        self.0.path().join("mounted")
    }

    pub fn freeze(&self) -> Frozen<'_> {
        execute("fsfreeze", &["--freeze"], &[&self.path()]).expect("failed to freeze the volume");
        Frozen(self)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = execute("fsfreeze", &["--unfreeze"], &[&self.0.path()]);
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = execute("umount", &["--lazy"], &[&self.path()]);
    }
}
