//! Reads past events with a watch, until it has reached a revision. An event at or after that revision proves this, and so does a
//! progress notification. Both are needed, because progress is requested only in a pause, which a busy range never has.

use super::watch;
use crate::client::Client;
use crate::failure::Failure;
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use reeve_api::mvccpb::Event;
use reeve_client::Watch;
use std::time::Duration;
use tokio::time::timeout;

/// The interval between progress requests.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// After this many silent intervals, a server has probably sent everything. etcd sends past events every 100 ms.
const SILENT_INTERVALS: u32 = 20;

/// The next step of a watch in the past.
pub(super) enum Replayed {
    Events(Vec<Event>),
    /// The history starts at this revision.
    Compacted(i64),
    CaughtUp,
    /// The watch has probably caught up, but this server cannot confirm that.
    Silent(Unconfirmed),
}

/// Why a server cannot confirm that a watch has caught up.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Unconfirmed {
    #[error("etcd's gRPC proxy cannot confirm that it has sent the whole history")]
    Proxy,
    #[error("etcd before 3.4.31 or 3.5.13 cannot confirm that it has sent the whole history")]
    OldRelease,
}

pub(super) struct PastEvents<'a> {
    client: &'a Client,
    watch: Watch<'a>,
    /// The revision that the watch must reach.
    revision: i64,
    /// The revision of the last event.
    event_revision: Option<i64>,
    /// The result of [`reports_progress_reliably`], once it was needed.
    is_reliable: Option<bool>,
}

impl<'a> PastEvents<'a> {
    pub(super) fn new(client: &'a Client, request: pb::WatchCreateRequest, revision: i64) -> Self {
        PastEvents {
            client,
            watch: Watch::new(client.inner(), request),
            revision,
            event_revision: None,
            is_reliable: None,
        }
    }

    pub(super) async fn next(&mut self) -> Result<Replayed, Failure> {
        if self.event_revision >= Some(self.revision) {
            return Ok(Replayed::CaughtUp);
        }

        let mut silent_intervals = 0;
        loop {
            let Ok(update) = timeout(PROGRESS_INTERVAL, self.watch.next()).await else {
                match self.request_progress().await {
                    Err(reason) if silent_intervals == SILENT_INTERVALS => {
                        return Ok(Replayed::Silent(reason));
                    }
                    Err(_) => silent_intervals += 1,
                    Ok(()) => silent_intervals = 0,
                }
                continue;
            };

            let update = update?;
            if update.compact_revision != 0 {
                return Ok(Replayed::Compacted(update.compact_revision));
            } else if update.canceled {
                return Err(Failure::interrupted(watch::reason(&update)));
            } else if let Some(last) = update.events.last() {
                self.event_revision = last.kv.as_ref().map(|kv| kv.mod_revision);
                return Ok(Replayed::Events(update.events));
            } else if update.header.unwrap_or_default().revision >= self.revision {
                return Ok(Replayed::CaughtUp);
            }
        }
    }

    /// The request must be repeated, because a server ignores it while it has past events to send.
    async fn request_progress(&mut self) -> Result<(), Unconfirmed> {
        match self.watch.supports_progress() {
            None => return Ok(()),
            Some(false) => return Err(Unconfirmed::Proxy),
            Some(true) => {}
        }

        if self.is_reliable.is_none() {
            self.is_reliable = Some(reports_progress_reliably(self.client).await);
        }
        if self.is_reliable == Some(false) {
            return Err(Unconfirmed::OldRelease);
        }
        self.watch.request_progress();
        Ok(())
    }
}

/// Whether a progress notification proves that all events were sent. A server that hides its version is assumed to be recent.
pub(super) async fn reports_progress_reliably(client: &Client) -> bool {
    let client = client.inner();
    let call = client.retry(async || client.call_decoded(maintenance_methods::STATUS, &()).await);
    let status: pb::StatusResponse = call.await.unwrap_or_default();
    !reports_progress_early(&status.version)
}

/// Whether this etcd release can respond to a progress request before it has sent all past events. kube-apiserver uses the same limits.
fn reports_progress_early(version: &str) -> bool {
    let numbers: Vec<u32> = version
        .split(['.', '-'])
        .map_while(|part| part.parse().ok())
        .collect();
    matches!(
        numbers[..],
        [3, ..4, ..] | [3, 4, ..31, ..] | [3, 5, ..13, ..]
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_etcd_releases_report_progress_early() {
        for version in ["3.3.27", "3.4.30", "3.5.0-rc.1", "3.5.12"] {
            assert!(reports_progress_early(version), "{version}");
        }
        for version in ["3.4.31", "3.5.13", "3.6.0", "3.7.5", ""] {
            assert!(!reports_progress_early(version), "{version}");
        }
    }
}
