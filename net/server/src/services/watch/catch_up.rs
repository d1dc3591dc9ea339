//! Reading past events from the store for watchers that lag.

use super::deliveries::{Deliveries, LOW_MEMORY_BYTES};
use super::hub::{CatchUp, Hub, ScanResult, ScanWatcher, Scratch};
use super::index::WatcherNumber;
use super::previous::read_previous;
use super::retained::{RetainedScan, Scanned};
use super::wait_budget::WaitBudget;
use crate::replica::failure::Failure;
use crate::runtime::budget::budget;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, yield_if_needed};
use crate::services::pinned_read::PinnedRead;
use reeve_engine::btree::ReadView;
use reeve_engine::command::{Interval, Refusal};
use reeve_engine::mvcc::{Budget, Event, Observer, State, Step, WatchScan};
use reeve_engine::pages::PageAccessError;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::pin::Pin;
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

/// A scan that is set aside lets further watchers leave whenever it has waited this long for pages that they do not need.
const ASIDE_WAIT_BUDGET: Duration = Duration::from_millis(50);

/// The cancel reason for a watch whose history is corrupt. It is etcd's text for a corrupt store.
const CORRUPT: &str = "etcdserver: corrupt cluster";

/// Runs one bounded scan for the lagging watchers whose streams have capacity, or sets it aside if it has to wait for the disk.
/// Returns false if there are no such watchers, or if the scan has failed.
pub(super) async fn catch_up(hub: &Rc<Hub>, scratch: &mut Scratch) -> bool {
    let Some(catch_up) = hub.plan_catch_up() else {
        return false;
    };

    let mut scan = Scan::new(hub, catch_up);
    let mut wait_budget = WaitBudget::default();
    let mut delivered_at = Instant::now();
    loop {
        if delivered_at.elapsed() >= LIVE_INTERVAL {
            hub.deliver_live(scratch).await;
            delivered_at = Instant::now();
        }

        match scan.step(&mut wait_budget).await {
            Progress::Continues => yield_if_needed().await,
            Progress::Waits => {
                scan.set_aside(hub);
                reactor::spawn(continue_aside(Rc::clone(hub), scan)).detach();
                return true;
            }
            Progress::Ended(end) => return scan.finish(hub, end).await,
        }
    }
}

async fn continue_aside(hub: Rc<Hub>, mut scan: Scan) {
    let mut wait_budget = WaitBudget(ASIDE_WAIT_BUDGET);
    let end = loop {
        match scan.step(&mut wait_budget).await {
            Progress::Continues => yield_if_needed().await,
            Progress::Waits => {
                scan.set_aside(&hub);
                wait_budget = WaitBudget(ASIDE_WAIT_BUDGET);
            }
            Progress::Ended(end) => break end,
        }
    };

    scan.finish(&hub, end).await;
    hub.wakeup().raise();
}

/// The state of a scan after a step.
enum Progress {
    Continues,
    /// A page load has outlasted the wait budget. The next step waits for the same load.
    Waits,
    Ended(End),
}

enum End {
    /// All events before this revision are gathered.
    Before(i64),
    Compacted(i64),
    Failed(Failure),
}

/// The watchers that need the pages of a load.
enum Waiting {
    /// Those that lack a revision up to this one, whose changes are being loaded.
    UpTo(i64),
    /// Those that want the previous value that is being loaded.
    ForPrevious(BTreeSet<WatcherNumber>),
}

struct Load {
    pages: Pin<Box<dyn Future<Output = Result<(), Failure>>>>,
    waiting: Waiting,
}

struct Scan {
    catch_up: CatchUp,
    read: Rc<PinnedRead>,
    changes: WatchScan<'static>,
    /// Replaces `changes` if the events are no longer in the store.
    retained: Option<RetainedScan>,
    deliveries: Deliveries,
    /// The compacted revision when the scan began.
    compacted: Option<i64>,
    load: Option<Load>,
}

impl Scan {
    fn new(hub: &Hub, catch_up: CatchUp) -> Self {
        Scan {
            read: Rc::new(PinnedRead::new(hub.handle())),
            changes: WatchScan::new(Interval::From(&[]), catch_up.from, catch_up.to, usize::MAX),
            retained: hub.retained_scan(&catch_up),
            deliveries: hub.deliveries(),
            compacted: None,
            load: None,
            catch_up,
        }
    }

    /// Runs a slice, or waits for the pages that the last one missed.
    ///
    /// After a load, the scan resumes at the event that needed it. It must not restart, because in a large store the pages of all
    /// events may never be in memory at the same time.
    async fn step(&mut self, wait_budget: &mut WaitBudget) -> Progress {
        let Some(load) = &mut self.load else {
            return self.run_slice();
        };
        match wait_budget.wait_for(&mut load.pages).await {
            None => Progress::Waits,
            Some(Ok(())) => {
                self.load = None;
                Progress::Continues
            }
            Some(Err(failure)) => Progress::Ended(End::Failed(failure)),
        }
    }

    fn run_slice(&mut self) -> Progress {
        let mut lack_previous = None;
        let step = self.read.view(|view| {
            let state = State::load(view)?;
            self.compacted.get_or_insert(state.compacted);
            let mut gatherer = Gatherer {
                catch_up: &self.catch_up,
                deliveries: &mut self.deliveries,
                view,
                state,
                lack_previous: &mut lack_previous,
                matched: Vec::new(),
                previous: Vec::new(),
                cost: 0,
            };
            match &mut self.retained {
                Some(retained) => gatherer.read_retained(retained),
                None => gatherer.read_store(&mut self.changes),
            }
        });

        match step {
            Ok(progress) => progress,
            Err(error) => {
                let store = Rc::clone(self.read.store());
                let history = Waiting::UpTo(self.changes.position());
                self.load = Some(Load {
                    pages: Box::pin(async move { store.resolve(error).await }),
                    waiting: lack_previous.map_or(history, Waiting::ForPrevious),
                });
                Progress::Continues
            }
        }
    }

    fn set_aside(&mut self, hub: &Hub) {
        let Some(load) = &self.load else {
            unreachable!("a scan that waits must have a load");
        };
        let is_waiting = |member: &ScanWatcher| match &load.waiting {
            Waiting::UpTo(revision) => member.next_revision <= *revision,
            Waiting::ForPrevious(numbers) => numbers.contains(&member.number),
        };
        hub.set_aside(&mut self.catch_up, is_waiting);
    }

    /// Returns false if the watchers are left as they were.
    async fn finish(self, hub: &Hub, end: End) -> bool {
        let catch_up = &self.catch_up;
        match end {
            End::Before(next) => {
                let scanned = ScanResult {
                    deliveries: self.deliveries,
                    next,
                    read: self.read,
                    compacted: self.compacted.unwrap_or_default(),
                };
                hub.finish_scan(catch_up, scanned).await;
            }
            End::Compacted(compacted) => hub.end_compacted(catch_up, compacted),
            End::Failed(Failure::Corrupt(page)) => {
                crate::error!("past events cannot be read", "error" => page.to_string());
                hub.end_unreadable(catch_up, CORRUPT);
            }
            End::Failed(_) => {
                hub.abandon_scan(catch_up, catch_up.from);
                return false;
            }
        }
        true
    }
}

/// Gathers the events of one slice of a scan.
struct Gatherer<'a, 'v> {
    catch_up: &'a CatchUp,
    deliveries: &'a mut Deliveries,
    view: &'a ReadView<'v>,
    state: State,
    /// Set to the watchers that want a previous value which is not in memory.
    lack_previous: &'a mut Option<BTreeSet<WatcherNumber>>,
    matched: Vec<&'a ScanWatcher>,
    previous: Vec<u8>,
    cost: usize,
}

impl Gatherer<'_, '_> {
    fn read_store(&mut self, changes: &mut WatchScan<'_>) -> Result<Progress, PageAccessError> {
        let (view, budget) = (self.view, &mut Budget::new(CHANGES_PER_SLICE));
        Ok(match changes.step_for(view, budget, self)? {
            Step::Yield => Progress::Continues,
            Step::Done(summary) => Progress::Ended(End::Before(summary.next)),
            Step::Refused(Refusal::Compacted { compacted }) => {
                Progress::Ended(End::Compacted(compacted))
            }
            Step::Refused(refusal) => Progress::Ended(End::Failed(refusal.into())),
        })
    }

    fn read_retained(&mut self, events: &mut RetainedScan) -> Result<Progress, PageAccessError> {
        Ok(match events.step(self)? {
            Scanned::Partly => Progress::Continues,
            Scanned::Before(next) if !self.deliveries.has_overflowed() => {
                Progress::Ended(End::Before(next))
            }
            // Events that do not fit in memory would have to be read from the store again.
            Scanned::Before(_) | Scanned::Unreadable => {
                Progress::Ended(End::Compacted(self.state.compacted))
            }
        })
    }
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
            let is_watched = |key: &[u8]| catch_up.index.is_watched(key);
            read_previous(
                self.view,
                &self.state,
                event,
                &is_watched,
                &mut self.previous,
            )
            .inspect_err(|_| {
                let lacking = self.matched.iter().filter(|member| member.options.prev_kv);
                *self.lack_previous = Some(lacking.map(|member| member.number).collect());
            })?;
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
