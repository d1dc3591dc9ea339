//! A block device with a volatile write cache, as the only file of a FUSE file system.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, UNIX_EPOCH};

use fuser::consts::FOPEN_DIRECT_IO;
use fuser::{
    FUSE_ROOT_ID, FileAttr, FileType, Filesystem, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry,
    ReplyOpen, ReplyWrite, Request,
};
use reeve_testing::random::Random;
use rustix::io::Errno;

const DEVICE_BYTES: u64 = 2 << 30;
/// The unit that a device writes atomically.
const SECTOR_BYTES: usize = 512;
const BLOCK_BYTES: usize = 4096;
/// The two sectors of ext4's superblock. They share a checksum that the kernel verifies before it replays the journal, so only
/// `e2fsck` could recover from tearing them.
const EXT4_SUPERBLOCK: [u64; 2] = [1024, 1536];
const ATTRIBUTE_TTL: Duration = Duration::from_secs(3600);

/// The contents of a device. Blocks of zeros are not stored.
#[derive(Clone, Default)]
pub struct Image(HashMap<u64, Arc<[u8; BLOCK_BYTES]>>);

/// Splits a byte range at block boundaries: the block number, the offset in the block and the range of the caller's buffer.
fn pieces(
    offset: u64,
    length: usize,
) -> impl Iterator<Item = (u64, usize, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let position = offset + done as u64;
        let within = position as usize % BLOCK_BYTES;
        let range = done..length.min(done + BLOCK_BYTES - within);
        done = range.end;
        (!range.is_empty()).then_some((position / BLOCK_BYTES as u64, within, range))
    })
}

impl Image {
    fn read(&self, offset: u64, length: usize) -> Vec<u8> {
        let mut data = vec![0; length];
        for (number, within, range) in pieces(offset, length) {
            if let Some(block) = self.0.get(&number) {
                data[range.clone()].copy_from_slice(&block[within..within + range.len()]);
            }
        }
        data
    }

    fn write(&mut self, offset: u64, data: &[u8]) {
        for (number, within, range) in pieces(offset, data.len()) {
            let mut block = self
                .0
                .remove(&number)
                .map_or([0; BLOCK_BYTES], |block| *block);
            block[within..within + range.len()].copy_from_slice(&data[range]);
            if block != [0; BLOCK_BYTES] {
                self.0.insert(number, Arc::new(block));
            }
        }
    }
}

#[derive(Default)]
pub struct State {
    /// What reads return.
    current: Image,
    /// What a power cut is certain to leave.
    durable: Image,
    /// The writes since the last flush.
    cached: Vec<(u64, Vec<u8>)>,
    pub flushes: u64,
    /// The power fails during this flush. That and all later requests fail, so nothing can be acknowledged after the cut.
    pub last_flush: Option<u64>,
    pub is_off: bool,
}

impl State {
    /// The contents after the cut: the durable ones, and none, a prefix, some or some sectors of the cached writes.
    pub fn surviving_image(&mut self, random: &mut Random) -> Image {
        let (mut image, cached) = (self.durable.clone(), std::mem::take(&mut self.cached));
        let (mode, prefix) = (random.below(4), random.below(cached.len() as u64 + 1));
        for (number, (offset, data)) in (0..).zip(cached) {
            match mode {
                1 if number < prefix => image.write(offset, &data),
                2 if random.chance(50, 100) => image.write(offset, &data),
                3 => {
                    let sectors = (offset..)
                        .step_by(SECTOR_BYTES)
                        .zip(data.chunks(SECTOR_BYTES));
                    let mut survives = false;
                    for (offset, sector) in sectors {
                        if offset != EXT4_SUPERBLOCK[1] {
                            survives = random.chance(70, 100);
                        }
                        if survives {
                            image.write(offset, sector);
                        }
                    }
                }
                _ => {}
            }
        }
        image
    }
}

#[derive(Clone)]
pub struct Device(Arc<Mutex<State>>);

impl Device {
    pub fn new(image: Image) -> Device {
        Device(Arc::new(Mutex::new(State {
            current: image.clone(),
            durable: image,
            ..State::default()
        })))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("the device panicked")
    }
}

fn attributes(inode: u64) -> FileAttr {
    FileAttr {
        ino: inode,
        size: DEVICE_BYTES,
        blocks: DEVICE_BYTES / SECTOR_BYTES as u64,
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
        blksize: BLOCK_BYTES as u32,
    }
}

impl Filesystem for Device {
    fn lookup(&mut self, _: &Request<'_>, _: u64, _: &OsStr, reply: ReplyEntry) {
        reply.entry(&ATTRIBUTE_TTL, &attributes(FUSE_ROOT_ID + 1), 0);
    }

    fn getattr(&mut self, _: &Request<'_>, inode: u64, _: Option<u64>, reply: ReplyAttr) {
        reply.attr(&ATTRIBUTE_TTL, &attributes(inode));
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
        let length = DEVICE_BYTES.saturating_sub(offset as u64).min(size.into());
        reply.data(&self.state().current.read(offset as u64, length as usize));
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
        let mut state = self.state();
        if state.is_off {
            return reply.error(Errno::IO.raw_os_error());
        }
        state.current.write(offset as u64, data);
        state.cached.push((offset as u64, data.to_vec()));
        reply.written(data.len() as u32);
    }

    /// A loop device turns each flush, and each write with forced unit access, into this.
    fn fsync(&mut self, _: &Request<'_>, _: u64, _: u64, _: bool, reply: ReplyEmpty) {
        let state = &mut *self.state();
        state.flushes += 1;
        state.is_off |= state.last_flush.is_some_and(|last| state.flushes >= last);
        if state.is_off {
            return reply.error(Errno::IO.raw_os_error());
        }
        for (offset, data) in state.cached.drain(..) {
            state.durable.write(offset, &data);
        }
        reply.ok();
    }
}

#[test]
fn a_cut_tears_blocks_but_not_the_ext4_superblock() {
    let is_torn = |seed, sectors: [u64; 2]| {
        let mut state = State {
            cached: vec![(0, vec![1; 2 * BLOCK_BYTES])],
            ..State::default()
        };
        let image = state.surviving_image(&mut Random::new(seed));
        image.read(sectors[0], 1) != image.read(sectors[1], 1)
    };
    let in_next_block = EXT4_SUPERBLOCK.map(|offset| offset + BLOCK_BYTES as u64);
    assert!((0..200).any(|seed| is_torn(seed, in_next_block)));
    assert!(!(0..200).any(|seed| is_torn(seed, EXT4_SUPERBLOCK)));
}
