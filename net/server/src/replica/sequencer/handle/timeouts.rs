//! Fails the requests that have waited too long for the sequencer.

use super::SequencerHandle;
use crate::replica::failure::Failure;
use std::time::{Duration, Instant};

impl SequencerHandle {
    /// Periodic housekeeping. Fails the requests that have timed out, or all requests if the sequencer has stopped, and releases a
    /// store that a snapshot has replaced.
    pub(crate) fn housekeep(&self, now: Instant) {
        drop(self.store.get(self.reactor, &self.replacements));
        let ended = self.published.check_serving().err();
        let timeout = match ended {
            Some(_) => Duration::ZERO,
            None => self.settings.timeout,
        };
        let expired = self.slots.borrow_mut().expire(now, timeout);
        for (waiter, since) in expired {
            let failure = ended.clone().unwrap_or_else(|| self.timeout_cause(since));
            waiter.wake(self, Err(failure));
        }
        self.log_slow_read(now);
        let failure = ended.unwrap_or(Failure::TimedOut);
        self.reads.borrow_mut().expire(now, timeout, &failure);
        self.auth_reads.borrow_mut().expire(now, timeout, &failure);
    }

    /// Whether any request waits for the sequencer, and may therefore time out.
    pub(crate) fn has_pending_requests(&self) -> bool {
        self.slots.borrow().waiting() > 0
            || self.reads.borrow().has_readers()
            || self.auth_reads.borrow().has_readers()
    }

    /// Drops all pending proposals without a reply. Their callbacks refer back to this handle, through their connections.
    pub(crate) fn drop_pending(&self) {
        let pending = (self.slots.borrow_mut()).expire(Instant::now(), Duration::ZERO);
        pending.into_iter().for_each(|(waiter, _)| waiter.forget());
    }

    /// The most likely cause of the timeout of a request that has been pending since `since`. Uses etcd's rules, in the same order.
    pub(super) fn timeout_cause(&self, since: Instant) -> Failure {
        let published = &self.published;
        if published
            .leaderless_since()
            .is_some_and(|lost| lost <= since)
        {
            return Failure::Blocked;
        }
        let leader_lost_at = |elected: Instant| elected.checked_sub(2 * self.settings.election);
        let elected = published.elected_at();
        let before = elected.and_then(leader_lost_at);
        if elected.is_some_and(|at| since < at) && before.is_none_or(|before| since > before) {
            return Failure::LeaderFailed;
        }
        let connected = match published.leader() {
            0 => true,
            leader if leader == self.identity.member => {
                published.activity.has_had_quorum_since(since)
            }
            leader => {
                let active = published.activity.active_since(leader);
                active.is_some_and(|active| active <= since)
            }
        };
        if connected {
            Failure::TimedOut
        } else {
            Failure::ConnectionLost
        }
    }
}
