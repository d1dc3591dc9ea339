//! An ext4 file system on a loop device, whose requests can be counted and throttled without affecting the host's disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use crate::cloud_disk::CloudDisk;
use crate::command::run;
use crate::error::{LabError, LabResult};
use crate::files;

const IMAGE_BYTES: u64 = 8 << 30;

/// Dropping it removes the volume. The processes that use it must have exited.
pub(crate) struct Volume {
    directory: PathBuf,
    /// The loop device's statistics in sysfs.
    statistics: PathBuf,
}

/// The reads that a block device has completed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Reads {
    pub(crate) requests: f64,
    pub(crate) bytes: f64,
}

impl Volume {
    /// Creates a volume whose image is under `data`.
    pub(crate) fn new(data: &Path) -> LabResult<Self> {
        let mut volume = Self::unformatted(data)?;
        let image = volume.image();
        let created = File::create(&image).and_then(|file| file.set_len(IMAGE_BYTES));
        created.map_err(LabError::file(&image))?;

        // Lazy initialization would write during the measurement.
        volume.format_and_mount("lazy_itable_init=0,lazy_journal_init=0")?;
        Ok(volume)
    }

    /// Creates a volume on an emulated cloud disk. Drop the volume first.
    pub(crate) fn on_cloud_disk(data: &Path) -> LabResult<(Self, CloudDisk)> {
        let mut volume = Self::unformatted(data)?;
        let backing = volume.backing_directory();
        let disk = CloudDisk::mount(&backing, IMAGE_BYTES).map_err(LabError::file(&backing))?;

        volume.format_and_mount("nodiscard,assume_storage_prezeroed=1")?;
        Ok((volume, disk))
    }

    fn unformatted(data: &Path) -> LabResult<Self> {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let (pid, number) = (std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let volume = Self {
            directory: data.join(format!("reeve-lab-volume-{pid}-{number}")),
            statistics: PathBuf::new(),
        };
        for path in [volume.mount_point(), volume.backing_directory()] {
            fs::create_dir_all(&path).map_err(LabError::file(&path))?;
        }
        Ok(volume)
    }

    fn format_and_mount(&mut self, extended_options: &str) -> LabResult<()> {
        let attach = ["--find", "--show", "--direct-io=on"];
        let device = run(Command::new("losetup").args(attach).arg(self.image()))?;
        let device = device.trim();
        self.statistics = format!("/sys/block/{}/stat", device.trim_start_matches("/dev/")).into();

        let mounted = run(Command::new("mkfs.ext4").args(["-q", "-E", extended_options, device]))
            .and_then(|_| run(Command::new("mount").arg(device).arg(self.mount_point())));
        // The kernel defers this until the unmount.
        let detached = run(Command::new("losetup").args(["--detach", device]));
        mounted.and(detached).map(drop)
    }

    fn backing_directory(&self) -> PathBuf {
        self.directory.join("backing")
    }

    fn image(&self) -> PathBuf {
        self.backing_directory().join("image")
    }

    pub(crate) fn mount_point(&self) -> PathBuf {
        self.directory.join("mount")
    }

    /// Removes all files from the page cache, as a reboot does. No process may have them mapped.
    pub(crate) fn evict(&self) -> LabResult<()> {
        let root = self.mount_point();
        evict(&root).map_err(LabError::file(&root))
    }

    pub(crate) fn reads(&self) -> LabResult<Reads> {
        let text = files::read(&self.statistics)?;
        let fields: Vec<f64> = text.split_whitespace().flat_map(str::parse).collect();
        let [requests, _merged, sectors, ..] = fields[..] else {
            return Err(LabError::Unsupported(format!(
                "invalid disk statistics: {text}"
            )));
        };
        Ok(Reads {
            requests,
            bytes: sectors * 512.0,
        })
    }

    pub(crate) fn reads_since(&self, before: Reads) -> LabResult<Reads> {
        let now = self.reads()?;
        Ok(Reads {
            requests: now.requests - before.requests,
            bytes: now.bytes - before.bytes,
        })
    }
}

fn evict(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            evict(&entry.path())?;
        } else if kind.is_file() {
            let file = File::open(entry.path())?;
            // Dirty pages would stay.
            file.sync_all()?;
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
        }
    }
    Ok(())
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Each step fails harmlessly if the setup did not get that far, or needed no FUSE.
        for path in [self.mount_point(), self.backing_directory()] {
            let _ = run(Command::new("umount").arg("--lazy").arg(path));
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}
