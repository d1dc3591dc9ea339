//! Pins: references that keep one published state of the store (a *root*) and its pages alive during a long read.
//!
//! A root is identified by its sequence number, the *stamp*. A *write-out* is a job that writes dirty pages to the file.

use std::collections::BTreeMap;
use std::ops::Range;

/// The holder of a pin.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum PinKind {
    /// A write-out, whose dirty pages the pin protects.
    Job,
    /// A reader that fails without its root, such as a snapshot.
    Firm,
    /// A reader that can continue on newer roots. The store aborts such pins if they hold too many pages.
    Revocable,
}

#[derive(Debug)]
struct Pin {
    stamp: u64,
    /// Number of write-outs finished when the root was published.
    write_outs: u64,
    aborted: bool,
    kind: PinKind,
}

/// All pins of a store.
#[derive(Debug, Default)]
pub(crate) struct Pins {
    pins: BTreeMap<u64, Pin>,
    stamps: BTreeMap<u64, u32>,
    next: u64,
    /// Number of write-outs finished so far.
    write_outs: u64,
    /// Number of write-outs finished when the current root was published.
    published_write_outs: u64,
    /// Incremented whenever a stamp loses its last pin.
    version: u64,
}

impl Pins {
    /// Pins `stamp` for a write-out.
    pub(crate) fn add_job(&mut self, stamp: u64) -> u64 {
        self.add(stamp, self.write_outs, PinKind::Job)
    }

    /// Pins the root `stamp`, which was published after `write_outs` write-outs had finished.
    pub(crate) fn add(&mut self, stamp: u64, write_outs: u64, kind: PinKind) -> u64 {
        self.next += 1;
        let pin = Pin {
            stamp,
            write_outs,
            aborted: false,
            kind,
        };
        self.pins.insert(self.next, pin);
        *self.stamps.entry(stamp).or_default() += 1;
        self.next
    }

    /// Removes a pin, if it still exists.
    pub(crate) fn remove(&mut self, id: u64) {
        let Some(pin) = self.pins.remove(&id) else {
            return;
        };
        let Some(count) = self.stamps.get_mut(&pin.stamp) else {
            unreachable!("the pin's stamp has no reference count")
        };
        *count -= 1;
        if *count == 0 {
            self.stamps.remove(&pin.stamp);
            self.version += 1;
        }
    }

    /// Prevents new views of this pin. Returns whether the pin exists.
    pub(crate) fn abort(&mut self, id: u64) -> bool {
        let Some(pin) = self.pins.get_mut(&id) else {
            return false;
        };
        pin.aborted = true;
        true
    }

    /// Whether new views of this pin are allowed.
    pub(crate) fn is_alive(&self, id: u64) -> bool {
        self.pins.get(&id).is_some_and(|pin| !pin.aborted)
    }

    /// The stamp and ID of each revocable pin that has not been aborted, newest first.
    pub(crate) fn revocable(&self) -> impl Iterator<Item = (u64, u64)> {
        let pins = self.pins.iter().rev();
        pins.filter(|(_, pin)| pin.kind == PinKind::Revocable && !pin.aborted)
            .map(|(id, pin)| (pin.stamp, *id))
    }

    /// The newest pinned stamp in `stamps`.
    pub(crate) fn newest_in(&self, stamps: Range<u64>) -> Option<u64> {
        if stamps.is_empty() {
            return None;
        }
        self.stamps
            .range(stamps)
            .next_back()
            .map(|(stamp, _)| *stamp)
    }

    /// Whether the root `stamp` is pinned.
    pub(crate) fn contains(&self, stamp: u64) -> bool {
        self.stamps.contains_key(&stamp)
    }

    /// Incremented whenever a stamp loses its last pin.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Records a finished write-out and returns its number. An early write-back writes only some dirty pages. The next full
    /// write-out stores their checksums in the parent pages, so both get the same number.
    pub(crate) fn finish_write_out(&mut self, covers_all_dirty: bool) -> u64 {
        let number = self.write_outs + 1;
        self.write_outs += u64::from(covers_all_dirty);
        number
    }

    /// Records that a root is published. Returns the number of finished write-outs.
    pub(crate) fn record_publication(&mut self) -> u64 {
        self.published_write_outs = self.write_outs;
        self.write_outs
    }

    /// Whether the page checksums of write-out `index` must stay in memory. They are needed while the published root or a pinned
    /// root may refer to those pages without storing their checksums. For each root, that is possible for three write-outs: the
    /// last one that had finished when the root was published, the one that was running then, and the next.
    pub(crate) fn needs_checksums_of(&self, index: u64) -> bool {
        let in_window = |from: u64| (from..=from + 2).contains(&index);
        let readers = || self.pins.values().filter(|pin| pin.kind != PinKind::Job);
        in_window(self.published_write_outs) || readers().any(|pin| in_window(pin.write_outs))
    }
}
