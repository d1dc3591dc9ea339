//! A member that is reported as diverged confirms the report before it fences (stops) itself.
//!
//! The member requests the voters' digests at the reported index, and fences itself once a majority agrees on a digest other than
//! its own. If the majority has the same digest as the member, the report was wrong. Lost requests are resent. If the digests are
//! no longer available, the next check reports the member again.

use super::wire::{DigestRequest, DigestResponse, KIND_DIGEST_REQUEST, Report};
use super::{CHECK_TIMEOUT_TICKS, Fence, RETRY_TICKS, digests_differ, majority, node_message};
use crate::node::{Node, Turn};
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::Digest;
use reeve_raft::MemberId;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct Confirmation {
    /// The member that sent the report.
    from: MemberId,
    index: u64,
    /// This member's digest at `index`.
    own: Digest,
    start_tick: u64,
    /// The tick at which requests are sent or resent.
    due_tick: u64,
    /// This member's digest, and those received directly from the others.
    digests: BTreeMap<MemberId, Digest>,
}

impl Confirmation {
    /// Records a member's digest.
    pub(super) fn handle_digest_response(&mut self, from: MemberId, reply: &DigestResponse) {
        if reply.index == self.index {
            self.digests.insert(from, reply.digest);
        }
    }
}

impl<D: Disk> Node<D> {
    /// Starts confirming a report, unless this member's digest equals the majority digest in the report or is no longer available.
    pub(super) fn begin_confirmation(&mut self, from: MemberId, report: &Report) {
        let tick = self.corruption_checks.tick;
        // A new report does not replace a running confirmation. Otherwise, with frequent checks, no confirmation would ever finish.
        if self.corruption_checks.confirmation.is_some() {
            return;
        }
        let own = self.own_digest(report.index);
        if let Some(own) = own.filter(|own| digests_differ(*own, report.digest)) {
            self.corruption_checks.confirmation = Some(Confirmation {
                from,
                index: report.index,
                own,
                start_tick: tick,
                due_tick: tick,
                digests: BTreeMap::from([(self.options.member_id, own)]),
            });
        }
    }

    /// Evaluates the responses received so far, and resends unanswered requests.
    pub(super) fn advance_confirmation(&mut self, turn: &mut Turn) {
        let Some(mut confirmation) = self.corruption_checks.confirmation.take() else {
            return;
        };
        let tick = self.corruption_checks.tick;
        let voters = self.raft.configuration().voters();
        match majority(&confirmation.digests, voters) {
            Some(digest) if digests_differ(digest, confirmation.own) => {
                let index = confirmation.index;
                self.corruption_checks.fence = Some(Fence { index, digest });
                turn.work_left = true;
                return;
            }
            Some(_) => {
                turn.warn(format!(
                    "member {:x} reported that this member differs from the majority at entry {}, but this member matches the majority: \
                     check member {:x}",
                    confirmation.from, confirmation.index, confirmation.from
                ));
                return;
            }
            None => {}
        }
        if tick - confirmation.start_tick >= CHECK_TIMEOUT_TICKS {
            return;
        }
        if tick >= confirmation.due_tick {
            confirmation.due_tick = tick + RETRY_TICKS;
            let index = confirmation.index;
            let request = DigestRequest { index }.encode();
            let unresponsive = voters
                .iter()
                .filter(|voter| !confirmation.digests.contains_key(*voter));
            turn.node_messages_mut().extend(
                unresponsive.map(|voter| node_message(*voter, KIND_DIGEST_REQUEST, &request)),
            );
        }
        self.corruption_checks.confirmation = Some(confirmation);
    }
}
