//! Makes writers pay for the compaction work that they cause.
//!
//! Reclaiming a change takes two units of work, one to scan it and one to remove it, or three if its value is large. While a sweep
//! runs, each unit of applying owes it [`UNITS_PER_APPLIED_UNIT`], so a sweep of N changes ends before 3N/4 more are applied, and
//! the backlog shrinks under any load. The debt sizes the sweep's next slice.
//!
//! A sweep that waits for the disk cannot keep up, whatever its slices. The unpaid writes are therefore limited to a *credit*. Once
//! that is used, every slice admits the writes that it has paid for, and raises the credit by a multiple of them. The multiple falls
//! to zero as the credit approaches its limit, so writers slow down gradually to the sweep's pace. If the sweep stands still, they
//! continue at [`MIN_BYTES_PER_MS`].
//!
//! The constants keep a store that takes 80% of its quota within that quota. With less free space, written bytes count more, in
//! proportion. A sweep therefore admits the same share of the free space, however little is left.

/// Applying a change takes at least one unit.
const UNITS_PER_APPLIED_UNIT: u64 = 4;

/// Units understate the work on large rows, so a slice pays for at least the bytes that it scans or frees, divided by this.
const SWEPT_BYTES_PER_PAID_BYTE: u64 = 4;

/// The work of a turn without writes, and the most work of any turn. The latter takes about as long as a turn of applying.
const MIN_SLICE: u64 = 256;
const MAX_SLICE: u64 = 4096;

/// The credit's limit is the store's size divided by this, and at least [`MIN_CREDIT_LIMIT`] bytes. The credit starts at half of it.
const CREDIT_DIVISOR: u64 = 16;
const MIN_CREDIT_LIMIT: u64 = 1 << 20;

/// When slowing begins, writers may be this many times as fast as the sweep's pace.
const INITIAL_PACE_FACTOR: u64 = 4;

/// The lowest rate of writers. It is half of the pace that a sweep allows near the quota if it reads single pages at 500 IOPS.
const MIN_BYTES_PER_MS: u64 = 256;

/// At 80% of the quota, the store is this many times as large as the free space.
const STORE_PER_FREE_QUOTA: u64 = 4;

/// Written bytes count at most this many times, which they do above 99% of the quota.
const MAX_WEIGHT: u64 = 32;

/// The terms of the debt, which are stricter from 80% of the quota on.
#[derive(Clone, Copy, Debug)]
struct Terms {
    /// Writers also owe one unit for this many bytes.
    bytes_per_owed_unit: Option<u64>,
    /// Scanning this many bytes counts as much as freeing one.
    scanned_per_freed_byte: u64,
    /// The longest pause, however large the last entry was.
    max_pause_ms: u64,
}

impl Terms {
    const NORMAL: Terms = Terms {
        bytes_per_owed_unit: None,
        scanned_per_freed_byte: 1,
        max_pause_ms: 1000,
    };

    /// A few large values could outrun the sweep of many small ones. A row has at least 50 bytes, so on these terms, scanning 80% of
    /// the quota lets the store grow by at most 13% of the quota. The pause holds even entries of 1.5 MB to the pace of a sweep at
    /// 500 IOPS.
    const NEAR_QUOTA: Terms = Terms {
        bytes_per_owed_unit: Some(8),
        scanned_per_freed_byte: 2,
        max_pause_ms: 3000,
    };
}

impl Default for Terms {
    fn default() -> Self {
        Terms::NORMAL
    }
}

/// The work of one slice of the sweep.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SweepWork {
    pub(super) units: u32,
    pub(super) scanned_bytes: u64,
    pub(super) freed_bytes: u64,
}

/// The writes that the sweep has not kept pace with.
#[derive(Debug, Default)]
pub(super) struct SweepDebt {
    terms: Terms,
    applied_units: u64,
    /// The bytes by which they have grown the store, times their weight.
    bytes: u64,
    /// The bytes that are left of the quota. It is 0 if there is no quota to protect.
    free_quota: u64,
    /// By how many percent the weight of written bytes exceeds 1.
    surcharge_percent: u64,
    /// The value of `bytes` up to which entries are applied without a pause. `None` while writers owe nothing.
    credit: Option<u64>,
    credit_limit: u64,
    /// When the next entry may start although the credit is used.
    pause_end_ms: u64,
    /// The last turn made entries wait.
    is_delaying: bool,
}

impl SweepDebt {
    /// Records applied work.
    pub(super) fn charge(&mut self, applied_units: u32, bytes: u64, now_ms: u64) {
        let bytes = bytes * (100 + self.surcharge_percent) / 100;
        let headroom = self.unused_credit();
        self.applied_units += u64::from(applied_units);
        self.bytes += bytes;

        let Some(headroom) = headroom else { return };
        // A long entry is charged in several turns, whose pauses add up.
        let remaining_ms = if headroom == 0 {
            self.pause_end_ms.saturating_sub(now_ms)
        } else {
            0
        };
        let pause_ms = remaining_ms + bytes.saturating_sub(headroom) / MIN_BYTES_PER_MS;
        self.pause_end_ms = now_ms + pause_ms.min(self.terms.max_pause_ms);
    }

    fn owed_units(&self) -> u64 {
        let for_bytes = (self.terms.bytes_per_owed_unit).map_or(0, |bytes| self.bytes / bytes);
        self.applied_units * UNITS_PER_APPLIED_UNIT + for_bytes
    }

    /// The units of work for the sweep's next slice.
    pub(super) fn slice(&self) -> u32 {
        self.owed_units().clamp(MIN_SLICE, MAX_SLICE) as u32
    }

    /// Records the work of a slice.
    pub(super) fn pay(&mut self, work: SweepWork) {
        // The slice pays in units or in bytes, whichever is worth more.
        let owed = self.owed_units();
        let swept = work.freed_bytes + work.scanned_bytes / self.terms.scanned_per_freed_byte;
        let units_for_bytes = scale(owed, swept / SWEPT_BYTES_PER_PAID_BYTE, self.bytes);
        let left = owed.saturating_sub(units_for_bytes.max(work.units.into()));

        let before = self.bytes;
        self.applied_units = scale(self.applied_units, left, owed);
        self.bytes = scale(self.bytes, left, owed);

        // If writers were waiting, they get more than the slice has paid for, as far as the credit is below its limit.
        if let Some(credit) = self.credit.as_mut().filter(|credit| before >= **credit) {
            let full_raise = (before - self.bytes) * (INITIAL_PACE_FACTOR - 1);
            let unused = self.credit_limit.saturating_sub(*credit);
            *credit += scale(unused, full_raise, self.credit_limit / 2);
        }
    }

    /// Cancels the debt, because no sweep is running or because it cannot progress.
    pub(super) fn forgive(&mut self) {
        self.applied_units = 0;
        self.bytes = 0;
        self.credit = None;
        self.surcharge_percent = 0;
    }

    pub(super) fn set_near_quota(&mut self, is_near_quota: bool) {
        self.terms = if is_near_quota {
            Terms::NEAR_QUOTA
        } else {
            Terms::NORMAL
        };
    }

    pub(super) fn set_free_quota(&mut self, bytes: u64) {
        self.free_quota = bytes;
    }

    /// Limits the debt from the next turn on. The credit does not shrink with the store, or freeing space would hold writers back.
    pub(super) fn enforce(&mut self, store_bytes: u64) {
        self.credit_limit = (store_bytes / CREDIT_DIVISOR).max(MIN_CREDIT_LIMIT);
        self.credit = self.credit.max(Some(self.credit_limit / 2));

        let weight_percent =
            (100 * store_bytes / STORE_PER_FREE_QUOTA).checked_div(self.free_quota);
        self.surcharge_percent = weight_percent.unwrap_or(0).clamp(100, 100 * MAX_WEIGHT) - 100;
    }

    /// The growth of the store beyond which a turn starts no further entry. `None` if there is no limit.
    pub(super) fn headroom(&self) -> Option<u64> {
        Some((100 * self.unused_credit()?).div_ceil(100 + self.surcharge_percent))
    }

    fn unused_credit(&self) -> Option<u64> {
        Some(self.credit?.saturating_sub(self.bytes))
    }

    fn is_pausing(&self, now_ms: u64) -> bool {
        self.unused_credit() == Some(0) && now_ms < self.pause_end_ms
    }

    /// Decides whether the next entry waits in this turn. `may_wait` is false if there is no such entry, or if the sweep is itself
    /// waiting for it.
    pub(super) fn delay(&mut self, may_wait: bool, now_ms: u64) -> bool {
        self.is_delaying = may_wait && self.is_pausing(now_ms);
        self.is_delaying
    }

    /// Whether the entry that waited in this turn may start now.
    pub(super) fn has_delay_ended(&self, now_ms: u64) -> bool {
        self.is_delaying && !self.is_pausing(now_ms)
    }
}

/// The share `part / whole` of `amount`, but at most all of it. It is 0 if `whole` is.
fn scale(amount: u64, part: u64, whole: u64) -> u64 {
    (u128::from(amount) * u128::from(part.min(whole)) / u128::from(whole.max(1))) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE_BYTES: u64 = 512 << 20;

    /// Offers unlimited entries for 30 s, while the sweep does `work` every 10 ms. Returns the bytes applied in each second.
    fn rates(entry_bytes: u64, work: SweepWork, is_near_quota: bool) -> [u64; 30] {
        let mut debt = SweepDebt::default();
        debt.set_near_quota(is_near_quota);
        let mut rates = [0; 30];
        for now_ms in 0..30_000 {
            debt.enforce(STORE_BYTES);
            while !debt.delay(true, now_ms) {
                debt.charge(1, entry_bytes, now_ms);
                rates[now_ms as usize / 1000] += entry_bytes;
            }
            if now_ms % 10 == 0 {
                debt.pay(work);
            }
        }
        rates
    }

    #[test]
    fn writers_slow_down_gradually_to_the_pace_of_the_sweep() {
        let work = SweepWork {
            units: 8,
            scanned_bytes: 80_000,
            freed_bytes: 0,
        };
        for (is_near_quota, pace) in [(false, 2_000_000), (true, 1_000_000)] {
            let rates = rates(8192, work, is_near_quota);
            assert!(rates[1] > 2 * pace, "{rates:?}");
            assert!(
                rates[1..].is_sorted_by(|before, after| *after > before / 4 * 3),
                "{rates:?}"
            );
            assert!(rates[29].abs_diff(pace) < pace / 8, "{rates:?}");
        }
    }

    #[test]
    fn writers_continue_while_the_sweep_stands_still() {
        for (entry_bytes, rate) in [(5120, 256_000), (1 << 20, 1 << 20)] {
            assert_eq!(
                rates(entry_bytes, SweepWork::default(), false)[1..],
                [rate; 29]
            );
        }

        let near_quota = rates(1 << 20, SweepWork::default(), true);
        assert!(near_quota.windows(3).all(|seconds| seconds != [0; 3]));
    }

    #[test]
    fn writers_do_not_fill_the_quota_during_a_slow_scan() {
        // One page per request at 500 IOPS. Nothing is freed before the scan ends.
        let work = SweepWork {
            units: 1,
            scanned_bytes: 8192,
            freed_bytes: 0,
        };
        // Entries of 1 MB and more outrun this sweep above 80%, because one is applied every 3 s.
        for (percent, entry_bytes) in [
            (80, 8192),
            (80, 1_000_000),
            (80, 1_500_000),
            (88, 8192),
            (95, 8192),
            (95, 100_000),
            (99, 8192),
        ] {
            let quota = STORE_BYTES * 100 / percent;
            let mut debt = SweepDebt::default();
            debt.set_near_quota(true);
            let mut used = STORE_BYTES;
            for page in 0..STORE_BYTES / work.scanned_bytes {
                debt.set_free_quota(quota - used);
                debt.enforce(used);
                while !debt.delay(true, 2 * page) {
                    debt.charge(1, entry_bytes, 2 * page);
                    used += entry_bytes;
                }
                assert!(used < quota, "{entry_bytes} bytes at {percent}%");
                debt.pay(work);
            }

            let admitted = used - STORE_BYTES;
            assert!(
                admitted > (quota - STORE_BYTES) / 4,
                "{admitted} at {percent}%"
            );
        }
    }
}
