//! Cgroups (v1 or v2) that limit a server's memory or its disk writes.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::stat::{major, minor};

use crate::error::{LabError, LabResult};
use crate::{command, files};

const ROOT: &str = "/sys/fs/cgroup";

/// A cgroup that is removed on drop. Its processes must have exited by then.
#[derive(Debug)]
pub(crate) struct Cgroup {
    path: PathBuf,
    is_v2: bool,
}

impl Cgroup {
    /// Creates a group in the controller that has these names in v1 and in v2.
    fn new(v1: &str, v2: &str) -> LabResult<Self> {
        let root = Path::new(ROOT);
        let is_v2 = root.join("cgroup.controllers").exists();
        let parent = if is_v2 {
            files::write(&root.join("cgroup.subtree_control"), &format!("+{v2}"))?;
            root.to_owned()
        } else {
            root.join(v1)
        };
        let path = parent.join(format!("reeve-lab-{}", std::process::id()));
        fs::create_dir(&path).map_err(LabError::file(&path))?;
        Ok(Self { path, is_v2 })
    }

    fn file(&self, v1: &str, v2: &str) -> PathBuf {
        self.path.join(if self.is_v2 { v2 } else { v1 })
    }

    /// A group that accounts for memory, with an optional limit in bytes.
    pub(crate) fn memory(limit: Option<u64>) -> LabResult<Self> {
        let group = Self::new("memory", "memory")?;
        if let Some(limit) = limit {
            let file = group.file("memory.limit_in_bytes", "memory.max");
            files::write(&file, &limit.to_string())?;
        }
        Ok(group)
    }

    /// A group that limits writes to the device that holds `path`, to `iops` requests and 125 MB per second.
    pub(crate) fn write_limit(path: &Path, iops: u64) -> LabResult<Self> {
        Self::bandwidth_limit(path, iops, 125_000_000)
    }

    /// Like [`Self::write_limit`], with `bytes` per second.
    pub(crate) fn bandwidth_limit(path: &Path, iops: u64, bytes: u64) -> LabResult<Self> {
        let device = fs::metadata(path).map_err(LabError::file(path))?.dev();
        let device = format!("{}:{}", major(device), minor(device));
        let group = Self::new("blkio", "io")?;
        for (unit, limit) in [("iops", iops), ("bps", bytes)] {
            let file = group.file(&format!("blkio.throttle.write_{unit}_device"), "io.max");
            let key = if group.is_v2 {
                format!("w{unit}=")
            } else {
                String::new()
            };
            files::write(&file, &format!("{device} {key}{limit}"))?;
        }
        Ok(group)
    }

    /// A command that enters the group before it runs `program`, which may read its limits at once.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut shell = command::new("sh", "-c");
        shell.arg(r#"echo $$ > "$0" && exec "$@""#);
        shell.arg(self.path.join("cgroup.procs")).arg(program);
        shell
    }

    /// Moves a process into the group.
    pub(crate) fn add(&self, pid: u32) -> LabResult<()> {
        files::write(&self.path.join("cgroup.procs"), &pid.to_string())
    }

    /// The memory in use in bytes, page cache included.
    pub(crate) fn memory_bytes(&self) -> LabResult<f64> {
        files::read_json(&self.file("memory.usage_in_bytes", "memory.current"))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.path);
    }
}
