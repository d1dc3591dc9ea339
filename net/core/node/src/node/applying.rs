//! Drives the [`Pipeline`](crate::apply::Pipeline): decides how much each turn applies, and publishes the result.

use super::Turn;
use super::admission::Admission;
use super::checkpoints::Checkpoints;
use super::members::{change_members, is_alone};
use super::publisher::Publisher;
use super::storage::Storage;
use crate::apply::{Limits, Pause};
use crate::{ApplyWait, NodeError};
use reeve_engine::mvcc::Budget;
use reeve_engine::pages::PAGE_BYTES;
use reeve_raft::Raft;

/// Records that one event loop iteration applies before it yields.
const APPLY_BUDGET: u32 = 4096;

/// The budget of a turn that continues an entry which has already used up one. A renewal needs about twenty event loop iterations,
/// and each of them waits for a turn. Nothing is published within an entry, so short turns cost little.
const LONG_ENTRY_BUDGET: u32 = 256;

/// Pages copied per applied record; rarely exceeded. The replay at startup budgets this much
/// memory per record.
const PAGES_PER_RECORD: u64 = 3;

/// Entries applied per turn while free pages are scarce, so that applying does not exhaust the reserve between two checkpoints.
const LOW_SPACE_ENTRIES_PER_TURN: usize = 64;

/// The state that decides whether and how fast entries are applied.
#[derive(Debug)]
pub(super) struct Applying {
    pub(super) publisher: Publisher,
    /// Why the last turn applied no more. [`ApplyWait::Pages`] lasts until the host resumes applying.
    wait: Option<ApplyWait>,
    slices: u64,
}

impl Applying {
    pub(super) fn new(revision: i64) -> Self {
        Applying {
            publisher: Publisher::new(revision),
            wait: None,
            slices: 0,
        }
    }

    /// How often applying has paused for the next turn or for other pages. This shows progress within a long entry.
    pub(super) fn slices(&self) -> u64 {
        self.slices
    }

    /// Whether applying is paused until the host has loaded the pages in [`Turn::faults`].
    pub(super) fn waits_for_pages(&self) -> bool {
        self.wait == Some(ApplyWait::Pages)
    }

    pub(super) fn wait(&self) -> Option<ApplyWait> {
        self.wait
    }

    /// Ends the wait for pages, because they were loaded or are no longer needed.
    pub(super) fn resume(&mut self) {
        self.wait.take_if(|wait| *wait == ApplyWait::Pages);
    }

    /// Applies committed entries and publishes the root.
    pub(super) fn run(
        &mut self,
        raft: &mut Raft,
        storage: &mut Storage,
        admission: &mut Admission,
        checkpoints: &mut Checkpoints,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<(), NodeError> {
        if self.waits_for_pages() {
            return Ok(());
        }

        self.wait = reason_to_wait(storage, admission, checkpoints, now_ms, turn);
        if self.wait.is_none() {
            admission.set_lacks_space(false);
            if !storage.pipeline.is_idle() {
                let started_at = turn.measured.begin();
                let pause =
                    self.apply_entries(raft, storage, admission, checkpoints, now_ms, turn)?;
                (storage.pipeline).report_counts(started_at, &mut turn.measured);
                self.pause(pause, storage, admission, turn);
            }
        }

        // The finished entries are published even while the remaining ones wait.
        if let Some(pause) = storage.pipeline.publish(&mut storage.store)? {
            self.pause(pause, storage, admission, turn);
        }
        if !storage.pipeline.is_dirty() {
            let root = self.publisher.advance(storage.state().revision);
            turn.published.extend(root);
        }
        Ok(())
    }

    fn apply_entries(
        &mut self,
        raft: &mut Raft,
        storage: &mut Storage,
        admission: &mut Admission,
        checkpoints: &Checkpoints,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<Pause, NodeError> {
        let mut limits = limits_of_turn(raft, storage, admission, checkpoints, now_ms);
        loop {
            let (units, bytes) = (limits.budget.left(), storage.store.used_bytes());
            let pause = storage.pipeline.run(
                &mut storage.store,
                &mut limits,
                self.publisher.events_mut(),
            )?;
            let growth = storage.store.used_bytes().saturating_sub(bytes);
            (storage.sweep_debt).charge(units - limits.budget.left(), growth, now_ms);

            let records = match pause {
                Pause::Configuration => {
                    if let Some(pause) = change_members(raft, storage, turn)? {
                        return Ok(pause);
                    }
                    // The budget depends on whether this is the only member, which the membership change may have altered.
                    record_budget(raft, storage, checkpoints)
                }
                // The replay budget assumes that each record copies `PAGES_PER_RECORD` pages. If fewer pages were copied, this turn
                // can apply more records.
                Pause::Budget if limits.budget.left() == 0 => {
                    match record_budget(raft, storage, checkpoints) {
                        APPLY_BUDGET => return Ok(pause),
                        more => more,
                    }
                }
                pause => return Ok(pause),
            };
            limits.budget = Budget::new(records);
        }
    }

    /// Arranges for what applying needs to continue.
    fn pause(
        &mut self,
        pause: Pause,
        storage: &mut Storage,
        admission: &mut Admission,
        turn: &mut Turn,
    ) {
        self.slices += u64::from(matches!(pause, Pause::Budget | Pause::Pages(_)));
        let wait = match pause {
            Pause::Pages(faults) => {
                storage.prefetcher.activate();
                turn.faults = faults;
                Some(ApplyWait::Pages)
            }
            Pause::NoSpace => {
                // The file is grown at the end of the turn, and the completion triggers another turn.
                admission.set_lacks_space(true);
                Some(ApplyWait::FreePages)
            }
            Pause::FreePages(pages) => {
                admission.set_next_entry_pages(pages);
                turn.work_left = true;
                Some(ApplyWait::FreePages)
            }
            Pause::Budget => {
                turn.work_left = true;
                Some(ApplyWait::Backlog)
            }
            Pause::Idle | Pause::Configuration => None,
        };
        if !self.waits_for_pages() {
            self.wait = wait;
        }
    }
}

/// The reason why this turn applies nothing, if there is one. Further reasons show only while applying: see [`Applying::pause`].
fn reason_to_wait(
    storage: &mut Storage,
    admission: &Admission,
    checkpoints: &mut Checkpoints,
    now_ms: u64,
    turn: &mut Turn,
) -> Option<ApplyWait> {
    // The sweep runs only between entries, and not while free pages are reserved for them.
    let may_wait = storage.pipeline.next_entry().is_some() && !admission.has_reserved_runs();
    let awaits_sweep = storage.sweep_debt.delay(may_wait, now_ms);
    // That wait may end by time alone. The others end with a disk operation, which starts a turn.
    turn.work_later |= awaits_sweep;

    if let Some(wait) = checkpoints.apply_wait(storage, now_ms) {
        Some(wait)
    } else if admission.awaits_free_pages(storage, checkpoints) {
        Some(ApplyWait::FreePages)
    } else {
        awaits_sweep.then_some(ApplyWait::Sweep)
    }
}

fn limits_of_turn(
    raft: &Raft,
    storage: &Storage,
    admission: &mut Admission,
    checkpoints: &Checkpoints,
    now_ms: u64,
) -> Limits {
    let records = match record_budget(raft, storage, checkpoints) {
        APPLY_BUDGET if storage.pipeline.is_inside_long_entry() => LONG_ENTRY_BUDGET,
        records => records,
    };
    let headroom = storage.sweep_debt.headroom();

    Limits {
        budget: Budget::new(records),
        entries: if headroom.is_some() && storage.pipeline.is_inside_entry() {
            // If every turn ended in an entry that waits for pages, the sweep would never run.
            0
        } else if checkpoints.file.is_short_of_pages(&storage.store) {
            LOW_SPACE_ENTRIES_PER_TURN
        } else {
            usize::MAX
        },
        used_bytes: headroom.map(|bytes| storage.store.used_bytes() + bytes),
        // As long as no allocation has failed, the file is assumed to grow in time. Afterwards, every entry is estimated.
        estimate_threshold_pages: if storage.store.was_refused_space() {
            u64::MAX
        } else {
            storage.store.reserve_pages()
        },
        // If an entry was waiting for free pages, it now has them or no more can be provided, so it starts regardless.
        force_next: admission.take_next_entry_pages() > 0,
        now_ms,
    }
}

/// The number of records that this turn may apply. Each turn publishes the store, after which every page is copied again before
/// it is modified. So a single-member cluster replays its WAL at startup in few large turns. With other members, turns stay
/// short so that their messages are handled promptly.
fn record_budget(raft: &Raft, storage: &Storage, checkpoints: &Checkpoints) -> u32 {
    if !storage.is_replaying() || !is_alone(raft) {
        return APPLY_BUDGET;
    }
    let limit = checkpoints.dirty_limit();
    let pages = limit.saturating_sub(storage.store.dirty_bytes()) / PAGE_BYTES as u64;
    let records = u32::try_from(pages / PAGES_PER_RECORD);
    records.unwrap_or(u32::MAX).max(APPLY_BUDGET)
}
