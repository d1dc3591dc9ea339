//! Reads the page file into the page cache after a start, so that requests do not have to read it a page at a time.

use crate::metrics;
use reeve_engine::btree::Store;
use reeve_engine::pages::WarmUp;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The size of a step while the WAL is being written, and while it is idle. A write can wait behind one step, which takes 4 and
/// 17 ms at 125 MB/s.
const BUSY_STEP_BYTES: u64 = 512 << 10;
const IDLE_STEP_BYTES: u64 = 2 << 20;

/// The WAL is idle after this long without a write.
const IDLE_DELAY: Duration = Duration::from_millis(500);

/// The longest pause, so that a disk stall does not delay the end of the thread.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Warms the store up on a thread, which ends early if the store is closed. `wal_writes` counts the writes of the WAL.
pub(super) fn warm_up_in_background(store: &Store, wal_writes: Arc<AtomicU64>) {
    let Some(warm_up) = store.warm_up() else {
        return crate::info!(
            "the store is too large to warm up; pages are read on demand",
            "used-bytes" => store.used_bytes(),
            "limit-bytes" => store.space().page_cache_bytes(),
        );
    };

    metrics::record_warm_up(warm_up.remaining_bytes());
    let started = std::thread::Builder::new()
        .name("warm-up".to_owned())
        .spawn(crate::runtime::scope::awaited(move || {
            run(warm_up, &wal_writes)
        }));
    if let Err(error) = started {
        metrics::record_warm_up(0);
        crate::warn!("failed to start the warm-up thread", "error" => error.to_string());
    }
}

fn run(mut warm_up: WarmUp, wal_writes: &AtomicU64) {
    let started_at = Instant::now();
    let mut pace = Pace {
        wal_writes: wal_writes.load(Ordering::Relaxed),
        busy_until: started_at,
    };

    let mut total_bytes = 0;
    while warm_up.remaining_bytes() > 0 {
        let begin = Instant::now();
        let bytes = warm_up.step(pace.step_bytes(begin));
        metrics::record_warm_up(warm_up.remaining_bytes());
        if bytes > 0 {
            total_bytes += bytes;
            let wal_writes = wal_writes.load(Ordering::Relaxed);
            std::thread::sleep(pace.pause(wal_writes, begin, Instant::now()));
        }
    }

    if total_bytes > 0 && !warm_up.is_store_closed() {
        crate::info!("warmed up the page cache", "bytes" => total_bytes, "took" => started_at.elapsed());
    }
}

/// While the WAL is being written, the warm-up takes small steps and at most half of the disk's time.
struct Pace {
    wal_writes: u64,
    busy_until: Instant,
}

impl Pace {
    fn step_bytes(&self, now: Instant) -> u64 {
        if now < self.busy_until {
            BUSY_STEP_BYTES
        } else {
            IDLE_STEP_BYTES
        }
    }

    /// The pause after a step that lasted from `begin` to `end`.
    fn pause(&mut self, wal_writes: u64, begin: Instant, end: Instant) -> Duration {
        if std::mem::replace(&mut self.wal_writes, wal_writes) == wal_writes {
            return Duration::ZERO;
        }
        self.busy_until = end + IDLE_DELAY;
        MAX_PAUSE.min(end - begin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warm_up_yields_only_while_the_wal_is_written() {
        let begin = Instant::now();
        let took = Duration::from_millis(17);
        let end = begin + took;
        let mut pace = Pace {
            wal_writes: 3,
            busy_until: begin,
        };

        assert_eq!(pace.pause(3, begin, end), Duration::ZERO);
        assert_eq!(pace.step_bytes(end), IDLE_STEP_BYTES);

        assert_eq!(pace.pause(4, begin, end), took);
        assert_eq!(pace.step_bytes(end + took), BUSY_STEP_BYTES);
        assert_eq!(pace.step_bytes(end + IDLE_DELAY), IDLE_STEP_BYTES);
    }
}
