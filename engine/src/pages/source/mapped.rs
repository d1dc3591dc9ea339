#![allow(unsafe_code)]
//! The file, mapped.

use super::PageSource;
use super::bus_error::Watched;
use crate::pages::fault::DamageKind;
use crate::pages::identity::{PAGE_BYTES, PageNumber};
use memmap2::{Advice, MmapOptions, MmapRaw, UncheckedAdvice};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::ptr::NonNull;

/// The unit in which pages are forgotten: at least as much as the kernel holds in one piece.
const FORGOTTEN_BYTES: usize = 2 << 20;

/// A mapping that was reduced to fit the address space still lets the file grow by this much.
const LEAST_GROWTH_BYTES: u64 = 64 << 20;

/// One read-only mapping of the page file, large enough for all that the file may become, so that it
/// never moves. Beyond the end of the file there is nothing behind it; pages there are never touched,
/// because bringing them in fails first.
#[derive(Debug)]
pub struct MappedSource {
    /// Dropped before the mapping.
    _watched: Watched,
    mapping: MmapRaw,
    file: File,
    pages: u32,
}

impl MappedSource {
    /// Maps `range_bytes` (rounded down to whole pages, at most 2^32 - 1 of them) of the file at `path`.
    ///
    /// # Errors
    /// The file cannot be opened, or the address space is limited.
    pub fn open(path: &Path, range_bytes: u64) -> io::Result<MappedSource> {
        let pages = (range_bytes / PAGE_BYTES as u64).clamp(1, u64::from(u32::MAX)) as u32;
        // For writing too, although nothing is written through it: an overlay file system copies a file of its lower layer
        // when it is first opened so, and who had it open before goes on seeing the old one.
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let mapping = MmapOptions::new()
            .len(pages as usize * PAGE_BYTES)
            .map_raw_read_only(&file)?;
        // Walks ask for what they need next by themselves.
        mapping.advise(Advice::Random)?;
        // A process that locks its memory does not mean a file that may be larger than the memory. Where nothing is locked,
        // nothing can go wrong that would matter.
        drop(mapping.unlock());
        let watched = Watched::new(mapping.as_ptr(), mapping.len())?;
        Ok(MappedSource {
            _watched: watched,
            mapping,
            file,
            pages,
        })
    }

    /// Like [`MappedSource::open`], but maps less than `range_bytes` where address space is short, as under `ulimit -v` or on a
    /// kernel with 39-bit addresses. The file cannot grow beyond its mapping.
    ///
    /// # Errors
    /// The file cannot be opened, or does not fit into the address space.
    pub fn open_up_to(path: &Path, range_bytes: u64) -> io::Result<MappedSource> {
        let least = (path.metadata()?.len() + LEAST_GROWTH_BYTES).min(range_bytes);
        let mut bytes = range_bytes;
        loop {
            match Self::open(path, bytes) {
                Err(error) if error.kind() == io::ErrorKind::OutOfMemory && bytes > least => {
                    bytes = (bytes / 2).max(least);
                }
                Ok(largest) if bytes < range_bytes => {
                    // The heap needs address space too, and so does the file that a snapshot from the leader is written to.
                    drop(largest);
                    return Self::open(path, (bytes / 2).max(least));
                }
                result => return result,
            }
        }
    }

    fn range(&self, first: PageNumber, count: u32) -> (usize, usize) {
        let (first, count) = (first.0 as usize, count as usize);
        assert!(
            first + count <= self.pages as usize,
            "pages inside the mapping"
        );
        (first * PAGE_BYTES, count * PAGE_BYTES)
    }

    /// Reads the range through the file, for kernels that cannot populate a mapping: then it is in the
    /// page cache, and an unreadable disk has been noticed.
    fn read_through(&self, offset: usize, length: usize) -> io::Result<()> {
        let mut buffer = [0; PAGE_BYTES];
        for at in (offset..offset + length).step_by(PAGE_BYTES) {
            self.file.read_exact_at(&mut buffer, at as u64)?;
        }
        Ok(())
    }
}

/// Pages of the kernel that it is asked for at once.
const LOOKED_UP: usize = 64;

impl MappedSource {
    /// Asks the kernel which of its own pages in a range it has in memory. The range begins at one, and has [`LOOKED_UP`] of
    /// them at most.
    fn look_up(
        &self,
        offset: usize,
        length: usize,
        present: &mut [u8; LOOKED_UP],
    ) -> io::Result<()> {
        let kernel_page = kernel_page_bytes();
        assert!(
            offset.is_multiple_of(kernel_page)
                && length <= LOOKED_UP * kernel_page
                && offset + length <= self.mapping.len().next_multiple_of(kernel_page),
            "a range of the mapping for which there is an answer"
        );
        // SAFETY: the range lies inside the mapping, which begins at a page of the kernel, and `present` has a byte for each of
        // its kernel pages.
        let answer = unsafe {
            let address = self.mapping.as_mut_ptr().add(offset);
            libc::mincore(address.cast(), length, present.as_mut_ptr())
        };
        match answer {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Whether the kernel has the whole range in memory. It tells that in pages of its own size, which is not 4 KiB on every
    /// machine.
    fn is_resident(&self, offset: usize, length: usize) -> io::Result<bool> {
        let kernel_page = kernel_page_bytes();
        let mut present = [0; LOOKED_UP];
        let end = offset + length;
        let first = offset - offset % kernel_page;
        for start in (first..end).step_by(present.len() * kernel_page) {
            let bytes = (end - start).min(present.len() * kernel_page);
            self.look_up(start, bytes, &mut present)?;
            let pages = bytes.div_ceil(kernel_page);
            if present[..pages].iter().any(|page| page & 1 == 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the whole range can be read without waiting for the disk: the same question, asked where a list of permitted
    /// system calls leaves `mincore` out, as systemd's `@system-service` does.
    fn reads_at_once(&self, offset: usize, length: usize) -> bool {
        let mut buffer = [0u8; PAGE_BYTES];
        (offset..offset + length).step_by(PAGE_BYTES).all(|at| {
            let into = libc::iovec {
                iov_base: buffer.as_mut_ptr().cast(),
                iov_len: buffer.len(),
            };
            // SAFETY: `into` describes `buffer`, which nobody else uses meanwhile.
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

/// The size of the kernel's pages.
fn kernel_page_bytes() -> usize {
    // SAFETY: it only reads a constant of the system.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    usize::try_from(bytes).unwrap_or(4096)
}

// SAFETY: the mapping has the length of `pages` pages, never moves, and is unmapped when this is dropped.
unsafe impl PageSource for MappedSource {
    fn base(&self) -> NonNull<u8> {
        let Some(base) = NonNull::new(self.mapping.as_mut_ptr()) else {
            unreachable!("a mapping is not at address zero")
        };
        base
    }

    fn pages(&self) -> u32 {
        self.pages
    }

    fn populate(&self, first: PageNumber, count: u32) -> Result<(), DamageKind> {
        let (offset, length) = self.range(first, count);
        let unreadable = |error: io::Error| DamageKind::Unreadable(error.to_string());
        // Also keeps the fallback from reading past the end, where the mapping must not be touched.
        let file_length = self.file.metadata().map_err(unreadable)?.len();
        if ((offset + length) as u64) > file_length {
            return Err(DamageKind::BeyondEnd {
                length: file_length,
            });
        }
        match self
            .mapping
            .advise_range(Advice::PopulateRead, offset, length)
        {
            Ok(()) => Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                self.read_through(offset, length).map_err(unreadable)
            }
            Err(error) => Err(unreadable(error)),
        }
    }

    fn prefetch(&self, first: PageNumber, count: u32) {
        let (offset, length) = self.range(first, count);
        // Only a hint: `populate` reports what is wrong.
        drop(self.mapping.advise_range(Advice::WillNeed, offset, length));
    }

    fn is_cached(&self, first: PageNumber, count: u32) -> bool {
        let (offset, length) = self.range(first, count);
        self.is_resident(offset, length)
            .unwrap_or_else(|_| self.reads_at_once(offset, length))
    }

    fn cached_around(&self, page: PageNumber, first: PageNumber, count: u32) -> u32 {
        let place = page.0 - first.0;
        let parts = PAGE_BYTES / kernel_page_bytes();
        let pages = count.min(self.pages - first.0);
        if parts == 0 || pages as usize * parts > LOOKED_UP {
            return u32::from(self.is_cached(page, 1)) << place;
        }
        let (offset, length) = self.range(first, pages);
        let mut present = [0; LOOKED_UP];
        if self.look_up(offset, length, &mut present).is_err() {
            let (offset, length) = self.range(page, 1);
            return u32::from(self.reads_at_once(offset, length)) << place;
        }
        let pages = present[..pages as usize * parts].chunks(parts).enumerate();
        let there = pages.filter(|(_, parts)| parts.iter().all(|part| part & 1 == 1));
        there.map(|(place, _)| 1 << place).sum()
    }

    fn forget(&self, first: PageNumber, count: u32) {
        // The kernel lets go of neighbours only together, and of none that is mapped.
        let (offset, length) = self.range(first, count);
        let start = offset - offset % FORGOTTEN_BYTES;
        let end = (offset + length).next_multiple_of(FORGOTTEN_BYTES);
        let pages = |bytes: usize| (bytes / PAGE_BYTES) as u32;
        let end = pages(end).min(self.pages);
        self.evict(PageNumber(pages(start)), end - pages(start));
        // SAFETY: it concerns the kernel's copy of what the file holds, and not our memory.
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
        // SAFETY: the mapping is shared and backed by the file: whoever should still read gets the
        // same bytes again.
        let advised = unsafe {
            self.mapping
                .unchecked_advise_range(UncheckedAdvice::DontNeed, offset, length)
        };
        // Memory that cannot be given back stays; nothing is wrong with it.
        drop(advised);
    }

    fn last_write(&self) -> Option<std::time::SystemTime> {
        self.file.metadata().and_then(|it| it.modified()).ok()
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
    fn whoever_else_writes_to_the_file_has_all_pages_compared_again() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("pages");
        std::fs::write(&path, [0; 4 * PAGE_BYTES]).unwrap();
        let source = MappedSource::open(&path, 4 * PAGE_BYTES as u64).unwrap();
        let space = PageSpace::new(Some(Box::new(source)), 4, 0);
        let page = PageNumber(3);
        space.look_for_writes();
        space.residency.set_run(page, 1, true);
        space.look_for_writes();
        assert_eq!(space.residency.touch(page), Presence::Checked);
        // The kernel's clock for files moves on every few milliseconds.
        std::thread::sleep(std::time::Duration::from_millis(20));
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(b"x", 9).unwrap();
        space.look_for_writes();
        assert_eq!(space.residency.touch(page), Presence::Unchecked);
    }

    #[test]
    fn a_file_on_the_lower_side_of_an_overlay_is_seen_as_it_is_written() {
        let place = tempfile::tempdir().unwrap();
        let folder = |name: &str| {
            let path = place.path().join(name);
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
            return println!("skipped: an overlay cannot be mounted here");
        }
        let path = merged.join("pages");
        let source = MappedSource::open(&path, 2 * PAGE_BYTES as u64).unwrap();
        let written = OpenOptions::new().write(true).open(&path).unwrap();
        written.write_all_at(&[2; PAGE_BYTES], 0).unwrap();
        source.populate(PageNumber(0), 1).unwrap();
        // SAFETY: the page was brought in, and is not written meanwhile.
        let seen = unsafe { source.base().as_ptr().read_volatile() };
        drop((source, written));
        let unmounted = Command::new("umount").arg(&merged).status().unwrap();
        assert!(unmounted.success());
        assert_eq!(seen, 2);
    }

    #[test]
    fn both_ways_to_ask_for_cached_pages_agree() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pages");
        let bytes = 100 * PAGE_BYTES;
        std::fs::write(&path, vec![7; bytes]).unwrap();
        let source = MappedSource::open(&path, bytes as u64).unwrap();
        let file = File::open(&path).unwrap();
        file.sync_all().unwrap();
        let range = |first: usize, count: usize| (first * PAGE_BYTES, count * PAGE_BYTES);
        let is_there = |first, count| {
            let (offset, length) = range(first, count);
            source.is_resident(offset, length).unwrap() && source.reads_at_once(offset, length)
        };
        // To ask by reading may have the kernel fetch the page, which on a busy machine can be there before the answer is.
        let is_in_its_block = |page: usize| {
            let (page, block) = (page as u32, page as u32 / 8 * 8);
            let found = source.cached_around(PageNumber(page), PageNumber(block), 8);
            found >> (page - block) & 1 == 1
        };
        let can_be_missing = |first, count, let_go: &dyn Fn()| {
            let (offset, length) = range(first, count);
            (0..20).any(|_| {
                let_go();
                !source.is_resident(offset, length).unwrap()
                    && !source.reads_at_once(offset, length)
                    && (count > 1 || !is_in_its_block(first))
            })
        };
        if !source.reads_at_once(0, PAGE_BYTES) {
            return; // A file system that cannot tell it in two ways.
        }
        assert!(is_there(0, 100) && is_there(3, 1) && is_there(99, 1));
        let around = |page, block| source.cached_around(PageNumber(page), PageNumber(block), 8);
        assert_eq!((around(3, 0), around(99, 96)), (0xff, 0xf));
        let empty_cache = || {
            // SAFETY: it concerns the cache of a file that is ours.
            let advised =
                unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
            assert_eq!(advised, 0);
        };
        assert!(can_be_missing(0, 100, &empty_cache));
        source.populate(PageNumber(50), 1).unwrap();
        assert!(is_there(50, 1));
        let forget = || source.forget(PageNumber(50), 1);
        assert!(
            can_be_missing(50, 1, &forget),
            "the next look reads the disk"
        );
    }
}
