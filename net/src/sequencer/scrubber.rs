//! Looking for damage in the pages in memory, at a steady pace.
//!
//! Why this is needed, and what is left, stands at the head of `engine/src/pages/residency.rs`. What is found ends the member,
//! like damage that a read has met.

use super::Pager;
use reeve_engine::btree::{Reader, Scrub};
use reeve_engine::pages::PageSpace;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Pages compared in one step, which comes with each [`LOOK`]: 10 MB a second. It takes about a tenth of a millisecond where they are in
/// no processor's cache, and so long a put may wait that needs this core.
const PAGES: usize = 25;

/// A round takes at least so long: with little data the thread sleeps most of the time.
const ROUND: Duration = Duration::from_secs(10);

/// Time between two looks whether somebody else has written to the file. So long a page that was changed may be answered from.
const LOOK: Duration = Duration::from_millis(20);

/// Time after which every page is compared again before it is used, whether or not the file was written to: the kernel may have
/// read it anew, and while this member writes nobody can tell whether another does.
const EXPIRY: Duration = Duration::from_millis(250);

/// It is longer with more pages in memory, five seconds for each GB, so that comparisons take no more than a few hundredths of a
/// processor however much is read.
const EXPIRY_NANOS_PER_BYTE: u64 = 5;

/// All that is held of one store: one that was replaced is to be let go of.
struct Walk {
    scrub: Scrub,
    space: Arc<PageSpace>,
    pager: Pager,
}

impl Walk {
    fn new(reader: Reader, pager: Pager) -> Self {
        let space = Arc::clone(reader.space());
        Walk {
            scrub: Scrub::new(reader),
            space,
            pager,
        }
    }
}

struct Shared {
    walk: Mutex<Walk>,
    has_ended: AtomicBool,
}

/// A thread that looks for damage until this is dropped.
pub(super) struct Scrubber {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Scrubber {
    /// Starts to go round in what `reader` sees; damage is told to `pager`.
    pub(super) fn start(reader: Reader, pager: Pager) -> std::io::Result<Self> {
        let shared = Arc::new(Shared {
            walk: Mutex::new(Walk::new(reader, pager)),
            has_ended: AtomicBool::new(false),
        });
        let to_thread = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("scrub".to_owned())
            .spawn(move || go_round(&to_thread))?;
        Ok(Scrubber {
            shared,
            thread: Some(thread),
        })
    }

    /// Goes on in another store.
    pub(super) fn follow(&self, reader: Reader, pager: Pager) {
        *lock(&self.shared) = Walk::new(reader, pager);
    }
}

impl Drop for Scrubber {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            // If it has panicked, its message is on stderr.
            drop(thread.join());
        }
    }
}

fn lock(shared: &Shared) -> std::sync::MutexGuard<'_, Walk> {
    shared.walk.lock().unwrap_or_else(PoisonError::into_inner)
}

fn time_to_expiry(space: &PageSpace) -> Duration {
    EXPIRY.max(Duration::from_nanos(
        space.resident_bytes() * EXPIRY_NANOS_PER_BYTE,
    ))
}

fn go_round(shared: &Shared) {
    let start = Instant::now();
    // What a start has brought in was compared just now.
    let first_expiry = start + time_to_expiry(&lock(shared).space);
    let (mut expiry, mut step, mut next_round) = (first_expiry, start, start + ROUND);
    let mut look = start;
    while !shared.has_ended.load(Ordering::Acquire) {
        let now = Instant::now();
        let wait = expiry.min(look).saturating_duration_since(now);
        if !wait.is_zero() {
            std::thread::park_timeout(wait);
            continue;
        }
        let mut walk = lock(shared);
        if now >= expiry {
            walk.space.expire_checks();
            expiry = now + time_to_expiry(&walk.space);
        }
        if now < look {
            continue;
        }
        walk.space.look_for_writes();
        look = now + LOOK;
        if now < step {
            continue;
        }
        match walk.scrub.step(PAGES) {
            Ok(false) => {}
            Ok(true) => {
                step = now.max(next_round);
                next_round = step + ROUND;
            }
            Err(damage) => {
                // The sequencer ends the member with its next turn.
                walk.pager.note_damage(&damage.to_string());
                return;
            }
        }
    }
}
