//! Loads the pages that the node waits for, and keeps the pager, the scrubber and the reactors on the node's current store.

use crate::metrics::TimedDisk;
use crate::replica::pager::{Pager, PagerError, PagerLane};
use crate::replica::scrubber::Scrubber;
use crate::replica::store_reader::{StoreReader, StoreReplacements};
use crate::runtime::reactor;
use reeve_engine::pages::{Corruption, PageFault};
use reeve_node::{Node, NodeError, Turn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

type LoadResult = Result<(), PagerError>;
type Load = Pin<Box<dyn Future<Output = LoadResult>>>;

pub(super) struct Pages {
    pub(super) pager: Pager,
    replacements: Arc<StoreReplacements>,
    scrubber: Scrubber,
    /// Loads the pages that committed entries need.
    apply_load: Option<Load>,
    /// Loads the pages that background work or an outgoing snapshot needs.
    background_load: Option<Load>,
    /// A load has failed, so the node must request its pages again on the next tick.
    needs_retry: bool,
    /// Set if a page that the node needs is corrupt. The node cannot continue without it, so the next turn fails.
    corruption: Option<Arc<Corruption>>,
}

impl Pages {
    pub(super) fn new(
        pager: Pager,
        replacements: Arc<StoreReplacements>,
        scrubber: Scrubber,
    ) -> Self {
        Pages {
            pager,
            replacements,
            scrubber,
            apply_load: None,
            background_load: None,
            needs_retry: false,
            corruption: None,
        }
    }

    /// Fails if a load, a read or the scrubber has found corruption.
    pub(super) fn check_corruption(&mut self) -> Result<(), NodeError> {
        if let Some(corruption) = self.corruption.take() {
            return Err(NodeError::Damage(Corruption::clone(&corruption)));
        }
        if let Some(corruption) = self.pager.corruption() {
            return Err(NodeError::BadRecord(corruption.to_owned()));
        }
        Ok(())
    }

    /// Starts loading the pages that the node needs.
    pub(super) fn start_loads(&mut self, turn: &mut Turn) {
        let load = |lane, faults: &mut Vec<PageFault>| {
            let pager = self.pager.clone();
            let faults = std::mem::take(faults);
            async move { pager.load_in(lane, faults).await }
        };
        if !turn.faults.is_empty() {
            self.apply_load = Some(Box::pin(load(PagerLane::Apply, &mut turn.faults)));
        }
        if !turn.early_faults.is_empty() {
            // Errors are reported when the pages are actually needed.
            reactor::spawn(load(PagerLane::Prefetch, &mut turn.early_faults)).detach();
        }
        if !turn.background_faults.is_empty() {
            let faults = &mut turn.background_faults;
            self.background_load = Some(Box::pin(load(PagerLane::Background, faults)));
        }
    }

    /// Advances the loads that the node waits for. Returns whether one has ended.
    pub(super) fn poll(&mut self, node: &mut Node<TimedDisk>, context: &mut Context<'_>) -> bool {
        let mut has_ended = false;
        if let Some(outcome) = poll_load(&mut self.apply_load, context) {
            match outcome {
                Ok(()) => node.pages_arrived(),
                Err(PagerError::Corrupt(corruption)) => self.corruption = Some(corruption),
                Err(error) => {
                    crate::warn!("failed to load pages", "error" => error.to_string());
                    self.needs_retry = true;
                }
            }
            has_ended = true;
        }

        if let Some(outcome) = poll_load(&mut self.background_load, context) {
            match outcome {
                Ok(()) => node.background_pages_arrived(),
                Err(PagerError::Corrupt(corruption)) => self.corruption = Some(corruption),
                Err(_) => self.needs_retry = true,
            }
            has_ended = true;
        }
        has_ended
    }

    /// Resumes the node after a failed load, so that it requests the missing pages again. Call this on every tick.
    pub(super) fn retry_failed_loads(&mut self, node: &mut Node<TimedDisk>) {
        if std::mem::take(&mut self.needs_retry) {
            node.pages_arrived();
            node.background_pages_arrived();
        }
    }

    pub(super) fn cancel_loads(&mut self) {
        self.apply_load = None;
        self.background_load = None;
    }

    /// Switches to the store of a newly installed snapshot, and offers each of the `reactors` a reader for it.
    pub(super) fn switch_store(&mut self, node: &Node<TimedDisk>, reactors: usize) {
        self.pager = self.pager.for_space(node.reader().space());
        if let Some(host) = crate::runtime::simulation::host() {
            host.store_opened(node.reader());
        }
        self.scrubber
            .switch_store(node.reader(), self.pager.clone());

        let readers = (0..reactors).map(|_| StoreReader::new(node.reader(), self.pager.clone()));
        self.replacements.replace(readers.collect());
    }
}

/// Removes a load that has ended, and returns its outcome.
fn poll_load(load: &mut Option<Load>, context: &mut Context<'_>) -> Option<LoadResult> {
    let Poll::Ready(outcome) = load.as_mut()?.as_mut().poll(context) else {
        return None;
    };
    *load = None;
    Some(outcome)
}
