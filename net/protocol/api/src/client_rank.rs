//! The order of a list of connections, which the server and the tools that merge its lists share.

use crate::clientspb::{Connection, list_request::Order};
use std::time::Duration;

/// For ranking, a request counts as this many bytes.
pub const REQUEST_BYTES: u64 = 1024;

impl Connection {
    /// A connection with a higher rank comes first. `interval` is the time that its usage covers.
    #[must_use]
    pub fn rank(&self, order: Order, interval: Duration) -> [u64; 3] {
        let usage = self.usage.unwrap_or_default();
        let bytes = usage.requests as f64 * REQUEST_BYTES as f64
            + usage.received_bytes as f64
            + usage.sent_bytes as f64;
        let load = (bytes / interval.as_secs_f64()) as u64;

        let (lag, watchers) = (self.lag.unsigned_abs(), self.watcher_count);
        match order {
            // A client that has stopped reading has no traffic, but it holds memory.
            Order::Load => [load.saturating_add(self.unsent_bytes), lag, watchers],
            Order::Watchers => [watchers, lag, load],
            Order::Lag => [lag, self.unsent_bytes, load],
        }
    }
}
