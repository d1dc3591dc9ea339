#![allow(unsafe_code)]
//! The page source for real files: a read-only mmap.

use super::PageSource;
use super::bus_error::WatchedMapping;
use crate::pages::fault::CorruptionKind;
use crate::pages::identity::{PAGE_BYTES, PageNumber};
use crate::seccomp::Optional;
use memmap2::{Advice, MmapOptions, MmapRaw, UncheckedAdvice};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::ptr::NonNull;

/// Granularity for dropping pages from the page cache. It must cover the kernel's largest folio.
const DROP_CACHE_BYTES: usize = 2 << 20;

/// The kernel's default readahead size. A single `MADV_WILLNEED` reads at least this much.
const MIN_READAHEAD_BYTES: usize = 128 << 10;

/// The buffer size of a sequential read.
const SEQUENTIAL_READ_BYTES: usize = 2 << 20;

/// If the mapping has to be reduced to fit the address space, it still lets the file grow by at least this much.
const MIN_GROWTH_BYTES: u64 = 64 << 20;

/// A read-only mapping of the page file. It covers the file's maximum size, so it never moves. Pages past the end of the file are
/// never accessed, because loading them fails first.
#[derive(Debug)]
pub struct MappedSource {
    /// Must be dropped before the mapping.
    _watched: WatchedMapping,
    mapping: MmapRaw,
    file: File,
    pages: u32,
}

impl MappedSource {
    /// Maps `range_bytes` of the file at `path`, rounded down to whole pages and limited to 2^32 - 1 pages.
    fn map(path: &Path, range_bytes: u64) -> io::Result<MappedSource> {
        let pages = (range_bytes / PAGE_BYTES as u64).clamp(1, u64::from(u32::MAX)) as u32;
        // Open for writing although this handle never writes. Overlayfs copies a file up from the lower layer when it is first
        // opened for writing, and earlier handles keep seeing the old file.
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let mapping = MmapOptions::new()
            .len(pages as usize * PAGE_BYTES)
            .map_raw_read_only(&file)?;
        // Loads name their pages, so reads need no readahead. The mapping must not get `MADV_RANDOM`: since Linux 6.4, reclaim
        // ignores accesses through such a mapping, and evicts the hottest pages. A fault on the mapping therefore reads around,
        // which is rare, because a page is mapped only after it has been read or found in the page cache.
        set_readahead(&file, libc::POSIX_FADV_RANDOM);
        // Exempt the mapping from `mlockall`, because the file may be larger than memory. If nothing is locked, an error does not
        // matter.
        if !Optional::MemoryLock.is_fatal() {
            drop(mapping.unlock());
        }
        let watched = WatchedMapping::new(mapping.as_ptr(), mapping.len());
        Ok(MappedSource {
            _watched: watched,
            mapping,
            file,
            pages,
        })
    }

    /// Maps `range_bytes` of the file at `path`, or less if address space is short, as under `ulimit -v` or on a kernel with 39-bit
    /// addresses. The file cannot grow beyond its mapping.
    ///
    /// # Errors
    /// If the file cannot be opened or does not fit in the address space.
    pub fn open(path: &Path, range_bytes: u64) -> io::Result<MappedSource> {
        let min_bytes = (path.metadata()?.len() + MIN_GROWTH_BYTES).min(range_bytes);
        let mut bytes = range_bytes;
        loop {
            match Self::map(path, bytes) {
                Err(error) if error.kind() == io::ErrorKind::OutOfMemory && bytes > min_bytes => {
                    bytes = (bytes / 2).max(min_bytes);
                }
                Ok(largest) if bytes < range_bytes => {
                    // Leave address space for the heap, and for the file that receives a snapshot from the leader.
                    drop(largest);
                    return Self::map(path, (bytes / 2).max(min_bytes));
                }
                result => return result,
            }
        }
    }

    fn range(&self, first: PageNumber, count: u32) -> (usize, usize) {
        let (first, count) = (first.0 as usize, count as usize);
        assert!(
            first + count <= self.pages as usize,
            "the pages must be inside the mapping"
        );
        (first * PAGE_BYTES, count * PAGE_BYTES)
    }

    /// Reads the range with `pread`, for kernels without `MADV_POPULATE_READ`. This fills the page cache and reports I/O errors.
    fn populate_with_pread(&self, offset: usize, length: usize) -> io::Result<()> {
        let mut buffer = [0; PAGE_BYTES];
        for at in (offset..offset + length).step_by(PAGE_BYTES) {
            self.file.read_exact_at(&mut buffer, at as u64)?;
        }
        Ok(())
    }
}

/// Maximum kernel pages per `mincore` call.
const MINCORE_PAGES: usize = 64;

impl MappedSource {
    /// Queries which kernel pages of a range are in the page cache. The range must be aligned to a kernel page and span at most
    /// [`MINCORE_PAGES`].
    fn mincore(
        &self,
        offset: usize,
        length: usize,
        present: &mut [u8; MINCORE_PAGES],
    ) -> io::Result<()> {
        let kernel_page = kernel_page_bytes();
        assert!(
            offset.is_multiple_of(kernel_page)
                && length <= MINCORE_PAGES * kernel_page
                && offset + length <= self.mapping.len().next_multiple_of(kernel_page),
            "the range must be aligned, inside the mapping and within MINCORE_PAGES"
        );
        if Optional::Mincore.is_fatal() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        // SAFETY: the range is inside the page-aligned mapping, and `present` has a byte for each of its kernel pages.
        let result = unsafe {
            let address = self.mapping.as_mut_ptr().add(offset);
            libc::mincore(address.cast(), length, present.as_mut_ptr())
        };
        match result {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Whether the whole range is in the page cache. `mincore` reports in kernel pages, which are not always 4 KiB.
    fn is_resident(&self, offset: usize, length: usize) -> io::Result<bool> {
        let kernel_page = kernel_page_bytes();
        let mut present = [0; MINCORE_PAGES];
        let end = offset + length;
        let first = offset - offset % kernel_page;
        for start in (first..end).step_by(present.len() * kernel_page) {
            let bytes = (end - start).min(present.len() * kernel_page);
            self.mincore(start, bytes, &mut present)?;
            let pages = bytes.div_ceil(kernel_page);
            if present[..pages].iter().any(|page| page & 1 == 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the whole range can be read without blocking. This is the fallback where a seccomp filter forbids `mincore`, as
    /// systemd's `@system-service` does.
    fn reads_without_blocking(&self, offset: usize, length: usize) -> bool {
        let mut buffer = [0u8; PAGE_BYTES];
        (offset..offset + length).step_by(PAGE_BYTES).all(|at| {
            let into = libc::iovec {
                iov_base: buffer.as_mut_ptr().cast(),
                iov_len: buffer.len(),
            };
            // SAFETY: `into` describes `buffer`, which is not otherwise in use.
            let read = unsafe {
                libc::preadv2(
                    self.file.as_raw_fd(),
                    &raw const into,
                    1,
                    at as libc::off_t,
                    libc::RWF_NOWAIT,
                )
            };
            read == PAGE_BYTES as isize
        })
    }
}

fn set_readahead(file: &File, advice: libc::c_int) {
    // SAFETY: the call affects only the readahead of this handle.
    unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, advice) };
}

/// The offsets and lengths of the `MADV_WILLNEED` calls that read `length` bytes.
///
/// The kernel silently cuts each call down to a limit of the device. So the whole range is followed by its second half, its second
/// and fourth quarter, and so on. A call does nothing if an earlier one has covered it, so requests are as large as the limit allows.
fn prefetch_hints(length: usize) -> impl Iterator<Item = (usize, usize)> {
    let sizes = std::iter::successors(Some(length.next_power_of_two() / 2), |size| Some(size / 2));
    let parts = sizes
        .take_while(|size| *size >= MIN_READAHEAD_BYTES)
        .flat_map(move |size| {
            let starts = (size..length).step_by(2 * size);
            starts.map(move |start| (start, size.min(length - start)))
        });
    std::iter::once((0, length)).chain(parts)
}

/// The kernel's page size.
fn kernel_page_bytes() -> usize {
    // SAFETY: `sysconf` only reads a system constant.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    usize::try_from(bytes).unwrap_or(4096)
}

// SAFETY: the mapping is `pages` pages long, never moves, and is unmapped only on drop.
unsafe impl PageSource for MappedSource {
    fn base(&self) -> NonNull<u8> {
        let Some(base) = NonNull::new(self.mapping.as_mut_ptr()) else {
            unreachable!("the mapping has a null address")
        };
        base
    }

    fn pages(&self) -> u32 {
        self.pages
    }

    fn populate(&self, first: PageNumber, count: u32) -> Result<(), CorruptionKind> {
        let (offset, length) = self.range(first, count);
        let unreadable = |error: io::Error| CorruptionKind::Unreadable(error.to_string());
        // This check also keeps the fallback from reading past the end, where the mapping must not be accessed.
        let file_length = self.file.metadata().map_err(unreadable)?.len();
        if ((offset + length) as u64) > file_length {
            return Err(CorruptionKind::BeyondEnd {
                length: file_length,
            });
        }
        match self
            .mapping
            .advise_range(Advice::PopulateRead, offset, length)
        {
            Ok(()) => Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                self.populate_with_pread(offset, length).map_err(unreadable)
            }
            Err(error) => Err(unreadable(error)),
        }
    }

    fn prefetch(&self, first: PageNumber, count: u32) {
        let (offset, length) = self.range(first, count);
        for (start, bytes) in prefetch_hints(length) {
            // This is only a hint. `populate` reports errors.
            drop(
                self.mapping
                    .advise_range(Advice::WillNeed, offset + start, bytes),
            );
        }
    }

    fn await_prefetch(&self, first: PageNumber, count: u32) {
        let (offset, length) = self.range(first, count);
        // A read waits for the request that covers its byte, and a large prefetch may consist of several.
        for at in (offset..offset + length).step_by(MIN_READAHEAD_BYTES) {
            drop(self.file.read_at(&mut [0], at as u64));
        }
    }

    fn read_sequentially(&self, first: PageNumber, count: u32) {
        let (offset, length) = self.range(first, count);
        // Unlike the heap, a mapping returns its memory at once.
        let Ok(mut buffer) = MmapOptions::new().len(SEQUENTIAL_READ_BYTES).map_anon() else {
            return self.prefetch(first, count);
        };

        // Only the kernel's own readahead allocates large folios, without which a device's limit on segments splits the requests.
        set_readahead(&self.file, libc::POSIX_FADV_NORMAL);
        for start in (0..length).step_by(SEQUENTIAL_READ_BYTES) {
            let part = &mut buffer[..SEQUENTIAL_READ_BYTES.min(length - start)];
            drop(self.file.read_at(part, (offset + start) as u64));
        }
        set_readahead(&self.file, libc::POSIX_FADV_RANDOM);
    }

    fn is_cached(&self, first: PageNumber, count: u32) -> bool {
        let (offset, length) = self.range(first, count);
        self.is_resident(offset, length)
            .unwrap_or_else(|_| self.reads_without_blocking(offset, length))
    }

    fn cached_around(&self, page: PageNumber, first: PageNumber, count: u32) -> u32 {
        let position = page.0 - first.0;
        let parts = PAGE_BYTES / kernel_page_bytes();
        let pages = count.min(self.pages - first.0);
        if parts == 0 || pages as usize * parts > MINCORE_PAGES {
            return u32::from(self.is_cached(page, 1)) << position;
        }
        let (offset, length) = self.range(first, pages);
        let mut present = [0; MINCORE_PAGES];
        if self.mincore(offset, length, &mut present).is_err() {
            let (offset, length) = self.range(page, 1);
            return u32::from(self.reads_without_blocking(offset, length)) << position;
        }
        let pages = present[..pages as usize * parts].chunks(parts).enumerate();
        let cached = pages.filter(|(_, parts)| parts.iter().all(|part| part & 1 == 1));
        cached.map(|(position, _)| 1 << position).sum()
    }

    fn forget(&self, first: PageNumber, count: u32) {
        // The kernel drops only whole folios, and only if they are unmapped.
        let (offset, length) = self.range(first, count);
        let start = offset - offset % DROP_CACHE_BYTES;
        let end = (offset + length).next_multiple_of(DROP_CACHE_BYTES);
        let pages = |bytes: usize| (bytes / PAGE_BYTES) as u32;
        let end = pages(end).min(self.pages);
        self.evict(PageNumber(pages(start)), end - pages(start));
        // SAFETY: the call affects only the page cache, not this process's memory.
        unsafe {
            libc::posix_fadvise(
                self.file.as_raw_fd(),
                start as libc::off_t,
                (end as usize * PAGE_BYTES - start) as libc::off_t,
                libc::POSIX_FADV_DONTNEED,
            );
        }
    }

    fn evict(&self, first: PageNumber, count: u32) {
        let (offset, length) = self.range(first, count);
        // SAFETY: the mapping is shared and file-backed, so a later access reads the same bytes again.
        let advised = unsafe {
            self.mapping
                .unchecked_advise_range(UncheckedAdvice::DontNeed, offset, length)
        };
        // A failure is harmless: the pages just stay mapped.
        drop(advised);
    }

    fn last_write(&self) -> Option<std::time::SystemTime> {
        self.file
            .metadata()
            .and_then(|metadata| metadata.modified())
            .ok()
    }

    fn sees_writes(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod mapped_test {
    use super::*;
    use crate::pages::residency::Presence;
    use crate::pages::space::PageSpace;
    use std::process::Command;

    #[test]
    fn a_prefetch_takes_the_fewest_requests_under_any_limit_of_the_device() {
        for pages in 1..300 {
            for limit in [16, 32, 128, 512] {
                let mut is_read = vec![false; pages];
                let mut requests = 0;
                for (start, bytes) in prefetch_hints(pages * PAGE_BYTES) {
                    let part =
                        &mut is_read[start / PAGE_BYTES..][..(bytes / PAGE_BYTES).min(limit)];
                    requests += usize::from(part.contains(&false));
                    part.fill(true);
                }
                assert!(!is_read.contains(&false));
                assert_eq!(requests, pages.div_ceil(limit));
            }
        }
    }

    #[test]
    fn external_write_expires_verifications() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pages");
        std::fs::write(&path, [0; 4 * PAGE_BYTES]).unwrap();
        let source = MappedSource::open(&path, 4 * PAGE_BYTES as u64).unwrap();
        let space = PageSpace::new(Some(Box::new(source)), 4, 0);
        let page = PageNumber(3);
        space.detect_external_writes();
        space.residency.set_run(page, 1, true);
        space.detect_external_writes();
        assert_eq!(space.residency.touch(page), Presence::Checked);
        // File timestamps have a granularity of a few milliseconds.
        std::thread::sleep(std::time::Duration::from_millis(20));
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(b"x", 9).unwrap();
        space.detect_external_writes();
        assert_eq!(space.residency.touch(page), Presence::Unchecked);
    }

    #[test]
    fn writes_to_an_overlayfs_lower_file_are_visible() {
        let directory = tempfile::tempdir().unwrap();
        let folder = |name: &str| {
            let path = directory.path().join(name);
            std::fs::create_dir(&path).unwrap();
            path
        };
        let [lower, upper, work, merged] = ["lower", "upper", "work", "merged"].map(folder);
        std::fs::write(lower.join("pages"), [1; 2 * PAGE_BYTES]).unwrap();
        let options = format!(
            "lowerdir={},upperdir={},workdir={}",
            lower.display(),
            upper.display(),
            work.display()
        );
        let mounted = Command::new("mount")
            .args(["-t", "overlay", "overlay", "-o", &options])
            .arg(&merged)
            .output();
        if !mounted.is_ok_and(|output| output.status.success()) {
            return reeve_tier::skip("the overlayfs test: mounting is not permitted");
        }
        let path = merged.join("pages");
        let source = MappedSource::open(&path, 2 * PAGE_BYTES as u64).unwrap();
        let written = OpenOptions::new().write(true).open(&path).unwrap();
        written.write_all_at(&[2; PAGE_BYTES], 0).unwrap();
        source.populate(PageNumber(0), 1).unwrap();
        // SAFETY: the page is populated and is not being written.
        let seen = unsafe { source.base().as_ptr().read_volatile() };
        drop((source, written));
        let unmounted = Command::new("umount").arg(&merged).status().unwrap();
        assert!(unmounted.success());
        assert_eq!(seen, 2);
    }

    /// A mapped file of 100 pages that are clean and in the page cache.
    fn cached_file() -> (tempfile::NamedTempFile, MappedSource) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let bytes = 100 * PAGE_BYTES;
        file.as_file().write_all_at(&vec![7; bytes], 0).unwrap();
        file.as_file().sync_all().unwrap();
        let source = MappedSource::open(file.path(), bytes as u64).unwrap();
        (file, source)
    }

    /// Whether the file system supports `RWF_NOWAIT`. Those that do not, such as tmpfs, may have no page cache to drop.
    fn supports_nonblocking_reads(source: &MappedSource) -> bool {
        source.reads_without_blocking(0, PAGE_BYTES)
    }

    /// The kernel can reclaim a page at any time, and skips a page that is briefly in use when asked to drop it. So a single
    /// observation of the page cache proves nothing.
    fn eventually(observe: impl Fn() -> bool) -> bool {
        (0..1000).any(|attempt| {
            std::thread::sleep(std::time::Duration::from_millis(attempt.min(10)));
            observe()
        })
    }

    #[test]
    fn mincore_and_nonblocking_reads_find_cached_pages() {
        let (_file, source) = cached_file();
        if !supports_nonblocking_reads(&source) {
            return reeve_tier::skip("the mincore test: the file system lacks RWF_NOWAIT");
        }
        let around = |page, block| source.cached_around(PageNumber(page), PageNumber(block), 8);
        assert!(eventually(|| {
            source.populate(PageNumber(0), 100).unwrap();
            source.is_resident(0, 100 * PAGE_BYTES).unwrap()
                && source.reads_without_blocking(0, 100 * PAGE_BYTES)
                && (around(3, 0), around(99, 96)) == (0xff, 0xf)
        }));
    }

    /// This test must not read the file after `forget`: even a nonblocking read starts readahead, which brings the page back.
    #[test]
    fn forget_drops_a_mapped_page_from_the_page_cache() {
        let (_file, source) = cached_file();
        if !supports_nonblocking_reads(&source) {
            return reeve_tier::skip("the eviction test: the file system lacks RWF_NOWAIT");
        }
        source.populate(PageNumber(50), 1).unwrap();
        assert!(eventually(|| {
            source.forget(PageNumber(50), 1);
            !source.is_cached(PageNumber(50), 1)
                && source.cached_around(PageNumber(50), PageNumber(48), 8) & 1 << 2 == 0
        }));
    }

    #[test]
    fn a_nonblocking_read_reports_pages_that_are_not_cached() {
        let (_file, source) = cached_file();
        // On a fast disk, the readahead that a read starts can finish before that read returns, but not for every page.
        assert!(eventually(|| {
            source.forget(PageNumber(0), 100);
            !source.reads_without_blocking(0, 100 * PAGE_BYTES)
        }));
    }
}
