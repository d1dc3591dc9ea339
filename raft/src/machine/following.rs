//! The follower's side of replication.

use super::Raft;
use crate::MemberId;
use crate::entry::{Entry, LogPoint};
use crate::error::StepError;
use crate::message::Body;
use crate::output::Role;

/// The content of an append message.
#[derive(Clone, Copy)]
pub(super) struct AppendRequest<'a> {
    pub(super) previous: LogPoint,
    pub(super) entries: &'a [Entry],
    pub(super) commit: u64,
}

impl AppendRequest<'_> {
    fn end(&self) -> u64 {
        self.previous.index + self.entries.len() as u64
    }
}

impl Raft {
    pub(super) fn handle_append(
        &mut self,
        from: MemberId,
        append: AppendRequest<'_>,
    ) -> Result<(), StepError> {
        let append = self.skip_committed(append);
        if append.end() < self.hard.commit {
            // All of these entries are committed here, so they match the leader's log without a check.
            self.following.matched = self.following.matched.max(self.hard.commit);
            self.following.ack_due_at = self.following.ack_due_at.max(Some(append.end()));
            return Ok(());
        }
        let LogPoint { index, term } = append.previous;
        if self.log.term(index) != Some(term) {
            if index <= self.hard.commit {
                return Err(StepError::Contradiction { from, index });
            }
            let hint = self.log.last_with_term_up_to(index, term);
            self.send(
                from,
                Body::AppendRejected {
                    previous: index,
                    hint,
                },
            );
            return Ok(());
        }
        self.append_from_leader(from, append.entries)?;
        if self.following.matched == 0 {
            // Avoid a separate acknowledgement for entries that were already durable; the one for the new entries covers them.
            self.following.acknowledged = self.writes.durable_index().min(append.end());
        }
        self.following.matched = self.following.matched.max(append.end());
        self.following.ack_due_at = self.following.ack_due_at.max(Some(append.end()));
        self.commit_to(append.commit.min(append.end()));
        Ok(())
    }

    /// Skips the entries of the message that are already committed on this member. A message that ends below the commit index is
    /// returned unchanged.
    fn skip_committed<'a>(&self, append: AppendRequest<'a>) -> AppendRequest<'a> {
        let committed_count = self.hard.commit.saturating_sub(append.previous.index) as usize;
        match committed_count
            .checked_sub(1)
            .and_then(|last| append.entries.get(last))
        {
            Some(entry) => AppendRequest {
                previous: entry.point(),
                entries: &append.entries[committed_count..],
                commit: append.commit,
            },
            None => append,
        }
    }

    /// Appends the new entries, after truncating any that conflict with them.
    fn append_from_leader(&mut self, from: MemberId, entries: &[Entry]) -> Result<(), StepError> {
        let conflicts = |entry: &&Entry| self.log.term(entry.index) != Some(entry.term);
        let Some(first) = entries.iter().find(conflicts).map(|entry| entry.index) else {
            return Ok(());
        };
        if first <= self.hard.commit || first <= self.following.matched {
            return Err(StepError::Contradiction { from, index: first });
        }
        if first <= self.log.last_index() {
            self.log.truncate(first);
            self.writes.truncated(first);
            self.apply.truncated(first);
        }
        for entry in entries.iter().filter(|entry| entry.index >= first) {
            self.apply.appended(entry);
            self.log.push(entry.clone());
        }
        Ok(())
    }

    /// Sends the durable match index to the leader, if that index has advanced or the leader is waiting for an acknowledgement.
    pub(super) fn acknowledge(&mut self) {
        let (Role::Follower, Some(leader)) = (self.role, self.leader) else {
            return;
        };
        let index = self.writes.durable_index().min(self.following.matched);
        let is_ack_requested = self.following.ack_due_at.is_some_and(|due| due <= index);
        if is_ack_requested || index > self.following.acknowledged {
            self.following.acknowledged = index;
            if is_ack_requested {
                self.following.ack_due_at = None;
            }
            self.send(leader, Body::AppendResponse { index });
        }
    }
}
