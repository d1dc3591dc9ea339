//! One queue of page loads, with its threads and its share of the disk.

use super::PagerError;
use super::window::Window;
use crate::runtime::thread_reply::ThreadReply;
use crossbeam::channel::{Receiver, Sender, bounded};
use reeve_engine::pages::{Corruption, PageFault, PageSpace};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Loading needs a few pages of stack, and there may be many threads.
const STACK_BYTES: usize = 256 << 10;

/// The purpose of a load. Each has its own [`LaneQueue`], so none waits behind another.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum PagerLane {
    /// Reads of clients.
    Read,
    /// What writes, locks and elections read outside of applying. Permission checks and other metadata use it too, because
    /// writes depend on them.
    Write,
    /// The pages that applying waits for.
    Apply,
    /// The pages of entries that will be applied soon.
    Prefetch,
    /// The compaction sweep, defragmentation and outgoing snapshots.
    Background,
}

impl PagerLane {
    pub(super) const ALL: [PagerLane; 5] = [
        PagerLane::Read,
        PagerLane::Write,
        PagerLane::Apply,
        PagerLane::Prefetch,
        PagerLane::Background,
    ];

    /// The maximum number of queued loads.
    fn capacity(self) -> usize {
        match self {
            PagerLane::Read | PagerLane::Write => 4096,
            // The node waits for one load at a time, and prefetching is optional.
            PagerLane::Apply | PagerLane::Prefetch | PagerLane::Background => 256,
        }
    }
}

/// The state that a lane shares with its threads.
#[derive(Debug)]
struct Shared {
    lane: PagerLane,
    queue: Receiver<Request>,
    window: Window,
    started: AtomicU64,
    completed: AtomicU64,
}

struct Request {
    space: Arc<PageSpace>,
    faults: Vec<PageFault>,
    reply: Arc<ThreadReply<Result<u32, PagerError>>>,
}

/// The threads exit when this is dropped.
#[derive(Debug)]
pub(super) struct LaneQueue {
    requests: Sender<Request>,
    shared: Arc<Shared>,
    threads: AtomicU64,
}

impl LaneQueue {
    pub(super) fn new(lane: PagerLane) -> Self {
        let (requests, queue) = bounded(lane.capacity());
        let shared = Shared {
            lane,
            queue,
            window: Window::new(),
            started: AtomicU64::new(0),
            completed: AtomicU64::new(0),
        };
        LaneQueue {
            requests,
            shared: Arc::new(shared),
            threads: AtomicU64::new(0),
        }
    }

    pub(super) fn add_thread(&self) -> std::io::Result<()> {
        // A failure counts too, so that it is not repeated for every load.
        self.threads.fetch_add(1, Ordering::Relaxed);
        let shared = Arc::clone(&self.shared);
        std::thread::Builder::new()
            .name("pages".to_owned())
            .stack_size(STACK_BYTES)
            .spawn(crate::runtime::scope::awaited(move || shared.serve()))
            .map(drop)
    }

    pub(super) fn completed(&self) -> u64 {
        self.shared.completed.load(Ordering::Relaxed)
    }

    pub(super) fn outstanding(&self) -> u64 {
        let started = self.shared.started.load(Ordering::Relaxed);
        started.saturating_sub(self.completed())
    }

    /// Loads the pages on a thread. Returns how many had to be read from disk.
    pub(super) async fn load(
        &self,
        space: &Arc<PageSpace>,
        faults: Vec<PageFault>,
    ) -> Result<u32, PagerError> {
        let reply = Arc::new(ThreadReply::default());
        let request = Request {
            space: Arc::clone(space),
            faults,
            reply: Arc::clone(&reply),
        };
        self.requests
            .try_send(request)
            .map_err(|_| PagerError::Busy)?;
        self.shared.started.fetch_add(1, Ordering::Relaxed);

        // A thread waits for one load, so it takes as many threads as the window is large to fill it with point reads.
        let threads = self.threads.load(Ordering::Relaxed);
        if threads < self.outstanding()
            && threads < u64::from(self.shared.window.size())
            && let Err(error) = self.add_thread()
        {
            crate::warn!("failed to start another page loader thread", "error" => error.to_string());
        }

        reply.wait().await
    }

    /// Counts as an outstanding load for the time that a simulated thread takes.
    pub(super) async fn simulate_load(&self, delay: std::time::Duration) {
        struct Outstanding<'a>(&'a Shared);
        impl Drop for Outstanding<'_> {
            fn drop(&mut self) {
                self.0.completed.fetch_add(1, Ordering::Relaxed);
            }
        }

        self.shared.started.fetch_add(1, Ordering::Relaxed);
        let _outstanding = Outstanding(&self.shared);
        crate::runtime::reactor::sleep(delay).await;
    }
}

impl Shared {
    fn serve(&self) {
        while let Ok(request) = self.queue.recv() {
            // A panic is reported as an error, so that the requester does not wait forever.
            let load = std::panic::AssertUnwindSafe(|| self.load(&request));
            let outcome = match std::panic::catch_unwind(load) {
                Ok(outcome) => outcome.map_err(PagerError::from),
                Err(_) => Err(PagerError::Panicked),
            };
            self.completed.fetch_add(1, Ordering::Relaxed);
            request.reply.send(outcome);
        }
    }

    fn load(&self, Request { space, faults, .. }: &Request) -> Result<u32, Corruption> {
        let mut plan = match self.lane {
            PagerLane::Apply | PagerLane::Prefetch => space.plan_exact_reads(faults),
            PagerLane::Read | PagerLane::Write | PagerLane::Background => space.plan_reads(faults),
        };
        self.window.read(&mut plan);
        space.finish_load(faults)?;
        Ok(plan.missing_pages())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{MAX_INLINE_FAULTS, Pager};
    use super::*;
    use futures_lite::future::{block_on, poll_once};
    use reeve_engine::btree::{Store, StoreOptions};
    use reeve_engine::pages::{Generation, PageNumber};

    #[test]
    fn a_full_lane_holds_up_no_other() {
        let store = Store::in_memory(StoreOptions::default());
        let fault = PageFault {
            page: PageNumber(9),
            count: 1,
            checksum: 0,
            generation: Generation::NONE,
            write_out: 0,
            access: reeve_engine::pages::PageAccess::Lookup,
        };

        for stuck in PagerLane::ALL {
            let pager = Pager::start(store.space(), 0).unwrap();
            let load = |lane| pager.load_in(lane, vec![fault; MAX_INLINE_FAULTS + 1]);
            // The lane starts no thread, as if all of its threads waited for the disk.
            pager.lanes[stuck as usize]
                .threads
                .store(u64::MAX, Ordering::Relaxed);
            for _ in 0..stuck.capacity() {
                assert!(block_on(poll_once(load(stuck))).is_none());
            }

            for lane in PagerLane::ALL {
                assert_eq!(block_on(load(lane)).is_ok(), lane != stuck);
            }
            assert_eq!(pager.progress(), Some(PagerLane::ALL.len() as u64 - 1));
        }
    }
}
