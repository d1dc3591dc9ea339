//! A member that is said to differ looks whether that is so.
//!
//! It does not take a leader's word: it asks the voters for their digests at that entry, and fences itself once more than half
//! of them have one and the same, and it another. If they have the one that it has, nothing was wrong with it. What is
//! lost is asked for again; and if an answer is not to be had any more, the next comparison raises the suspicion anew.

use super::wire::{DigestRequest, DigestResponse, KIND_DIGEST_REQUEST, Report};
use super::{CHECK_TIMEOUT_TICKS, Fence, RETRY_TICKS, differ, majority, parcel};
use crate::node::{Node, Turn};
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::Digest;
use reeve_raft::MemberId;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct Confirmation {
    /// Who has raised it.
    from: MemberId,
    index: u64,
    /// The own digest at that entry.
    own: Digest,
    begun: u64,
    /// The tick from which on questions leave.
    due: u64,
    /// This, and what the others have told this member themselves.
    digests: BTreeMap<MemberId, Digest>,
}

impl Confirmation {
    /// Takes what a member has answered.
    pub(super) fn handle_digest_response(&mut self, from: MemberId, reply: &DigestResponse) {
        if reply.index == self.index {
            self.digests.insert(from, reply.digest);
        }
    }
}

impl<D: Disk> Node<D> {
    /// Begins to ask, unless this member knows already that the finding is wrong, or cannot tell.
    pub(super) fn begin_confirmation(&mut self, from: MemberId, report: &Report) {
        let tick = self.corruption_checks.tick;
        // One that is being looked into is not given up for a new one: with frequent comparisons none would come to an end.
        if self.corruption_checks.confirmation.is_some() {
            return;
        }
        let own = self.own_digest(report.index);
        if let Some(own) = own.filter(|own| differ(*own, report.digest)) {
            self.corruption_checks.confirmation = Some(Confirmation {
                from,
                index: report.index,
                own,
                begun: tick,
                due: tick,
                digests: BTreeMap::from([(self.options.member_id, own)]),
            });
        }
    }

    /// Looks what the others have answered, and asks those who have not.
    pub(super) fn advance_confirmation(&mut self, turn: &mut Turn) {
        let Some(mut confirmation) = self.corruption_checks.confirmation.take() else {
            return;
        };
        let tick = self.corruption_checks.tick;
        let voters = self.raft.configuration().voters();
        match majority(&confirmation.digests, voters) {
            Some(digest) if differ(digest, confirmation.own) => {
                let index = confirmation.index;
                self.corruption_checks.fence = Some(Fence { index, digest });
                turn.work_left = true;
                return;
            }
            Some(_) => {
                turn.notices.push(format!(
                    "member {:x} reported that this member differs from the majority at entry {}, but the majority agrees with it: \
                     check member {:x}",
                    confirmation.from, confirmation.index, confirmation.from
                ));
                return;
            }
            None => {}
        }
        if tick - confirmation.begun >= CHECK_TIMEOUT_TICKS {
            return;
        }
        if tick >= confirmation.due {
            confirmation.due = tick + RETRY_TICKS;
            let index = confirmation.index;
            let request = DigestRequest { index }.encode();
            let silent = voters
                .iter()
                .filter(|voter| !confirmation.digests.contains_key(*voter));
            turn.parcels
                .extend(silent.map(|voter| parcel(*voter, KIND_DIGEST_REQUEST, &request)));
        }
        self.corruption_checks.confirmation = Some(confirmation);
    }
}
