//! Authorizes the watchers of a stream again when the rights of its user have changed.

use super::hub::Hub;
use crate::protocols::grpc::Status;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::yield_if_needed;
use crate::services::errors;
use crate::services::watch_guard::WatchGuard;
use reeve_engine::auth::Need;

/// Waits until a watcher of `stream` has lost its permission, and returns the error that ends the stream. Some clients ignore the
/// cancellation of a watcher, and would wait for ever.
pub(super) async fn until_revoked(hub: &Hub, stream: u64, guard: &WatchGuard) -> Status {
    loop {
        let version = guard.until_in_doubt().await;
        if !is_planted(Bug::WatchNotReauthorized) && !permits_all(hub, stream, guard).await {
            return errors::watch_access_revoked();
        }
        guard.accept(version);
        hub.resume(stream);
    }
}

async fn permits_all(hub: &Hub, stream: u64, guard: &WatchGuard) -> bool {
    let mut next = Some(i64::MIN);
    while let Some(first) = next {
        let (groups, rest) = hub.groups_of(stream, first);
        let keys = groups.iter().map(|group| group.watched.interval());
        let needs: Vec<Need<'_>> = keys.map(Need::Read).collect();
        if guard.stream.require(&needs).await.is_err() {
            return false;
        }
        next = rest;
        yield_if_needed().await;
    }
    true
}
