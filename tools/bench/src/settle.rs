//! Waits for the background work that follows the loading of keys, which would otherwise count toward the measurement.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::error::{BenchResult, check_stop};
use crate::process::ProcessSample;
use crate::report::printer;
use crate::servers::Servers;

const INTERVAL: Duration = Duration::from_secs(1);

/// A server defers some work until it has been idle for a while, so a single quiet interval proves nothing. Reeve starts its last
/// checkpoint after 5 s.
const QUIET_INTERVALS: u32 = 7;
const MAX_INTERVALS: u32 = 60;

/// An idle member uses less than these in one interval.
const IDLE_CPU_SECONDS: f64 = 0.05;
const IDLE_DIRTIED_BYTES: u64 = 100_000;

/// A load below both of these leaves too little work to wait for.
const MANY_KEYS: u64 = 1_000;
const MANY_BYTES: u64 = 1_000_000;

/// Returns once the local processes of `clusters` are idle after loading this many `keys` of at most `bytes` in all.
pub(crate) fn after_loading(
    keys: u64,
    bytes: u64,
    clusters: &[&Servers],
    stop: &AtomicBool,
) -> BenchResult<()> {
    let processes = clusters.iter().flat_map(|servers| &servers.processes);
    let pids = Vec::from_iter(processes.map(|(pid, _)| *pid));
    if pids.is_empty() || keys == 0 || (keys < MANY_KEYS && bytes < MANY_BYTES) {
        return Ok(());
    }

    let read = || {
        Vec::from_iter(
            pids.iter()
                .map(|pid| ProcessSample::read(*pid).unwrap_or_default()),
        )
    };
    let mut latest = read();
    let mut quiet = 0;
    for _ in 0..MAX_INTERVALS {
        std::thread::sleep(INTERVAL);
        check_stop(stop)?;

        let earlier = std::mem::replace(&mut latest, read());
        let is_quiet = earlier.iter().zip(&latest).all(|(before, after)| {
            after.cpu_seconds - before.cpu_seconds < IDLE_CPU_SECONDS
                && after.dirtied_bytes < before.dirtied_bytes + IDLE_DIRTIED_BYTES
        });
        quiet = if is_quiet { quiet + 1 } else { 0 };
        if quiet == QUIET_INTERVALS {
            return Ok(());
        }
    }

    let waited = INTERVAL * MAX_INTERVALS;
    printer::line(format!(
        "NOTE: a server was still busy {waited:?} after the keys were loaded, so its figures include background work"
    ));
    Ok(())
}
