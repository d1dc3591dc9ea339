//! Finds and logs the watch streams whose clients do not keep up with their events, and the watchers that are canceled for it.

use super::{Hub, HubState, Stream};
use crate::metrics::{Gauge, adjust_gauge, record_overtaken_backup, record_overtaken_watcher};
use crate::protocols::grpc::ConnectionInfo;
use crate::replica::journal::system_time_ms;
use crate::runtime::client_load::truncated;
use crate::runtime::log::RepeatedLines;
use crate::services::watch::watcher::Watcher;
use bytes::Bytes;
use reeve_api::spacepb::OvertakenResponse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A stream is reported if it has not gained on the store for this long. A burst of events causes a shorter lag.
const PATIENCE: Duration = Duration::from_secs(3);

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a stream with lagging watchers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lag {
    /// It was this many revisions behind at that time.
    Observed(i64, Instant),
    /// It stays reported until it has caught up.
    Reported,
}

impl Lag {
    /// The next state of a stream that is `revisions` behind. `is_congested` means that it waits for its client, and not for the store or a limit.
    fn next(self, revisions: i64, is_congested: bool, now: Instant) -> Lag {
        match self {
            Lag::Observed(_, since) if now < since + PATIENCE => self,
            Lag::Observed(before, _) if revisions < before => Lag::Observed(revisions, now),
            Lag::Observed(..) if is_congested => Lag::Reported,
            Lag::Observed(..) | Lag::Reported => self,
        }
    }
}

/// The lagging streams of one hub.
#[derive(Default)]
pub(super) struct SlowClients {
    streams: BTreeMap<u64, Lag>,
    /// The reported streams that belong to a continuous backup.
    backups: BTreeSet<u64>,
    checked_at: Option<Instant>,
    /// By message and client address, because a client may have thousands of watchers.
    lines: RepeatedLines<(&'static str, String)>,
}

impl SlowClients {
    fn is_reported(&self, stream: u64) -> bool {
        self.streams.get(&stream) == Some(&Lag::Reported)
    }

    /// Forgets a stream that has closed, or that no longer lags.
    pub(super) fn forget(&mut self, number: u64, stream: &Stream, message: &'static str) {
        if self.streams.remove(&number) != Some(Lag::Reported) {
            return;
        }
        adjust_gauge(Gauge::LaggingWatchStreams, -1);
        if self.backups.remove(&number) {
            adjust_gauge(Gauge::LaggingBackupStreams, -1);
        }
        if let Some(client) = &stream.client
            && self.should_log(message, client).is_some()
        {
            crate::info!(message, "remote" => client.remote.to_string());
        }
    }

    fn should_log(&self, message: &'static str, client: &ConnectionInfo) -> Option<u64> {
        self.lines.should_log((message, client.remote.to_string()))
    }

    fn warn(&self, message: &'static str, stream: &Stream, watcher: &Watcher, current: i64) {
        let Some(client) = &stream.client else {
            return;
        };
        let Some(repeated) = self.should_log(message, client) else {
            return;
        };
        let key = truncated(watcher.group.watched.start());
        crate::warn!(
            message,
            "remote" => client.remote.to_string(),
            "user" => client.load.users().into_iter().next().unwrap_or_default(),
            "watch-id" => watcher.id,
            "key" => key.escape_ascii().to_string(),
            "revisions-behind" => current + 1 - watcher.next_revision,
            "repeated" => repeated,
        );
    }
}

impl HubState {
    /// Logs that the member cancels a watcher. One that asked for a compacted revision is an ordinary error of its client.
    pub(super) fn log_cancellation(&self, watcher: &Watcher, is_compacted: bool) {
        let has_fallen_behind =
            watcher.next_revision > watcher.start || self.slow_clients.is_reported(watcher.stream);
        let message = match (is_compacted, has_fallen_behind) {
            (true, false) => return,
            (true, true) => "canceled a lagging watcher: its next revision has been compacted",
            (false, _) => "canceled a watcher: its events cannot be read",
        };
        if let Some(stream) = self.streams.get(&watcher.stream) {
            (self.slow_clients).warn(message, stream, watcher, self.revision);
            if is_compacted && let Some(client) = &stream.client {
                record_overtaken(client, watcher);
            }
        }
    }
}

fn record_overtaken(client: &ConnectionInfo, watcher: &Watcher) {
    if client.load.is_backup.get() {
        return record_overtaken_backup(system_time_ms());
    }

    let common_name = client.load.origin().map(|origin| &origin.common_name);
    let watcher = OvertakenResponse {
        address: client.remote.to_string(),
        user: client.load.users().into_iter().next().unwrap_or_default(),
        common_name: common_name.cloned().unwrap_or_default(),
        key: Bytes::copy_from_slice(truncated(watcher.group.watched.start())),
    };
    record_overtaken_watcher(watcher, system_time_ms());
}

impl Hub {
    /// Records whose stream this is, for the log.
    pub(in super::super) fn set_client(&self, stream: u64, client: &Rc<ConnectionInfo>) {
        if let Some(stream) = self.state.borrow_mut().streams.get_mut(&stream) {
            stream.client = Some(Rc::clone(client));
        }
    }

    /// Updates the state of the lagging streams. The delivery task calls this regularly while any watcher lags.
    pub(in super::super) fn check_slow_clients(&self, now: Instant) {
        let state = &mut *self.state.borrow_mut();
        let slow = &mut state.slow_clients;
        // Without a lagging watcher, the task may sleep for ever after this call.
        let is_due = if state.lagging.is_empty() {
            !slow.streams.is_empty()
        } else {
            slow.checked_at.is_none_or(|at| now >= at + CHECK_INTERVAL)
        };
        if !is_due {
            return;
        }
        slow.checked_at = Some(now);

        for number in Vec::from_iter(slow.streams.keys().copied()) {
            if !state.lagging.has_stream(number)
                && let Some(stream) = state.streams.get(&number)
            {
                slow.forget(number, stream, "a watch stream no longer lags");
            }
        }

        // The hub's own revision skips the batches that concern none of its watchers, so it may be older.
        let current = self.current_revision().unwrap_or(state.revision);
        for (number, positions) in state.lagging.streams_from(0) {
            let stream = state.streams.get(number);
            let stream = stream.filter(|stream| stream.client.is_some());
            let oldest = (positions.first()).and_then(|(_, oldest)| state.watchers.get(oldest));
            let (Some(stream), Some(oldest)) = (stream, oldest) else {
                continue;
            };

            let revisions = current + 1 - oldest.next_revision;
            let lag = (slow.streams.entry(*number)).or_insert(Lag::Observed(revisions, now));
            let next = lag.next(revisions, stream.sink.reads_too_slowly(), now);
            let before = std::mem::replace(lag, next);
            if before != Lag::Reported && *lag == Lag::Reported {
                adjust_gauge(Gauge::LaggingWatchStreams, 1);
                let is_backup = |client: &Rc<ConnectionInfo>| client.load.is_backup.get();
                if stream.client.as_ref().is_some_and(is_backup) {
                    slow.backups.insert(*number);
                    adjust_gauge(Gauge::LaggingBackupStreams, 1);
                }
                let message = "a watcher lags: its client reads too slowly, or not at all";
                slow.warn(message, stream, oldest, current);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second in which a stream with this lag in each second is first reported.
    fn reported_at(lag_at: fn(i64) -> i64, is_congested: bool) -> Option<i64> {
        let start = Instant::now();
        let mut lag = Lag::Observed(lag_at(0), start);
        (0..100_i64).find(|second| {
            let now = start + Duration::from_secs(second.unsigned_abs());
            lag = lag.next(lag_at(*second), is_congested, now);
            lag == Lag::Reported
        })
    }

    #[test]
    fn a_client_that_does_not_gain_is_reported() {
        assert_eq!(reported_at(|_| 30, true), Some(3));
        assert_eq!(reported_at(|second| 30 + second, true), Some(3));
        assert_eq!(reported_at(|second| 90 - second.min(9), true), Some(12));
    }

    #[test]
    fn a_client_that_catches_up_or_waits_for_the_store_is_not_reported() {
        assert_eq!(reported_at(|second| 1000 - second, true), None);
        assert_eq!(reported_at(|second| 30 + second, false), None);
    }
}
