//! Reading past events from the store for watchers that lag.

use super::deliveries::{Deliveries, LOW_MEMORY_BYTES};
use super::hub::{CatchUp, Hub, ScanResult, ScanWatcher, Scratch};
use super::previous::read_previous;
use crate::replica::sequencer::Failure;
use crate::runtime::budget::budget;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::yield_if_needed;
use crate::services::pinned_read::PinnedRead;
use reeve_engine::btree::ReadView;
use reeve_engine::command::{Interval, Refusal};
use reeve_engine::mvcc::{Budget, Event, Observer, Revision, State, Step, WatchScan};
use reeve_engine::pages::PageAccessError;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The most revisions with events in one response, as in etcd.
const MAX_REVISIONS_PER_RESPONSE: usize = 1000;

/// The number of changes that are scanned per slice (one bounded step, after which the scan may yield).
const CHANGES_PER_SLICE: u32 = 256;

/// A slice also ends after this many bytes of events. Each watcher of an event counts as [`DELIVERY_COST`] more bytes.
const SLICE_BYTES: usize = 256 * 1024;
const DELIVERY_COST: usize = 64;

/// Once this many bytes of events are gathered, the scan stops at the end of the current revision and delivers them.
const BYTES_PER_SCAN: usize = 1 << 20;

/// A scan costs about as much for each watcher as for an event of this size. So more watchers share a longer scan, or the total
/// cost would be the product of watchers and events.
const BYTES_PER_WATCHER: usize = 1024;

/// A longer scan delivers live events at this interval. That advances the hub, so only a shorter scan lets its watchers become live
/// under continuous writes.
const LIVE_INTERVAL: Duration = Duration::from_millis(20);

/// The cancel reason for a watch whose history is corrupt. It is etcd's text for a corrupt store.
const CORRUPT: &str = "etcdserver: corrupt cluster";

/// Runs one bounded scan for the lagging watchers whose streams have capacity. Returns false if there are none.
pub(super) async fn catch_up(hub: &Hub, scratch: &mut Scratch) -> bool {
    let Some(catch_up) = hub.plan_catch_up() else {
        return false;
    };

    let read = Rc::new(PinnedRead::new(hub.handle()));
    let mut scan = WatchScan::new(Interval::From(&[]), catch_up.from, catch_up.to, usize::MAX);
    let mut deliveries = hub.deliveries();
    let mut compacted = None;
    let mut delivered_at = Instant::now();
    let next = loop {
        if delivered_at.elapsed() >= LIVE_INTERVAL {
            hub.deliver_live(scratch).await;
            delivered_at = Instant::now();
        }

        let mut lacks_previous = None;
        let step = read.view(|view| {
            let state = State::load(view)?;
            compacted.get_or_insert(state.compacted);
            let mut gatherer = Gatherer {
                catch_up: &catch_up,
                deliveries: &mut deliveries,
                view,
                state,
                lacks_previous: &mut lacks_previous,
                matched: Vec::new(),
                previous: Vec::new(),
                cost: 0,
            };
            scan.step_for(view, &mut Budget::new(CHANGES_PER_SLICE), &mut gatherer)
        });

        // After loading missing pages, the scan resumes at the event that needed them. It must not restart, because in a large
        // store the pages of all events may never be in memory at the same time.
        let resolved = match (step, lacks_previous) {
            (Ok(Step::Done(summary)), _) => break summary.next,
            (Ok(Step::Yield), _) => Ok(()),
            (Ok(Step::Refused(Refusal::Compacted { compacted })), _) => {
                hub.end_compacted(&catch_up, compacted);
                return true;
            }
            (Ok(Step::Refused(_)), _) => return false,
            (Err(stop), None) => read.store().resolve(stop).await,
            (Err(stop), Some(revision)) => {
                let wanted = |key: &[u8]| catch_up.index.is_watched(key);
                (scratch.prefetcher)
                    .resolve(read.store(), stop, revision, &wanted)
                    .await
            }
        };
        match resolved {
            Ok(()) => yield_if_needed().await,
            Err(Failure::Corrupt(page)) => {
                crate::error!("past events cannot be read", "error" => page.to_string());
                hub.end_unreadable(&catch_up, CORRUPT);
                return true;
            }
            Err(_) => return false,
        }
    };

    let scanned = ScanResult {
        deliveries,
        next,
        read,
        compacted: compacted.unwrap_or_default(),
    };
    hub.finish_scan(&catch_up, scanned).await;
    true
}

/// Gathers the events of one slice of a scan.
struct Gatherer<'a, 'v> {
    catch_up: &'a CatchUp,
    deliveries: &'a mut Deliveries,
    view: &'a ReadView<'v>,
    state: State,
    /// Set to the revision of an event whose previous value is not in memory.
    lacks_previous: &'a mut Option<Revision>,
    matched: Vec<&'a ScanWatcher>,
    previous: Vec<u8>,
    cost: usize,
}

impl Observer for Gatherer<'_, '_> {
    fn wants(&mut self, key: &[u8]) -> bool {
        self.catch_up.index.is_watched(key)
    }

    fn take(&mut self, event: &Event<'_>) -> Result<ControlFlow<()>, PageAccessError> {
        let catch_up = self.catch_up;
        self.matched.clear();
        catch_up.index.find(event.key, |place| {
            let member = &catch_up.members[place];
            self.cost += DELIVERY_COST;
            let is_new = event.revision.main >= member.next_revision
                || is_planted(Bug::CatchUpRepeatsEvents);
            if is_new && member.options.passes(event) {
                self.matched.push(member);
            }
        });

        // Read the previous value before adding the event for any watcher, because the event is retried if pages must be loaded.
        self.previous.clear();
        if self.matched.iter().any(|member| member.options.prev_kv)
            && !is_planted(Bug::CatchUpWithoutPrevKv)
        {
            read_previous(self.view, &self.state, event, &mut self.previous)
                .inspect_err(|_| *self.lacks_previous = Some(event.revision))?;
        }

        self.cost += event.message.len() + self.previous.len();
        for member in &self.matched {
            self.deliveries
                .add(member.number, member.options, event, &self.previous);
        }
        if catch_up.is_for_clients {
            self.deliveries.check_budget();
        }

        let max_bytes = if budget().responses.is_exhausted() {
            LOW_MEMORY_BYTES / 2
        } else {
            // An event for many watchers is already worth their share of the cost.
            let bytes = catch_up.members.len() * BYTES_PER_WATCHER / self.matched.len().max(1);
            BYTES_PER_SCAN.max(bytes.min(budget().responses.limit() / 8))
        };
        if self.deliveries.has_overflowed()
            || self.deliveries.bytes() >= max_bytes
            || self.deliveries.most_revisions() >= MAX_REVISIONS_PER_RESPONSE
        {
            return Ok(ControlFlow::Break(()));
        }
        Ok(ControlFlow::Continue(()))
    }

    fn is_slice_full(&self) -> bool {
        self.cost >= SLICE_BYTES
    }
}
