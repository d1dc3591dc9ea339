//! The archiver's periodic work: snapshots, merging and retention.

use super::members::Source;
use super::{Archiver, FailureLog, RETRY_DELAY};
use crate::commands::snapshot::download_snapshot;
use crate::failure::Failure;
use crate::output::print;
use reeve_api::journalpb::JournalRequest;
use reeve_backup::archive::{Catalog, HistoryId, Position, Tail, Writer};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(10);

const CHECK_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The longest delay after failed snapshots. Each attempt costs the member a scan of its store.
const MAX_SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(600);

const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(2 * 3600);

impl Archiver {
    pub(super) async fn maintain(&self) -> Infallible {
        let (mut log, mut snapshot_log) = (FailureLog::default(), FailureLog::default());
        let (mut due, mut last_history, mut last_rival) = (Instant::now(), None, None);
        let (mut snapshot_due, mut snapshot_delay) = (Instant::now(), Duration::ZERO);
        let (mut has_checked_snapshot, mut is_snapshot_forced) = (false, false);
        loop {
            sleep(RETRY_DELAY).await;
            let (Some(tail), Some(source)) = (self.tail.get(), self.source.get()) else {
                continue;
            };
            if self.take_snapshot_request() {
                (is_snapshot_forced, due, snapshot_due) = (true, Instant::now(), Instant::now());
            }
            if last_history.replace(tail.history) == Some(tail.history) && Instant::now() < due {
                continue;
            }
            due = Instant::now() + INTERVAL.min(self.snapshot_interval);
            let catalog = match self.writer.catalog().await {
                Ok(catalog) => catalog,
                Err(error) => {
                    log.report(&format!("failed to list the archive: {error}"));
                    continue;
                }
            };
            if !self.may_maintain(source, &catalog, tail, &mut log).await {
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
                match self
                    .writer
                    .check_last_snapshot(&catalog, tail.history)
                    .await
                {
                    Ok(()) => has_checked_snapshot = true,
                    Err(error) => log.report(&format!("failed to read the last snapshot: {error}")),
                }
            }
            let needs_snapshot = self.needs_snapshot(&catalog, tail) || is_snapshot_forced;
            if needs_snapshot && Instant::now() >= snapshot_due {
                match self.take_snapshot(source, tail.history).await {
                    Ok(()) => (snapshot_delay, is_snapshot_forced) = (Duration::ZERO, false),
                    Err(failure) => {
                        snapshot_log
                            .report(&format!("failed to take a snapshot: {}", failure.text));
                        snapshot_delay = (snapshot_delay * 2)
                            .clamp(Duration::from_secs(1), MAX_SNAPSHOT_RETRY_DELAY);
                        snapshot_due = Instant::now() + snapshot_delay;
                        due = due.min(snapshot_due);
                    }
                }
            }
            if let Err(error) = self
                .writer
                .merge_and_expire(&catalog, tail, self.retention)
                .await
            {
                log.report(&format!("failed to merge or delete files: {error}"));
            }
        }
    }

    fn take_snapshot_request(&self) -> bool {
        self.wants_snapshot.swap(false, Ordering::Relaxed)
            || self
                .writer
                .take_end_of_other_keys(Instant::now().into_std())
    }

    /// Whether the history is known to hold only this cluster's files.
    async fn may_maintain(
        &self,
        source: Source,
        catalog: &Catalog,
        tail: Tail,
        log: &mut FailureLog,
    ) -> bool {
        if let Some(history) = catalog.history(tail.history)
            && let Err(failure) = self.check_history(source, history).await
        {
            let text = failure.into_text();
            log.report(&format!("failed to check the archive: {text}"));
            return false;
        }
        self.abandoned.get() != Some(tail.history)
    }

    fn needs_snapshot(&self, catalog: &Catalog, tail: Tail) -> bool {
        let last = Writer::last_snapshot(catalog, tail.history);
        let last = last.filter(|_| !self.writer.is_broken(catalog, tail.history));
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
        let deadline = Instant::now() + DOWNLOAD_TIMEOUT;
        let abandoned = async {
            // The source is also unset while the archiver reconnects to the same member.
            while self.source.get().is_none_or(|current| current == source)
                && Instant::now() < deadline
            {
                sleep(RETRY_DELAY).await;
            }
        };
        tokio::select! {
            downloaded = download_snapshot(self.members.client(source.endpoint), &mut file) => downloaded?,
            () = abandoned => return Err(Failure::error("the member stopped responding")),
        }
        let (snapshot, position) = Writer::check_snapshot(file).await?;
        // The same process responded before and after the download, so the snapshot belongs to this history.
        let request = JournalRequest {
            start_index: position.index,
            limit: 1,
            archived_time_ms: 0,
        };
        let response = self.members.read_from(source, &request).await;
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
    let end_index = catalog.history(own).map_or(0, |history| history.end.index);
    // Another copy of the cluster may be idle at an entry that this one has too.
    let is_same =
        |tail: &Tail| tail.history.identity == own.identity || tail.position.index >= end_index;
    let mut tails = Writer::tails(catalog).into_iter();
    tails.rfind(|tail| {
        tail.history > own && tail.history.may_be_of(own.cluster_id, own.identity) && is_same(tail)
    })
}
