//! The state digests at recently applied indexes, for the corruption check.

use reeve_engine::mvcc::{Digest, State};
use std::collections::VecDeque;

/// Number of digests kept. It exceeds the number of entries applied in one event loop iteration, so a pending digest request is
/// answered before its index is evicted.
const CAPACITY: usize = 8192;

/// A ring buffer of the most recent digests.
#[derive(Debug)]
pub(crate) struct RecentDigests {
    digest_base_index: u64,
    last_index: u64,
    values: VecDeque<u64>,
}

impl RecentDigests {
    /// Starts with the digest of the current state.
    pub(crate) fn new(state: &State) -> Self {
        RecentDigests {
            digest_base_index: state.digest.since,
            last_index: state.applied_index,
            values: VecDeque::from([state.digest.value]),
        }
    }

    /// Records the digest after the next entry.
    pub(crate) fn note(&mut self, state: &State) {
        if self.values.len() == CAPACITY {
            self.values.pop_front();
        }
        self.last_index = state.applied_index;
        self.values.push_back(state.digest.value);
    }

    /// The digest at `index`, if that entry was applied recently.
    pub(crate) fn at(&self, index: u64) -> Option<Digest> {
        let offset_from_end = usize::try_from(self.last_index.checked_sub(index)?).ok()?;
        let position = self.values.len().checked_sub(offset_from_end + 1)?;
        let value = *self.values.get(position)?;
        let since = self.digest_base_index;
        Some(Digest { since, value })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(applied_index: u64) -> State {
        State {
            applied_index,
            digest: Digest {
                since: 3,
                value: applied_index * 10,
            },
            ..State::default()
        }
    }

    #[test]
    fn only_recent_digests_are_kept() {
        let mut recent = RecentDigests::new(&state(5));
        let last = 5 + CAPACITY as u64;
        (6..=last).for_each(|index| recent.note(&state(index)));
        let known = |index| recent.at(index).map(|digest| digest.value);
        assert_eq!(known(5), None);
        assert_eq!(known(6), Some(60));
        assert_eq!(known(last), Some(last * 10));
        assert_eq!(known(last + 1), None);
    }
}
