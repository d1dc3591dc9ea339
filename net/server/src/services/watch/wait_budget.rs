//! Bounds the time for which watchers wait for the page loads of another watcher.

use crate::runtime::reactor;
use futures_lite::future;
use std::time::{Duration, Instant};

/// The delivery task serves all watchers of a reactor. It waits this long for a few quick loads, which cost less than a scan.
const DELIVERY_WAIT_BUDGET: Duration = Duration::from_millis(10);

/// The time that is left for page loads.
pub(super) struct WaitBudget(pub(super) Duration);

impl Default for WaitBudget {
    fn default() -> Self {
        WaitBudget(DELIVERY_WAIT_BUDGET)
    }
}

impl WaitBudget {
    /// Awaits `load`. Returns `None` if the time runs out first.
    pub(super) async fn wait_for<T>(&mut self, load: impl Future<Output = T>) -> Option<T> {
        let started_at = Instant::now();
        let timeout = async {
            reactor::sleep(self.0).await;
            None
        };
        let outcome = future::or(async { Some(load.await) }, timeout).await;
        self.0 = self.0.saturating_sub(started_at.elapsed());
        outcome
    }
}
