//! Loads pages without blocking a reactor.
//!
//! A page that is not in memory costs a disk read, so reactors hand it to a loader thread and continue with other work. A page that
//! is already in the kernel's page cache only has to be mapped and verified, which is faster than the handoff, so reactors load a
//! few of those themselves.

mod lane;
#[cfg(test)]
mod pager_test;
mod window;

pub(crate) use lane::PagerLane;

use crate::metrics::{self, Count, DurationHistogram};
use lane::LaneQueue;
use reeve_engine::pages::{Corruption, PageFault, PageSpace};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// The maximum number of faults per request that a reactor resolves itself from the kernel's page cache.
const MAX_INLINE_FAULTS: usize = 8;

/// The limit on the total pages of those faults, if there are several. Each page takes a few microseconds.
const MAX_INLINE_PAGES: u32 = 64;

#[cfg(test)]
thread_local! {
    static USED_LANES: std::cell::RefCell<Vec<PagerLane>> = const { std::cell::RefCell::new(Vec::new()) };
    static IS_STALLED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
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
}

/// A handle to the loader threads. Each reactor has a clone.
#[derive(Clone, Debug)]
pub(crate) struct Pager {
    /// Indexed by [`PagerLane`].
    lanes: Arc<[LaneQueue; PagerLane::ALL.len()]>,
    space: Arc<PageSpace>,
    /// The first corruption that any thread has found on this member's disk.
    corruption: Arc<OnceLock<String>>,
}

impl From<Corruption> for PagerError {
    fn from(corruption: Corruption) -> Self {
        PagerError::Corrupt(Arc::new(corruption))
    }
}

impl Pager {
    /// Starts `threads` loader threads for each lane, which adds more as its load requires. They exit when the last clone of the
    /// pager is dropped.
    pub(crate) fn start(space: &Arc<PageSpace>, threads: usize) -> std::io::Result<Pager> {
        let lanes = PagerLane::ALL.map(LaneQueue::new);
        let has_threads = crate::runtime::simulation::host().is_none();
        for _ in 0..threads * usize::from(has_threads) {
            lanes.iter().try_for_each(LaneQueue::add_thread)?;
        }
        Ok(Pager {
            lanes: Arc::new(lanes),
            space: Arc::clone(space),
            corruption: Arc::default(),
        })
    }

    /// A pager that uses the same threads for another store.
    pub(crate) fn for_space(&self, space: &Arc<PageSpace>) -> Pager {
        Pager {
            space: Arc::clone(space),
            ..self.clone()
        }
    }

    /// The number of completed loads, if another one is outstanding.
    pub(crate) fn progress(&self) -> Option<u64> {
        let is_loading = self.lanes.iter().any(|lane| lane.outstanding() > 0);
        is_loading.then(|| self.lanes.iter().map(LaneQueue::completed).sum())
    }

    /// The corruption that a read has found, if any. The member must then stop.
    pub(crate) fn corruption(&self) -> Option<&str> {
        self.corruption.get().map(String::as_str)
    }

    /// Records that a read has found corruption.
    pub(crate) fn report_corruption(&self, what: &str) {
        self.corruption.get_or_init(|| what.to_owned());
    }

    /// The lanes of all loads that this thread has started since the last call.
    #[cfg(test)]
    pub(crate) fn take_used_lanes() -> Vec<PagerLane> {
        USED_LANES.take()
    }

    /// Makes the loads of this thread wait, as for a disk that stands still, or lets them continue.
    #[cfg(test)]
    pub(crate) fn stall_loads(is_stalled: bool) {
        IS_STALLED.set(is_stalled);
    }

    /// Loads and verifies pages, without waiting for the loads of other lanes.
    pub(crate) async fn load_in(
        &self,
        lane: PagerLane,
        faults: Vec<PageFault>,
    ) -> Result<(), PagerError> {
        #[cfg(test)]
        USED_LANES.with_borrow_mut(|lanes| lanes.push(lane));
        #[cfg(test)]
        while IS_STALLED.get() {
            crate::runtime::reactor::sleep(std::time::Duration::from_millis(1)).await;
        }

        let queue = &self.lanes[lane as usize];
        if let Some(host) = crate::runtime::simulation::host() {
            queue.simulate_load(host.thread_delay()).await;
            return Ok(self.space.load_pages(&faults)?);
        }
        if is_small(&faults) && self.space.load_cached_pages(&faults)? {
            return Ok(());
        }

        let queued_at = Instant::now();
        let missed_pages = queue.load(&self.space, faults).await?;
        if missed_pages > 0 {
            metrics::count(Count::PageMisses, missed_pages.into());
            match lane {
                PagerLane::Read | PagerLane::Write => {
                    metrics::record_page_wait(queued_at.elapsed())
                }
                PagerLane::Apply => {
                    metrics::observe(DurationHistogram::PageApplyWait, queued_at.elapsed())
                }
                PagerLane::Prefetch | PagerLane::Background => {}
            }
        }
        Ok(())
    }
}

/// Whether loading these pages from the kernel's page cache is quick enough for a reactor.
fn is_small(faults: &[PageFault]) -> bool {
    let pages = || faults.iter().map(|fault| fault.count).sum::<u32>();
    faults.len() == 1 || faults.len() <= MAX_INLINE_FAULTS && pages() <= MAX_INLINE_PAGES
}
