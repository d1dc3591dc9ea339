//! A cache of the digests that this member has recently sent.

use super::wire::DigestResponse;
use reeve_engine::mvcc::Digest;
use std::collections::VecDeque;

/// Number of cached replies. Under load, an index is soon evicted from `RecentDigests`, but its digest may be requested twice in
/// one check: first by the leader, then by a member that was reported as diverged.
const MAX_REPLIES: usize = 8;

/// The digests that this member most recently sent or started a check with.
#[derive(Debug, Default)]
pub(super) struct RecentReplies(VecDeque<DigestResponse>);

impl RecentReplies {
    /// Caches a reply, unless its index is already cached.
    pub(super) fn note(&mut self, reply: DigestResponse) {
        if self.at(reply.index).is_some() {
            return;
        }
        if self.0.len() == MAX_REPLIES {
            self.0.pop_front();
        }
        self.0.push_back(reply);
    }

    /// The digest that was sent for `index`.
    pub(super) fn at(&self, index: u64) -> Option<Digest> {
        let mut replies = self.0.iter();
        let found = replies.find(|reply| reply.index == index);
        found.map(|reply| reply.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_reply_for_an_index_is_kept_until_evicted() {
        let reply = |index, value| DigestResponse {
            index,
            digest: Digest { since: 0, value },
        };
        let mut answers = RecentReplies::default();
        answers.note(reply(1, 10));
        answers.note(reply(1, 11));
        assert_eq!(answers.at(1).map(|digest| digest.value), Some(10));
        for index in 2..=MAX_REPLIES as u64 + 1 {
            answers.note(reply(index, 0));
        }
        assert_eq!(answers.at(1), None);
        assert!(answers.at(2).is_some());
    }
}
