//! A background thread that verifies the checksums of the pages in memory, at a steady rate.
//!
//! `engine/src/pages/residency.rs` explains why this is needed and what it does not cover. If the thread finds corruption, the
//! member stops, as it does when a read finds corruption.

mod write_watch;

use crate::replica::pager::Pager;
use reeve_engine::btree::{Reader, Scrub};
use reeve_engine::pages::{Corruption, PageSpace};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use write_watch::WriteWatch;

/// The number of pages verified per [`POLL_INTERVAL`], which amounts to 10 MB/s. A step takes about 0.1 ms if the pages are not in
/// a CPU cache, and can delay a put on the same core by that much.
const PAGES_PER_STEP: usize = 25;

/// The time from the start of one pass over the store to the next: 4 s per MB of resident pages, within these bounds, unless the
/// pass itself takes longer. With little data, the thread sleeps most of the time.
const PASS_MICROS_PER_BYTE: u64 = 4;
const MIN_PASS_DURATION: Duration = Duration::from_secs(10);
const MAX_PASS_DURATION: Duration = Duration::from_secs(60);

/// How often to check whether another process has written to the page file, while any page counts as verified. Until the next
/// check, a modified page may still be served.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The interval of that check while inotify reports no write, and the time for which a report restores [`POLL_INTERVAL`].
const QUIET_POLL_INTERVAL: Duration = Duration::from_millis(250);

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
    /// The thread has asked to be unparked when a page of this store is verified.
    is_registered: bool,
}

impl ScrubTarget {
    fn new(reader: Reader, pager: Pager) -> Self {
        let space = Arc::clone(reader.space());
        ScrubTarget {
            scrub: Scrub::new(reader),
            space,
            pager,
            is_registered: false,
        }
    }
}

struct Shared {
    target: Mutex<ScrubTarget>,
    has_ended: AtomicBool,
    /// Whether inotify watches the page file, and whether it has reported a write that the thread has not seen yet.
    is_watched: AtomicBool,
    was_written: AtomicBool,
}

/// The scrubber thread. It stops when this is dropped.
pub(crate) struct Scrubber {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    page_file: PathBuf,
    /// `None` if inotify is unavailable, for example at its limit of instances.
    watch: Option<WriteWatch>,
}

impl Scrubber {
    /// Starts scrubbing the store of `reader`. Corruption is reported to `pager`.
    pub(crate) fn start(reader: Reader, pager: Pager, page_file: PathBuf) -> std::io::Result<Self> {
        let shared = Arc::new(Shared {
            target: Mutex::new(ScrubTarget::new(reader, pager)),
            has_ended: AtomicBool::new(false),
            is_watched: AtomicBool::new(false),
            was_written: AtomicBool::new(false),
        });
        if crate::runtime::simulation::host().is_some() {
            return Ok(Scrubber {
                shared,
                thread: None,
                page_file,
                watch: None,
            });
        }
        let to_thread = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("scrub".to_owned())
            .spawn(crate::runtime::scope::inherit(move || run(&to_thread)))?;

        let to_watch = Arc::clone(&shared);
        let to_wake = thread.thread().clone();
        // The interval is shorter than a report lasts, so the thread polls without a break while writes continue.
        let watch = WriteWatch::start(QUIET_POLL_INTERVAL - POLL_INTERVAL, move || {
            to_watch.was_written.store(true, Ordering::Release);
            to_wake.unpark();
        });

        let scrubber = Scrubber {
            shared,
            thread: Some(thread),
            page_file,
            watch: watch.ok(),
        };
        scrubber.watch_page_file();
        Ok(scrubber)
    }

    fn watch_page_file(&self) {
        let is_watched = self
            .watch
            .as_ref()
            .is_some_and(|watch| watch.add(&self.page_file).is_ok());
        self.shared.is_watched.store(is_watched, Ordering::Release);
    }

    /// Switches to another store.
    pub(crate) fn switch_store(&self, reader: Reader, pager: Pager) {
        *lock(&self.shared) = ScrubTarget::new(reader, pager);
        self.watch_page_file();
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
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

fn pass_duration(space: &PageSpace) -> Duration {
    Duration::from_micros(space.resident_bytes() * PASS_MICROS_PER_BYTE)
        .clamp(MIN_PASS_DURATION, MAX_PASS_DURATION)
}

/// When the thread's tasks are due.
struct Schedule {
    /// The next expiry of verifications; `None` while no page is verified.
    expiry: Option<Instant>,
    /// The next check for external writes, and the next step of a running pass.
    poll: Instant,
    /// Until this time, the file may be written without another report.
    written_until: Instant,
    pass_start: Instant,
    is_scrubbing: bool,
}

impl Schedule {
    /// Runs the tasks that are due, and returns when to call this again.
    fn run_due(&mut self, target: &mut ScrubTarget, now: Instant) -> Result<Instant, Corruption> {
        let space = &*target.space;
        if self.expiry.is_some_and(|expiry| now >= expiry) {
            space.expire_verifications();
            self.expiry = None;
        }
        let next_pass = self.pass_start + pass_duration(space);
        if !self.is_scrubbing && now >= next_pass {
            (self.pass_start, self.is_scrubbing) = (now, true);
        }
        // A pass verifies no page for readers, but what it learns about the page cache must expire too.
        if self.expiry.is_none() && (self.is_scrubbing || space.has_verified_pages()) {
            self.expiry = Some(now + time_to_expiry(space));
        }
        // Without verified pages, every read verifies what it uses, so an external write needs no response.
        let Some(expiry) = self.expiry else {
            return Ok(next_pass);
        };
        if now >= self.poll {
            self.poll = now + POLL_INTERVAL;
            space.detect_external_writes();
            self.is_scrubbing = self.is_scrubbing && !target.scrub.step(PAGES_PER_STEP)?;
        }

        let is_quiet = !self.is_scrubbing && now >= self.written_until;
        Ok(expiry.min(if is_quiet {
            now + QUIET_POLL_INTERVAL
        } else {
            self.poll
        }))
    }
}

fn run(shared: &Shared) {
    let start = Instant::now();
    let mut schedule = Schedule {
        expiry: None,
        poll: start,
        written_until: start,
        pass_start: start,
        is_scrubbing: true,
    };
    while !shared.has_ended.load(Ordering::Acquire) {
        let mut target = lock(shared);
        if !std::mem::replace(&mut target.is_registered, true) {
            target.space.unpark_on_verification(std::thread::current());
            // From now on, no verification goes unnoticed.
            schedule.expiry = Some(Instant::now() + time_to_expiry(&target.space));
        }
        if shared.was_written.swap(false, Ordering::AcqRel)
            || !shared.is_watched.load(Ordering::Acquire)
        {
            schedule.written_until = Instant::now() + QUIET_POLL_INTERVAL;
        }
        let next = match schedule.run_due(&mut target, Instant::now()) {
            Ok(next) => next,
            // The sequencer notices the report and stops the member.
            Err(corruption) => return target.pager.report_corruption(&corruption.to_string()),
        };
        drop(target);
        std::thread::park_timeout(next.saturating_duration_since(Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::btree::{Store, StoreOptions};

    /// The wakeups in one second with verified pages, if the file may be written for the first part of it.
    fn wakeups(written_for: Duration) -> u32 {
        let store = Store::in_memory(StoreOptions::default());
        let mut target = ScrubTarget::new(store.reader(), Pager::start(store.space(), 0).unwrap());
        let mut now = Instant::now();
        let end = now + Duration::from_secs(1);
        let mut schedule = Schedule {
            expiry: Some(end),
            poll: now,
            written_until: now + written_for,
            pass_start: now,
            is_scrubbing: false,
        };

        let mut wakeups = 0;
        while now < end {
            now = schedule.run_due(&mut target, now).unwrap();
            wakeups += 1;
        }
        wakeups
    }

    #[test]
    fn the_thread_polls_often_only_while_the_file_is_written() {
        assert_eq!(wakeups(Duration::ZERO), 4);
        assert_eq!(wakeups(Duration::from_secs(1)), 50);
    }
}
