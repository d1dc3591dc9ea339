//! A leader's replication progress and flow control for each peer.

use std::collections::VecDeque;

use crate::MemberId;
use crate::output::{PeerPhase, PeerStatus};

/// The unacknowledged append messages to a peer.
#[derive(Debug, Default)]
struct Inflight {
    messages: VecDeque<(u64, u64)>,
    bytes: u64,
}

impl Inflight {
    fn add(&mut self, last: u64, bytes: u64) {
        self.messages.push_back((last, bytes));
        self.bytes += bytes;
    }

    fn free_up_to(&mut self, index: u64) {
        while let Some(&(last, bytes)) = self.messages.front() {
            if last > index {
                return;
            }
            self.messages.pop_front();
            self.bytes -= bytes;
        }
    }

    fn clear(&mut self) {
        self.messages.clear();
        self.bytes = 0;
    }
}

/// A peer that rejects this many probes at its own match index, with no acknowledgement in between, has lost entries. A single such
/// rejection may be an old one that the network has delayed.
const REJECTIONS_TO_RESET: u8 = 3;

/// One peer as its leader sees it.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) matched: u64,
    pub(crate) next: u64,
    phase: PeerPhase,
    inflight: Inflight,
    /// A probe was sent, and no append or heartbeat response has arrived since.
    is_probe_in_flight: bool,
    /// A probe at `next` has been sent. It may still be queued on a blocked link, so it is repeated without its entries.
    has_probed: bool,
    /// Rejections of the entry at `matched` since the last acknowledgement.
    rejections_of_match: u8,
    /// Entries for this peer are being read back.
    pub(crate) is_reading_log: bool,
    /// The highest commit index sent to the peer.
    pub(crate) sent_commit: u64,
    /// The highest commit index that the peer has reported.
    pub(crate) known_commit: u64,
    /// An append is due, even an empty one, so that a lost message is detected.
    pub(crate) is_append_due: bool,
    /// The peer has responded since the last quorum check.
    pub(crate) active: bool,
    /// The peer responded between the last two quorum checks.
    pub(crate) was_active: bool,
    /// The latest ReadIndex round that the peer has confirmed.
    pub(crate) round: u64,
    /// The peer's last heartbeat response was a report, and it has not been silent since.
    pub(crate) takes_offers: bool,
    /// The highest index offered to the peer. It never decreases within a term.
    pub(crate) offered: u64,
    /// The latest ReadIndex round for which the peer has sent a report.
    pub(crate) reported_round: u64,
}

impl Progress {
    /// A peer whose log is unknown. The first probe starts at `next`.
    pub(crate) fn new(next: u64) -> Self {
        Self {
            matched: 0,
            next,
            phase: PeerPhase::Probe,
            inflight: Inflight::default(),
            is_probe_in_flight: false,
            has_probed: false,
            rejections_of_match: 0,
            is_reading_log: false,
            sent_commit: 0,
            known_commit: 0,
            is_append_due: false,
            active: false,
            was_active: false,
            round: 0,
            takes_offers: false,
            offered: 0,
            reported_round: 0,
        }
    }

    pub(crate) fn phase(&self) -> PeerPhase {
        self.phase
    }

    pub(crate) fn has_probed(&self) -> bool {
        self.has_probed
    }

    /// Whether sending entries is paused. `window` is the limit on unacknowledged bytes.
    pub(crate) fn is_paused(&self, window: u64) -> bool {
        self.is_reading_log
            || match self.phase {
                PeerPhase::Probe => self.is_probe_in_flight,
                PeerPhase::Replicate => self.inflight.bytes >= window,
                PeerPhase::Snapshot { .. } => true,
            }
    }

    /// Whether a message may be sent to the peer, ignoring the limit on unacknowledged bytes.
    pub(crate) fn is_reachable(&self) -> bool {
        !self.is_reading_log
            && match self.phase {
                PeerPhase::Probe => !self.is_probe_in_flight,
                PeerPhase::Replicate => true,
                PeerPhase::Snapshot { .. } => false,
            }
    }

    /// Entries up to `last` have been sent.
    pub(crate) fn sent(&mut self, last: u64, bytes: u64) {
        match self.phase {
            PeerPhase::Probe => (self.is_probe_in_flight, self.has_probed) = (true, true),
            PeerPhase::Replicate => {
                if last >= self.next {
                    self.inflight.add(last, bytes);
                    self.next = last + 1;
                }
            }
            PeerPhase::Snapshot { .. } => {
                unreachable!("entries must not be sent during a snapshot transfer")
            }
        }
    }

    fn enter(&mut self, phase: PeerPhase, next: u64) {
        self.phase = phase;
        self.next = next;
        self.inflight.clear();
        self.is_probe_in_flight = false;
        self.has_probed = false;
        self.is_reading_log = false;
    }

    /// Falls back to one message at a time.
    pub(crate) fn probe(&mut self, next: u64) {
        self.enter(PeerPhase::Probe, next.max(self.matched + 1));
    }

    /// Holds back the next probe until the peer responds.
    pub(crate) fn wait(&mut self) {
        self.is_probe_in_flight = true;
    }

    /// Handles a heartbeat response: the peer has the leader's entries up to `received`, durable or not. Lost messages may now be
    /// resent.
    pub(crate) fn resume(&mut self, received: u64, last_index: u64) {
        let is_match_found = received >= self.next - 1 && received > self.matched;
        match self.phase {
            PeerPhase::Probe
                if self.is_probe_in_flight && is_match_found && received <= last_index =>
            {
                self.enter(PeerPhase::Replicate, received + 1);
                self.is_append_due = true;
            }
            PeerPhase::Probe => self.is_probe_in_flight = false,
            PeerPhase::Replicate => self.is_append_due |= self.matched < last_index,
            PeerPhase::Snapshot { .. } => {}
        }
    }

    /// Marks that the peer needs entries that were compacted.
    pub(crate) fn need_snapshot(&mut self) {
        self.enter(PeerPhase::Snapshot { index: None }, self.next);
    }

    /// Marks that a snapshot at this index is being sent.
    pub(crate) fn sending_snapshot(&mut self, index: u64) {
        self.enter(PeerPhase::Snapshot { index: Some(index) }, self.next);
    }

    /// Handles an acknowledgement up to `index`; `start` is the start point of the leader's log. Returns whether the match index
    /// advanced.
    pub(crate) fn acknowledged(&mut self, index: u64, start: u64) -> bool {
        let is_new = index > self.matched;
        self.rejections_of_match = 0;
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched + 1);
        if is_new {
            // The peer commits these entries itself. If the offer was lost, its next heartbeat response says so.
            self.sent_commit = self.sent_commit.max(index.min(self.offered));
        }
        match self.phase {
            PeerPhase::Replicate => self.inflight.free_up_to(index),
            PeerPhase::Probe if index >= self.matched => {
                self.enter(PeerPhase::Replicate, self.matched + 1);
            }
            PeerPhase::Snapshot { .. } if self.matched >= start && is_new => {
                self.enter(PeerPhase::Replicate, self.matched + 1);
            }
            PeerPhase::Probe | PeerPhase::Snapshot { .. } => {}
        }
        is_new
    }

    /// Handles a rejection: the peer lacks `previous`, and matches the leader at most up to `agreed`. Returns `false` if the
    /// rejection is stale.
    pub(crate) fn rejected(&mut self, previous: u64, agreed: u64) -> bool {
        let next = (agreed + 1).min(previous);
        match self.phase {
            PeerPhase::Replicate if previous > self.matched => self.probe(next),
            PeerPhase::Probe if previous + 1 == self.next && previous > self.matched => {
                self.probe(next);
            }
            PeerPhase::Probe if previous + 1 == self.next && previous == self.matched => {
                self.rejections_of_match += 1;
                if self.rejections_of_match < REJECTIONS_TO_RESET {
                    return false;
                }
                // The peer was reverted to an older copy of its data. Forget what it acknowledged, as a new leader would. A lower
                // match index can only delay a commit.
                (self.matched, self.known_commit, self.rejections_of_match) = (0, 0, 0);
                self.probe(next);
            }
            _ => return false,
        }
        true
    }

    /// For [`Raft::peers`](crate::Raft::peers).
    pub(crate) fn status(&self, member: MemberId, learner: bool) -> PeerStatus {
        PeerStatus {
            member,
            learner,
            matched: self.matched,
            next: self.next,
            phase: self.phase,
            active: self.active,
            inflight_bytes: self.inflight.bytes,
        }
    }
}
