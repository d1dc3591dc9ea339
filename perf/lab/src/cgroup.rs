//! A memory cgroup (v1 or v2) that limits a server's memory and reports its total usage, including the page cache.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::{LabError, LabResult};

/// The mount point and file names of one cgroup version.
struct Layout {
    root: &'static str,
    limit: &'static str,
    used: &'static str,
}

const CGROUP_V2: Layout = Layout {
    root: "/sys/fs/cgroup",
    limit: "memory.max",
    used: "memory.current",
};
const CGROUP_V1: Layout = Layout {
    root: "/sys/fs/cgroup/memory",
    limit: "memory.limit_in_bytes",
    used: "memory.usage_in_bytes",
};

/// A cgroup created by this process, and removed on drop.
pub(crate) struct Cgroup {
    layout: Layout,
    path: PathBuf,
}

fn unsupported(what: &str, error: impl std::fmt::Display) -> LabError {
    LabError::Unsupported(format!("cannot use a memory cgroup: {what}: {error}"))
}

impl Cgroup {
    /// Creates a cgroup with an optional memory limit in bytes.
    ///
    /// # Errors
    /// [`LabError::Unsupported`] if cgroups are unavailable or not writable.
    pub(crate) fn new(name: &str, limit: Option<u64>) -> LabResult<Self> {
        let layout = if Path::new(CGROUP_V2.root)
            .join("cgroup.controllers")
            .exists()
        {
            // Has no effect if the controller is already enabled.
            let _ = fs::write("/sys/fs/cgroup/cgroup.subtree_control", "+memory");
            CGROUP_V2
        } else if Path::new(CGROUP_V1.root).join("cgroup.procs").exists() {
            CGROUP_V1
        } else {
            return Err(unsupported("mount", "no v1 or v2 hierarchy is mounted"));
        };
        let name = format!("reeve-lab-{name}-{}", std::process::id());
        let path = Path::new(layout.root).join(name);
        fs::create_dir_all(&path).map_err(|error| unsupported("mkdir", error))?;
        let group = Self { layout, path };
        if let Some(limit) = limit {
            fs::write(group.path.join(group.layout.limit), limit.to_string())
                .map_err(|error| unsupported(group.layout.limit, error))?;
        }
        group.used()?;
        Ok(group)
    }

    /// Moves process `pid` into the group.
    pub(crate) fn add(&self, pid: u32) -> LabResult<()> {
        let path = self.path.join("cgroup.procs");
        fs::write(&path, pid.to_string()).map_err(LabError::file(path))
    }

    /// Bytes used, page cache included.
    pub(crate) fn used(&self) -> LabResult<u64> {
        let file = self.layout.used;
        let text =
            fs::read_to_string(self.path.join(file)).map_err(|error| unsupported(file, error))?;
        text.trim()
            .parse()
            .map_err(|error| unsupported(file, error))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // Fails if the cgroup still has a process. A leftover empty cgroup is harmless.
        let _ = fs::remove_dir(&self.path);
    }
}
