//! Authorizes the watchers of a stream again when the rights of its user have changed.

use super::hub::Hub;
use crate::protocols::grpc::Status;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, yield_if_needed};
use crate::services::errors;
use crate::services::watch_guard::WatchGuard;
use futures_lite::future;
use reeve_engine::auth::Need;
use std::time::{Duration, Instant};

/// How long a stream waits for a lost permission to return. Tools such as Terraform change a permission by a revoke and a grant,
/// and clients take a refusal between the two as final.
const HOLD: Duration = Duration::from_secs(5);

/// Waits until a watcher of `stream` has lost its permission, and returns the error that ends the stream. Some clients ignore the
/// cancellation of a watcher, and would wait for ever.
pub(super) async fn until_revoked(hub: &Hub, stream: u64, guard: &WatchGuard) -> Status {
    loop {
        guard.until_in_doubt().await;
        let Some(version) = until_permitted(hub, stream, guard).await else {
            return errors::watch_access_revoked();
        };

        guard.accept(version);
        hub.resume_withheld(stream);
    }
}

/// Returns a version of the user's rights that permits all watchers, if there is one within [`HOLD`]. The stream stays in doubt
/// meanwhile, so it gets no events.
async fn until_permitted(hub: &Hub, stream: u64, guard: &WatchGuard) -> Option<u64> {
    let caller = &guard.stream.caller;
    let deadline = Instant::now() + HOLD;
    loop {
        let version = caller.user.version();
        if is_planted(Bug::WatchNotReauthorized) || permits_all(hub, stream, guard).await {
            return Some(version);
        }

        let remaining = deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() || !caller.is_valid_user() {
            return None;
        }

        // One more check follows the deadline, because the client may have canceled the watchers that lack a permission.
        let changed = async { _ = caller.user.changed_since(version).await };
        future::or(changed, reactor::sleep(remaining)).await;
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
