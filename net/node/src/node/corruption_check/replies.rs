//! What this member has told others of its digests.

use super::wire::DigestResponse;
use reeve_engine::mvcc::Digest;
use std::collections::VecDeque;

/// Answers that are remembered. Under load an entry is soon outrun, and one comparison asks about the same entry twice:
/// first its leader does, then whoever is said to differ.
const MAX_REPLIES: usize = 8;

/// What this member has answered, or asked about, last.
#[derive(Debug, Default)]
pub(super) struct RecentReplies(VecDeque<DigestResponse>);

impl RecentReplies {
    /// Takes note of an answer.
    pub(super) fn note(&mut self, reply: DigestResponse) {
        if self.at(reply.index).is_some() {
            return;
        }
        if self.0.len() == MAX_REPLIES {
            self.0.pop_front();
        }
        self.0.push_back(reply);
    }

    /// The digest that was told at an entry.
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
