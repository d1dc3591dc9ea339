//! Limits the freed pages that revocable pins keep in memory and in the file. Above either limit, the oldest pins are aborted.

use super::limbo::{HeldBytes, Limbo};
use super::pins::Pins;

/// The pins may hold the size of the page cache divided by this in memory. In a server, that is 1/16 of the memory limit.
const CACHE_DIVISOR: u64 = 6;

/// The lower bounds of the limits.
const MIN_MEMORY_BYTES: u64 = 16 << 20;
const MIN_FILE_BYTES: u64 = 64 << 20;

/// A check visits every pin, so it runs only after this many further bytes have started to wait for one.
const CHECK_INTERVAL_BYTES: u64 = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct PinBudget {
    /// The largest size of the store since no page was pinned, which is the limit in the file. With the current size as the limit, a
    /// large compaction would abort the very reads that need their pins.
    peak_store_bytes: u64,
    /// The value of [`Limbo::ever_pinned`] at the last check.
    checked_at: u64,
}

impl PinBudget {
    /// Returns the limits if a check is due.
    pub(super) fn poll(
        &mut self,
        limbo: &Limbo,
        store_bytes: u64,
        cache_bytes: u64,
    ) -> Option<HeldBytes> {
        if !limbo.has_pinned() {
            self.peak_store_bytes = 0;
        }
        self.peak_store_bytes = self.peak_store_bytes.max(store_bytes);
        if limbo.ever_pinned() - self.checked_at < CHECK_INTERVAL_BYTES {
            return None;
        }
        self.checked_at = limbo.ever_pinned();
        Some(HeldBytes {
            file: self.peak_store_bytes.max(MIN_FILE_BYTES),
            memory: (cache_bytes / CACHE_DIVISOR).max(MIN_MEMORY_BYTES),
        })
    }
}

/// The IDs of the oldest revocable pins, without which the others stay within `limit`.
pub(super) fn pins_above(limit: HeldBytes, pins: &Pins, limbo: &Limbo) -> Vec<u64> {
    let mut total = HeldBytes::default();
    let mut last_stamp = None;
    // A page waits for the newest pin that sees it, so the total of the newer pins does not depend on the older ones.
    let fits = |&(stamp, _): &(u64, u64)| {
        if last_stamp.replace(stamp) != Some(stamp) {
            let held = limbo.bytes_of_pin(stamp);
            total.file += held.file;
            total.memory += held.memory;
        }
        total.file <= limit.file && total.memory <= limit.memory
    };
    pins.revocable()
        .skip_while(fits)
        .map(|(_, id)| id)
        .collect()
}
