//! A real file system on a [`Device`] whose power can be cut.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use fuser::BackgroundSession;
use reeve_testing::random::Random;
use tempfile::TempDir;

use super::device::{Device, Image};

#[derive(Clone, Copy, Debug)]
pub enum FileSystem {
    Ext4,
    Xfs,
}

/// A device from power-on to the cut. The next one is a new file, so the kernel has nothing of it cached.
struct Attached {
    device: Device,
    _session: BackgroundSession,
    folder: TempDir,
}

impl Attached {
    fn new(image: Image) -> Result<Attached, String> {
        let (device, folder) = (
            Device::new(image),
            tempfile::tempdir().expect("no temporary directory"),
        );
        let session = fuser::spawn_mount2(device.clone(), folder.path(), &[]);
        Ok(Attached {
            device,
            _session: session.map_err(|error| format!("cannot mount FUSE: {error}"))?,
            folder,
        })
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("device")
    }
}

/// Runs a program, and returns its error output if it fails.
pub fn execute(
    program: impl AsRef<OsStr>,
    options: &[&str],
    paths: &[&Path],
) -> Result<(), String> {
    let name = program.as_ref().display();
    let output = Command::new(&program).args(options).args(paths).output();
    let output = output.map_err(|error| format!("{name}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!(
        "{name}: {}",
        String::from_utf8_lossy(&output.stderr)
    ))
}

pub struct Disk {
    file_system: FileSystem,
    attached: Attached,
    mount_point: TempDir,
}

impl Disk {
    /// Formats and mounts a disk. Prints a skip notice and returns `None` without root, FUSE, loop devices or `mkfs`.
    pub fn new(test: &str, file_system: FileSystem) -> Option<Disk> {
        let disk = Attached::new(Image::default()).and_then(|attached| {
            let (mkfs, options): (_, &[&str]) = match file_system {
                FileSystem::Ext4 => (
                    "mkfs.ext4",
                    &["-qF", "-Enodiscard,assume_storage_prezeroed=1"],
                ),
                FileSystem::Xfs => ("mkfs.xfs", &["-qfK"]),
            };
            execute(mkfs, options, &[&attached.file()])?;
            let disk = Disk {
                file_system,
                attached,
                mount_point: tempfile::tempdir().expect("no temporary directory"),
            };
            disk.mount().map(|()| disk)
        });
        disk.inspect_err(|reason| reeve_testing::skip(&format!("{test}: {reason}")))
            .ok()
    }

    fn mount(&self) -> Result<(), String> {
        let options = match self.file_system {
            FileSystem::Ext4 => ["-text4", "-oloop"],
            // A mount namespace of another test can keep the file system from before the cut alive.
            FileSystem::Xfs => ["-txfs", "-oloop,nouuid"],
        };
        execute(
            "mount",
            &options,
            &[&self.attached.file(), self.mount_point.path()],
        )
    }

    fn unmount(&self) -> Result<(), String> {
        execute("umount", &["--lazy"], &[self.mount_point.path()])
    }

    pub fn data_dir(&self) -> PathBuf {
        self.mount_point.path().join("data")
    }

    /// Makes everything that has been written durable.
    pub fn sync(&self) {
        execute("sync", &["--file-system"], &[self.mount_point.path()]).expect("sync failed");
    }

    /// The number of flushes since power-on.
    pub fn flushes(&self) -> u64 {
        self.attached.device.state().flushes
    }

    /// Cuts the power during the flush that follows this many more.
    pub fn cut_after_flushes(&self, flushes: u64) {
        let mut state = self.attached.device.state();
        state.last_flush = Some(state.flushes + flushes + 1);
    }

    pub fn cut(&self) {
        self.attached.device.state().is_off = true;
    }

    /// Waits for the planned cut. If the flushes stop before it, cuts the power after a second without one.
    pub fn await_cut(&self) {
        let (mut flushes, mut since) = (self.flushes(), Instant::now());
        while !self.attached.device.state().is_off && since.elapsed() < Duration::from_secs(1) {
            std::thread::sleep(Duration::from_millis(5));
            if self.flushes() > flushes {
                (flushes, since) = (self.flushes(), Instant::now());
            }
        }
        self.cut();
    }

    /// Mounts what has survived the cut, without any repair. Stop the processes that use the disk first.
    pub fn power_on(&mut self, random: &mut Random) {
        self.cut();
        self.unmount().expect("umount failed");
        let image = self.attached.device.state().surviving_image(random);
        let before =
            std::mem::replace(&mut self.attached, Attached::new(image).expect("no device"));
        detach(&before);
        self.mount()
            .expect("the file system did not survive the power cut");
    }
}

/// The loop device releases its file some time after the unmount, and until then an ordinary unmount of FUSE fails.
fn detach(attached: &Attached) {
    let _ = execute("umount", &["--lazy"], &[attached.folder.path()]);
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = self.unmount();
        detach(&self.attached);
    }
}
