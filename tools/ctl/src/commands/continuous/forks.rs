//! Detects an archiver that continues the same history from a copy of the cluster, such as a cloned disk.
//!
//! Nothing in a copy's data tells it from a restarted original. Only the files of the other archiver do.

use super::members::Source;
use super::{Archiver, Interruption};
use reeve_api::clock::TOLERANCE_MS;
use reeve_api::journalpb::{JournalRequest, JournalResponse};
use reeve_backup::archive::{History, Marker, Position, Tail, Writer};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

/// A running archiver with the default flush interval stores its next file within this time, even if the cluster is idle.
const NEXT_FILE_TIMEOUT_MS: i64 = super::changes::IDLE_INTERVAL_MS + 1500;

/// The comparison of other archivers' files with the journal goes back no further after this many have matched.
const MAX_MATCHING_FILES: usize = 64;

pub(super) const FORK_REASON: &str =
    "another archiver continues it from a separate copy of the cluster's data";

/// Whether the journal, read from the position's index on, shows that the cluster has not been at this position.
pub(super) fn has_diverged(position: &Position, response: &JournalResponse) -> bool {
    let first = response.entries.first();
    response.last_index < position.index || first.is_some_and(|own| own.digest != position.digest)
}

impl Archiver {
    pub(super) async fn read_entry(
        &self,
        source: Source,
        start_index: u64,
    ) -> Result<JournalResponse, Interruption> {
        let request = JournalRequest {
            start_index,
            limit: 1,
            ..JournalRequest::default()
        };
        self.members.read_from(source, &request).await
    }

    /// If the member has restarted since a recent `tail`, waits for the next file of an archiver that may still be running. Returns
    /// the tail after that, or `None` if that archiver reads from another copy of the cluster.
    pub(super) async fn await_running_archiver(
        &self,
        tail: Tail,
    ) -> Result<Option<Tail>, Interruption> {
        let (index, time_ms) = tail.position.order();
        let Some((source, response)) = self.survey(index, |_, _| true).await?.pop() else {
            return Ok(Some(tail));
        };
        let first = response.entries.first();
        let has_restarted =
            first.is_none_or(|entry| entry.replayed || entry.time_ms < response.started_ms);
        let may_be_copy = has_restarted
            && tail.history.may_be_of(source.cluster_id, source.identity)
            && response.last_index > index
            && !has_diverged(&tail.position, &response);
        let delay_ms = NEXT_FILE_TIMEOUT_MS - response.time_ms.saturating_sub(time_ms).max(0);
        if !may_be_copy || delay_ms <= 0 {
            return Ok(Some(tail));
        }
        sleep(Duration::from_millis(delay_ms.unsigned_abs())).await;
        let tails = Writer::tails(&self.writer.catalog().await?);
        let later = tails
            .into_iter()
            .find(|later| later.history == tail.history);
        let later = later.unwrap_or(tail);
        let tolerance_ms = if later.position.index == index {
            0
        } else {
            TOLERANCE_MS
        };
        // An archiver of this cluster cannot have missed entries that were applied before it read the journal.
        let is_other_copy = later != tail
            && later.position.index < response.last_index
            && later.position.time_ms > response.time_ms.saturating_add(tolerance_ms);
        Ok((!is_other_copy).then_some(later))
    }

    /// Abandons the history if it has files of another copy of the cluster, which a merge or a restore would mix with this one's.
    /// Otherwise makes sure that the archive records the cluster's identity.
    pub(super) async fn check_history(
        &self,
        source: Source,
        listed: &History,
    ) -> Result<(), Interruption> {
        let history = listed.id;
        if listed.is_forked {
            self.abandoned.set(Some(history));
        } else if let Some(after_index) = self.find_fork(source, listed).await? {
            let last_index = self.tail.get().map_or(0, |tail| tail.position.index);
            // If this archiver has added no entry since, the history stays intact for the other copy.
            if last_index > after_index {
                let marker = Marker::Fork {
                    history,
                    after_index,
                    last_index,
                };
                self.writer.store_marker(marker).await?;
            }
            self.abandoned.set(Some(history));
        } else if listed.identity == 0 {
            let identity = self.read_entry(source, 0).await?.cluster_identity;
            if identity != 0 {
                let marker = Marker::Identity { history, identity };
                self.writer.store_marker(marker).await?;
            }
        }
        Ok(())
    }

    /// The Raft index after which the first file starts that does not match the member's journal.
    async fn find_fork(
        &self,
        source: Source,
        history: &History,
    ) -> Result<Option<u64>, Interruption> {
        let key = |end: &Position| (end.index, end.digest);
        let mut unknown: Vec<_> = history.spans_of_changes().collect();
        unknown.retain(|(_, end)| !self.known_entries.borrow().contains(&key(end)));
        unknown.sort_by_key(|(_, end)| end.index);
        let (mut fork, mut matches) = (None::<u64>, 0);
        for (after_index, end) in unknown.into_iter().rev() {
            let response = self.read_entry(source, end.index).await?;
            if has_diverged(&end, &response) {
                fork = Some(after_index.min(fork.unwrap_or(u64::MAX)));
            } else if response.entries.is_empty() || matches == MAX_MATCHING_FILES {
                break;
            } else {
                matches += 1;
            }
        }
        if fork.is_none() {
            let listed: BTreeSet<_> = history
                .spans_of_changes()
                .map(|(_, end)| key(&end))
                .collect();
            let mut known = self.known_entries.borrow_mut();
            known.retain(|(index, _)| *index > history.end.index);
            known.extend(listed);
        }
        Ok(fork)
    }
}
