//! Reserves memory before it is allocated, and takes it back from clients that keep other requests waiting.

use super::{Charge, Pool};
use crate::runtime::reactor;
use futures_lite::future;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// A request that needs at most this many bytes never waits for a reservation.
pub(crate) const UNRESERVED_BYTES: usize = 16 * 1024;

/// How often the first waiting task checks whether memory has been freed.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// While other requests wait for the pool, a client with a reservation must transfer [`PROGRESS_BYTES`] within [`MAX_CHECKS`]
/// checks. Checks are counted instead of time, so that a pause of the server is not blamed on the client.
const PROGRESS_BYTES: usize = 1 << 20;
const MAX_CHECKS: u32 = 40;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A client has lost its reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the client transferred less than 1 MiB in 10s while the server was short of memory")]
pub(crate) struct TooSlow;

/// How long a request waits for a reservation. It is long enough for a dozen stalled clients ahead of it to lose theirs.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(120);

/// A request has waited for [`RESERVE_TIMEOUT`] without getting its reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the request waited 120s for memory that other requests were using")]
pub(crate) struct MemoryTimeout;

/// The right to exceed the limit of a pool. Keep it until the memory is freed.
pub(crate) type Overdraft = tokio::sync::MutexGuard<'static, ()>;

impl Pool {
    /// Waits until the pool is not exhausted, and charges `bytes` to it. A small reservation is also granted while the small charges
    /// alone fill less than half of the pool. So the limit is exceeded by at most half of it, plus one reservation of each kind.
    pub(crate) async fn reserve(&'static self, bytes: usize) -> Charge {
        let queue = if self.is_large(bytes) {
            &self.large_queue
        } else {
            &self.small_queue
        };
        let _first = queue.lock().await;
        loop {
            if let Some(charge) = self.charge_if(bytes, |used| self.admits(bytes, used)) {
                return charge;
            }
            reactor::sleep(POLL_INTERVAL).await;
        }
    }

    /// Like [`reserve`](Self::reserve), but one task at a time may exceed the limit instead of waiting. This is for tasks that
    /// hold memory of the pool while they wait, and could otherwise all wait for each other.
    pub(crate) async fn reserve_or_overdraw(
        &'static self,
        bytes: usize,
    ) -> (Charge, Option<Overdraft>) {
        let overdrawn = async {
            let overdraft = self.overdraft.lock().await;
            let mut charge = self.charge();
            charge.set_exactly(bytes);
            (charge, Some(overdraft))
        };
        future::or(async { (self.reserve(bytes).await, None) }, overdrawn).await
    }

    fn admits(&self, bytes: usize, used: usize) -> bool {
        if self.is_large(bytes) {
            return used < self.limit();
        }
        let used_by_small = used.saturating_sub(self.used_by_large.load(Ordering::Relaxed));
        // The other half is left to a waiting large reservation, which a stream of small ones would otherwise starve.
        used_by_small < self.limit() / 2
            || used < self.limit() && self.large_queue.try_lock().is_ok()
    }

    /// Like [`reserve`](Self::reserve), but gives up after [`RESERVE_TIMEOUT`].
    pub(crate) async fn reserve_in_time(
        &'static self,
        bytes: usize,
    ) -> Result<Charge, MemoryTimeout> {
        let timeout = async {
            reactor::sleep(RESERVE_TIMEOUT).await;
            Err(MemoryTimeout)
        };
        future::or(async { Ok(self.reserve(bytes).await) }, timeout).await
    }

    /// Charges `bytes` if the pool is then at most half full. This is for generous upper bounds, which must leave memory for others.
    pub(crate) fn reserve_spare(&'static self, bytes: usize) -> Option<Charge> {
        self.charge_if(bytes, |used| used.saturating_add(bytes) <= self.limit() / 2)
    }

    /// Charges `bytes` if that does not exhaust the pool, so it never delays a task that waits in [`reserve`](Self::reserve).
    pub(crate) fn try_reserve(&'static self, bytes: usize) -> Option<Charge> {
        self.charge_if(bytes, |used| used.saturating_add(bytes) < self.limit())
    }

    /// Charges `bytes` if a quarter of the pool then remains free for its main use.
    pub(crate) fn try_borrow(&'static self, bytes: usize) -> Option<Charge> {
        self.charge_if(bytes, |used| {
            used.saturating_add(bytes) <= self.limit() / 4 * 3
        })
    }

    fn charge_if(&'static self, bytes: usize, fits: impl Fn(usize) -> bool) -> Option<Charge> {
        let mut used = self.used();
        while fits(used) {
            let order = Ordering::Relaxed;
            match self.used.compare_exchange(used, used + bytes, order, order) {
                Ok(_) => {
                    let mut charge = self.charge();
                    charge.record(bytes);
                    return Some(charge);
                }
                Err(current) => used = current,
            }
        }
        None
    }

    fn has_waiters(&self) -> bool {
        self.small_queue.try_lock().is_err() || self.large_queue.try_lock().is_err()
    }
}

impl Charge {
    /// Sets the charge to `bytes`, unless it grows and a reservation of that size would have to wait for the other charges.
    pub(crate) fn try_resize(&mut self, bytes: usize) -> bool {
        let pool = self.pool;
        let others = pool.used().saturating_sub(self.bytes);
        let fits = bytes <= self.bytes.max(UNRESERVED_BYTES) || pool.admits(bytes, others);
        if fits {
            self.set_exactly(bytes);
        }
        fits
    }
}

/// Reserved memory that stays in use until a client has sent or read some data.
pub(crate) struct Reservation {
    charge: Charge,
    /// The pool that granted the reservation.
    pool: &'static Pool,
    /// The pool to which the charge can still move.
    parking: Option<&'static Pool>,
    next_check: Option<Pin<Box<dyn Future<Output = ()>>>>,
    /// The number of checks at which other requests were waiting. This and `transferred` are reset when the client makes enough
    /// progress.
    checks: u32,
    transferred: usize,
}

impl From<Charge> for Reservation {
    fn from(charge: Charge) -> Self {
        Reservation {
            pool: charge.pool,
            parking: None,
            charge,
            next_check: None,
            checks: 0,
            transferred: 0,
        }
    }
}

impl Reservation {
    /// Lets the charge move to the spare memory of `pool` when other requests wait for it.
    pub(crate) fn parking_in(mut self, pool: &'static Pool) -> Self {
        self.parking = Some(pool);
        self
    }

    /// Returns the memory above `bytes` to the pool.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        self.charge.set_exactly(bytes.min(self.charge.bytes));
    }

    /// Records that the client has sent or read `bytes` bytes.
    pub(crate) fn record_transfer(&mut self, bytes: usize) {
        self.transferred += bytes;
        if self.transferred >= PROGRESS_BYTES {
            (self.checks, self.transferred) = (0, 0);
        }
    }

    /// Ready once the reservation must be given up. Poll it while waiting for the client.
    pub(crate) fn poll_too_slow(&mut self, cx: &mut Context<'_>) -> Poll<TooSlow> {
        while self.checks < MAX_CHECKS {
            let sleep = || Box::pin(reactor::sleep(CHECK_INTERVAL)) as _;
            ready!(self.next_check.get_or_insert_with(sleep).as_mut().poll(cx));
            self.next_check = None;
            if self.pool.has_waiters() {
                self.checks += 1;
                let bytes = self.charge.bytes;
                if let Some(parked) = self.parking.and_then(|pool| pool.reserve_spare(bytes)) {
                    self.charge = parked;
                    self.parking = None;
                }
            }
        }
        Poll::Ready(TooSlow)
    }

    /// Awaits a future that depends on the client, unless the reservation must be given up first.
    pub(crate) async fn wait_for_client<T>(
        &mut self,
        client: impl Future<Output = T>,
    ) -> Result<T, TooSlow> {
        let too_slow = poll_fn(|cx| self.poll_too_slow(cx).map(Err));
        future::or(async { Ok(client.await) }, too_slow).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use std::rc::Rc;

    #[test]
    fn reservations_are_granted_in_order_while_the_pool_is_not_exhausted() {
        static POOL: Pool = Pool::new(100);
        reactor::run_here(async {
            let (first, second) = (POOL.reserve(99).await, POOL.reserve(500).await);
            assert!(!POOL.has_waiters());
            let granted = Rc::new(RefCell::new(Vec::new()));
            let tasks = [300, 20, 200].map(|bytes| {
                let granted = Rc::clone(&granted);
                reactor::spawn(async move {
                    let _charge = POOL.reserve(bytes).await;
                    granted.borrow_mut().push((bytes, POOL.used()));
                })
            });
            reactor::sleep(5 * POLL_INTERVAL).await;
            assert!(POOL.has_waiters() && granted.borrow().is_empty());
            drop(second);
            for task in tasks {
                task.await;
            }
            assert_eq!(*granted.borrow(), [(300, 399), (20, 119), (200, 299)]);
            drop(first);
            assert_eq!(POOL.used(), 0);
        });
    }

    #[test]
    fn small_and_large_reservations_do_not_starve_each_other() {
        static POOL: Pool = Pool::new(100);
        reactor::run_here(async {
            let slow = POOL.reserve(500).await;
            let mut large = Box::pin(POOL.reserve(80));
            assert!(future::poll_once(&mut large).await.is_none());
            let mut small = Vec::new();
            while let Some(charge) = future::poll_once(POOL.reserve(10)).await {
                small.push(charge);
            }
            assert_eq!(small.len(), 5);
            drop(slow);
            assert!(future::poll_once(POOL.reserve(10)).await.is_none());
            drop((large.await, small));
            assert_eq!(POOL.used_by_large.load(Ordering::Relaxed), 0);
        });
    }

    #[test]
    fn spare_reservations_fill_half_of_the_pool_at_most() {
        static POOL: Pool = Pool::new(100);
        let held = POOL.reserve_spare(30);
        assert!(held.is_some());
        assert!(POOL.reserve_spare(21).is_none() && POOL.reserve_spare(usize::MAX).is_none());
        assert!(POOL.reserve_spare(20).is_some());
    }
}
