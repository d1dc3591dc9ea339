//! Compaction between runs, and periodically during a workload (`--compact-every`).

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use super::error::{BenchError, BenchResult};
use super::keys::prefix_end;
use super::messages::requests;
use super::method::Method;
use super::options::RunOptions;
use super::servers::{Servers, listed_member};

/// The outcome of a run's compactions.
#[derive(Debug, Default)]
pub(super) struct CompactionStats {
    /// Number of successful compactions.
    pub(super) done: u64,
    /// Error messages of the failed ones.
    pub(super) failures: Vec<String>,
}

/// Runs `load` and, with `--compact-every`, compacts at that interval meanwhile. The first compaction comes after half an interval,
/// so a run of three intervals has three compactions.
pub(super) fn compact_during(
    servers: &Servers,
    run: &RunOptions,
    load: impl FnOnce(),
) -> CompactionStats {
    let Some(interval) = run.compact_every else {
        load();
        return CompactionStats::default();
    };
    let (load_runs, load_ends) = channel::<()>();
    std::thread::scope(|scope| {
        let compactor =
            scope.spawn(move || compact_until(servers, interval, run.compact_physical, &load_ends));
        load();
        drop(load_runs);
        compactor.join().unwrap_or_default()
    })
}

/// Compacts every `interval` until the sender of `end` is dropped.
fn compact_until(
    servers: &Servers,
    interval: Duration,
    physical: bool,
    end: &Receiver<()>,
) -> CompactionStats {
    let mut compacted = CompactionStats::default();
    let mut due = Instant::now() + interval / 2;
    loop {
        let wait = due.saturating_duration_since(Instant::now());
        if end.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
            return compacted;
        }
        match compact(servers, physical) {
            Ok(()) => compacted.done += 1,
            Err(error) => compacted.failures.push(format!("compaction: {error}")),
        }
        due = Instant::now().max(due + interval);
    }
}

/// Compacts to the current revision, which discards the history of every key. A `physical` compaction waits until the space is free.
pub(crate) fn compact(servers: &Servers, physical: bool) -> BenchResult<()> {
    let mut client = servers.client()?;
    let (_, revision) = client.count(b"\0", b"")?;
    match client.call(Method::Compact, |out| {
        requests::compact(out, revision, physical);
    }) {
        // Nothing was written since the last compaction.
        Err(BenchError::Refused { status, .. }) if status.message.contains("compacted") => Ok(()),
        outcome => outcome.map(drop),
    }
}

/// Whether all keys of the store are under `prefix`, so that a compaction discards only the load generator's history. With an empty
/// prefix, the store must be empty.
pub(crate) fn holds_only(servers: &Servers, prefix: &str) -> BenchResult<bool> {
    let mut client = servers.client()?;
    // A proxy can hide other tenants' keys behind a namespace. It lists itself instead of the members.
    let member = client.status()?.member;
    if listed_member(&mut client, member).is_none() {
        return Ok(false);
    }

    let (key, end) = (prefix.as_bytes(), prefix_end(prefix.as_bytes()));
    let others: &[(&[u8], &[u8])] = match prefix {
        "" => &[(b"\0", b"\0")],
        _ => &[(b"\0", key), (&end, b"\0")],
    };
    // A user who may not count the other keys cannot rule them out.
    Ok(others
        .iter()
        .all(|(key, end)| matches!(client.count(key, end), Ok((0, _)))))
}
