//! Loads pages without blocking a reactor.
//!
//! A page that is not in memory costs a disk read, so reactors hand it to a loader thread and continue with other work. A page that
//! is already in the kernel's page cache only has to be mapped and verified, which is faster than the handoff, so reactors load a
//! few of those themselves.

use crate::runtime::thread_reply::ThreadReply;
use crossbeam::channel::{Receiver, Sender, TrySendError, bounded};
use reeve_engine::pages::{Corruption, PageFault, PageSpace};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The maximum number of queued load requests.
const QUEUE_CAPACITY: usize = 4096;

/// The maximum number of faults per request that a reactor resolves itself from the kernel's page cache.
const MAX_INLINE_FAULTS: usize = 8;

/// The limit on the total pages of those faults, if there are several. Each page takes a few microseconds.
const MAX_INLINE_PAGES: u32 = 64;

#[derive(Debug, Default)]
struct Loads {
    started: AtomicU64,
    completed: AtomicU64,
}

/// Counts as an outstanding load until it is dropped.
struct Outstanding(Arc<Loads>);

impl Outstanding {
    fn new(loads: &Arc<Loads>) -> Self {
        loads.started.fetch_add(1, Ordering::Relaxed);
        Outstanding(Arc::clone(loads))
    }
}

impl Drop for Outstanding {
    fn drop(&mut self) {
        self.0.completed.fetch_add(1, Ordering::Relaxed);
    }
}

struct Request {
    space: Arc<PageSpace>,
    faults: Vec<PageFault>,
    reply: Arc<ThreadReply<Result<(), PagerError>>>,
    _outstanding: Outstanding,
}

impl Request {
    /// Loads the pages. A panic is reported as an error, so that the requester does not wait forever.
    fn serve(&self) {
        let load = || self.space.load_pages(&self.faults);
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(load));
        self.reply.send(match outcome {
            Ok(outcome) => outcome.map_err(PagerError::from),
            Err(_) => Err(PagerError::Panicked),
        });
    }
}

/// Why pages could not be loaded.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum PagerError {
    /// A page is corrupt.
    #[error("{0}")]
    Corrupt(Arc<Corruption>),
    /// The queue is full.
    #[error("too many reads are waiting for the disk")]
    Busy,
    /// A loader thread panicked. The panic message is on stderr.
    #[error("a page loader thread panicked")]
    Panicked,
    /// The server is stopping.
    #[error("the server is stopping")]
    Stopped,
}

/// A handle to the loader threads. Each reactor has a clone.
#[derive(Clone, Debug)]
pub(crate) struct Pager {
    requests: Sender<Request>,
    space: Arc<PageSpace>,
    /// The first corruption that any thread has found on this member's disk.
    corruption: Arc<OnceLock<String>>,
    loads: Arc<Loads>,
}

impl From<Corruption> for PagerError {
    fn from(corruption: Corruption) -> Self {
        PagerError::Corrupt(Arc::new(corruption))
    }
}

impl Pager {
    /// Starts `threads` loader threads for `space`. They exit when the last clone of the pager is dropped.
    pub(crate) fn start(space: &Arc<PageSpace>, threads: usize) -> std::io::Result<Pager> {
        let (requests, queue) = bounded(QUEUE_CAPACITY);
        for _ in 0..threads {
            let queue = queue.clone();
            std::thread::Builder::new()
                .name("pages".to_owned())
                .spawn(crate::runtime::scope::awaited(move || serve(&queue)))?;
        }
        let space = Arc::clone(space);
        let corruption = Arc::default();
        Ok(Pager {
            requests,
            space,
            corruption,
            loads: Arc::default(),
        })
    }

    /// A pager that uses the same threads for another store.
    pub(crate) fn for_space(&self, space: &Arc<PageSpace>) -> Pager {
        Pager {
            requests: self.requests.clone(),
            space: Arc::clone(space),
            corruption: Arc::clone(&self.corruption),
            loads: Arc::clone(&self.loads),
        }
    }

    /// The number of completed loads, if another one is outstanding.
    pub(crate) fn progress(&self) -> Option<u64> {
        let completed = self.loads.completed.load(Ordering::Relaxed);
        (self.loads.started.load(Ordering::Relaxed) > completed).then_some(completed)
    }

    /// The corruption that a read has found, if any. The member must then stop.
    pub(crate) fn corruption(&self) -> Option<&str> {
        self.corruption.get().map(String::as_str)
    }

    /// Records that a read has found corruption.
    pub(crate) fn report_corruption(&self, what: &str) {
        self.corruption.get_or_init(|| what.to_owned());
    }

    /// Loads and verifies the pages.
    pub(crate) async fn load(&self, faults: Vec<PageFault>) -> Result<(), PagerError> {
        #[cfg(feature = "simulation")]
        if let Some(host) = crate::runtime::simulation::host() {
            let _outstanding = Outstanding::new(&self.loads);
            crate::runtime::reactor::sleep(host.thread_delay()).await;
            return Ok(self.space.load_pages(&faults)?);
        }
        if is_small(&faults) && self.space.load_cached_pages(&faults)? {
            return Ok(());
        }
        // A refused request must not count as completed.
        if self.requests.is_full() {
            return Err(PagerError::Busy);
        }
        let reply = Arc::new(ThreadReply::default());
        let request = Request {
            space: Arc::clone(&self.space),
            faults,
            reply: Arc::clone(&reply),
            _outstanding: Outstanding::new(&self.loads),
        };
        match self.requests.try_send(request) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => return Err(PagerError::Busy),
            Err(TrySendError::Disconnected(_)) => return Err(PagerError::Stopped),
        }
        reply.wait().await
    }
}

/// Whether loading these pages from the kernel's page cache is quick enough for a reactor.
fn is_small(faults: &[PageFault]) -> bool {
    let pages = || faults.iter().map(|fault| fault.count).sum::<u32>();
    faults.len() == 1 || faults.len() <= MAX_INLINE_FAULTS && pages() <= MAX_INLINE_PAGES
}

fn serve(queue: &Receiver<Request>) {
    while let Ok(request) = queue.recv() {
        request.serve();
    }
}
