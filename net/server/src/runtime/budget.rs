//! The memory budget of the process: the bytes held on behalf of clients, across all reactors (event loop threads).
//!
//! The budget is a share of the memory limit, split into pools so that one kind of use cannot block another. Unread responses never
//! stop requests from arriving, and partly received requests never stop complete ones from being served.
//!
//! Charging a pool always succeeds, even above its limit. Code that is about to allocate checks its pool first, and waits or works
//! in smaller pieces while the pool is exhausted. Memory that cannot be used in smaller pieces needs a [`Reservation`].
//!
//! A request acquires resources in this order: `buffered`, then `serving` (or `bodies`), then `results`, then a response slot of its
//! connection. Two rules keep a slow client from stalling the others through that chain:
//!
//! - A request that waits for `results`, for a slot or for its client first leaves `serving`; see `Responder::park`.
//! - A request that waits while it holds `results` loses that memory if its client is too slow; see [`Reservation`]. A sort never
//!   waits while it holds any.

mod partly_sent;
mod reservation;

pub(crate) use partly_sent::PartlySent;
pub(crate) use reservation::{MemoryTimeout, Overdraft, Reservation, TooSlow, UNRESERVED_BYTES};

use bytes::Bytes;
use partly_sent::PartlySentCache;
use reeve_engine::mvcc::MAX_RESPONSE_BYTES;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A [`Charge`] is updated in steps of this many bytes, so small requests never write to a shared cache line.
const STEP_BYTES: usize = 16 * 1024;

/// The upper bound on the size of [`MemoryBudget::serving`]. Usage can reach twice the pool's size, and that must stay below a
/// reactor's limit on pending proposal bytes.
const MAX_SERVING_BYTES: usize = 48 << 20;

/// The lower bound on [`MemoryBudget::unsent_limit`].
const MIN_UNSENT_BYTES: usize = 64 << 10;

/// The memory that is assumed if the limit is unknown.
const ASSUMED_MEMORY: usize = 2 << 30;

static BUDGET: MemoryBudget = MemoryBudget::for_memory(ASSUMED_MEMORY);

/// The budget of this process.
pub(crate) fn budget() -> &'static MemoryBudget {
    if let Some(budget) = crate::runtime::simulation::budget() {
        return budget;
    }
    &BUDGET
}

/// The memory pools of the budget.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    /// Requests that are partly received, or complete and not yet started.
    pub(crate) buffered: Pool,
    /// Requests that are being served, at their decompressed size, plus reservations for partly received requests that have been
    /// allowed to complete.
    pub(crate) serving: Pool,
    /// Responses and watch events that are being built or wait for their clients. A shared buffer counts once.
    pub(crate) responses: Pool,
    /// The state of watchers, and what calls keep that may stay open for a long time.
    pub(crate) watchers: Pool,
    /// Reservations for results that are built in memory as a whole: the responses to writes, and the keys that are being sorted.
    pub(crate) results: Pool,
    /// Reservations for the bodies of HTTP requests, which are parsed only when they are complete.
    pub(crate) bodies: Pool,
    /// Responses on their way from the sequencer to the reactors. They are not among [`MemoryBudget::pools`], because `results`
    /// already contains their reservations.
    pub(crate) undelivered: Pool,
    partly_sent: PartlySentCache,
}

impl MemoryBudget {
    /// The budget of a process that may use `memory` bytes.
    pub(crate) const fn for_memory(memory: usize) -> Self {
        let serving = memory / 32;
        MemoryBudget {
            buffered: Pool::new(memory / 16),
            serving: Pool::new(if serving < MAX_SERVING_BYTES {
                serving
            } else {
                MAX_SERVING_BYTES
            }),
            responses: Pool::new(memory / 8),
            watchers: Pool::new(memory / 8 * 3),
            results: Pool::new(memory / 16),
            bodies: Pool::new(memory / 32),
            undelivered: Pool::new(usize::MAX),
            partly_sent: PartlySentCache::new(),
        }
    }

    /// Sizes the pools for a memory limit. A pool that shrinks below its charges is exhausted until they are released.
    pub(crate) fn resize(&self, memory: u64) {
        let wanted = MemoryBudget::for_memory(usize::try_from(memory).unwrap_or(usize::MAX));
        for ((_, pool), (_, wanted)) in self.pools().into_iter().zip(wanted.pools()) {
            pool.limit.store(wanted.limit(), Ordering::Relaxed);
        }
    }

    /// The maximum size of the key-values in a write's response. Unlike a range response, a write's response is built in memory all
    /// at once.
    pub(crate) fn write_response_limit(&self) -> u64 {
        MAX_RESPONSE_BYTES.min(self.responses.limit() as u64)
    }

    /// Caches an encoded key-value or event of which only a part fitted in a piece of a response. The cache is not a part of
    /// `responses`, because it is needed most while that pool is exhausted.
    pub(crate) fn keep_partly_sent(&'static self, buffer: Vec<u8>) -> PartlySent {
        self.partly_sent.keep(buffer, self.responses.limit() / 8)
    }

    /// The most unsent data that the kernel queues for one client. In a cgroup, socket buffers count against the memory limit.
    pub(crate) fn unsent_limit(&self) -> usize {
        (self.responses.limit() / 512).max(MIN_UNSENT_BYTES)
    }

    /// The maximum size of the sort keys of one range.
    pub(crate) fn sort_limit(&self) -> usize {
        self.results.limit().saturating_mul(4)
    }

    /// The upper bound on the total memory of write responses, assuming correct size estimates. The last reservation that
    /// a pool grants may exceed the pool's limit.
    pub(crate) fn write_responses_ceiling(&self) -> usize {
        self.results.limit() + self.write_response_limit() as usize
    }

    /// All pools, with their names in metrics.
    pub(crate) fn pools(&self) -> [(&'static str, &Pool); 6] {
        [
            ("buffered", &self.buffered),
            ("serving", &self.serving),
            ("responses", &self.responses),
            ("watchers", &self.watchers),
            ("results", &self.results),
            ("bodies", &self.bodies),
        ]
    }
}

/// One part of the budget, on a cache line of its own.
#[derive(Debug)]
#[repr(align(64))]
pub(crate) struct Pool {
    limit: AtomicUsize,
    used: AtomicUsize,
    /// The part of `used` that is in large charges; see [`Pool::is_large`].
    used_by_large: AtomicUsize,
    /// Each is held by the first of the tasks that wait for a small or a large reservation. The mutexes are fair, so each kind is
    /// served in order of arrival.
    small_queue: tokio::sync::Mutex<()>,
    large_queue: tokio::sync::Mutex<()>,
    /// Held by the one charge that was granted regardless of the limit.
    overdraft: tokio::sync::Mutex<()>,
}

impl Pool {
    pub(crate) const fn new(limit: usize) -> Self {
        Pool {
            limit: AtomicUsize::new(limit),
            used: AtomicUsize::new(0),
            used_by_large: AtomicUsize::new(0),
            small_queue: tokio::sync::Mutex::const_new(()),
            large_queue: tokio::sync::Mutex::const_new(()),
            overdraft: tokio::sync::Mutex::const_new(()),
        }
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.used() >= self.limit()
    }

    /// Whether a charge of `bytes` is large. A client can take minutes to read a large result, so small ones do not wait for it.
    fn is_large(&self, bytes: usize) -> bool {
        bytes > self.limit() / 8
    }

    /// Creates an empty charge against this pool.
    pub(crate) fn charge(&'static self) -> Charge {
        Charge {
            pool: self,
            bytes: 0,
            large_bytes: 0,
        }
    }

    /// Charges a buffer to this pool until its last slice is dropped. It is charged once, no matter how many clients share it.
    pub(crate) fn count(&'static self, buffer: Vec<u8>) -> Bytes {
        let bytes = buffer.capacity();
        self.count_as(buffer, bytes)
    }

    /// Like [`Pool::count`], for a buffer of any type that occupies `bytes` bytes.
    pub(crate) fn count_as(
        &'static self,
        buffer: impl AsRef<[u8]> + Send + 'static,
        bytes: usize,
    ) -> Bytes {
        let mut charge = self.charge();
        charge.set_exactly(bytes);
        Bytes::from_owner(ChargedBuffer {
            buffer,
            _charge: charge,
        })
    }
}

/// Bytes that count against a pool until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    pool: &'static Pool,
    bytes: usize,
    /// What the charge has added to `used_by_large`. The pool's limit may have changed since.
    large_bytes: usize,
}

impl Charge {
    /// Sets the charged amount to `bytes`, rounded down to a multiple of [`STEP_BYTES`].
    #[inline]
    pub(crate) fn set(&mut self, bytes: usize) {
        self.set_exactly(bytes / STEP_BYTES * STEP_BYTES);
    }

    /// The charged amount.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the charged amount to `bytes`.
    #[inline]
    pub(crate) fn set_exactly(&mut self, bytes: usize) {
        if bytes != self.bytes {
            // The addition wraps, so it subtracts when the amount shrinks.
            let difference = bytes.wrapping_sub(self.bytes);
            self.pool.used.fetch_add(difference, Ordering::Relaxed);
            self.record(bytes);
        }
    }

    /// Records an amount that the pool's `used` already contains.
    #[inline]
    fn record(&mut self, bytes: usize) {
        let large_bytes = if self.pool.is_large(bytes) { bytes } else { 0 };
        let difference = large_bytes.wrapping_sub(self.large_bytes);
        if difference != 0 {
            self.pool
                .used_by_large
                .fetch_add(difference, Ordering::Relaxed);
        }
        (self.bytes, self.large_bytes) = (bytes, large_bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set_exactly(0);
    }
}

struct ChargedBuffer<B> {
    buffer: B,
    _charge: Charge,
}

impl<B: AsRef<[u8]>> AsRef<[u8]> for ChargedBuffer<B> {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_buffer_counts_once_until_its_last_slice_is_dropped() {
        static POOL: Pool = Pool::new(1000);
        let whole = POOL.count(vec![0; 1000]);
        let (first, second) = (whole.slice(..1), whole.slice(1..));
        drop((whole, second));
        assert!(POOL.is_exhausted());
        assert_eq!(POOL.used(), 1000);
        drop(first);
        assert_eq!(POOL.used(), 0);
    }

    #[test]
    fn a_charge_that_outlasts_a_resize_leaves_nothing_behind() {
        static POOL: Pool = Pool::new(1000);
        for limit in [100_000, 1000] {
            let buffer = POOL.count(vec![0; 500]);
            POOL.limit.store(limit, Ordering::Relaxed);
            drop(buffer);
            assert_eq!(POOL.used_by_large.load(Ordering::Relaxed), 0);
        }
    }

    #[test]
    fn a_charge_grows_and_shrinks_in_steps() {
        static POOL: Pool = Pool::new(1 << 20);
        let mut charge = POOL.charge();
        for (bytes, steps) in [(100, 0), (3 * STEP_BYTES + 1, 3), (STEP_BYTES, 1)] {
            charge.set(bytes);
            assert_eq!(POOL.used(), steps * STEP_BYTES);
        }
        drop(charge);
        assert_eq!(POOL.used(), 0);
    }
}
