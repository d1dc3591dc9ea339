//! Spaces out the hand-overs to a member that does not keep the leadership.
//!
//! A member that crashes forgets its own history, and any of the others may lead next, so all of them keep the count. A hand-over is
//! charged when it begins, because a failure sends no message. It is refunded if the member gives the leadership up as planned.

use reeve_raft::MemberId;
use std::collections::BTreeMap;

/// The time between the first hand-over to a member and the second. It doubles with each further one.
const FIRST_INTERVAL_MS: u64 = 10_000;
const MAX_INTERVAL_MS: u64 = 3_600_000;

/// A member that leads for this long starts again with the first interval.
const PROVEN_TENURE_MS: u64 = 600_000;

#[derive(Clone, Copy, Debug, Default)]
struct Backoff {
    attempts: u8,
    until_ms: u64,
    /// The term that the last hand-over was to begin, unless it was refunded.
    term: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Backoffs(BTreeMap<MemberId, Backoff>);

impl Backoffs {
    /// The number of hand-overs that count against a member.
    pub(super) fn attempts(&self, member: MemberId) -> u8 {
        self.0.get(&member).map_or(0, |backoff| backoff.attempts)
    }

    /// The earliest time of the next hand-over to a member.
    pub(super) fn until_ms(&self, member: MemberId) -> u64 {
        self.0.get(&member).map_or(0, |backoff| backoff.until_ms)
    }

    /// Records a hand-over. `attempt` is the leader's count, which is too low if the leader has restarted.
    pub(super) fn charge(&mut self, member: MemberId, attempt: u8, term: u64, now_ms: u64) {
        let backoff = self.0.entry(member).or_default();
        backoff.attempts = backoff.attempts.max(attempt);
        let interval_ms = FIRST_INTERVAL_MS << backoff.attempts.saturating_sub(1).min(16);
        backoff.until_ms = now_ms + interval_ms.min(MAX_INTERVAL_MS);
        backoff.term = Some(term);
    }

    /// Records that a member ends its leadership of `term` as planned.
    pub(super) fn refund(&mut self, member: MemberId, term: u64) {
        if let Some(backoff) = self.0.get_mut(&member)
            && backoff.term == Some(term)
        {
            *backoff = Backoff {
                attempts: backoff.attempts.saturating_sub(1),
                ..Backoff::default()
            };
        }
    }

    /// Records for how long the current leader has led.
    pub(super) fn note_tenure(&mut self, leader: MemberId, tenure_ms: u64) {
        if tenure_ms >= PROVEN_TENURE_MS {
            self.0.remove(&leader);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_doubles_up_to_an_hour_until_a_long_tenure() {
        let mut backoffs = Backoffs::default();
        let mut charge = |attempt| {
            backoffs.charge(7, attempt, 5, 0);
            backoffs.until_ms(7) / 1000
        };
        let seconds = [1, 1, 2, 9, 1, 10, 255].map(&mut charge);
        assert_eq!(seconds, [10, 10, 20, 2560, 2560, 3600, 3600]);

        backoffs.note_tenure(7, PROVEN_TENURE_MS - 1);
        assert_eq!(backoffs.attempts(7), 255);
        backoffs.note_tenure(7, PROVEN_TENURE_MS);
        assert_eq!((backoffs.attempts(7), backoffs.until_ms(7)), (0, 0));
    }

    #[test]
    fn only_the_last_hand_over_is_refunded_and_only_once() {
        let mut backoffs = Backoffs::default();
        backoffs.charge(7, 3, 5, 0);
        backoffs.refund(7, 6);
        assert_eq!((backoffs.attempts(7), backoffs.until_ms(7)), (3, 40_000));
        backoffs.refund(7, 5);
        backoffs.refund(7, 5);
        assert_eq!((backoffs.attempts(7), backoffs.until_ms(7)), (2, 0));
    }
}
