//! Bringing pages in from the file, and giving their memory back.

use super::check::check_page;
use super::epoch::Seat;
use super::fault::{Damage, DamageKind, Outcome, PageFault, Stop};
use super::identity::{Generation, PAGE_BYTES, PageNumber};
use super::residency::{BLOCK_BYTES, BLOCK_PAGES, Presence};
use super::space::{PageSpace, lock};
use crate::sync::Ordering;
use std::collections::{BTreeMap, VecDeque};

/// Blocks that lose their bits beyond what is needed, so that not every page-in has to sweep.
const SWEEP_AHEAD: u64 = 16;

/// Pages between two that are wanted, up to which both are read at once: a disk gives so many more in less time than it takes to
/// begin another read.
const GAP_PAGES: u32 = 4;

/// What is on its way out. Held while pages come in or go out, so that these do not cross.
#[derive(Debug)]
pub(super) struct Paging {
    seat: Seat,
    /// Blocks that have lost their bits, with the ticket that has to pass first.
    leaving: VecDeque<(u64, Vec<u32>)>,
    /// The last ticket of each of them: a block may be used again meanwhile, and leave again.
    last_tickets: BTreeMap<u32, u64>,
    ticket: u64,
    /// When the file had been written to, at the last look.
    last_write: Option<std::time::SystemTime>,
}

impl Paging {
    pub(super) fn new(seat: Seat) -> Paging {
        Paging {
            seat,
            leaving: VecDeque::new(),
            last_tickets: BTreeMap::new(),
            ticket: 0,
            last_write: None,
        }
    }
}

impl PageSpace {
    /// Has every page compared again before it is used if somebody else has written to the file since the last call. While this
    /// store writes to it, nobody can tell; then that is made up for as soon as it has ended.
    pub fn look_for_writes(&self) {
        let Some(last) = self.source.as_ref().and_then(|source| source.last_write()) else {
            return;
        };
        if self.is_written.load(Ordering::Acquire) {
            return;
        }
        let mut paging = lock(&self.paging);
        if paging.last_write.replace(last) != Some(last) {
            // Whoever is checking a copy of a page has to look at it again.
            self.evictions.fetch_add(1, Ordering::AcqRel);
            drop(paging);
            self.expire_checks();
        }
    }

    /// Brings pages in from the file and checks each against what its parent knows of it. May wait for
    /// the disk: call it on a thread that may, with no view alive on it.
    ///
    /// Pages that are in memory already, and faults that have become stale, are passed over.
    ///
    /// # Errors
    /// The first damaged page; those before it are in.
    pub fn bring_in(&self, faults: &[PageFault]) -> Result<(), Damage> {
        let wanted: Vec<&PageFault> = faults
            .iter()
            .filter(|fault| self.is_wanted(fault))
            .collect();
        // Before the pages are there: what was given back later may be among them.
        let evictions = self.evictions.load(Ordering::Acquire);
        let populated = match (&self.source, &wanted[..]) {
            (Some(source), [_, _, ..]) => {
                for (first, count) in read_together(&wanted, GAP_PAGES) {
                    source.prefetch(first, count);
                }
                // What lies between them may be in use.
                let mut ranges = read_together(&wanted, 0).into_iter();
                let are_there = ranges.all(|(first, count)| source.populate(first, count).is_ok());
                are_there.then_some(evictions)
            }
            _ => None,
        };
        for fault in wanted {
            self.bring_in_one(fault, populated)?;
        }
        self.relieve(&mut lock(&self.paging));
        Ok(())
    }

    /// Repeats a look until the pages that it needs are there. Blocks while they are brought in; the look must not leave a
    /// view behind.
    ///
    /// # Errors
    /// [`Stop`], but for missing pages.
    pub fn with_pages<T>(&self, mut look: impl FnMut() -> Outcome<T>) -> Outcome<T> {
        loop {
            match look() {
                Err(Stop::NeedPages(faults)) => self.bring_in(&faults)?,
                outcome => return outcome,
            }
        }
    }

    /// As [`PageSpace::bring_in`] for those pages that the operating system has in memory, without
    /// waiting for the disk. Whether that was all of them.
    ///
    /// # Errors
    /// The first damaged page.
    pub fn bring_in_cached(&self, faults: &[PageFault]) -> Result<bool, Damage> {
        let Some(source) = &self.source else {
            return Ok(true);
        };
        let mut all = true;
        for fault in faults.iter().filter(|fault| self.is_wanted(fault)) {
            let cached = source.is_cached(fault.page, fault.count);
            if cached {
                self.bring_in_one(fault, None)?;
            }
            all &= cached;
        }
        if let Ok(mut paging) = self.paging.try_lock() {
            self.relieve(&mut paging);
        }
        Ok(all)
    }

    /// Whether bringing in would change anything.
    fn is_wanted(&self, fault: &PageFault) -> bool {
        fault.generation != Generation::NONE
            && self.is_in_range(fault)
            && self.residency.touch_run(fault.page, fault.count) != Presence::Checked
    }

    fn is_in_range(&self, fault: &PageFault) -> bool {
        let pages = self.source.as_ref().map_or(0, |source| source.pages());
        fault.count > 0 && u64::from(fault.page.0) + u64::from(fault.count) <= u64::from(pages)
    }

    /// `populated` says that the pages were there when memory had been given back so many times.
    fn bring_in_one(&self, fault: &PageFault, populated: Option<u64>) -> Result<(), Damage> {
        let Some(source) = &self.source else {
            return Ok(());
        };
        let evictions = self.evictions.load(Ordering::Acquire);
        let mut populated = match populated == Some(evictions) {
            true => Ok(()),
            false => source.populate(fault.page, fault.count),
        };
        let mut is_sound = populated.is_ok() && self.is_sound_page(fault, evictions);
        // From here on the pages do not go out again before their bits are set.
        let _paging = lock(&self.paging);
        if populated.is_ok() && evictions != self.evictions.load(Ordering::Acquire) {
            is_sound = false;
            // They may have gone out already.
            populated = source.populate(fault.page, fault.count);
        }
        let mut checked = match is_sound {
            true => Ok(()),
            false => self.check_populated(fault, populated),
        };
        let is_stale = || fault.write_out != self.write_outs.load(Ordering::Acquire);
        if checked.is_err() && !is_stale() {
            // Perhaps a bit has changed in memory alone: what the disk holds decides.
            source.forget(fault.page, fault.count);
            // Neighbours went with it.
            self.evictions.fetch_add(1, Ordering::AcqRel);
            checked = self.check_populated(fault, source.populate(fault.page, fault.count));
        }
        if is_stale() {
            // Since the fault was described a write-out has begun: the page may have been freed and reused, and what was
            // found says nothing. Whoever still needs it will ask again.
            return Ok(());
        }
        checked?;
        self.residency.set_run(fault.page, fault.count, true);
        self.note_read(fault);
        Ok(())
    }

    /// Checks a single page that was there when memory had been given back so many times. Others wait only while it is copied. If it is
    /// not known to be sound, it has to be looked at once more.
    fn is_sound_page(&self, fault: &PageFault, evictions: u64) -> bool {
        if fault.count > 1 {
            return false;
        }
        let mut copy = [0; PAGE_BYTES];
        let is_copied = {
            let _paging = lock(&self.paging);
            evictions == self.evictions.load(Ordering::Acquire)
                && self.copy_first(fault, &mut copy).is_ok()
        };
        is_copied && check_page(fault, &copy).is_ok()
    }

    fn check_populated(
        &self,
        fault: &PageFault,
        populated: Result<(), DamageKind>,
    ) -> Result<(), Damage> {
        match populated {
            Ok(()) => self.check(fault),
            Err(kind) => Err(Damage::new(fault.page, kind)),
        }
    }

    /// Gives memory back if there is more than the budget.
    pub(super) fn relieve(&self, paging: &mut Paging) {
        let budget = self.cache_bytes.load(Ordering::Relaxed);
        let over = self.residency.bytes().saturating_sub(budget);
        if over > 0 {
            let victims = self
                .residency
                .sweep(over.div_ceil(BLOCK_BYTES) + SWEEP_AHEAD);
            paging.ticket += 1;
            let ticket = paging.ticket;
            paging
                .last_tickets
                .extend(victims.iter().map(|block| (*block, ticket)));
            paging.leaving.push_back((ticket, victims));
        }
        if paging.leaving.is_empty() {
            return;
        }
        paging.seat.mark(paging.ticket);
        let passed = paging.seat.passed();
        while paging
            .leaving
            .front()
            .is_some_and(|(ticket, _)| *ticket <= passed)
        {
            let Some((ticket, mut blocks)) = paging.leaving.pop_front() else {
                unreachable!("the front was just looked at")
            };
            blocks.retain(|block| paging.last_tickets.get(block) == Some(&ticket));
            for block in &blocks {
                paging.last_tickets.remove(block);
            }
            self.evict(blocks);
        }
    }

    fn evict(&self, mut blocks: Vec<u32>) {
        let Some(source) = &self.source else { return };
        blocks.sort_unstable();
        // One that has been brought in again meanwhile stays.
        blocks.retain(|block| !self.residency.has_any(*block));
        if !blocks.is_empty() {
            self.evictions.fetch_add(1, Ordering::AcqRel);
        }
        for run in blocks.chunk_by(|a, b| *a + 1 == *b) {
            let first = run[0] * BLOCK_PAGES;
            let end = (first + run.len() as u32 * BLOCK_PAGES).min(source.pages());
            source.evict(PageNumber(first), end - first);
        }
    }

    /// Whether nearly as many clean pages are in memory as may be.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.residency.bytes() > self.cache_bytes.load(Ordering::Relaxed) / 8 * 7
    }

    /// How many clean pages may be in memory that lie apart from each other.
    #[must_use]
    pub fn scattered_pages(&self) -> usize {
        let blocks = self.cache_bytes.load(Ordering::Relaxed) / BLOCK_BYTES;
        usize::try_from(blocks).unwrap_or(usize::MAX)
    }

    /// Bytes of clean pages to keep in memory at most, about.
    pub fn set_cache_bytes(&self, bytes: u64) {
        self.cache_bytes.store(bytes, Ordering::Relaxed);
    }
}

/// The ranges to read for these pages: neighbours, which a walk through the history mostly asks for, in one piece.
/// Between two that come together, `gap` pages may lie.
fn read_together(wanted: &[&PageFault], gap: u32) -> Vec<(PageNumber, u32)> {
    let mut pages: Vec<(u32, u32)> = wanted.iter().map(|it| (it.page.0, it.count)).collect();
    pages.sort_unstable();
    let mut ranges: Vec<(PageNumber, u32)> = Vec::new();
    for (first, count) in pages {
        match ranges.last_mut() {
            Some((start, length)) if first.saturating_sub(start.0 + *length) <= gap => {
                *length = (*length).max(first + count - start.0);
            }
            _ => ranges.push((PageNumber(first), count)),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_read_in_one_piece() {
        let fault = |&(page, count): &(u32, u32)| PageFault {
            page: PageNumber(page),
            count,
            checksum: 0,
            generation: Generation(1),
            write_out: 0,
        };
        let faults = [
            (9, 1),
            (100, 20),
            (2, 3),
            (110, 1),
            (14, 1),
            (20, 1),
            (124, 1),
        ];
        let faults: Vec<PageFault> = faults.iter().map(fault).collect();
        let faults: Vec<&PageFault> = faults.iter().collect();
        let ranges = |gap| {
            let ranges = read_together(&faults, gap).into_iter();
            ranges
                .map(|(first, count)| (first.0, count))
                .collect::<Vec<_>>()
        };
        // From 14 to 20 it is too far.
        assert_eq!(ranges(GAP_PAGES), [(2, 13), (20, 1), (100, 25)]);
        let adjacent = [(2, 3), (9, 1), (14, 1), (20, 1), (100, 20), (124, 1)];
        assert_eq!(ranges(0), adjacent);
    }
}
