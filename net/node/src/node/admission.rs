//! What this member proposes as the leader, for its own clients and those of others, it takes only if its page file has room.
//!
//! What is committed has to be applied, whatever it takes: a member that lacks room for one entry applies nothing more until its
//! disk has some. So the member that leads looks first whether a command fits, beside all that it has proposed and not applied.
//! If it does not, the disk is asked for more while the command waits; once the disk has refused, so is the command. Of the pages
//! that are always kept free (the reserve),
//!
//! ```text
//! what stores something leaves          all          4096 pages, 32 MiB, in a server; half, until the disk has refused
//! what deletes keys leaves              a quarter    1024 pages: for compaction, which alone brings the room of deleted keys
//!                                                    back, and for copies of changed pages, until two checkpoints have passed
//! everything else, as compaction        nothing
//! ```
//!
//! What makes users and roles take more counts like a deletion.
//!
//! What others have proposed that led before is not counted. Whoever begins to lead takes nothing before it has applied that.
//!
//! What is refused so to another member's client goes on there: leadership is handed over to that member.
//!
//! Members that do not lead are not asked before something is committed. One that has no room for it waits for its disk, and
//! serves what it has published.
//!
//! Copies of changed pages are not counted, as they come back; but only between two entries. So on every member an entry begins
//! when as many pages are free as it may take, or when neither the disk nor a checkpoint gives any more.

use super::wal_space::Origin;
use super::{Node, ProposalRefusal, Turn};
use crate::phrases::{APPLY_STALLED, DISK_FULL};
use bytes::Bytes;
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::{Demand, Room, RoomFor};
use reeve_engine::pages::{PAGE_BYTES, Stop};
use reeve_raft::{Body, MemberId, Message, StepError};
use std::collections::VecDeque;

const PAGE: u64 = PAGE_BYTES as u64;

/// Bytes that any command takes besides its own, as far as that was not looked up.
const OVERHEAD: u64 = 256;

/// Groups of other members that wait here for room, at most. Further ones are refused at once.
const MAX_HELD_GROUPS: usize = 64;

/// Milliseconds after which it is told that nothing is applied any more.
const STALL_WARNING_MS: u64 = 3000;

/// Milliseconds between two lines about refused deletions.
const WARNING_INTERVAL_MS: u64 = 10_000;

/// What commands take at most, if that can be seen at a glance.
fn quick_demand(commands: &[Bytes]) -> Option<Demand> {
    let mut sum = Demand::default();
    for command in commands {
        let demand = Demand::at_a_glance(command)?;
        sum.bytes += demand.bytes;
        sum.adjacent += demand.adjacent;
        // What one copies comes back before the next begins.
        sum.changed = sum.changed.max(demand.changed);
    }
    Some(sum)
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// Entries that were proposed here and are not applied: index, and what they may take.
    open: VecDeque<(u64, Demand)>,
    /// The sum of that.
    reserved: Demand,
    /// The last term that this member has led, as far as somebody wanted to propose something.
    term: u64,
    /// Pages that a command lacks. The disk is asked for them at the end of the turn.
    requested_pages: u64,
    /// A command waits until all that was proposed before is applied. So do those that come after it, or its turn never came.
    awaits_others: bool,
    /// Something was proposed that has found its places between others: until it is applied, nothing else may take them.
    has_reserved_runs: bool,
    /// Since the last tick, a command was put off until a checkpoint brings pages back.
    awaits_checkpoint: bool,
    /// Groups of commands that other members have forwarded, and that wait for room.
    held: Vec<Message>,
    /// The sender of one that there is no room for. A member whose disk is full takes nothing that grows the store, so this one
    /// has more room.
    transfer_target: Option<MemberId>,
    /// What was refused, to be told with the next turn.
    refused: Option<String>,
    silent_until_ms: u64,
    /// The entry that is being applied lacks room.
    pub(super) lacks_space: bool,
    /// So many pages should be free before the next entry begins; 0 if it need not wait.
    pub(super) next_entry_pages: u64,
    /// Since when, and whether that was told.
    stalled_since: Option<(u64, bool)>,
}

impl Admission {
    /// An entry was proposed that may take so much.
    pub(super) fn reserve(&mut self, index: u64, demand: Demand) {
        // Whatever stood there was of an earlier term, and is gone.
        while let Some(&(last, lost)) = self.open.back()
            && last >= index
        {
            self.open.pop_back();
            self.release(lost);
        }
        self.open.push_back((index, demand));
        self.reserved.bytes += demand.bytes;
        self.reserved.adjacent += demand.adjacent;
    }

    fn release(&mut self, demand: Demand) {
        self.reserved.bytes -= demand.bytes;
        self.reserved.adjacent -= demand.adjacent;
    }

    /// Entries up to this one are applied.
    fn applied(&mut self, index: u64) {
        while let Some(&(first, demand)) = self.open.front()
            && first <= index
        {
            self.open.pop_front();
            self.release(demand);
        }
    }

    /// A heartbeat interval has passed: whoever waits asks again now, unless its client has given up.
    pub(super) fn tick(&mut self) {
        self.awaits_checkpoint = false;
    }

    /// Whether somebody waits for the pages that a checkpoint brings back.
    pub(super) fn awaits_checkpoint(&self) -> bool {
        self.awaits_checkpoint
    }

    /// Takes the member that should lead because it has more room, if there is one.
    pub(super) fn take_transfer_target(&mut self) -> Option<MemberId> {
        self.transfer_target.take()
    }

    /// Takes the number of pages that the next entry has waited for.
    pub(super) fn take_next_entry_pages(&mut self) -> u64 {
        std::mem::take(&mut self.next_entry_pages)
    }

    /// Takes the pages that the disk is to be asked for because a command lacks them.
    pub(super) fn take_growth_request(&mut self) -> u64 {
        std::mem::take(&mut self.requested_pages)
    }
}

impl<D: Disk> Node<D> {
    /// Finds room for commands that are to be proposed: for all of them, or for none. Answers what they may take.
    pub(super) fn admit(
        &mut self,
        commands: &[Bytes],
        origin: Origin,
    ) -> Result<Demand, ProposalRefusal> {
        self.check_wal_space(commands, origin)?;
        let demand = self.admit_pages(commands)?;
        self.wal_space.take(commands, origin);
        Ok(demand)
    }

    fn admit_pages(&mut self, commands: &[Bytes]) -> Result<Demand, ProposalRefusal> {
        self.await_inherited();
        if self.admission.awaits_others {
            // What lacks room itself may wait for long: then another member should hear of it, and lead.
            return Err(if self.waits_for_room() {
                ProposalRefusal::NoSpace
            } else {
                ProposalRefusal::AwaitsRoom
            });
        }
        let is_full = self.checkpoints.is_out_of_space();
        let reserve = self.store.reserve_pages();
        let left_by_growth = if is_full { reserve } else { reserve / 2 };
        let seen = quick_demand(commands);
        if let Some(demand) = seen
            && self.shortfall(demand, left_by_growth.max(demand.copies(&self.store))) == 0
        {
            return Ok(demand);
        }
        let least = seen.unwrap_or_else(|| Demand {
            bytes: commands
                .iter()
                .map(|command| command.len() as u64 + OVERHEAD)
                .sum(),
            ..Demand::default()
        });
        let room = match Room::of(&self.store, commands.iter().map(|command| &command[..])) {
            Ok(room) => room,
            Err(Stop::NeedPages(faults)) if is_full || self.may_be_large(commands) => {
                self.prefetcher.add(faults);
                return Err(ProposalRefusal::AwaitsRoom);
            }
            // With room on the disk nobody else waits for pages. Damage is reported by whoever needs what lies there.
            Err(_) => return Ok(least),
        };
        let left = match room.purpose {
            RoomFor::Growth => left_by_growth,
            RoomFor::Deletion => reserve / 4,
            RoomFor::Upkeep => return Ok(least),
        };
        let demand = Demand::from(&room);
        let left = left.max(demand.copies(&self.store));
        let shortfall = self.shortfall(demand, left);
        if shortfall == 0 {
            return Ok(demand);
        }
        if self.checkpoints.may_grow_by(shortfall) {
            self.admission.requested_pages = self.admission.requested_pages.max(shortfall);
            return Err(ProposalRefusal::AwaitsRoom);
        }
        self.admit_from_reserve(&room, left)
    }

    /// Has all commands wait, if this member has just begun to lead, for those before that it has not applied.
    fn await_inherited(&mut self) {
        let term = self.raft.term();
        if !self.raft.is_leader() || std::mem::replace(&mut self.admission.term, term) == term {
            return;
        }
        let last = self.raft.last_point().index;
        // The last entry is the one with which it begins, and takes nothing.
        if last > self.pipeline.applier().state().applied_index + 1 {
            self.admission.reserve(last, Demand::default());
            self.admission.awaits_others = true;
        }
    }

    /// Whether commands may take more room than a disk has that was not found full so far: there they have to be counted, too.
    fn may_be_large(&self, commands: &[Bytes]) -> bool {
        // Whoever deletes everything takes three times what there is, at most.
        let most = Demand {
            bytes: 3 * self.store.used_bytes(),
            ..Demand::default()
        };
        self.shortfall(most, self.store.reserve_pages() / 4) > 0
            && Room::may_be_large(&self.store, commands.iter().map(|command| &command[..]))
    }

    /// Takes commands that another member has forwarded, all of them or none: they need room like this member's own.
    pub(super) fn admit_group(&mut self, message: Message) -> Result<(), StepError> {
        let leads = self.raft.is_leader() && message.term == self.raft.term();
        let found = match &message.body {
            Body::Propose { id, data, .. } if leads => {
                Some((*id, self.admit(data, Origin::Forwarded)))
            }
            // The core refuses it.
            _ => None,
        };
        let from = message.from;
        let demand = match found {
            None => Demand::default(),
            Some((_, Ok(demand))) => demand,
            Some((_, Err(ProposalRefusal::AwaitsRoom)))
                if self.admission.held.len() < MAX_HELD_GROUPS =>
            {
                self.admission.held.push(message);
                return Ok(());
            }
            Some((id, Err(refusal))) => {
                if refusal == ProposalRefusal::NoSpace {
                    self.admission.transfer_target = Some(from);
                }
                self.raft.refuse(from, id);
                return Ok(());
            }
        };
        let before = self.raft.last_point().index;
        self.raft.step(message)?;
        let last = self.raft.last_point().index;
        if last > before {
            self.admission.reserve(last, demand);
        }
        Ok(())
    }

    /// A heartbeat interval has passed. What other members have forwarded and still waits is refused: they send it again as long as
    /// a client waits for it.
    pub(super) fn tick_admission(&mut self) {
        self.admission.tick();
        for message in std::mem::take(&mut self.admission.held) {
            if let Body::Propose { id, .. } = message.body {
                self.raft.refuse(message.from, id);
            }
        }
    }

    /// Looks again at what waits for room.
    pub(super) fn retry_held_groups(&mut self) {
        for message in std::mem::take(&mut self.admission.held) {
            // An error had no effect, and its sender is at fault.
            let _ = self.admit_group(message);
        }
    }

    /// Pages that have to be free for this and for all that was proposed before.
    fn wanted(&self, bytes: u64, left: u64) -> u64 {
        (self.admission.reserved.bytes + bytes).div_ceil(PAGE) + left
    }

    /// So many pages more at the end of the file are room enough.
    fn shortfall(&self, demand: Demand, left: u64) -> u64 {
        let shortfall = self.wanted(demand.bytes, left);
        let shortfall = shortfall.saturating_sub(self.store.free_pages());
        if demand.adjacent == 0 {
            return shortfall;
        }
        // Twice its own: a change that has to wait for a page is made anew, while its first copy is still there.
        let at_end = self.admission.reserved.adjacent + 2 * demand.adjacent;
        shortfall.max(at_end.saturating_sub(self.store.free_pages_at_end()))
    }

    /// Finds room in a file that the disk does not let grow.
    fn admit_from_reserve(&mut self, room: &Room, left: u64) -> Result<Demand, ProposalRefusal> {
        let demand = Demand::from(room);
        let wanted = self.wanted(demand.bytes, left);
        if wanted <= self.store.free_pages() {
            // Pages that lie side by side somewhere are certain only for what nobody comes before.
            if !self.admission.open.is_empty() {
                self.admission.awaits_others = true;
                return Err(ProposalRefusal::AwaitsRoom);
            }
            // Twice, for the same reason as at the end of the file.
            if !self
                .store
                .has_runs(&[&room.runs[..], &room.runs[..]].concat())
            {
                return Err(ProposalRefusal::NoSpace);
            }
            self.admission.has_reserved_runs = !room.runs.is_empty();
            return Ok(demand);
        }
        if room.purpose != RoomFor::Deletion {
            return Err(ProposalRefusal::NoSpace);
        }
        let used = self.store.used_bytes();
        let unused = self.store.file_bytes().saturating_sub(used) / PAGE;
        if wanted <= unused && self.can_regain_pages() {
            self.admission.awaits_checkpoint = true;
            return Err(ProposalRefusal::AwaitsRoom);
        }
        let megabytes = |pages: u64| (pages * PAGE).div_ceil(1 << 20);
        let (most, free) = (
            megabytes(room.pages),
            megabytes(self.store.free_pages().saturating_sub(left)),
        );
        self.admission.refused = Some(match room.deleted {
            0 => format!(
                "{DISK_FULL}: a write needs up to {most} MiB, but only {free} MiB are free; run a compaction"
            ),
            keys => format!(
                "{DISK_FULL}: deleting {keys} keys needs up to {most} MiB, but only {free} MiB are free; delete fewer \
                 keys at once, and compact"
            ),
        });
        Err(ProposalRefusal::NoSpace)
    }

    /// With so many pages free, the next entry begins without a closer look: a disk that has never refused any gives more in time.
    pub(super) fn ample_pages(&self) -> u64 {
        if self.store.was_refused_space() {
            u64::MAX
        } else {
            self.store.reserve_pages()
        }
    }

    /// Whether the next entry waits for free pages: the disk may give some, or else checkpoints.
    pub(super) fn awaits_free_pages(&mut self) -> bool {
        if self.admission.next_entry_pages == 0 {
            return false;
        }
        self.store.catch_up();
        let free = self.store.free_pages();
        let shortfall = self.admission.next_entry_pages.saturating_sub(free);
        if shortfall == 0 {
            return false;
        }
        if self.checkpoints.may_grow_by(shortfall) {
            self.admission.requested_pages = self.admission.requested_pages.max(shortfall);
            return true;
        }
        let can_wait = self.can_regain_pages();
        self.admission.awaits_checkpoint |= can_wait;
        can_wait
    }

    /// Whoever waits for room goes on if the disk has answered.
    pub(super) fn wake_waiters(&self, has_resize_finished: bool, turn: &mut Turn) {
        turn.room_settled |= has_resize_finished;
        turn.work_left |= has_resize_finished && self.admission.next_entry_pages > 0;
    }

    /// Whether nothing has been applied for a while because there is no room for it.
    pub(super) fn waits_for_room(&self) -> bool {
        matches!(self.admission.stalled_since, Some((_, true)))
    }

    /// Whether pages are kept for what is to be applied next, so that no upkeep may take any. What there is no room for all the
    /// same can only get some by upkeep.
    pub(super) fn has_reserved_runs(&self) -> bool {
        self.admission.has_reserved_runs && !self.admission.lacks_space
    }

    /// Counts what has been applied.
    pub(super) fn release_reservations(&mut self, turn: &mut Turn) {
        let applied = match self.raft.is_leader() {
            true => self.pipeline.applier().state().applied_index,
            // What becomes of the others is the next leader's business.
            false => u64::MAX,
        };
        self.admission.applied(applied);
        if !self.admission.open.is_empty() {
            return;
        }
        self.admission.has_reserved_runs = false;
        if std::mem::take(&mut self.admission.awaits_others) {
            turn.room_settled = true;
            turn.work_left |= !self.admission.held.is_empty();
        }
    }

    /// Tells what lacks room.
    pub(super) fn report_space(&mut self, now_ms: u64, turn: &mut Turn) {
        if let Some(refused) = self.admission.refused.take()
            && now_ms >= self.admission.silent_until_ms
        {
            self.admission.silent_until_ms = now_ms + WARNING_INTERVAL_MS;
            turn.notices.push(refused);
        }
        if !self.admission.lacks_space {
            self.admission.stalled_since = None;
            return;
        }
        let (since, is_logged) = self.admission.stalled_since.get_or_insert((now_ms, false));
        if !*is_logged && now_ms.saturating_sub(*since) >= STALL_WARNING_MS {
            *is_logged = true;
            turn.notices.push(format!(
                "{APPLY_STALLED} for the next committed entry: applying is paused until space is freed; serializable \
                 reads continue")
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pages(count: u64) -> Demand {
        Demand {
            bytes: count * PAGE,
            adjacent: count,
            changed: 0,
        }
    }

    #[test]
    fn a_reservation_is_released_when_its_entry_is_applied_or_lost() {
        let mut admission = Admission::default();
        for index in [3, 4, 7] {
            admission.reserve(index, pages(index));
        }
        admission.applied(2);
        assert_eq!(admission.reserved, pages(14));
        admission.applied(3);
        assert_eq!(admission.reserved, pages(11));
        // A later term has other entries in these places.
        admission.reserve(4, pages(1));
        assert_eq!(admission.reserved, pages(1));
        admission.applied(9);
        assert_eq!(admission.reserved, pages(0));
    }

    #[test]
    fn a_checkpoint_request_expires_after_a_tick() {
        let mut admission = Admission {
            awaits_checkpoint: true,
            ..Admission::default()
        };
        assert!(admission.awaits_checkpoint());
        admission.tick();
        assert!(!admission.awaits_checkpoint());
    }
}
