//! Counts the bytes that local servers write, at their block devices.
//!
//! A process's own count in `/proc/PID/io` includes each whole folio that it dirties, which can be 40 times too much. A device's count is
//! exact, but includes its other users. So there is a figure only if we can see that no other process was writing, which takes root
//! outside a container, and that ext4 was not initializing a new volume. There is none for a file system without a device of its own, such as tmpfs, overlayfs, btrfs or NFS.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;

use nix::sys::stat::makedev;
use procfs_core::process::{Io, Stat, StatFlags, Status};
use procfs_core::{DiskStats, FromRead as _};

use crate::process::numbered_entries;

/// The unit of `/proc/diskstats`, whatever the device's own sector size.
const SECTOR_BYTES: u64 = 512;

/// Other processes may account for at most this share of a figure.
const MAX_FOREIGN_SHARE: f64 = 0.05;

/// The kernel thread that zeroes the inode tables of new ext4 volumes. No process counts those writes.
const LAZY_INIT_THREAD: &str = "ext4lazyinit";

/// The counters of the writers other than the servers.
#[derive(Clone, Copy, Default)]
struct Others {
    /// What their processes have dirtied, on any device.
    bytes: u64,
    /// How often [`LAZY_INIT_THREAD`] has slept, if it exists. It writes in bursts.
    lazy_init_sleeps: Option<u64>,
}

/// The counters at one moment.
pub(crate) struct DiskSample {
    devices: BTreeSet<u64>,
    written_bytes: u64,
    others: Option<Others>,
}

impl DiskSample {
    /// `None` unless each of the `servers` keeps all its data on block devices.
    pub(crate) fn read(servers: &[(u32, String)]) -> Option<Self> {
        // Members that share a device count it once.
        let mut devices = BTreeSet::new();
        for (pid, _) in servers {
            devices.extend(data_devices(*pid)?);
        }
        if devices.is_empty() {
            return None;
        }

        let DiskStats(disks) = DiskStats::from_file("/proc/diskstats").ok()?;
        let mut written_bytes = 0;
        for device in &devices {
            let disk = disks
                .iter()
                .find(|disk| makedev(disk.major as u64, disk.minor as u64) == *device)?;
            written_bytes += disk.sectors_written * SECTOR_BYTES;
        }

        Some(Self {
            devices,
            written_bytes,
            others: other_writers(servers),
        })
    }

    /// The bytes that the servers' devices have written since `before`, if the servers account for them.
    pub(crate) fn written_since(&self, before: &Self) -> Option<u64> {
        let written = self.written_bytes.checked_sub(before.written_bytes)?;
        let (others, earlier) = (self.others?, before.others?);
        // The count of a process that exits moves to its parent. The sum falls only if that parent ignores its children.
        let foreign = others.bytes.checked_sub(earlier.bytes)?;

        let is_exclusive = foreign as f64 <= written as f64 * MAX_FOREIGN_SHARE
            && others.lazy_init_sleeps == earlier.lazy_init_sleeps;
        (is_exclusive && self.devices == before.devices).then_some(written)
    }
}

/// The devices of the database and the WAL that a process has open. A proxy in front of a server has neither.
fn data_devices(pid: u32) -> Option<BTreeSet<u64>> {
    let devices = numbered_entries(&format!("/proc/{pid}/fd")).filter_map(|descriptor| {
        let link = format!("/proc/{pid}/fd/{descriptor}");
        let path = fs::read_link(&link).ok()?;
        let is_data = path.ends_with("snap/db") || path.extension().is_some_and(|end| end == "wal");
        // The link also leads into another mount namespace, unlike the path.
        is_data.then(|| Some(fs::metadata(&link).ok()?.dev()))?
    });
    Some(BTreeSet::from_iter(devices)).filter(|devices| !devices.is_empty())
}

/// `None` unless we are root on the host. A process that even root may not inspect goes unnoticed.
fn other_writers(servers: &[(u32, String)]) -> Option<Others> {
    if fs::metadata("/proc/self").ok()?.uid() != 0 {
        return None;
    }

    let mut others = Others::default();
    // Only the host's PID namespace has kernel threads.
    let mut sees_host = false;

    for pid in numbered_entries("/proc") {
        let Ok(stat) = Stat::from_file(format!("/proc/{pid}/stat")) else {
            continue;
        };
        let is_kernel = stat.flags & StatFlags::PF_KTHREAD.bits() != 0;
        sees_host |= is_kernel;
        if is_kernel && stat.comm == LAZY_INIT_THREAD {
            let status = Status::from_file(format!("/proc/{pid}/status")).ok()?;
            others.lazy_init_sleeps = status.voluntary_ctxt_switches;
        }
        // Other kernel threads, such as a file system's journal, write on behalf of processes.
        if is_kernel || servers.iter().any(|(server, _)| *server == pid) {
            continue;
        }

        others.bytes += Io::from_file(format!("/proc/{pid}/io")).map_or(0, |io| io.write_bytes);
    }
    sees_host.then_some(others)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::process::Command;

    use super::*;

    /// Samples a process that has this file open.
    fn sample_with_open_file(
        directory: &str,
        name: &str,
        copies: usize,
    ) -> (Option<DiskSample>, u64) {
        let directory = tempfile::tempdir_in(directory).unwrap();
        let file = File::create(directory.path().join(name)).unwrap();
        let device = file.metadata().unwrap().dev();
        let mut child = Command::new("sleep")
            .arg("600")
            .stdout(file)
            .spawn()
            .unwrap();

        let sample = DiskSample::read(&vec![(child.id(), String::new()); copies]);
        child.kill().unwrap();
        child.wait().unwrap();
        (sample, device)
    }

    #[test]
    fn only_data_on_a_block_device_is_counted_and_each_device_once() {
        assert!(sample_with_open_file("/dev/shm", "0.wal", 1).0.is_none());
        assert!(
            sample_with_open_file("/var/tmp", "proxy.log", 1)
                .0
                .is_none()
        );
        assert!(DiskSample::read(&[]).is_none());

        let (sample, device) = sample_with_open_file("/var/tmp", "0.wal", 3);
        let has_block_device = nix::sys::stat::major(device) != 0;
        assert_eq!(
            sample.map(|sample| sample.devices),
            has_block_device.then(|| [device].into())
        );
    }

    #[test]
    fn there_is_no_figure_if_other_processes_were_writing() {
        let sample = |written_bytes, bytes| DiskSample {
            devices: [1].into(),
            written_bytes,
            others: Some(Others {
                bytes,
                lazy_init_sleeps: None,
            }),
        };
        let before = sample(7_000, 300);

        assert_eq!(sample(7_000, 300).written_since(&before), Some(0));
        assert_eq!(sample(8_000, 340).written_since(&before), Some(1_000));
        assert_eq!(sample(8_000, 360).written_since(&before), None);
        assert_eq!(sample(8_000, 0).written_since(&before), None);

        let in_container = DiskSample {
            others: None,
            ..sample(8_000, 300)
        };
        assert_eq!(in_container.written_since(&before), None);
    }

    #[test]
    fn there_is_no_figure_if_ext4_was_initializing_a_volume() {
        let sample = |written_bytes, lazy_init_sleeps| DiskSample {
            devices: [1].into(),
            written_bytes,
            others: Some(Others {
                bytes: 0,
                lazy_init_sleeps,
            }),
        };

        for (before, after, figure) in [
            (Some(3), Some(3), Some(1_000)),
            (Some(3), Some(4), None),
            (Some(3), None, None),
        ] {
            let written = sample(1_000, after).written_since(&sample(0, before));
            assert_eq!(written, figure, "{before:?}, {after:?}");
        }
    }
}
