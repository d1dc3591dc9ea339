//! Reads ranges of any size in pages, so that memory use is bounded.

use crate::client::Client;
use crate::failure::Failure;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::mvccpb::KeyValue;
use tonic::Code;

/// The target page size. etcd counts all remaining keys for each page, so small pages would be slow.
const TARGET_PAGE_BYTES: usize = 8 << 20;

/// The maximum page size, unless a single key-value is larger.
const MAX_PAGE_BYTES: usize = 64 << 20;

/// The key limit of the first page, before value sizes are known, and the maximum for any page.
const FIRST_PAGE_KEYS: i64 = 100;
const MAX_PAGE_KEYS: i64 = 50_000;

/// A paginated range read.
pub(super) struct Pages<'a> {
    client: &'a Client,
    /// The first key of the next page; `None` at the end.
    next: Option<Bytes>,
    end: Bytes,
    /// If 0, each page is read at the latest revision.
    revision: i64,
    limit: i64,
    max_keys: i64,
    keys_only: bool,
}

impl<'a> Pages<'a> {
    /// Reads at `revision`, or each page at the latest revision if that is 0.
    pub(super) fn new(client: &'a Client, (key, end): (Bytes, Bytes), revision: i64) -> Self {
        Pages {
            client,
            next: Some(key),
            end,
            revision,
            limit: FIRST_PAGE_KEYS,
            max_keys: MAX_PAGE_KEYS,
            keys_only: false,
        }
    }

    /// Reads at most 1,000 keys per page, as etcdctl does. This limits the response that etcd builds if large values follow small ones.
    pub(super) fn with_short_pages(mut self) -> Self {
        self.max_keys = 1000;
        self
    }

    /// Reads keys only.
    pub(super) fn without_values(mut self) -> Self {
        self.keys_only = true;
        self
    }

    /// The next page in key order; empty at the end.
    pub(super) async fn next(&mut self) -> Result<Vec<KeyValue>, Failure> {
        let Some(key) = self.next.take() else {
            return Ok(Vec::new());
        };
        let found = loop {
            let request = pb::RangeRequest {
                key: key.clone(),
                range_end: self.end.clone(),
                limit: self.limit,
                revision: self.revision,
                keys_only: self.keys_only,
                ..pb::RangeRequest::default()
            };
            let max_bytes = if self.limit > 1 {
                MAX_PAGE_BYTES
            } else {
                usize::MAX
            };
            let response = self
                .client
                .call_with_retry(kv_methods::RANGE, &request, max_bytes);
            match response.await {
                // The values are larger than estimated, so retry with fewer keys.
                Err(status) if is_too_long(&status) && self.limit > 1 => {
                    self.limit = (self.limit / 8).max(1);
                }
                response => break response?.read::<pb::RangeResponse>()?,
            }
        };
        if let (Some(last), true) = (found.kvs.last(), found.more) {
            self.next = Some([&last.key[..], &[0]].concat().into());
        }
        let bytes: usize = found.kvs.iter().map(size).sum();
        let mean = bytes / found.kvs.len().max(1) + 1;
        let keys_per_page = i64::try_from(TARGET_PAGE_BYTES / mean).unwrap_or(MAX_PAGE_KEYS);
        self.limit = keys_per_page.clamp(1, self.max_keys);
        Ok(found.kvs)
    }
}

/// The size of a key and its value, in bytes.
pub(super) fn size(kv: &KeyValue) -> usize {
    kv.key.len() + kv.value.len()
}

/// Whether the response exceeded the client's size limit.
fn is_too_long(status: &tonic::Status) -> bool {
    status.code() == Code::OutOfRange && !status.message().starts_with("etcdserver: ")
}

/// Counts the keys in a range.
pub(super) async fn count(client: &Client, range: (Bytes, Bytes)) -> Result<u64, Failure> {
    let attempt = async || count_without_retry(client, range.clone()).await;
    Ok(client.inner().retry(attempt).await?)
}

/// Like [`count`], for a command that has a deadline.
pub(super) async fn count_without_retry(
    client: &Client,
    (key, range_end): (Bytes, Bytes),
) -> Result<u64, tonic::Status> {
    let request = pb::RangeRequest {
        key,
        range_end,
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let call = client.inner().call_decoded(kv_methods::RANGE, &request);
    let response: pb::RangeResponse = call.await?;
    Ok(response.count.unsigned_abs())
}
