//! Of which files a write with `RWF_DSYNC` is as durable as a write with a flush behind it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

use libc::{major, minor};

use super::UringDisk;
use crate::disk::open_file::OpenFile;
use crate::disk::transfer::{Effect, Unflushed};
use crate::disk::{FileHandle, Operation};

impl UringDisk {
    /// Takes note of what an operation is about to do to its file, if account is kept of that.
    pub(super) fn effect(&mut self, operation: &Operation) -> Option<(FileHandle, Effect)> {
        let (file, is_flushed) = match operation {
            Operation::WriteDurable { file, .. } | Operation::Sync { file } => (*file, true),
            Operation::Write { file, .. }
            | Operation::Allocate { file, .. }
            | Operation::Truncate { file, .. } => (*file, false),
            _ => return None,
        };
        let unflushed = self.unflushed.get_mut(&file.0)?;
        let effect = match is_flushed {
            true => unflushed.begin_flush(),
            false => unflushed.begin_change(),
        };
        Some((file, effect))
    }

    /// Begins to keep account of a file that was just opened, if its writes can be durable by themselves.
    pub(super) fn keep_account(&mut self, handle: FileHandle, file: &OpenFile) {
        let mut account = Unflushed::new();
        for (other, known) in &self.files {
            if known.path == file.path {
                account.share();
                if let Some(other) = self.unflushed.get_mut(other) {
                    other.share();
                }
            }
        }
        if file.direct && is_known(&file.file) && self.flushing.has(&file.file) {
            self.unflushed.insert(handle.0, account);
        }
    }
}

/// Whether the file is at least so long. A write that makes it longer needs a flush: before Linux 6.7 ext4 put the new length
/// on the disk only after it had made the write durable.
pub(super) fn reaches(mut file: &File, end: u64) -> bool {
    // Not `metadata`: since Linux 6.13 a write after a look at the file's times gets a time of its own, and so has the inode
    // written with it. Nothing uses the file's position.
    file.seek(SeekFrom::End(0))
        .is_ok_and(|length| end <= length)
}

/// Whether this file lies on a file system that does it. ext4 and XFS flush the disk's cache behind such a write, and commit
/// whatever has changed of the file's blocks. Others may pass the wish on to somebody who does not hear it.
fn is_known(file: &File) -> bool {
    // SAFETY: statfs is a C struct of integers, for which all zeros is a value.
    let mut status = unsafe { std::mem::zeroed::<libc::statfs>() };
    // SAFETY: an open descriptor, and a record of the size that the call fills.
    let answer = unsafe { libc::fstatfs(file.as_raw_fd(), &raw mut status) };
    // The type of this field differs between C libraries.
    let kind = status.f_type as u64;
    answer == 0 && [libc::EXT4_SUPER_MAGIC as u64, libc::XFS_SUPER_MAGIC as u64].contains(&kind)
}

/// Of each disk seen so far whether a durable write has its cache flushed, or it has none. Others write past their cache (FUA),
/// which takes some of them longer. Asked once for each: the answer can wait for the disk.
#[derive(Debug, Default)]
pub(super) struct FlushingDisks(BTreeMap<u64, bool>);

impl FlushingDisks {
    fn has(&mut self, file: &File) -> bool {
        let Ok(device) = file.metadata().map(|it| it.dev()) else {
            return false;
        };
        let known = self.0.entry(device);
        *known.or_insert_with(|| has_flushes(device).unwrap_or(false))
    }
}

fn has_flushes(device: u64) -> Option<bool> {
    let disk = format!("/sys/dev/block/{}:{}", major(device), minor(device));
    // A partition has the queue of its disk.
    let queues = [format!("{disk}/queue/fua"), format!("{disk}/../queue/fua")];
    let fua = queues.iter().find_map(|it| fs::read_to_string(it).ok())?;
    Some(fua.trim() == "0")
}
