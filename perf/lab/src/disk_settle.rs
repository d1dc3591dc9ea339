//! Waits for the disk to recover from the previous measurement.
//!
//! After a server's data is deleted, some hosts stall all writes for 100 ms every 2 s, for 10 s or more. Those stalls would
//! otherwise be attributed to the next server.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::error::{LabError, LabResult};
use crate::print_line;

/// An fsync that takes longer than this counts as a stall.
const SLOW_FSYNC: Duration = Duration::from_millis(30);
/// The disk has settled after this long without a stall.
const QUIET_PERIOD: Duration = Duration::from_secs(3);
/// After this long, the measurement starts even if the disk has not settled.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Time between two fsyncs.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// Repeatedly fsyncs a small file in `folder` until no fsync has stalled for [`QUIET_PERIOD`].
pub(crate) fn wait(folder: &Path) -> LabResult<()> {
    let path = folder.join(format!("calm-{}", std::process::id()));
    let file = File::create(&path).map_err(LabError::file(&path))?;
    fs::remove_file(&path).map_err(LabError::file(&path))?;
    let fsync = || {
        std::thread::sleep(PROBE_INTERVAL);
        let started_at = Instant::now();
        file.write_all_at(&[0; 4096], 0)?;
        file.sync_data()?;
        Ok(started_at.elapsed())
    };
    if !settles(fsync).map_err(LabError::file(&path))? {
        print_line("  the disk still stalls occasionally, which may affect the results");
    }
    Ok(())
}

/// Whether the latencies that `fsync` returns, one per [`PROBE_INTERVAL`], settle within [`SETTLE_TIMEOUT`].
fn settles(mut fsync: impl FnMut() -> io::Result<Duration>) -> io::Result<bool> {
    let (mut elapsed, mut last_slow) = (Duration::ZERO, Duration::ZERO);
    while elapsed < SETTLE_TIMEOUT {
        let took = fsync()?;
        elapsed += PROBE_INTERVAL + took;
        if took > SLOW_FSYNC {
            last_slow = elapsed;
        } else if elapsed >= last_slow + QUIET_PERIOD {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a stall in every 200th fsync, up to fsync number `last`. Returns whether the disk settled, and the number of
    /// fsyncs.
    fn slow_until(last: u32) -> (bool, u32) {
        let mut fsyncs = 0;
        let fsync = || {
            fsyncs += 1;
            let is_slow = fsyncs % 200 == 0 && fsyncs <= last;
            Ok(if is_slow {
                5 * SLOW_FSYNC
            } else {
                Duration::ZERO
            })
        };
        let has_settled = settles(fsync).unwrap();
        (has_settled, fsyncs)
    }

    #[test]
    fn waits_for_recurring_stalls_until_the_timeout() {
        assert_eq!(slow_until(0), (true, 300));
        assert_eq!(slow_until(800), (true, 1100));
        let (has_settled, fsyncs) = slow_until(u32::MAX);
        assert!(!has_settled && fsyncs < 1500);
    }
}
