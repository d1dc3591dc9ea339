//! The archiver's periodic work: snapshots, merging and retention.

use super::members::Source;
use super::{Archiver, FailureLog, Interruption, RETRY_DELAY};
use crate::commands::snapshot::download_snapshot;
use crate::failure::Failure;
use crate::output::print;
use reeve_backup::archive::{Catalog, History, HistoryId, Marker, Position, Tail, Writer};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(10);

const CHECK_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The longest delay after failed snapshots. Each attempt costs the member a scan of its store.
const MAX_SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(600);

/// The state of the attempts to take a snapshot.
#[derive(Default)]
struct Attempts {
    /// A snapshot was requested, although none may be due.
    is_forced: bool,
    failures: u32,
    retry_at: Option<Instant>,
    log: FailureLog,
}

impl Archiver {
    pub(super) async fn maintain(&self) -> Infallible {
        let (mut log, mut attempts) = (FailureLog::default(), Attempts::default());
        let (mut due, mut last_history, mut last_rival) = (Instant::now(), None, None);
        let (mut has_checked_snapshot, mut freeing_due) = (false, Instant::now());
        let interval = INTERVAL.min(self.snapshot_interval);
        // The Raft indexes at which listings have failed, since the last one that succeeded.
        let mut unlisted: Vec<u64> = Vec::new();
        loop {
            sleep(RETRY_DELAY).await;
            let Some(tail) = self.tail.get() else {
                continue;
            };
            if self.is_store_failing.get() {
                if Instant::now() >= freeing_due {
                    freeing_due = Instant::now() + interval;
                    self.free_space(tail, &mut log).await;
                }
                continue;
            }
            let Some(source) = self.source.get() else {
                continue;
            };
            if self.take_snapshot_request() {
                (attempts.is_forced, attempts.retry_at, due) = (true, None, Instant::now());
            }
            if last_history.replace(tail.history) == Some(tail.history) && Instant::now() < due {
                continue;
            }
            due = Instant::now() + interval;
            let catalog = match self.writer.catalog().await {
                Ok(catalog) => catalog,
                Err(error) => {
                    log.report(&format!("failed to list the archive: {error}"));
                    self.record_failed_listing(tail, &mut unlisted).await;
                    continue;
                }
            };
            unlisted.clear();
            let history = catalog.history(tail.history);
            let checked = self.check_archive(source, &catalog, history).await;
            let checked = checked.map_err(Interruption::into_text);
            if let Err(text) = &checked {
                log.report(&format!("failed to check the archive: {text}"));
            }
            if checked.is_err() || self.abandoned.get() == Some(tail.history) {
                due = due.min(Instant::now() + CHECK_RETRY_DELAY);
                continue;
            }
            if let Some(rival) = rival(&catalog, tail.history)
                && last_rival.replace(rival.history) != Some(rival.history)
            {
                self.rival.set(Some(rival));
                continue;
            }
            if !has_checked_snapshot {
                match self.writer.check_last_snapshot(history).await {
                    Ok(()) => has_checked_snapshot = true,
                    Err(error) => log.report(&format!("failed to read the last snapshot: {error}")),
                }
            }
            self.snapshot_if_due(source, history, tail, &mut attempts)
                .await;
            due = attempts.retry_at.map_or(due, |retry_at| retry_at.min(due));
            let cleaned = self.writer.merge_and_expire(&catalog, tail, self.retention);
            if let Err(error) = cleaned.await {
                log.report(&format!("failed to merge or delete files: {error}"));
            }
        }
    }

    /// No snapshot is taken without a listing, so the checks must fail in the same way.
    async fn record_failed_listing(&self, tail: Tail, unlisted: &mut Vec<u64>) {
        if unlisted.len() > History::OVERDUE_ATTEMPTS {
            self.restorable.set(None);
        } else if !unlisted.contains(&tail.position.index) && self.record_attempt(tail).await {
            unlisted.push(tail.position.index);
        }
    }

    /// Deletes what has expired, because the destination may be full.
    async fn free_space(&self, mut now: Tail, log: &mut FailureLog) {
        // The tail stands still once the queue is full.
        if let Ok(responses) = self.survey(0, |_, _| true).await
            && let Some((_, response)) = responses.first()
        {
            now.position.time_ms = response.time_ms;
        }
        if let Err(error) = self.writer.free_space(now, self.retention).await {
            log.report(&format!("failed to delete expired files: {error}"));
        }
    }

    async fn snapshot_if_due(
        &self,
        source: Source,
        history: Option<&History>,
        tail: Tail,
        attempts: &mut Attempts,
    ) {
        let is_needed = self.needs_snapshot(history, tail) || attempts.is_forced;
        if is_needed && attempts.retry_at.is_some_and(|at| Instant::now() < at) {
            return;
        }
        if !is_needed {
            (attempts.failures, attempts.retry_at) = (0, None);
            return;
        }
        if !history.is_some_and(History::is_snapshot_overdue) {
            self.record_attempt(tail).await;
        }
        let Err(failure) = self.take_snapshot(source, tail.history).await else {
            (attempts.failures, attempts.retry_at, attempts.is_forced) = (0, None, false);
            return;
        };
        let text = format!("failed to take a snapshot: {}", failure.text);
        attempts.log.report(&text);
        let delay = Duration::from_secs(2_u64.saturating_pow(attempts.failures));
        attempts.retry_at = Some(Instant::now() + delay.min(MAX_SNAPSHOT_RETRY_DELAY));
        attempts.failures += 1;
    }

    /// Stores a marker before an attempt, because a snapshot that kills the archiver cannot report its failure. If the marker
    /// cannot be stored, neither can the changes, and the archive goes stale.
    async fn record_attempt(&self, tail: Tail) -> bool {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        let marker = Marker::Attempt {
            history: tail.history,
            index: tail.position.index,
            time_ms: now.as_millis() as u64,
        };
        self.writer.store_marker(marker).await.is_ok()
    }

    fn take_snapshot_request(&self) -> bool {
        self.wants_snapshot.swap(false, Ordering::Relaxed)
            || self
                .writer
                .take_end_of_other_keys(Instant::now().into_std())
    }

    /// Records the cluster, and abandons the history if it has another one's files.
    async fn check_archive(
        &self,
        source: Source,
        catalog: &Catalog,
        history: Option<&History>,
    ) -> Result<(), Interruption> {
        let Some(history) = history else {
            return Ok(());
        };
        // An archiver of release 0.3.0 may have begun the history, and recorded no predecessor.
        let lineage = self.members.lineage(source).await?;
        // A response of the same process proves that the cluster has outlived everything in the listing.
        let now_ms = self.read_entry(source, 0).await?.time_ms;
        self.writer
            .record_lineage(catalog, history.id, &lineage, now_ms);
        self.writer.store_records().await?;
        self.check_history(source, history).await
    }

    fn needs_snapshot(&self, history: Option<&History>, tail: Tail) -> bool {
        let history = history.filter(|history| !history.is_snapshot_overdue());
        let last = history.and_then(|history| self.writer.intact_snapshot(history));
        self.restorable.set(last.map(|_| tail.history));
        last.is_none_or(|last| {
            // The snapshot's time is in the future if the clock has stepped back.
            let age_ms = tail.position.time_ms.abs_diff(last.time_ms);
            tail.position.index > last.index
                && Duration::from_millis(age_ms) >= self.snapshot_interval
        })
    }

    async fn take_snapshot(&self, source: Source, history: HistoryId) -> Result<(), Failure> {
        let mut file = self.writer.staging_file()?;
        let abandoned = async {
            // The source is also unset while the archiver reconnects to the same member.
            while self.source.get().is_none_or(|current| current == source) {
                sleep(RETRY_DELAY).await;
            }
        };
        tokio::select! {
            downloaded = download_snapshot(self.members.client(source.endpoint), &mut file) => downloaded?,
            () = abandoned => return Err(Failure::error("the member stopped responding")),
        }
        let (snapshot, position) = Writer::check_snapshot(file).await?;
        // The same process responded before and after the download, so the snapshot belongs to this history.
        let response = self.read_entry(source, position.index).await;
        let response = response.map_err(|failure| Failure::error(failure.into_text()))?;
        let time_ms = response.time_ms;
        let position = response.entries.first().map_or(
            Position {
                time_ms,
                ..position
            },
            Position::after,
        );
        // A snapshot ahead of the stored changes would look like a missing file.
        while !self
            .writer
            .stored()
            .is_some_and(|tail| tail.history == history && tail.position.index >= position.index)
        {
            if self.tail.get().is_none_or(|tail| tail.history != history) {
                return Err(Failure::error(format!("history {history} has ended")));
            }
            // Waiting would keep this loop from freeing space.
            if self.is_store_failing.get() {
                return Err(Failure::error("the changes before it cannot be stored"));
            }
            sleep(RETRY_DELAY).await;
        }
        self.writer
            .store_snapshot(snapshot, Tail { history, position })
            .await?;
        self.restorable.set(Some(history));
        print(format!("Snapshot stored: {position}"));
        Ok(())
    }
}

/// A later history of the same cluster. Switching to it makes two archivers that started together share one history.
fn rival(catalog: &Catalog, own: HistoryId) -> Option<Tail> {
    let listed = catalog.history(own);
    let identity = listed.map_or(own.identity, |history| history.identity);
    let end_index = listed.map_or(0, |history| history.end.index);
    // Another copy of the cluster may be idle at an entry that this one has too.
    let is_same =
        |tail: &Tail| tail.history.identity == identity || tail.position.index >= end_index;
    let mut tails = Writer::tails(catalog).into_iter();
    tails.rfind(|tail| {
        tail.history > own && tail.history.may_be_of(own.cluster_id, identity) && is_same(tail)
    })
}
