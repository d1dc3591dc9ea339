//! A background thread that verifies the checksums of the pages in memory, at a steady rate.
//!
//! `engine/src/pages/residency.rs` explains why this is needed and what it does not cover. If the thread finds corruption, the
//! member stops, as it does when a read finds corruption.

use super::Pager;
use reeve_engine::btree::{Reader, Scrub};
use reeve_engine::pages::PageSpace;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The number of pages verified per [`POLL_INTERVAL`], which amounts to 10 MB/s. A step takes about 0.1 ms if the pages are not in
/// a CPU cache, and can delay a put on the same core by that much.
const PAGES_PER_STEP: usize = 25;

/// The minimum duration of a pass over the store. With little data, the thread sleeps most of the time.
const MIN_PASS_DURATION: Duration = Duration::from_secs(10);

/// How often to check whether another process has written to the page file. Until the next check, a modified page may still be
/// served.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The minimum time for which a page's verification stays valid. After it expires, the page is verified again before use, even if
/// no write to the file was detected. The kernel may have reread the page from disk, and this member's own writes mask those of
/// other processes.
const MIN_EXPIRY: Duration = Duration::from_millis(250);

/// A verification is valid for [`MIN_EXPIRY`] or for 5 s per GB of resident pages, whichever is longer. Verification then uses
/// at most a few percent of a core under any read load.
const EXPIRY_NANOS_PER_BYTE: u64 = 5;

/// All of the scrubber's references to one store, kept together so that a replaced store is released.
struct ScrubTarget {
    scrub: Scrub,
    space: Arc<PageSpace>,
    pager: Pager,
}

impl ScrubTarget {
    fn new(reader: Reader, pager: Pager) -> Self {
        let space = Arc::clone(reader.space());
        ScrubTarget {
            scrub: Scrub::new(reader),
            space,
            pager,
        }
    }
}

struct Shared {
    target: Mutex<ScrubTarget>,
    has_ended: AtomicBool,
}

/// The scrubber thread. It stops when this is dropped.
pub(super) struct Scrubber {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Scrubber {
    /// Starts scrubbing the store of `reader`. Corruption is reported to `pager`.
    pub(super) fn start(reader: Reader, pager: Pager) -> std::io::Result<Self> {
        let shared = Arc::new(Shared {
            target: Mutex::new(ScrubTarget::new(reader, pager)),
            has_ended: AtomicBool::new(false),
        });
        #[cfg(feature = "simulation")]
        if crate::simulation::host().is_some() {
            let thread = None;
            return Ok(Scrubber { shared, thread });
        }
        let to_thread = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("scrub".to_owned())
            .spawn(move || run(&to_thread))?;
        Ok(Scrubber {
            shared,
            thread: Some(thread),
        })
    }

    /// Switches to another store.
    pub(super) fn switch_store(&self, reader: Reader, pager: Pager) {
        *lock(&self.shared) = ScrubTarget::new(reader, pager);
    }
}

impl Drop for Scrubber {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // If the thread panicked, the message is already on stderr.
            drop(thread.join());
        }
    }
}

fn lock(shared: &Shared) -> std::sync::MutexGuard<'_, ScrubTarget> {
    shared.target.lock().unwrap_or_else(PoisonError::into_inner)
}

fn time_to_expiry(space: &PageSpace) -> Duration {
    MIN_EXPIRY.max(Duration::from_nanos(
        space.resident_bytes() * EXPIRY_NANOS_PER_BYTE,
    ))
}

fn run(shared: &Shared) {
    let start = Instant::now();
    // Pages loaded at startup have just been verified.
    let first_expiry = start + time_to_expiry(&lock(shared).space);
    let (mut expiry, mut step, mut next_pass) = (first_expiry, start, start + MIN_PASS_DURATION);
    let mut next_poll = start;
    while !shared.has_ended.load(Ordering::Acquire) {
        let now = Instant::now();
        let wait = expiry.min(next_poll).saturating_duration_since(now);
        if !wait.is_zero() {
            std::thread::park_timeout(wait);
            continue;
        }
        let mut target = lock(shared);
        if now >= expiry {
            target.space.expire_verifications();
            expiry = now + time_to_expiry(&target.space);
        }
        if now < next_poll {
            continue;
        }
        target.space.detect_external_writes();
        next_poll = now + POLL_INTERVAL;
        if now < step {
            continue;
        }
        match target.scrub.step(PAGES_PER_STEP) {
            Ok(false) => {}
            Ok(true) => {
                step = now.max(next_pass);
                next_pass = step + MIN_PASS_DURATION;
            }
            Err(corruption) => {
                // The sequencer notices the report and stops the member.
                target.pager.report_corruption(&corruption.to_string());
                return;
            }
        }
    }
}
