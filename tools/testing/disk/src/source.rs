#![allow(unsafe_code)]
//! The page source for a simulated disk.

use super::{Mapping, SimulatedDevice};
use memmap2::{MmapOptions, MmapRaw};
use reeve_engine::pages::{CorruptionKind, PAGE_BYTES, PageNumber, PageSource};
use std::path::PathBuf;
use std::ptr::NonNull;
use std::thread::ThreadId;

/// Poison byte for evicted pages, which exposes reads after eviction.
const EVICTED: u8 = 0xE5;

/// A memory range into which pages of a [`SimulatedDevice`] file are copied when they are loaded. Like an mmap, it follows the file
/// across renames, and outlives its removal. Only the thread that created it may use it.
pub struct SimulatedSource {
    memory: MmapRaw,
    device: SimulatedDevice,
    path: PathBuf,
    /// The file that `path` named at creation.
    file: Option<Mapping>,
    pages: u32,
    thread: ThreadId,
}

// SAFETY: the device is not thread-safe, but every use, including drop, asserts that it runs on the thread that created the source.
unsafe impl Send for SimulatedSource {}
// SAFETY: as above.
unsafe impl Sync for SimulatedSource {}

impl std::fmt::Debug for SimulatedSource {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("SimulatedSource")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl SimulatedSource {
    /// A source for the first `range_bytes` of the file at `path`.
    ///
    /// # Errors
    /// If there is not enough address space.
    pub fn new(device: &SimulatedDevice, path: PathBuf, range_bytes: u64) -> std::io::Result<Self> {
        let pages = (range_bytes / PAGE_BYTES as u64).clamp(1, u64::from(u32::MAX)) as u32;
        let length = pages as usize * PAGE_BYTES;
        let memory = MmapOptions::new()
            .len(length)
            .no_reserve_swap()
            .map_anon()?
            .into();
        let device = device.clone();
        let file = device.map(&path);
        Ok(SimulatedSource {
            memory,
            device,
            path,
            file,
            pages,
            thread: std::thread::current().id(),
        })
    }

    fn assert_thread(&self) {
        assert!(
            std::thread::current().id() == self.thread,
            "a simulated source must stay on the thread that created it"
        );
    }

    /// Mutable access to these pages.
    ///
    /// # Safety
    /// The pages must not be resident, so that no reader accesses them.
    #[allow(clippy::mut_from_ref)]
    unsafe fn memory(&self, first: PageNumber, count: u32) -> &mut [u8] {
        assert!(
            first.0 as usize + count as usize <= self.pages as usize,
            "the pages must be inside the source's range"
        );
        // SAFETY: inside the memory, and exclusive by the caller's contract.
        unsafe {
            let start = self.memory.as_mut_ptr().add(first.0 as usize * PAGE_BYTES);
            std::slice::from_raw_parts_mut(start, count as usize * PAGE_BYTES)
        }
    }
}

impl Drop for SimulatedSource {
    fn drop(&mut self) {
        self.assert_thread();
    }
}

// SAFETY: the memory is `pages` pages long, never moves, and is always readable.
unsafe impl PageSource for SimulatedSource {
    fn base(&self) -> NonNull<u8> {
        let Some(base) = NonNull::new(self.memory.as_mut_ptr()) else {
            unreachable!("the mapping has a null address")
        };
        base
    }

    fn pages(&self) -> u32 {
        self.pages
    }

    fn populate(&self, first: PageNumber, count: u32) -> Result<(), CorruptionKind> {
        self.assert_thread();
        // SAFETY: pages are populated only while they are not resident.
        let memory = unsafe { self.memory(first, count) };
        let read = match &self.file {
            Some(file) => self.device.read_mapped(file, first.offset(), memory),
            None => self.device.read_at(&self.path, first.offset(), memory),
        };
        let Some(read) = read else {
            return Err(CorruptionKind::Unreadable("the file does not exist".into()));
        };
        if read < memory.len() {
            return Err(CorruptionKind::BeyondEnd {
                length: first.offset() + read as u64,
            });
        }
        Ok(())
    }

    fn is_cached(&self, _first: PageNumber, _count: u32) -> bool {
        false
    }

    fn evict(&self, first: PageNumber, count: u32) {
        self.assert_thread();
        // SAFETY: pages are evicted only after they were marked as not resident and all readers that could still use them have
        // finished.
        unsafe { self.memory(first, count) }.fill(EVICTED);
    }

    fn sees_writes(&self) -> bool {
        false
    }
}
