//! Reads past events from the cluster's uncompacted history.

use crate::client::Client;
use crate::commands::watch;
use crate::failure::Failure;
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use reeve_api::mvccpb::Event;
use reeve_client::Watch;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The interval between progress requests.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Whether [`replay`] is sure to see all events. A server that hides its version is assumed to be recent.
pub(super) async fn is_complete(client: &Client) -> bool {
    let call = client
        .inner()
        .call_decoded(maintenance_methods::STATUS, &pb::StatusRequest {});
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

/// Folds the events of a watch until it has caught up, and has reached at least `revision`. Starts again at the compact revision
/// if events have been compacted. Returns the result and the first revision that it covers.
pub(super) async fn replay<T: Default>(
    client: &Client,
    mut request: pb::WatchCreateRequest,
    revision: i64,
    observe: impl Fn(&mut T, &Event),
) -> Result<(T, i64), Failure> {
    'compacted: loop {
        let mut stream = Watch::new(client.inner(), request.clone());
        let (mut state, mut deadline) = (T::default(), Instant::now() + PROGRESS_INTERVAL);
        loop {
            // The server ignores progress requests while it still has past events to send.
            let Ok(update) = timeout_at(deadline, stream.next()).await else {
                stream.request_progress();
                deadline = Instant::now() + PROGRESS_INTERVAL;
                continue;
            };
            let update = update?;
            if update.compact_revision != 0 {
                request.start_revision = update.compact_revision;
                continue 'compacted;
            }
            if update.canceled {
                return Err(Failure::error(watch::reason(&update)));
            }
            let is_progress = update.events.is_empty();
            if is_progress && update.header.unwrap_or_default().revision >= revision {
                return Ok((state, request.start_revision));
            }
            for event in &update.events {
                observe(&mut state, event);
            }
        }
    }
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
