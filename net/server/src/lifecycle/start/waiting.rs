//! Logs warnings while a starting member waits for its cluster.

use crate::replica::published::Published;
use crate::runtime::reactor;
use std::time::{Duration, Instant};

/// The delay before the first warning, and between later ones. A new cluster normally needs about a second.
const FIRST_WARNING_DELAY: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Periodically logs what this member is waiting for, until the future is dropped.
pub(super) async fn report(published: &Published) -> ! {
    let started_at = Instant::now();
    reactor::sleep(FIRST_WARNING_DELAY).await;
    loop {
        let missing = published.activity.unreachable();
        let missing: Vec<String> = missing.iter().map(|id| format!("{id:x}")).collect();
        let awaited = match published.leader() {
            0 => "a leader, which requires a majority of the voters to be connected",
            _ => "a response from the leader",
        };
        crate::warn!(
            "not ready to serve client requests yet",
            "waits-for" => awaited,
            "unreachable-members" => missing,
            "raft-term" => published.term(),
            "raft-index" => published.committed(),
            "since" => started_at.elapsed(),
        );
        reactor::sleep(WARNING_INTERVAL).await;
    }
}
