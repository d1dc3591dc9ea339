//! A pool of memory, and the reservations that messages hold in it.
//!
//! A reservation waits for nothing but its own client and the cluster. While other requests wait for the pool, a client that does not
//! transfer its reserved message is disconnected, which is the only way to take the bytes back from the HTTP/2 library.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// How long a client may stall while other requests wait.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The rate, in bytes per second, that a connection must sustain while other requests wait.
const MIN_RATE: u64 = 1 << 20;

/// How often waiting requests look for stalled clients.
const SWEEP_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Semaphores count kibibytes, because one acquisition is limited to 32 bits.
pub(super) fn kibibytes(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX)
}

/// The state of one client connection that its reservations share.
#[derive(Debug, Default)]
pub(super) struct Holder {
    /// Notified when the connection must be closed.
    pub(super) evicted: Notify,
    reservations: AtomicUsize,
}

/// Memory that is granted in the order of the requests.
#[derive(Debug)]
pub(super) struct Pool {
    free: Arc<Semaphore>,
    kibibytes: u32,
    granted: Mutex<Granted>,
}

#[derive(Debug)]
struct Granted {
    reservations: Vec<Weak<Reservation>>,
    swept_at: Instant,
}

impl Pool {
    pub(super) fn new(bytes: usize) -> Self {
        let kibibytes = kibibytes(bytes);
        Pool {
            free: Arc::new(Semaphore::new(kibibytes as usize)),
            kibibytes,
            granted: Mutex::new(Granted {
                reservations: Vec::new(),
                swept_at: Instant::now(),
            }),
        }
    }

    /// A message that is larger than the pool takes all of it.
    fn permits(&self, bytes: usize) -> u32 {
        kibibytes(bytes).min(self.kibibytes)
    }

    pub(super) fn try_reserve(
        &self,
        bytes: usize,
        holder: &Arc<Holder>,
    ) -> Option<Arc<Reservation>> {
        let permit = Arc::clone(&self.free).try_acquire_many_owned(self.permits(bytes));
        Some(self.grant(permit.ok()?, bytes, holder))
    }

    /// Returns `None` if the memory is not free by `deadline`.
    pub(super) async fn reserve(
        &self,
        bytes: usize,
        holder: &Arc<Holder>,
        deadline: Instant,
    ) -> Option<Arc<Reservation>> {
        let permit = Arc::clone(&self.free).acquire_many_owned(self.permits(bytes));
        tokio::pin!(permit);
        loop {
            match timeout(SWEEP_INTERVAL, &mut permit).await {
                Ok(permit) => return Some(self.grant(permit.ok()?, bytes, holder)),
                Err(_) if Instant::now() >= deadline => return None,
                Err(_) => self.evict_stalled(),
            }
        }
    }

    fn grant(
        &self,
        permit: OwnedSemaphorePermit,
        bytes: usize,
        holder: &Arc<Holder>,
    ) -> Arc<Reservation> {
        holder.reservations.fetch_add(1, Relaxed);
        let reservation = Arc::new(Reservation {
            _permit: permit,
            bytes,
            holder: Arc::clone(holder),
            deadline: Mutex::default(),
        });
        let reservations = &mut lock(&self.granted).reservations;
        if reservations.len() == reservations.capacity() {
            reservations.retain(|known| known.strong_count() > 0);
            reservations.reserve(reservations.len());
        }
        reservations.push(Arc::downgrade(&reservation));
        reservation
    }

    fn evict_stalled(&self) {
        let (mut granted, now) = (lock(&self.granted), Instant::now());
        if now < granted.swept_at + SWEEP_INTERVAL {
            return;
        }
        granted.swept_at = now;
        for reservation in granted.reservations.iter().filter_map(Weak::upgrade) {
            if lock(&reservation.deadline).is_some_and(|deadline| deadline < now) {
                reservation.holder.evicted.notify_one();
            }
        }
    }
}

/// Memory for one message, released on drop.
#[derive(Debug)]
pub(super) struct Reservation {
    _permit: OwnedSemaphorePermit,
    pub(super) bytes: usize,
    holder: Arc<Holder>,
    /// When the client counts as stalled. `None` while the proxy is not waiting for the client.
    deadline: Mutex<Option<Instant>>,
}

impl Reservation {
    /// Records that the client has transferred this many bytes, and that the proxy is waiting for it to transfer more.
    pub(super) fn record_progress(&self, bytes: usize) {
        // The messages of a connection share its bandwidth.
        let weighted = (bytes as u64).saturating_mul(self.holder.reservations.load(Relaxed) as u64);
        let earned = Duration::from_micros(weighted.saturating_mul(1_000_000) / MIN_RATE);
        let (now, mut deadline) = (Instant::now(), lock(&self.deadline));
        let latest = now + STALL_TIMEOUT;
        let extended = deadline.map_or(latest, |deadline| deadline + earned.min(STALL_TIMEOUT));
        *deadline = Some(extended.min(latest));
    }

    /// Records that the proxy is waiting for the cluster instead of the client.
    pub(super) fn pause(&self) {
        *lock(&self.deadline) = None;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.holder.reservations.fetch_sub(1, Relaxed);
    }
}
