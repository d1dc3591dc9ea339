//! A file system that is limited like a small cloud volume: ext4 on a loop device, with a cgroup that throttles writes to it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::build::run;
use crate::error::{LabError, LabResult};

const IMAGE_BYTES: u64 = 8 << 30;
const IOPS: u64 = 500;
const BYTES_PER_SECOND: u64 = 125_000_000;

const CGROUP_V1: &str = "/sys/fs/cgroup/blkio";
const CGROUP_V2: &str = "/sys/fs/cgroup";

/// Dropping it removes the volume and the cgroup. The processes that use them must have exited.
pub(super) struct LimitedVolume {
    directory: PathBuf,
    /// The name of the loop device, such as `loop3`.
    device: Option<String>,
    cgroup: Option<PathBuf>,
}

fn write(path: PathBuf, text: &str) -> LabResult<()> {
    fs::write(&path, text).map_err(LabError::file(path))
}

impl LimitedVolume {
    /// Creates a volume whose image is under `data`.
    pub(super) fn new(data: &Path) -> LabResult<Self> {
        let name = format!("reeve-lab-volume-{}", std::process::id());
        let mut volume = Self {
            directory: data.join(&name),
            device: None,
            cgroup: None,
        };
        let (image, mount_point) = (volume.directory.join("image"), volume.mount_point());
        fs::create_dir_all(&mount_point).map_err(LabError::file(&mount_point))?;
        let created = File::create(&image).and_then(|file| file.set_len(IMAGE_BYTES));
        created.map_err(LabError::file(&image))?;
        let attach = ["--find", "--show", "--direct-io=on"];
        let device = run(Command::new("losetup").args(attach).arg(&image))?;
        let device = device.trim();
        volume.device = Some(device.trim_start_matches("/dev/").to_owned());
        // Lazy initialization would write during the measurement.
        let eager = "lazy_itable_init=0,lazy_journal_init=0";
        run(Command::new("mkfs.ext4").args(["-q", "-E", eager, device]))?;
        run(Command::new("mount").arg(device).arg(&mount_point))?;
        volume.create_cgroup(&name)?;
        Ok(volume)
    }

    fn create_cgroup(&mut self, name: &str) -> LabResult<()> {
        let number = self.device_attribute("dev")?;
        let number = number.trim();
        let is_v1 = Path::new(CGROUP_V1).is_dir();
        let cgroup = Path::new(if is_v1 { CGROUP_V1 } else { CGROUP_V2 }).join(name);
        fs::create_dir_all(&cgroup).map_err(LabError::file(&cgroup))?;
        let cgroup = self.cgroup.insert(cgroup);
        if is_v1 {
            let limit = |unit: &str| cgroup.join(format!("blkio.throttle.write_{unit}_device"));
            write(limit("iops"), &format!("{number} {IOPS}"))?;
            write(limit("bps"), &format!("{number} {BYTES_PER_SECOND}"))
        } else {
            write(Path::new(CGROUP_V2).join("cgroup.subtree_control"), "+io")?;
            let limits = format!("{number} wiops={IOPS} wbps={BYTES_PER_SECOND}");
            write(cgroup.join("io.max"), &limits)
        }
    }

    fn device_attribute(&self, name: &str) -> LabResult<String> {
        let device = self.device.as_deref().unwrap_or_default();
        let path = Path::new("/sys/block").join(device).join(name);
        fs::read_to_string(&path).map_err(LabError::file(path))
    }

    pub(super) fn mount_point(&self) -> PathBuf {
        self.directory.join("mount")
    }

    /// Subjects a process to the limits.
    pub(super) fn limit(&self, pid: u32) -> LabResult<()> {
        let mut files = self.cgroup.iter().map(|cgroup| cgroup.join("cgroup.procs"));
        files.try_for_each(|file| write(file, &pid.to_string()))
    }

    /// The write requests that the device has completed, including cache flushes.
    pub(super) fn write_requests(&self) -> LabResult<u64> {
        let statistics = self.device_attribute("stat")?;
        let count = statistics.split_ascii_whitespace().nth(4);
        let count = count.and_then(|count| count.parse().ok());
        count.ok_or_else(|| LabError::Unsupported(format!("device statistics: {statistics:?}")))
    }
}

impl Drop for LimitedVolume {
    fn drop(&mut self) {
        // Each step fails harmlessly if the setup did not get that far.
        let _ = self.cgroup.as_ref().map(fs::remove_dir);
        let _ = run(Command::new("umount").arg("--lazy").arg(self.mount_point()));
        if let Some(device) = &self.device {
            let _ = run(Command::new("losetup").args(["--detach", &format!("/dev/{device}")]));
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}
