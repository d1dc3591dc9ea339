//! Finds a member that can continue the archive, or starts a new history.
//!
//! A history continues only if a member's journal has its last entry with the same state digest. The digest covers everything
//! that the cluster has ever applied and its random identity, so a restored cluster fails this test even if it has the same ID.

use super::forks::{FORK_REASON, has_diverged};
use super::members::Source;
use super::{Archiver, Interruption, RETRY_DELAY};
use crate::output::{print, print_stderr};
use futures_util::future::join_all;
use reeve_api::journalpb::{JournalRequest, JournalResponse};
use reeve_backup::BackupError;
use reeve_backup::archive::{
    ArchiveError, Catalog, History, HistoryId, Keys, Position, Tail, Writer,
};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// How long to wait for an unreachable member that may have the entries that the others lack.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a running archiver waits for a listing before it starts a new history without one.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a new history waits for the cluster's identity. A new cluster gets it just after it starts serving.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(2);

/// What a member's journal says about a tail, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Continues,
    /// The member does not know the times of the next entries.
    ContinuesWithoutTimes,
    /// The cluster may have the history's identity, but has other entries.
    Diverged,
    OtherCluster,
    NotRetained,
}

fn verdict(tail: Tail, source: Source, response: &JournalResponse) -> Verdict {
    match &response.entries[..] {
        _ if !tail.history.may_be_of(source.cluster_id, source.identity) => Verdict::OtherCluster,
        _ if has_diverged(&tail.position, response) => Verdict::Diverged,
        [] => Verdict::NotRetained,
        [_, next, ..] if next.replayed => Verdict::ContinuesWithoutTimes,
        _ => Verdict::Continues,
    }
}

pub(super) fn warn_of_gap(tail: Tail, reason: &str) {
    print_stderr(&format!(
        "Warning: history {} ends with {}: {reason}",
        tail.history, tail.position
    ));
}

impl Archiver {
    /// Sets `self.tail`, and returns the member that continues it.
    pub(super) async fn resume(&self) -> Result<Source, Interruption> {
        let own = self.tail.get();
        for tail in self.rival.take().into_iter().chain(own) {
            if let Some(source) = self.find_source(tail).await? {
                return Ok(self.continue_history(tail, source));
            }
        }
        let listed = match own {
            None => self.writer.catalog().await?,
            Some(_) => timeout(LIST_TIMEOUT, self.writer.catalog())
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or_default(),
        };
        // Only the newest history of a cluster may continue, because a restore of the latest state reads that one.
        let mut clusters = BTreeSet::new();
        for tail in Writer::tails(&listed).into_iter().rev() {
            let is_superseded = own.is_some_and(|own| {
                (tail.history, tail.position.order()) <= (own.history, own.position.order())
            });
            if !clusters.insert((tail.history.cluster_id, tail.history.identity)) || is_superseded {
                continue;
            }
            let latest = match own {
                None => self.await_running_archiver(tail).await?,
                Some(_) => Some(tail),
            };
            if latest.is_none() {
                self.abandoned.set(Some(tail.history));
            }
            let tail = latest.unwrap_or(tail);
            if let Some(source) = self.find_source(tail).await?
                && let Some(history) = listed.history(tail.history)
                && history.may_be_of(source.cluster_id, source.identity)
            {
                self.check_keys(Some(history)).await?;
                return Ok(self.continue_history(tail, source));
            }
        }
        let newest = listed.histories.last().map(|history| history.id);
        self.start_history(&listed, newest.max(own.map(|tail| tail.history)))
            .await
    }

    /// Compares `--encrypt-to` with the keys of a history, before this process writes its first file.
    async fn check_keys(&self, history: Option<&History>) -> Result<(), Interruption> {
        let Some(history) = history.filter(|_| self.tail.get().is_none()) else {
            return Ok(());
        };

        let keys = match self.writer.compare_keys(history).await {
            // A restore reads with one SSE-C key, so an archive with two could not be restored.
            Err(ArchiveError::Storage(BackupError::Settings(reason))) => {
                return Err(Interruption::Refused(format!(
                    "cannot continue the archive: {reason}. To change the SSE-C key, use another destination"
                )));
            }
            keys => keys?,
        };

        let refusal = "the archive is encrypted: pass --encrypt-to, or use another destination";
        match keys {
            Keys::Same => {}
            Keys::Changed => self.wants_snapshot.store(true, Ordering::Relaxed),
            Keys::Dropped => return Err(Interruption::Refused(refusal.to_owned())),
        }
        Ok(())
    }

    fn continue_history(&self, tail: Tail, source: Source) -> Source {
        let name = self.members.name(source.endpoint);
        print(format!(
            "Continuing history {} after {} from {name}",
            tail.history, tail.position
        ));
        if self.tail.replace(Some(tail)) != Some(tail) {
            self.idle_until_ms.set(0);
            self.clock_reading.set(None);
        }
        self.forked_from.take();
        source
    }

    /// Reads all members' journals at once, until one's response `is_enough`. Fails if none responds.
    pub(super) async fn survey(
        &self,
        start_index: u64,
        is_enough: impl Fn(Source, &JournalResponse) -> bool,
    ) -> Result<Vec<(Source, JournalResponse)>, Interruption> {
        let request = JournalRequest {
            start_index,
            limit: 2,
            ..JournalRequest::default()
        };
        let (results, has_enough) = (std::cell::RefCell::new(Vec::new()), Notify::new());
        let reads = self.members.endpoints().map(async |endpoint| {
            let result = self.members.read(endpoint, &request).await;
            if result
                .as_ref()
                .is_ok_and(|(source, response)| is_enough(*source, response))
            {
                has_enough.notify_one();
            }
            results.borrow_mut().push(result);
        });
        tokio::select! {
            _ = join_all(reads) => {}
            () = has_enough.notified() => {}
        }

        let (mut responses, mut failures) = (Vec::new(), Vec::new());
        for result in results.take() {
            match result {
                Ok(response) => responses.push(response),
                Err(failure) => failures.push(failure),
            }
        }
        if !responses.is_empty() {
            return Ok(responses);
        }

        // A refusal is final only if all members refuse, but a member that is down must not hide it.
        let is_final = (failures.iter()).all(|failure| matches!(failure, Interruption::Refused(_)));
        let texts: Vec<String> = failures.into_iter().map(Interruption::into_text).collect();
        let text = texts.join("; ");
        Err(if is_final {
            Interruption::Refused(text)
        } else {
            Interruption::Failed(text)
        })
    }

    /// A member that can continue after `tail`.
    async fn find_source(&self, tail: Tail) -> Result<Option<Source>, Interruption> {
        let is_same =
            |end: &Tail| (end.history, end.position.index) == (tail.history, tail.position.index);
        if self.dead_ends.borrow().iter().any(is_same) {
            return Ok(None);
        }
        let deadline = Instant::now() + UNREACHABLE_TIMEOUT;
        let reason = loop {
            if self.abandoned.get() == Some(tail.history) {
                self.forked_from.borrow_mut().push(tail.history);
                break FORK_REASON;
            }
            let continues = |source, response: &JournalResponse| {
                verdict(tail, source, response) == Verdict::Continues
            };
            let responses = self.survey(tail.position.index, continues).await?;
            let may_be_elsewhere =
                responses.len() < self.members.endpoints().len() && Instant::now() < deadline;
            let verdicts = responses
                .iter()
                .map(|(source, response)| (verdict(tail, *source, response), *source));
            match verdicts.min_by_key(|(verdict, _)| *verdict) {
                Some((Verdict::Continues | Verdict::ContinuesWithoutTimes, source)) => {
                    return Ok(Some(source));
                }
                Some((Verdict::Diverged, _)) => {
                    self.forked_from.borrow_mut().push(tail.history);
                    break "the cluster runs on an older or a separate copy of its data";
                }
                // A listed history of a predecessor or a drill is not a gap in this archiver's work.
                Some((Verdict::OtherCluster, _)) if self.tail.get() != Some(tail) => {
                    return Ok(None);
                }
                Some((Verdict::OtherCluster, _)) => {
                    break "the cluster was restored, moved or replaced";
                }
                _ if may_be_elsewhere => sleep(RETRY_DELAY).await,
                _ => {
                    self.unreported_gap.set(tail.position.revision);
                    break "no member still has the changes after it";
                }
            }
        };
        warn_of_gap(tail, reason);
        self.dead_ends.borrow_mut().push(tail);
        Ok(None)
    }

    /// The identity for a new history. A copy of a cluster must never return to the identity of the original.
    fn next_identity(&self, listed: &Catalog, source: Source) -> u64 {
        let (cluster_id, identity) = (source.cluster_id, source.identity);
        let own = self.tail.get().map(|tail| tail.history);
        let own = own.filter(|own| own.identity != 0 && own.may_be_of(cluster_id, identity));
        let last = match (own, &listed.copies_of(identity)[..]) {
            _ if identity == 0 => return 0,
            (Some(own), _) => own.identity,
            (None, []) => identity,
            (None, [only]) => only.identity,
            // Nothing shows which of the copies this is.
            (None, _) => return HistoryId::identity_of_fork(identity),
        };
        let diverged = self.forked_from.take();
        let mut histories = listed.histories_of(last);
        if diverged.iter().any(|id| id.identity == last)
            || histories.any(|own| own.is_forked || diverged.contains(&own.id))
        {
            return HistoryId::identity_of_fork(identity);
        }
        last
    }

    async fn start_history(
        &self,
        listed: &Catalog,
        newest: Option<HistoryId>,
    ) -> Result<Source, Interruption> {
        let deadline = Instant::now() + IDENTITY_TIMEOUT;
        let mut responses = self.survey(0, |_, _| true).await?;
        while responses.iter().all(|(source, _)| source.identity == 0) && Instant::now() < deadline
        {
            sleep(RETRY_DELAY).await;
            responses = self.survey(0, |_, _| true).await?;
        }
        let found = responses.first().and_then(|(source, response)| {
            Some((*source, response.time_ms, response.entries.first()?))
        });
        let (source, now_ms, entry) = found
            .ok_or_else(|| Interruption::Failed("the member's journal is empty".to_owned()))?;
        // The listing lacks the predecessor's changes that are still queued.
        let queued_ms = self.tail.get().map_or(0, |tail| tail.position.time_ms);
        let lineage = self.members.lineage(source).await?;
        // The keys of an unrelated cluster must not stop this one's backup.
        let related = listed.histories.iter().rfind(|old| {
            old.may_be_of(source.cluster_id, source.identity)
                || lineage.predecessors.contains(&old.cluster_key())
        });
        self.check_keys(related).await?;
        let history = HistoryId {
            started_ms: now_ms.max(newest.map_or(0, |newest| newest.started_ms + 1)),
            cluster_id: source.cluster_id,
            identity: self.next_identity(listed, source),
        };
        self.writer
            .record_lineage(listed, history, &lineage, now_ms.max(queued_ms + 1));
        let position = Position::after(entry);
        let tail = Tail { history, position };
        self.idle_until_ms.set(0);
        self.clock_reading.set(None);
        self.append_idle(tail, now_ms - 1)?;
        let name = self.members.name(source.endpoint);
        print(format!(
            "Starting history {history} at revision {} from {name}",
            position.revision
        ));
        Ok(source)
    }
}
