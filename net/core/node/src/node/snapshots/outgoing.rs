//! Starts, supervises and retries the snapshot transfers of a leader.

use super::catch_up::{AbortReason, CatchUp, CatchUpStatus, total_wal_bytes};
use super::meter::megabytes;
use super::part::{Ack, AckStatus, Content, SnapshotId};
use super::probe::ProbeReport;
use super::sender::{OutgoingSnapshot, SendStatus};
use super::{PageFiles, SnapshotOptions};
use crate::NodeError;
use crate::measured::{Transfer, TransferStep};
use crate::node::Turn;
use crate::node::storage::Storage;
use reeve_raft::{LogPoint, MemberId, PeerPhase, Raft, SnapshotPoint};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of concurrent transfers. Other members wait.
const MAX_CONCURRENT: usize = 2;
/// Parts that are read and sent in a turn without writes.
const PARTS_PER_TURN: u64 = 4;
/// Further bytes that a turn sends for each byte that it writes to the WAL. Otherwise the long turns of a busy leader would starve
/// the transfer.
const BYTES_PER_WAL_BYTE: u64 = 2;

#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    options: SnapshotOptions,
    incarnation: u64,
    tick: u64,
    /// The number of transfers started so far.
    started_count: u32,
    /// Members that need a snapshot.
    waiting: BTreeSet<MemberId>,
    /// The backoff state of members whose transfer failed.
    backoffs: BTreeMap<MemberId, Backoff>,
    catching_up: BTreeMap<MemberId, CatchUp>,
    /// The bytes that had been written to the WAL in the last turn that had work here.
    total_wal_bytes: u64,
    /// The commit index, and the tick at which it last changed.
    commit: u64,
    commit_tick: u64,
    /// Bytes that may still be sent before the next tick.
    byte_budget: u64,
    /// Requested pages have not been loaded yet.
    waits_for_pages: bool,
    /// State changes of transfers that were not yet reported to the host.
    transfers: Vec<Transfer>,
}

/// The backoff after failed transfers.
#[derive(Clone, Copy, Debug, Default)]
struct Backoff {
    /// The tick of the next attempt.
    retry_tick: u64,
    /// Consecutive attempts that failed for a lack of space or speed. A retry would probably fail too, and fill a disk meanwhile.
    storage_failures: u32,
    /// The last attempt would have succeeded without writes.
    is_due_to_writes: bool,
}

impl Outgoing {
    pub(crate) fn new(options: SnapshotOptions, incarnation: u64) -> Self {
        Outgoing {
            options,
            incarnation,
            ..Outgoing::default()
        }
    }

    /// Delays the next attempt after a failed transfer.
    fn start_backoff(&mut self, peer: MemberId, start_tick: u64, reason: AbortReason) {
        let max_ticks = self.options.longest_pause_ticks;
        let backoff = self.backoffs.entry(peer).or_default();
        if start_tick > backoff.retry_tick + max_ticks {
            // The last failure is too old to count.
            backoff.storage_failures = 0;
        }
        let mut ticks = self.options.pause_ticks;
        backoff.is_due_to_writes = matches!(
            reason,
            AbortReason::TooSlow { .. } | AbortReason::LeaderDiskFull
        );
        if backoff.is_due_to_writes
            || matches!(reason, AbortReason::NoSpace | AbortReason::NotStored)
        {
            let doubled = ticks.saturating_mul(1 << backoff.storage_failures.min(30));
            ticks = doubled.min(max_ticks).max(ticks);
            backoff.storage_failures += 1;
        }
        backoff.retry_tick = self.tick + ticks;
    }

    fn transfer_to(&mut self, peer: MemberId) -> Option<&mut OutgoingSnapshot> {
        self.catching_up.get_mut(&peer)?.transfer.as_mut()
    }

    /// Handles a lost connection.
    pub(crate) fn link_lost(&mut self, peer: MemberId) {
        // The peer may have restarted with more disk space.
        if let Some(backoff) = self.backoffs.get_mut(&peer) {
            backoff.storage_failures = 0;
            backoff.retry_tick = backoff.retry_tick.min(self.tick + self.options.pause_ticks);
        }
    }

    /// Whether a member is in its backoff period.
    fn is_in_backoff(&self, peer: MemberId) -> bool {
        let backoff = self.backoffs.get(&peer);
        backoff.is_some_and(|backoff| {
            backoff.retry_tick > self.tick && (self.is_committing() || !backoff.is_due_to_writes)
        })
    }

    /// Whether entries were committed recently. If not, the quorum may need a member that is catching up.
    fn is_committing(&self) -> bool {
        self.tick - self.commit_tick < self.options.pause_ticks
    }

    /// Whether a member's transfer has yet to begin, or waits to be retried.
    pub(crate) fn is_queued(&self, peer: MemberId) -> bool {
        self.waiting.contains(&peer) || self.is_in_backoff(peer)
    }

    /// Queues a member for which Raft has requested a snapshot.
    pub(crate) fn enqueue(&mut self, peer: MemberId) {
        self.waiting.insert(peer);
    }

    /// Aborts all transfers, because this member lost leadership or its store was replaced.
    pub(crate) fn clear(&mut self, turn: &mut Turn) {
        self.waiting.clear();
        while let Some((peer, catch_up)) = self.catching_up.pop_first() {
            self.report_abort(peer, &catch_up, AbortReason::LostLeadership, turn);
        }
        self.waits_for_pages = false;
    }

    fn record_transfer(&mut self, peer: MemberId, step: TransferStep) {
        self.transfers.push(Transfer {
            peer,
            is_sent: true,
            step,
        });
    }

    /// Resumes the transfers after their pages were loaded.
    pub(crate) fn pages_arrived(&mut self) {
        self.waits_for_pages = false;
    }

    /// The members that catch up need the Raft entries after this index.
    pub(crate) fn min_needed_index(&self) -> Option<u64> {
        self.catching_up
            .values()
            .map(|catch_up| catch_up.matched)
            .min()
    }

    pub(crate) fn statuses(&self) -> impl Iterator<Item = CatchUpStatus> + '_ {
        self.catching_up
            .iter()
            .filter_map(|(peer, catch_up)| catch_up.status(*peer))
    }

    /// Advances the outgoing snapshots.
    pub(crate) fn advance(
        &mut self,
        raft: &mut Raft,
        storage: &Storage,
        files: &dyn PageFiles,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<(), NodeError> {
        turn.measured.note_transfers(&mut self.transfers);
        if !raft.is_leader() {
            self.clear(turn);
            return Ok(());
        }
        if self.waiting.is_empty() && self.catching_up.is_empty() {
            return Ok(());
        }
        if std::mem::replace(&mut self.commit, raft.commit_index()) != raft.commit_index() {
            self.commit_tick = self.tick;
        }
        let mut catching_up = std::mem::take(&mut self.catching_up);
        catching_up.retain(|&peer, catch_up| {
            let outcome = self.supervise(peer, catch_up, raft, storage, now_ms, turn);
            outcome.unwrap_or_else(|reason| {
                self.report_abort(peer, catch_up, reason, turn);
                if !matches!(reason, AbortReason::LostLeadership | AbortReason::Unneeded) {
                    self.start_backoff(peer, catch_up.start.tick, reason);
                    raft.snapshot_failed(peer);
                }
                false
            })
        });
        self.catching_up = catching_up;
        self.waiting
            .retain(|peer| raft.configuration().contains(*peer));
        while self.begin_transfer(raft, storage, files, now_ms, turn) {}
        self.send_parts(storage, turn)
    }

    fn send_parts(&mut self, storage: &Storage, turn: &mut Turn) -> Result<(), NodeError> {
        let options = &self.options;
        let before = std::mem::replace(&mut self.total_wal_bytes, total_wal_bytes(storage));
        let extra_bytes = (self.total_wal_bytes - before) * BYTES_PER_WAL_BYTE;
        let parts = PARTS_PER_TURN + extra_bytes / options.part_bytes.max(1) as u64;
        for catch_up in self.catching_up.values_mut() {
            let Some(transfer) = &mut catch_up.transfer else {
                continue;
            };
            transfer.recover_losses(self.tick, options.resend_ticks, &mut turn.node_messages);
            if self.waits_for_pages {
                continue;
            }
            let sent = transfer.send_next(
                parts,
                options,
                &mut self.byte_budget,
                &mut turn.node_messages,
            );
            match sent.map_err(NodeError::from_page_error)? {
                SendStatus::Throttled => {}
                SendStatus::MoreToSend => turn.work_left = true,
                SendStatus::NeedsPages(faults) => {
                    turn.background_faults.extend(faults);
                    self.waits_for_pages = true;
                }
                SendStatus::Unpinned => catch_up.failure = Some(AbortReason::Unpinned),
            }
        }
        Ok(())
    }

    /// Follows and logs a member's progress. Returns whether it is still catching up.
    fn supervise(
        &mut self,
        peer: MemberId,
        catch_up: &mut CatchUp,
        raft: &Raft,
        storage: &Storage,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<bool, AbortReason> {
        if catch_up.start.term != raft.term() {
            return Err(AbortReason::LostLeadership);
        }
        let status = raft.peers().find(|status| status.member == peer);
        let status = status.ok_or(AbortReason::Unneeded)?;
        let index = catch_up.start.index;
        let sending = PeerPhase::Snapshot { index: Some(index) };
        if catch_up.transfer.is_some() && status.phase != sending {
            if status.next <= index {
                return Err(AbortReason::Unneeded);
            }
            catch_up.snapshot_delivered(self.tick);
            self.record_transfer(peer, TransferStep::Done);
            turn.info(format!("member {peer:x} has the snapshot of entry {index}"));
        }
        if status.matched > catch_up.matched {
            catch_up.matched = status.matched;
            catch_up.progress_tick = self.tick;
        }
        if catch_up.transfer.is_none() && catch_up.has_caught_up(self.commit, storage, now_ms) {
            self.backoffs.remove(&peer);
            turn.info(format!("member {peer:x} has caught up with the log"));
            return Ok(false);
        }
        if catch_up.measure(storage, now_ms) {
            let stage = catch_up.stage();
            turn.info(format!(
                "member {peer:x} is receiving the {stage}: {}",
                catch_up.meter
            ));
        }
        catch_up.check_progress(&self.options, self.tick)?;
        let awaits_quorum = !self.is_committing() && self.commit < raft.last_point().index;
        match catch_up.check_space(storage, now_ms) {
            // An abort cannot free uncommitted entries, and would prolong the outage.
            Err(AbortReason::TooSlow { .. }) if awaits_quorum => Ok(true),
            outcome => outcome.map(|()| true),
        }
    }

    /// Starts a transfer to the next waiting member. Returns whether there was one.
    fn begin_transfer(
        &mut self,
        raft: &mut Raft,
        storage: &Storage,
        files: &dyn PageFiles,
        now_ms: u64,
        turn: &mut Turn,
    ) -> bool {
        let active = self
            .catching_up
            .values()
            .flat_map(|catch_up| &catch_up.transfer);
        // Wait until the current entry is fully applied and published, so that the root, configuration and applied index agree.
        if active.count() >= MAX_CONCURRENT || !storage.is_published() {
            return false;
        }
        let mut waiting = self.waiting.iter().copied();
        let next = waiting.find(|peer| !self.is_in_backoff(*peer));
        let Some(peer) = next else {
            return false;
        };
        self.waiting.remove(&peer);
        let state = storage.state();
        let point = LogPoint {
            index: state.applied_index,
            term: state.applied_term,
        };
        let snapshot = SnapshotPoint {
            point,
            configuration: raft.configuration().clone(),
        };
        // `exchange` drops the resulting Raft message, because the first part carries the same information.
        if !raft.send_snapshot(peer, snapshot.clone()) {
            return true;
        }
        let store = &storage.store;
        self.started_count = self.started_count.wrapping_add(1);
        let format = store.format_for_copy(storage.pipeline.agreed_format());
        let id = SnapshotId::new(
            self.incarnation,
            self.started_count,
            format,
            store.used_bytes(),
        );
        let mut transfer = OutgoingSnapshot::new(peer, id, raft.term(), store.reader(), self.tick);
        transfer.send(Content::First(snapshot), &mut turn.node_messages);
        let free = files.free_bytes();
        let catch_up = CatchUp::new(transfer, storage, free, &self.options, self.tick, now_ms);
        self.record_transfer(peer, TransferStep::Begun);
        turn.info(format!(
            "member {peer:x} is behind the retained Raft log: sending a snapshot of entry {}, and retaining up to {} of log and \
             pages for it",
            point.index,
            megabytes(catch_up.space_bytes)
        ));
        self.catching_up.insert(peer, catch_up);
        true
    }

    fn report_abort(
        &mut self,
        peer: MemberId,
        catch_up: &CatchUp,
        reason: AbortReason,
        turn: &mut Turn,
    ) {
        let line = if catch_up.transfer.is_some() {
            self.record_transfer(peer, TransferStep::Failed);
            let index = catch_up.start.index;
            format!("the snapshot of entry {index} for member {peer:x} was aborted: {reason}")
        } else {
            format!("the log is no longer retained for member {peer:x}: {reason}")
        };
        match reason {
            AbortReason::TooSlow { .. } => turn.warn(line),
            _ => turn.info(line),
        }
    }

    pub(crate) fn tick(&mut self) {
        self.tick += 1;
        self.byte_budget = self.options.bytes_per_tick;
    }

    /// Handles a receiver's response to a probe.
    pub(crate) fn handle_report(&mut self, from: MemberId, report: ProbeReport) {
        if let Some(transfer) = self.transfer_to(from)
            && transfer.id == report.id
        {
            transfer.handle_report(report);
        }
    }

    /// Handles a receiver's acknowledgement.
    pub(crate) fn handle_ack(&mut self, raft: &mut Raft, from: MemberId, ack: Ack) {
        let Some(catch_up) = self.catching_up.get_mut(&from) else {
            return;
        };
        let Some(transfer) = catch_up
            .transfer
            .as_mut()
            .filter(|transfer| transfer.id == ack.id)
        else {
            return;
        };
        transfer.last_ack_tick = self.tick;
        let reason = match ack.status {
            AckStatus::Receiving => {
                if transfer.acknowledge(ack.accepted_parts, self.tick) {
                    catch_up.progress_tick = self.tick;
                }
                return;
            }
            // In both cases the receiver has everything up to the snapshot's index.
            AckStatus::Installed | AckStatus::Unwanted => return raft.snapshot_finished(from),
            AckStatus::NoSpace => AbortReason::NoSpace,
            AckStatus::Failed => AbortReason::NotStored,
            AckStatus::Unknown => AbortReason::ReceiverLostState,
        };
        catch_up.failure.get_or_insert(reason);
    }
}
