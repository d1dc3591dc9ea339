//! Reads the recorded cluster: its changes, keys, leases and compactions.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};

use prost::Message;
use reeve_api::etcdserverpb::{
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RangeRequest, RangeResponse, ResponseHeader,
    WatchCreateRequest, WatchResponse, kv_methods, lease_methods,
};
use reeve_api::mvccpb::KeyValue;
use reeve_api::mvccpb::event::EventType;
use reeve_client::{Client, WatchStream, describe_status};
use tokio::sync::Notify;
use tokio::time::sleep;
use tonic::Status;

use super::output::Output;
use crate::pages::Page;
use crate::trace::Kind;

/// The recording ends if the cluster is unavailable for this long.
pub(super) const OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause before a watch is created again.
const REOPEN_DELAY: Duration = Duration::from_millis(200);
const COMPACTION_POLL_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after each request for a lease's TTL.
const LEASE_PAUSE: Duration = Duration::from_millis(1);

/// Why a recording cannot continue.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("the watch fell behind a compaction")]
    Compacted,
    #[error("the cluster was replaced or restored")]
    Replaced,
    #[error("the cluster was unavailable at the end of the recording")]
    Unavailable,
    #[error("interrupted while waiting for the cluster")]
    Interrupted,
    #[error("{}", describe_status(.0))]
    Request(#[from] Status),
    #[error(transparent)]
    Output(#[from] io::Error),
}

pub(super) struct Source {
    pub(super) client: Client,
    pub(super) prefix: Vec<u8>,
    list_bytes_per_second: f64,
    /// The cluster's ID and revision at the start.
    pub(super) first: ResponseHeader,
    pub(super) started: Instant,
    pub(super) output: RefCell<Output>,
    /// All changes up to this revision have been recorded.
    pub(super) revision: Cell<i64>,
    /// The number of keys at `revision`.
    key_count: Cell<i64>,
    pub(super) own_reads: Cell<u64>,
    /// The size of the responses to the recorder's reads, and to its watch.
    pub(super) own_read_bytes: Cell<usize>,
    pub(super) own_event_bytes: Cell<usize>,
    pub(super) was_interrupted: Cell<bool>,
    /// The watch continued after compacted revisions that left the keys unchanged.
    pub(super) has_skipped_compacted: Cell<bool>,
    /// Some revisions had no event. They changed other keys, or an old etcd dropped them when it compacted past a slow watch.
    pub(super) has_gaps: Cell<bool>,
    pub(super) has_all_keys: Cell<bool>,
    /// A member without a leader keeps a watch open but sends nothing. Its linearizable reads fail, and one is sent every second.
    member_failed: Notify,
    /// The oldest revision of the recording that was readable at the last check.
    oldest_revision: Cell<i64>,
}

/// The cheapest read at `revision` that needs only the permission for `prefix`.
pub(super) fn probe(prefix: &[u8], revision: i64) -> RangeRequest {
    RangeRequest {
        key: Page::first(prefix).key.into(),
        revision,
        count_only: true,
        ..RangeRequest::default()
    }
}

fn is_compacted(status: &Status) -> bool {
    status.message().ends_with("has been compacted")
}

/// Makes a read temporary that has failed because its member is still catching up.
fn lag_as_outage(status: Status) -> Status {
    if status.message().ends_with("future revision") {
        return Status::unavailable(status.message());
    }
    status
}

impl Source {
    pub(super) async fn new(
        client: Client,
        prefix: &[u8],
        list_bytes_per_second: f64,
        output: Output,
    ) -> Result<Self, SourceError> {
        let count = RangeRequest {
            range_end: Page::first(prefix).end().into(),
            ..probe(prefix, 0)
        };
        let attempt = async || client.call_decoded(kv_methods::RANGE, &count).await;
        let response: RangeResponse = client.retry(attempt).await?;
        let first = response.header.unwrap_or_default();
        Ok(Self {
            client,
            prefix: prefix.to_vec(),
            list_bytes_per_second,
            started: Instant::now(),
            output: RefCell::new(output),
            revision: Cell::new(first.revision),
            key_count: Cell::new(response.count),
            own_reads: Cell::new(1),
            own_read_bytes: Cell::new(0),
            own_event_bytes: Cell::new(0),
            was_interrupted: Cell::new(false),
            has_skipped_compacted: Cell::new(false),
            has_gaps: Cell::new(false),
            has_all_keys: Cell::new(false),
            member_failed: Notify::new(),
            oldest_revision: Cell::new(first.revision),
            first,
        })
    }

    pub(super) fn micros(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Status> {
        self.own_reads.update(|count| count + 1);
        let attempt = async || {
            let outcome = self.client.call_decoded(kv_methods::RANGE, request).await;
            if outcome
                .as_ref()
                .is_err_and(|status| self.client.should_retry(status))
            {
                self.member_failed.notify_one();
            }
            let bytes = outcome.as_ref().map_or(0, RangeResponse::encoded_len);
            self.own_read_bytes.update(|sum| sum + bytes);
            outcome.map_err(lag_as_outage)
        };
        self.client.retry(attempt).await
    }

    pub(super) async fn header(&self) -> Result<ResponseHeader, Status> {
        Ok(self
            .range(&probe(&self.prefix, 0))
            .await?
            .header
            .unwrap_or_default())
    }

    /// Watches from the first revision that has not been recorded.
    pub(super) async fn open_watch(&self) -> Result<WatchStream, SourceError> {
        let all = Page::first(&self.prefix);
        let request = WatchCreateRequest {
            key: all.key.clone().into(),
            range_end: all.end().into(),
            start_revision: self.revision.get() + 1,
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let attempt = async || {
            // This request also renews an expired token.
            let header = self.header().await?;
            Ok((
                header,
                WatchStream::create(&self.client, request.clone()).await?,
            ))
        };

        let (header, stream) = self.client.retry(attempt).await?;
        if header.cluster_id != self.first.cluster_id || header.revision < self.revision.get() {
            return Err(SourceError::Replaced);
        }
        Ok(stream)
    }

    pub(super) async fn follow_changes(
        &self,
        stream: &mut WatchStream,
    ) -> Result<Infallible, SourceError> {
        loop {
            let response = tokio::select! {
                response = stream.next() => response.ok(),
                // The client has moved to the next endpoint, and the watch follows it.
                () = self.member_failed.notified() => None,
            };
            let compacted = match response {
                Some(response) if response.compact_revision != 0 => Some(response.compact_revision),
                Some(response) if !response.canceled => {
                    self.add_events(response)?;
                    continue;
                }
                _ => None,
            };
            self.was_interrupted.set(true);
            // The last event of a quiet prefix can be older than a compaction, although the watch has missed nothing.
            if let Some(compacted) = compacted {
                if !self.is_unchanged_at(compacted).await? {
                    return Err(SourceError::Compacted);
                }
                self.revision.update(|revision| revision.max(compacted));
                self.has_skipped_compacted.set(true);
            }
            sleep(REOPEN_DELAY).await;
            *stream = self.open_watch().await?;
        }
    }

    fn add_events(&self, response: WatchResponse) -> io::Result<()> {
        let micros = self.micros();
        self.own_event_bytes
            .update(|sum| sum + response.encoded_len());
        if let Some(progress) = response.header.filter(|_| response.events.is_empty()) {
            self.revision
                .update(|revision| revision.max(progress.revision));
        }
        for event in response.events {
            let kind = match event.r#type() {
                EventType::Put => Kind::Put,
                EventType::Delete => Kind::Delete,
            };
            let change = event.kv.unwrap_or_default();
            if kind == Kind::Delete {
                self.key_count.update(|count| count - 1);
            } else if change.version == 1 {
                self.key_count.update(|count| count + 1);
            }
            if self.revision.replace(change.mod_revision) < change.mod_revision.saturating_sub(1) {
                self.has_gaps.set(true);
            }
            self.output
                .borrow_mut()
                .add_key_value(kind, micros, change)?;
        }
        Ok(())
    }

    /// Whether the keys at `revision` are still the recorded ones. This cannot see a key that was both created and deleted in between.
    ///
    /// A progress request would be cheaper, but etcd's gRPC proxy does not support it, and older etcd releases can respond to it ahead
    /// of pending events. A `min_mod_revision` filter would make etcd load all values at once.
    pub(super) async fn is_unchanged_at(&self, revision: i64) -> Result<bool, SourceError> {
        let mut count = 0;
        let is_recorded = |found: KeyValue| {
            count += 1;
            Ok(found.mod_revision <= self.revision.get())
        };
        Ok(self.all_keys(revision, is_recorded).await? && count == self.key_count.get())
    }

    /// If a compaction makes some keys come from a newer revision, replaying all changes still leads to the same final state.
    pub(super) async fn list_keys(&self) -> Result<(), SourceError> {
        let add = |found| {
            let mut output = self.output.borrow_mut();
            output.add_key_value(Kind::Key, 0, found).map(|()| true)
        };
        self.all_keys(self.first.revision, add).await?;
        self.has_all_keys.set(true);
        Ok(())
    }

    /// Lists the keys at `revision`, and returns false as soon as `visit` does. After a compaction, the remaining keys come from a newer
    /// revision.
    async fn all_keys(
        &self,
        mut revision: i64,
        mut visit: impl FnMut(KeyValue) -> io::Result<bool>,
    ) -> Result<bool, SourceError> {
        let mut page = Page::first(&self.prefix);
        let mut due = Instant::now();
        let mut has_more = true;
        while has_more {
            // The timer would round every short pause up to a millisecond.
            if due > Instant::now() + POLL_INTERVAL {
                tokio::time::sleep_until(due.into()).await;
            }
            due = due.max(Instant::now());
            let request = RangeRequest {
                key: page.key.clone().into(),
                range_end: page.end().into(),
                limit: page.limit,
                // The revision fixes the result, so a page need not wait for the leader or for writes.
                serializable: true,
                revision,
                ..RangeRequest::default()
            };
            let response = match self.range(&request).await {
                Err(status) if is_compacted(&status) => {
                    revision = self.header().await?.revision;
                    continue;
                }
                other => other?,
            };
            let bytes = response.encoded_len();
            due += Duration::from_secs_f64(bytes as f64 / self.list_bytes_per_second);
            let keys = Vec::from_iter(response.kvs.iter().map(|found| &found.key[..]));
            has_more = page.advance(&keys, bytes, response.count);
            for found in response.kvs {
                if !visit(found)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    pub(super) async fn follow_leases(&self) -> Result<Infallible, SourceError> {
        // A failure here must not move the reads away from the member that serves the watch.
        let client = self.client.clone();
        loop {
            let next = self.output.borrow().new_leases.front().copied();
            let Some((id, number)) = next else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let request = LeaseTimeToLiveRequest { id, keys: false };
            let response = client.call_decoded(lease_methods::LEASE_TIME_TO_LIVE, &request);
            // The lease may have ended already, and a replay does not depend on its TTL.
            if let Ok(LeaseTimeToLiveResponse {
                granted_ttl: ttl @ 1..,
                ..
            }) = response.await
            {
                self.output.borrow_mut().add_lease(number, ttl)?;
            }
            self.output.borrow_mut().new_leases.pop_front();
            sleep(LEASE_PAUSE).await;
        }
    }

    pub(super) async fn follow_compactions(&self) -> Result<Infallible, SourceError> {
        loop {
            sleep(COMPACTION_POLL_INTERVAL).await;
            self.check_compaction().await?;
        }
    }

    /// Searches for the oldest readable revision, which needs neither metrics nor further permissions.
    async fn check_compaction(&self) -> Result<(), SourceError> {
        let is_readable = async |revision| match self.range(&probe(&self.prefix, revision)).await {
            Err(status) if is_compacted(&status) => Ok(false),
            other => other.map(|_| true),
        };
        let mut compacted = self.oldest_revision.get();
        if is_readable(compacted).await? {
            return Ok(());
        }
        let mut readable = self.header().await?.revision;
        while readable - compacted > 1 {
            let middle = compacted.midpoint(readable);
            if is_readable(middle).await? {
                readable = middle;
            } else {
                compacted = middle;
            }
        }
        if readable > self.oldest_revision.get() {
            self.oldest_revision.set(readable);
            self.output
                .borrow_mut()
                .add_compaction(self.micros(), readable)?;
        }
        Ok(())
    }

    /// Waits until everything up to revision `last` is recorded. That never happens if the last change is outside the prefix.
    pub(super) async fn catch_up(&self, last: i64) -> Result<(), SourceError> {
        self.check_compaction().await?;
        while self.revision.get() < last || !self.output.borrow().new_leases.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
