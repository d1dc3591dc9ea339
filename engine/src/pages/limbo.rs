//! Pages that the working root no longer reaches, while somebody may still see them.
//!
//! A page is seen by the roots whose stamps lie in `born..freed`. It waits first for an epoch of all
//! short readers, then for the pins in that interval. A pin that was held for long lets go of any number of pages at once;
//! so they are taken back some at a time.

use super::identity::{PAGE_BYTES, PageNumber};
use super::pins::Pins;
use super::twins::Ancestor;
use std::collections::{BTreeMap, VecDeque};

/// A page or run that was freed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Freed {
    pub(crate) page: PageNumber,
    pub(crate) count: u32,
    /// The first stamp whose root may have it.
    pub(crate) born: u64,
    /// The first stamp whose root no longer has it.
    pub(crate) freed: u64,
    /// What it is to the page that has taken its place.
    pub(crate) ancestor: Option<Ancestor>,
}

/// What waits.
#[derive(Debug, Default)]
pub(crate) struct Limbo {
    /// Waiting for an epoch of the readers: ticket and pages.
    epochs: VecDeque<(u64, Vec<Freed>)>,
    /// Waiting for a pin: by one of the pinned stamps that see them.
    pinned: BTreeMap<u64, Vec<Freed>>,
    /// What they waited for has passed; something else may hold them still.
    passed: Vec<Vec<Freed>>,
    pins_version: u64,
    pages: u64,
}

impl Limbo {
    /// Bytes of all pages that wait.
    pub(crate) fn bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Bytes that wait for the pinned root `stamp`.
    pub(crate) fn bytes_of_pin(&self, stamp: u64) -> u64 {
        let pages = |freed: &Vec<Freed>| {
            freed
                .iter()
                .map(|freed| u64::from(freed.count))
                .sum::<u64>()
        };
        self.pinned.get(&stamp).map_or(0, pages) * PAGE_BYTES as u64
    }

    /// Adds pages that short readers may see until the epoch `ticket` has passed.
    pub(crate) fn wait_for_epoch(&mut self, ticket: u64, freed: Vec<Freed>) {
        self.pages += freed
            .iter()
            .map(|freed| u64::from(freed.count))
            .sum::<u64>();
        self.epochs.push_back((ticket, freed));
    }

    /// Adds a page that only pinned roots may see, or answers that none does.
    pub(crate) fn wait_for_pin(&mut self, freed: Freed, pins: &Pins) -> bool {
        let waits = self.hold(freed, pins);
        if waits {
            self.pages += u64::from(freed.count);
        }
        waits
    }

    fn hold(&mut self, freed: Freed, pins: &Pins) -> bool {
        match pins.newest_in(freed.born..freed.freed) {
            Some(stamp) => {
                self.pinned.entry(stamp).or_default().push(freed);
                true
            }
            None => false,
        }
    }

    /// Hands over to `release` what nobody can see any more, given the last ticket that has passed, looking at up to
    /// `limit` pages and runs.
    pub(crate) fn collect(
        &mut self,
        passed: u64,
        pins: &Pins,
        limit: usize,
        mut release: impl FnMut(Freed),
    ) {
        while self
            .epochs
            .front()
            .is_some_and(|(ticket, _)| *ticket <= passed)
        {
            let Some((_, freed)) = self.epochs.pop_front() else {
                unreachable!("the front was just looked at")
            };
            self.passed.push(freed);
        }
        if self.pins_version != pins.version() {
            self.pins_version = pins.version();
            let gone: Vec<u64> = self
                .pinned
                .keys()
                .copied()
                .filter(|stamp| !pins.contains(*stamp))
                .collect();
            let gone = gone.iter().filter_map(|stamp| self.pinned.remove(stamp));
            self.passed.extend(gone);
        }
        for _ in 0..limit {
            let Some(freed) = self.next_passed() else {
                return;
            };
            if !self.hold(freed, pins) {
                self.pages -= u64::from(freed.count);
                release(freed);
            }
        }
    }

    fn next_passed(&mut self) -> Option<Freed> {
        while let Some(pages) = self.passed.last_mut() {
            if let Some(freed) = pages.pop() {
                return Some(freed);
            }
            self.passed.pop();
        }
        None
    }

    /// Whether there is more to take back.
    pub(crate) fn is_behind(&self) -> bool {
        !self.passed.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_pin_gives_its_pages_back_some_at_a_time() {
        let (mut limbo, mut pins) = (Limbo::default(), Pins::default());
        let (long, short) = (pins.add(5, 0), pins.add(7, 0));
        let page = |page| Freed {
            ancestor: None,
            page: PageNumber(page),
            count: 1,
            born: 1,
            // The younger pin sees half of them.
            freed: if page % 2 == 0 { 6 } else { 8 },
        };
        limbo.wait_for_epoch(1, (0..1000).map(page).collect());
        let mut released = 0;
        let mut collect = |limbo: &mut Limbo, pins: &Pins| {
            released = 0;
            limbo.collect(1, pins, 100, |_| released += 1);
            released
        };
        while collect(&mut limbo, &pins) > 0 || limbo.is_behind() {}
        assert_eq!(limbo.bytes(), 1000 * PAGE_BYTES as u64);
        pins.remove(long);
        assert_eq!(collect(&mut limbo, &pins), 100);
        assert!(limbo.is_behind());
        while limbo.is_behind() {
            collect(&mut limbo, &pins);
        }
        assert_eq!(limbo.bytes(), 500 * PAGE_BYTES as u64);
        pins.remove(short);
        while collect(&mut limbo, &pins) > 0 {}
        assert_eq!(limbo.bytes(), 0);
    }
}
