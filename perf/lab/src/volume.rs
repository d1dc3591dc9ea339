//! An ext4 file system on a loop device, whose writes a cgroup can throttle without affecting the host's disk.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::run;
use crate::error::{LabError, LabResult};

const IMAGE_BYTES: u64 = 8 << 30;

/// Dropping it removes the volume. The processes that use it must have exited.
pub(crate) struct Volume {
    directory: PathBuf,
    /// The path of the loop device.
    device: Option<String>,
}

impl Volume {
    /// Creates a volume whose image is under `data`.
    pub(crate) fn new(data: &Path) -> LabResult<Self> {
        let name = format!("reeve-lab-volume-{}", std::process::id());
        let mut volume = Self {
            directory: data.join(name),
            device: None,
        };
        let (image, mount_point) = (volume.directory.join("image"), volume.mount_point());
        fs::create_dir_all(&mount_point).map_err(LabError::file(&mount_point))?;
        let created = File::create(&image).and_then(|file| file.set_len(IMAGE_BYTES));
        created.map_err(LabError::file(&image))?;
        let attach = ["--find", "--show", "--direct-io=on"];
        let device = run(Command::new("losetup").args(attach).arg(&image))?;
        let device = device.trim();
        volume.device = Some(device.to_owned());
        // Lazy initialization would write during the measurement.
        let eager = "lazy_itable_init=0,lazy_journal_init=0";
        run(Command::new("mkfs.ext4").args(["-q", "-E", eager, device]))?;
        run(Command::new("mount").arg(device).arg(&mount_point))?;
        Ok(volume)
    }

    pub(crate) fn mount_point(&self) -> PathBuf {
        self.directory.join("mount")
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Each step fails harmlessly if the setup did not get that far.
        let _ = run(Command::new("umount").arg("--lazy").arg(self.mount_point()));
        if let Some(device) = &self.device {
            let _ = run(Command::new("losetup").args(["--detach", device]));
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}
