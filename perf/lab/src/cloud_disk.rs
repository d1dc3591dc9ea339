//! An emulated cloud disk, as the only file of a FUSE file system. Its contents are in memory.
//!
//! A cgroup cannot emulate such a disk: it adds no latency, and limits reads and writes separately. Here, all requests share one
//! queue, and their latencies overlap. FUSE splits requests at 128 KiB, and each part counts against the IOPS. As on a cloud volume,
//! there is no volatile cache, so flushes are free.

use std::ffi::{OsStr, c_int};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use fuser::consts::FOPEN_DIRECT_IO;
use fuser::{
    BackgroundSession, FUSE_ROOT_ID, FileAttr, FileType, Filesystem, KernelConfig, ReplyAttr,
    ReplyData, ReplyEntry, ReplyOpen, ReplyWrite, Request,
};
use nix::libc::{EIO, ENOSYS};
use nix::sys::memfd::{MFdFlags, memfd_create};

const BYTES_PER_SECOND: u32 = 125_000_000;
const LATENCY: Duration = Duration::from_micros(500);
const QUEUE_DEPTH: u16 = 1024;
const ATTRIBUTE_TTL: Duration = Duration::from_secs(3600);

/// Without this capability, a loop device has only one request in flight.
const FUSE_ASYNC_DIO: u64 = 1 << 15;

/// A mounted disk, initially without limits or latency.
pub(crate) struct CloudDisk {
    /// 0 means unlimited.
    iops: Arc<AtomicU32>,
    _session: BackgroundSession,
}

impl CloudDisk {
    /// Mounts a disk of this size on `directory`, in which every name then refers to it.
    pub(crate) fn mount(directory: &Path, bytes: u64) -> io::Result<Self> {
        let contents = File::from(memfd_create("cloud-disk", MFdFlags::MFD_CLOEXEC)?);
        contents.set_len(bytes)?;

        let (completions, pending) = mpsc::channel::<Completion>();
        thread::spawn(move || {
            for (due, reply) in pending {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                reply();
            }
        });

        let iops = Arc::<AtomicU32>::default();
        let device = Device {
            contents,
            bytes,
            iops: iops.clone(),
            queue: Queue {
                free_at: Instant::now(),
            },
            completions,
        };
        Ok(Self {
            iops,
            _session: fuser::spawn_mount2(device, directory, &[])?,
        })
    }

    /// Applies this IOPS limit, with the bandwidth limit and the latency. `None` removes all three.
    pub(crate) fn limit(&self, iops: Option<u32>) {
        self.iops.store(iops.unwrap_or(0), Relaxed);
    }
}

/// Admits requests in the order of their arrival, without burst credit.
struct Queue {
    free_at: Instant,
}

impl Queue {
    /// Returns the time at which a request that arrives `now` completes.
    fn admit(&mut self, now: Instant, bytes: u32, iops: u32) -> Instant {
        let second = Duration::from_secs(1);
        let start = self.free_at.max(now);
        self.free_at = start + (second / iops).max(second * bytes / BYTES_PER_SECOND);
        start + LATENCY
    }
}

type Completion = (Instant, Box<dyn FnOnce() + Send>);

struct Device {
    contents: File,
    bytes: u64,
    iops: Arc<AtomicU32>,
    queue: Queue,
    completions: Sender<Completion>,
}

impl Device {
    fn complete(&mut self, bytes: u32, reply: impl FnOnce() + Send + 'static) {
        let iops = self.iops.load(Relaxed);
        if iops == 0 {
            return reply();
        }

        let due = self.queue.admit(Instant::now(), bytes, iops);
        // A dropped reply reports an I/O error.
        let _ = self.completions.send((due, Box::new(reply)));
    }

    fn attributes(&self, inode: u64) -> FileAttr {
        FileAttr {
            ino: inode,
            size: self.bytes,
            blocks: self.bytes / 512,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: if inode == FUSE_ROOT_ID {
                FileType::Directory
            } else {
                FileType::RegularFile
            },
            perm: 0o700,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            flags: 0,
            blksize: 4096,
        }
    }
}

impl Filesystem for Device {
    fn init(&mut self, _: &Request<'_>, config: &mut KernelConfig) -> Result<(), c_int> {
        config.set_max_background(QUEUE_DEPTH).map_err(|_| ENOSYS)?;
        config.add_capabilities(FUSE_ASYNC_DIO).map_err(|_| ENOSYS)
    }

    fn lookup(&mut self, _: &Request<'_>, _: u64, _: &OsStr, reply: ReplyEntry) {
        reply.entry(&ATTRIBUTE_TTL, &self.attributes(FUSE_ROOT_ID + 1), 0);
    }

    fn getattr(&mut self, _: &Request<'_>, inode: u64, _: Option<u64>, reply: ReplyAttr) {
        reply.attr(&ATTRIBUTE_TTL, &self.attributes(inode));
    }

    fn open(&mut self, _: &Request<'_>, _: u64, _: i32, reply: ReplyOpen) {
        reply.opened(0, FOPEN_DIRECT_IO);
    }

    fn read(
        &mut self,
        _: &Request<'_>,
        _: u64,
        _: u64,
        offset: i64,
        size: u32,
        _: i32,
        _: Option<u64>,
        reply: ReplyData,
    ) {
        let mut data = vec![0; size as usize];
        match self
            .contents
            .read_exact_at(&mut data, offset.cast_unsigned())
        {
            Ok(()) => self.complete(size, move || reply.data(&data)),
            Err(_) => reply.error(EIO),
        }
    }

    fn write(
        &mut self,
        _: &Request<'_>,
        _: u64,
        _: u64,
        offset: i64,
        data: &[u8],
        _: u32,
        _: i32,
        _: Option<u64>,
        reply: ReplyWrite,
    ) {
        let size = data.len() as u32;
        match self.contents.write_all_at(data, offset.cast_unsigned()) {
            Ok(()) => self.complete(size, move || reply.written(size)),
            Err(_) => reply.error(EIO),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_overlap_and_the_tighter_limit_spaces_requests() {
        let start = Instant::now();
        let mut queue = Queue { free_at: start };
        let mut completion_us = |arrival_us, bytes| {
            let arrival = start + Duration::from_micros(arrival_us);
            (queue.admit(arrival, bytes, 4000) - start).as_micros()
        };

        assert_eq!(completion_us(0, 4096), 500);
        assert_eq!(completion_us(0, 125_000), 750);
        assert_eq!(completion_us(0, 4096), 1750);

        // An idle period earns no credit.
        assert_eq!(completion_us(100_000, 4096), 100_500);
        assert_eq!(completion_us(100_000, 4096), 100_750);
    }
}
