//! Settings for snapshot transfers.

/// Settings for snapshot transfers between members.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotOptions {
    /// Approximate bytes of the stream per node message.
    pub part_bytes: usize,
    /// Maximum unacknowledged bytes per transfer, which both members keep in memory. The smaller value of the two applies.
    pub window_bytes: usize,
    /// Bytes that this member may send per tick, excluding resends.
    pub bytes_per_tick: u64,
    /// Ticks without a new acknowledgement after which the sender asks which parts were lost, and resends those.
    pub resend_ticks: u64,
    /// Ticks of waiting in vain for the other member, after which the transfer is aborted.
    pub patience_ticks: u64,
    /// Ticks after a failed transfer before the next attempt for the same member.
    pub pause_ticks: u64,
    /// The maximum backoff in ticks. The pause doubles each time that the receiver cannot store the snapshot or is too slow.
    pub longest_pause_ticks: u64,
    /// Ticks after which the leader gives up on a member that has accepted no further part of its snapshot, or no entry after it.
    pub age_ticks: u64,
    /// Added to `log_bytes`.
    pub pinned_bytes: u64,
    /// Maximum bytes of entries and pinned pages that are retained for a member that catches up, unless the host reports its
    /// [free space](crate::PageFiles::free_bytes).
    pub log_bytes: u64,
}

/// The smallest window of any member, which applies until the receiver has stated its own.
pub(super) const MIN_WINDOW_BYTES: usize = 3584 << 10;
/// Fills 1.6 Gbit/s at a round trip of 80 ms, like the window for entries.
const MAX_WINDOW_BYTES: usize = 16 << 20;
/// The minimum timeout in ticks. A receiver sends an acknowledgement on every tick.
const MIN_TIMEOUT_TICKS: u64 = 5;

impl SnapshotOptions {
    /// The defaults for a tick of the given length: no rate limit, a probe after 500 ms, a timeout after 10 s of silence or
    /// 10 minutes without progress, and a backoff from 2 s to 1 minute.
    #[must_use]
    pub fn for_tick_ms(milliseconds: u64) -> Self {
        let tick_ms = milliseconds.max(1);
        let ticks = |ms: u64| ms.div_ceil(tick_ms).max(1);
        SnapshotOptions {
            part_bytes: 64 << 10,
            window_bytes: MIN_WINDOW_BYTES,
            bytes_per_tick: u64::MAX,
            resend_ticks: ticks(500),
            patience_ticks: ticks(10_000).max(MIN_TIMEOUT_TICKS),
            pause_ticks: ticks(2_000),
            longest_pause_ticks: ticks(60_000),
            age_ticks: ticks(600_000),
            pinned_bytes: 4 << 30,
            log_bytes: 1 << 30,
        }
    }

    /// Sizes the window for a member that may use this many bytes of memory.
    #[must_use]
    pub fn with_memory(mut self, bytes: Option<u64>) -> Self {
        let share = bytes.and_then(|bytes| usize::try_from(bytes / 64).ok());
        self.window_bytes = share
            .unwrap_or(usize::MAX)
            .clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES);
        self
    }
}

impl Default for SnapshotOptions {
    /// The defaults for a tick of 100 ms.
    fn default() -> Self {
        SnapshotOptions::for_tick_ms(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_do_not_depend_on_the_tick_length() {
        for tick_ms in [1, 10, 100, 500, 9_999] {
            let options = SnapshotOptions::for_tick_ms(tick_ms);
            let to_ms = |ticks: u64| ticks * tick_ms;
            let about = |ms: u64| ms..ms + tick_ms;
            assert!(about(500).contains(&to_ms(options.resend_ticks)));
            assert!(about(2_000).contains(&to_ms(options.pause_ticks)));
            assert!(about(60_000).contains(&to_ms(options.longest_pause_ticks)));
            assert!(about(600_000).contains(&to_ms(options.age_ticks)));
            let timeout_ticks = to_ms(options.patience_ticks);
            assert!(timeout_ticks >= 10_000 && options.patience_ticks >= MIN_TIMEOUT_TICKS);
            assert!(timeout_ticks < 10_000 + 5 * tick_ms);
        }
    }
}
