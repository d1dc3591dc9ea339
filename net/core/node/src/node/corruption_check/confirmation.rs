//! A member that is reported as diverged confirms the report before it fences (stops) itself.
//!
//! The member requests the voters' digests at the reported index, and fences itself once a majority agrees on a digest other than
//! its own. If the majority has the same digest as the member, the report was wrong. Lost requests are resent. If the digests are
//! no longer available, the next check reports the member again.

use super::check::{CHECK_TIMEOUT_TICKS, RETRY_TICKS, majority};
use super::wire::{DigestRequest, DigestResponse, KIND_DIGEST_REQUEST, Report};
use crate::node::Turn;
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

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Pending,
    /// At this index, a majority has this digest, and this member has another.
    Diverged(u64, Digest),
    /// The report was wrong, or too few voters have responded in time.
    Unconfirmed,
}

impl Confirmation {
    /// Starts confirming a report, unless this member's digest equals the majority digest in the report.
    pub(super) fn begin(
        from: MemberId,
        report: &Report,
        (own_id, own): (MemberId, Digest),
        tick: u64,
    ) -> Option<Self> {
        (own != report.digest).then(|| Confirmation {
            from,
            index: report.index,
            own,
            start_tick: tick,
            due_tick: tick,
            digests: BTreeMap::from([(own_id, own)]),
        })
    }

    /// Records a member's digest.
    pub(super) fn handle_digest_response(&mut self, from: MemberId, reply: &DigestResponse) {
        if reply.index == self.index {
            self.digests.insert(from, reply.digest);
        }
    }

    /// Evaluates the responses received so far, and resends unanswered requests.
    pub(super) fn advance(&mut self, voters: &[MemberId], tick: u64, turn: &mut Turn) -> Verdict {
        let (from, index) = (self.from, self.index);
        match majority(&self.digests, voters) {
            Some(digest) if digest != self.own => {
                turn.work_left = true;
                return Verdict::Diverged(index, digest);
            }
            Some(_) => {
                turn.warn(format!(
                    "member {from:x} reported that this member differs from the majority at entry {index}, but this member matches the \
                     majority: check member {from:x}"
                ));
                return Verdict::Unconfirmed;
            }
            None if tick - self.start_tick >= CHECK_TIMEOUT_TICKS => return Verdict::Unconfirmed,
            None => {}
        }
        if tick >= self.due_tick {
            self.due_tick = tick + RETRY_TICKS;
            let request = DigestRequest { index }.encode();
            for voter in voters.iter().filter(|id| !self.digests.contains_key(id)) {
                turn.send(*voter, KIND_DIGEST_REQUEST, &request);
            }
        }
        Verdict::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_direct_responses_confirms_a_report() {
        let (own, digest) = (Digest { since: 0, value: 1 }, Digest { since: 0, value: 2 });
        let report = Report {
            index: 7,
            digest,
            agreeing: vec![2, 3],
            differing: vec![1],
        };
        assert!(Confirmation::begin(2, &report, (1, digest), 0).is_none());
        // The index and digest of member 3's response, the tick, and the verdict.
        for (index, third, tick, verdict) in [
            (7, digest, 1, Verdict::Diverged(7, digest)),
            (7, own, 1, Verdict::Unconfirmed),
            (8, digest, 1, Verdict::Pending),
            (8, digest, CHECK_TIMEOUT_TICKS, Verdict::Unconfirmed),
        ] {
            let mut confirmation = Confirmation::begin(2, &report, (1, own), 0).unwrap();
            confirmation.handle_digest_response(2, &DigestResponse { index: 7, digest });
            confirmation.handle_digest_response(
                3,
                &DigestResponse {
                    index,
                    digest: third,
                },
            );
            let turn = &mut Turn::default();
            assert_eq!(confirmation.advance(&[1, 2, 3], tick, turn), verdict);
        }
    }
}
