//! Slows down the disk for one process with a cgroup that limits write IOPS.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// A cgroup for one process. On drop, the process moves to the root cgroup and this cgroup is removed.
pub struct SlowDisk {
    group: PathBuf,
    /// The cgroup file that holds the limit.
    limit: PathBuf,
    /// The device, as `major:minor`.
    device: String,
    is_unified: bool,
    pid: u32,
}

const UNIFIED: &str = "/sys/fs/cgroup";
const LEGACY: &str = "/sys/fs/cgroup/blkio";

impl SlowDisk {
    /// Creates a cgroup for process `pid` and the disk that holds `path`, initially without a limit. Prints a skip notice and
    /// returns `None` if that is not permitted.
    pub fn of(test: &str, pid: u32, path: &Path) -> Option<SlowDisk> {
        let result = SlowDisk::try_of(pid, path);
        if let Err(reason) = &result {
            crate::skip(&format!("{test}: cannot throttle the disk: {reason}"));
        }
        result.ok()
    }

    fn try_of(pid: u32, path: &Path) -> Result<SlowDisk, String> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let name = format!(
            "reeve-slow-{}-{}",
            std::process::id(),
            NUMBER.fetch_add(1, Ordering::Relaxed)
        );
        let is_unified = Path::new(UNIFIED).join("cgroup.controllers").exists();
        if is_unified {
            // This has no effect if the controller is already enabled. It fails in a cgroup that has processes, except for the
            // host's root.
            fs::write(format!("{UNIFIED}/cgroup.subtree_control"), "+io")
                .map_err(|error| format!("{error}; a container needs --cgroupns=host"))?;
        }
        let root = if is_unified { UNIFIED } else { LEGACY };
        let group = Path::new(root).join(name);
        let text = |error: std::io::Error| error.to_string();
        let disk = crate::process::whole_disk(path).ok_or("it is not a block device")?;
        let device = fs::read_to_string(disk.join("dev")).map_err(text)?;
        fs::create_dir(&group).map_err(text)?;
        let file = if is_unified {
            "io.max"
        } else {
            "blkio.throttle.write_iops_device"
        };
        let slow = SlowDisk {
            limit: group.join(file),
            group,
            device: device.trim().to_owned(),
            is_unified,
            pid,
        };
        fs::write(slow.group.join("cgroup.procs"), pid.to_string()).map_err(text)?;
        // Check early that the device supports throttling.
        slow.try_limit(Some(1_000_000)).map_err(text)?;
        slow.try_limit(None).map_err(text)?;
        Ok(slow)
    }

    fn try_limit(&self, writes_per_second: Option<u64>) -> std::io::Result<()> {
        let device = &self.device;
        let line = match (self.is_unified, writes_per_second) {
            (true, Some(writes)) => format!("{device} wiops={writes}"),
            (true, None) => format!("{device} wiops=max"),
            (false, writes) => format!("{device} {}", writes.unwrap_or(0)),
        };
        fs::write(&self.limit, line)
    }

    /// Limits the process's write IOPS.
    pub fn limit(&self, writes_per_second: u64) {
        let limited = self.try_limit(Some(writes_per_second));
        limited.expect("the device supports throttling, so setting the limit must succeed");
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        let _ = self.try_limit(None);
        let root = self.group.parent().map(|root| root.join("cgroup.procs"));
        if let Some(root) = root {
            // The process may have exited.
            let _ = fs::write(root, self.pid.to_string());
        }
        let _ = fs::remove_dir(&self.group);
    }
}
