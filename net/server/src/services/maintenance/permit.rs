//! Limits concurrent hashes and snapshots across all reactors. Each of them pins a version of the store, which keeps superseded
//! pages from being reused until it finishes.

use crate::protocols::grpc::Status;
use crate::replica::published::Published;
use crate::runtime::reactor;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// How often to check for a free permit.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Selects the counter of running hashes or that of running snapshots.
pub(super) type Counter = fn(&Published) -> &AtomicU32;

/// Permission to run one long read. Dropping it releases the permit.
pub(super) struct Permit {
    published: Arc<Published>,
    counter: Counter,
}

impl Permit {
    /// Waits until fewer than `limit` reads are running. Fails if the client disconnects or the member stops.
    pub(super) async fn take(
        published: &Arc<Published>,
        counter: Counter,
        limit: u32,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Self, Status> {
        let one_more = |taken| (taken < limit).then_some(taken + 1);
        while counter(published)
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, one_more)
            .is_err()
        {
            published.check_serving()?;
            if is_cancelled() {
                return Err(Status::canceled());
            }
            reactor::sleep(POLL_INTERVAL).await;
        }
        Ok(Permit {
            published: Arc::clone(published),
            counter,
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        (self.counter)(&self.published).fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::poll_once;

    #[test]
    fn callers_beyond_the_limit_wait() {
        reactor::run_here(async {
            let published = Arc::new(Published::new(0));
            let take = |is_cancelled: bool| {
                Permit::take(
                    &published,
                    |published| &published.hashes,
                    2,
                    move || is_cancelled,
                )
            };
            let first = take(false).await.unwrap();
            let _second = take(false).await.unwrap();
            let mut third = std::pin::pin!(take(false));
            assert!(poll_once(&mut third).await.is_none());
            // A cancelled waiter takes no permit.
            assert!(take(true).await.is_err());
            // Dropping a permit lets the next waiter proceed.
            drop(first);
            let _third = third.await.unwrap();
            assert_eq!(published.hashes.load(Ordering::Acquire), 2);
            published.stop();
            assert!(take(false).await.is_err());
        });
    }
}
