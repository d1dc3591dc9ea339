//! A small tmpfs for disk-full tests.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use rustix::fs::FallocateFlags;
use tempfile::TempDir;

/// A mounted tmpfs, which is unmounted on drop.
pub struct SmallDisk {
    folder: TempDir,
    megabytes: u64,
}

impl SmallDisk {
    /// Mounts a tmpfs. Prints a skip notice and returns `None` if mounting is not permitted.
    pub fn mount(test: &str, megabytes: u64) -> Option<SmallDisk> {
        let folder = tempfile::tempdir().expect("failed to create a temp dir");
        let options = format!("size={megabytes}m");
        let mounted = mount(&["-t", "tmpfs", "-o", &options, "tmpfs"], folder.path());
        if !mounted {
            crate::skip(&format!(
                "{test}: mounting a small file system is not permitted here"
            ));
        }
        mounted.then_some(SmallDisk { folder, megabytes })
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Fills the file system until only `megabytes` are free.
    pub fn fill_until_free(&self, megabytes: u64) {
        let found = rustix::fs::statvfs(self.path()).expect("statvfs failed");
        let free = found.f_bavail * found.f_frsize;
        let filler_bytes = free
            .checked_sub(megabytes << 20)
            .expect("not enough free space");
        let file = File::create(self.path().join("taken")).expect("failed to create the file");
        let flags = FallocateFlags::empty();
        rustix::fs::fallocate(&file, flags, 0, filler_bytes).expect("fallocate failed");
    }

    /// Grows the file system to four times its original size.
    pub fn grow(&self) {
        let options = format!("remount,size={}m", self.megabytes * 4);
        assert!(mount(&["-o", &options], self.folder.path()));
    }
}

fn mount(arguments: &[&str], at: &Path) -> bool {
    let output = Command::new("mount").args(arguments).arg(at).output();
    output.is_ok_and(|output| output.status.success())
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount")
            .arg("--lazy")
            .arg(self.folder.path())
            .output();
    }
}
