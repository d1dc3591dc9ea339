//! A memory limit that the kernel enforces, with cgroup v1 or v2.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

const UNIFIED: &str = "/sys/fs/cgroup";
const LEGACY: &str = "/sys/fs/cgroup/memory";

/// A cgroup that is removed when this is dropped.
pub struct Cgroup(PathBuf);

impl Cgroup {
    /// Creates a cgroup that cannot exceed its limit by swapping. Panics if the host does not permit that.
    pub fn with_limit(bytes: u64) -> Cgroup {
        if Path::new(UNIFIED).join("cgroup.controllers").exists() {
            fs::write(format!("{UNIFIED}/cgroup.subtree_control"), "+memory")
                .expect("the memory controller needs root, and in a container --cgroupns=host");
            let group = Cgroup::create(UNIFIED);
            group.set("memory.max", bytes);
            // A kernel without swap lacks this file.
            if group.0.join("memory.swap.max").exists() {
                group.set("memory.swap.max", 0);
            }
            group
        } else {
            let group = Cgroup::create(LEGACY);
            group.set("memory.limit_in_bytes", bytes);
            group.set("memory.swappiness", 0);
            group
        }
    }

    fn create(root: &str) -> Cgroup {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let path = format!("{root}/reeve-memory-{}-{number}", std::process::id());
        fs::create_dir(&path).expect("failed to create a memory cgroup, which needs root");
        Cgroup(path.into())
    }

    fn set(&self, file: &str, value: u64) {
        fs::write(self.0.join(file), value.to_string())
            .unwrap_or_else(|error| panic!("failed to set {file}: {error}"));
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
