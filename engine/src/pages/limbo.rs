//! Limbo: pages that the writer has freed but that readers may still see.
//!
//! Each published state of the store (a *root*) has a sequence number, its *stamp*. A page is visible to the roots with stamps in
//! `created_stamp..freed`. A freed page first waits for a grace period, which ends when all short reads that were running have
//! finished. It then waits for the long reads (*pins*) of roots in that interval. Dropping a long-lived pin can release any number
//! of pages, so pages are reclaimed a limited number at a time.

use super::identity::{PAGE_BYTES, PageNumber};
use super::pins::Pins;
use super::recycle::ChainVersion;
use std::collections::{BTreeMap, VecDeque};

/// A freed page or run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct FreedRun {
    pub(crate) page: PageNumber,
    pub(crate) count: u32,
    /// The first stamp whose root may reach it.
    pub(crate) created_stamp: u64,
    /// The first stamp whose root no longer reaches it.
    pub(crate) freed: u64,
    /// Whether it was freed before it was written. It then stays in memory until it is reclaimed.
    pub(crate) is_dirty: bool,
    /// Its version in the page's copy-on-write chain, so that its buffer can be recycled (see `recycle`).
    pub(crate) chain_version: Option<ChainVersion>,
}

/// The size of the freed pages that pins hold.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeldBytes {
    /// All of them take space in the file.
    pub(crate) file: u64,
    /// The dirty ones also take memory.
    pub(crate) memory: u64,
}

/// The freed pages that cannot be reused yet.
#[derive(Debug, Default)]
pub(crate) struct Limbo {
    /// Pages waiting for a grace period, with the ticket that identifies that period.
    epochs: VecDeque<(u64, Vec<FreedRun>)>,
    /// Pages waiting for a pin, keyed by one of the pinned stamps that see them.
    pinned: BTreeMap<u64, (HeldBytes, Vec<FreedRun>)>,
    /// The bytes that have ever been added to `pinned`.
    ever_pinned: u64,
    /// Pages whose grace period or pin has ended. Another pin may still hold them.
    reclaimable: Vec<Vec<FreedRun>>,
    pins_version: u64,
    pages: u64,
}

impl Limbo {
    /// Total bytes in limbo.
    pub(crate) fn bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Bytes of freed pages that are waiting for the pin of root `stamp`.
    pub(crate) fn bytes_of_pin(&self, stamp: u64) -> HeldBytes {
        self.pinned
            .get(&stamp)
            .map(|(held, _)| *held)
            .unwrap_or_default()
    }

    /// A counter that grows by the size of each page that starts to wait for a pin.
    pub(crate) fn ever_pinned(&self) -> u64 {
        self.ever_pinned
    }

    /// Whether any page is waiting for a pin.
    pub(crate) fn has_pinned(&self) -> bool {
        !self.pinned.is_empty()
    }

    /// Adds pages that short readers may see until the grace period of `ticket` ends.
    pub(crate) fn wait_for_epoch(&mut self, ticket: u64, freed: Vec<FreedRun>) {
        self.pages += freed
            .iter()
            .map(|freed| u64::from(freed.count))
            .sum::<u64>();
        self.epochs.push_back((ticket, freed));
    }

    /// Adds a page that only pinned roots can see. Returns false, without adding it, if none does.
    pub(crate) fn wait_for_pin(&mut self, freed: FreedRun, pins: &Pins) -> bool {
        let waits = self.hold(freed, pins);
        if waits {
            self.pages += u64::from(freed.count);
        }
        waits
    }

    fn hold(&mut self, freed: FreedRun, pins: &Pins) -> bool {
        match pins.newest_in(freed.created_stamp..freed.freed) {
            Some(stamp) => {
                let (held, runs) = self.pinned.entry(stamp).or_default();
                let bytes = u64::from(freed.count) * PAGE_BYTES as u64;
                held.file += bytes;
                held.memory += bytes * u64::from(freed.is_dirty);
                self.ever_pinned += bytes;
                runs.push(freed);
                true
            }
            None => false,
        }
    }

    /// Calls `release` for pages that no reader can see any more. `expired_ticket` is the last ticket whose grace period has ended.
    /// Examines at most `limit` pages and runs.
    pub(crate) fn collect(
        &mut self,
        expired_ticket: u64,
        pins: &Pins,
        limit: usize,
        mut release: impl FnMut(FreedRun),
    ) {
        while self
            .epochs
            .front()
            .is_some_and(|(ticket, _)| *ticket <= expired_ticket)
        {
            let Some((_, freed)) = self.epochs.pop_front() else {
                unreachable!("the queue must not be empty")
            };
            self.reclaimable.push(freed);
        }
        if self.pins_version != pins.version() {
            self.pins_version = pins.version();
            let unpinned: Vec<u64> = self
                .pinned
                .keys()
                .copied()
                .filter(|stamp| !pins.contains(*stamp))
                .collect();
            let unpinned = unpinned
                .iter()
                .filter_map(|stamp| self.pinned.remove(stamp));
            self.reclaimable.extend(unpinned.map(|(_, runs)| runs));
        }
        for _ in 0..limit {
            let Some(freed) = self.next_reclaimable() else {
                return;
            };
            if !self.hold(freed, pins) {
                self.pages -= u64::from(freed.count);
                release(freed);
            }
        }
    }

    fn next_reclaimable(&mut self) -> Option<FreedRun> {
        while let Some(pages) = self.reclaimable.last_mut() {
            if let Some(freed) = pages.pop() {
                return Some(freed);
            }
            self.reclaimable.pop();
        }
        None
    }

    /// Whether more pages are ready to be reclaimed.
    pub(crate) fn has_reclaimable(&self) -> bool {
        !self.reclaimable.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::pins::PinKind;

    #[test]
    fn pages_of_a_dropped_pin_are_released_in_batches() {
        let (mut limbo, mut pins) = (Limbo::default(), Pins::default());
        let [long, short] = [5, 7].map(|stamp| pins.add(stamp, 0, PinKind::Firm));
        let page = |page| FreedRun {
            chain_version: None,
            is_dirty: false,
            page: PageNumber(page),
            count: 1,
            created_stamp: 1,
            // Half of the pages are freed late enough to be visible to the newer pin.
            freed: if page % 2 == 0 { 6 } else { 8 },
        };
        limbo.wait_for_epoch(1, (0..1000).map(page).collect());
        let mut released = 0;
        let mut collect = |limbo: &mut Limbo, pins: &Pins| {
            released = 0;
            limbo.collect(1, pins, 100, |_| released += 1);
            released
        };
        while collect(&mut limbo, &pins) > 0 || limbo.has_reclaimable() {}
        assert_eq!(limbo.bytes(), 1000 * PAGE_BYTES as u64);
        pins.remove(long);
        assert_eq!(collect(&mut limbo, &pins), 100);
        assert!(limbo.has_reclaimable());
        while limbo.has_reclaimable() {
            collect(&mut limbo, &pins);
        }
        assert_eq!(limbo.bytes(), 500 * PAGE_BYTES as u64);
        pins.remove(short);
        while collect(&mut limbo, &pins) > 0 {}
        assert_eq!(limbo.bytes(), 0);
    }
}
