//! Ranges of any size, read in pages that fit into memory.

use crate::client::Client;
use crate::failure::Failure;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::mvccpb::KeyValue;
use tonic::Code;

/// What a page has about. Each page makes etcd count all keys behind it, so they must not be small.
const USUAL_BYTES: usize = 8 << 20;

/// What a page has at most, unless a single pair has more.
const MOST_BYTES: usize = 64 << 20;

/// Keys in the first page, when nobody knows yet how large values are, and in any page at most.
const FIRST_KEYS: i64 = 100;
const MOST_KEYS: i64 = 50_000;

/// Reads a range from its first key to its last.
pub(super) struct Pages<'a> {
    client: &'a Client,
    /// Where the next page begins; nothing when all is read.
    next: Option<Bytes>,
    end: Bytes,
    /// Each page is as new as can be if this is zero.
    revision: i64,
    limit: i64,
    keys_only: bool,
}

impl<'a> Pages<'a> {
    /// All pairs at one revision, or what each page has when it is read if that is zero.
    pub(super) fn new(client: &'a Client, (key, end): (Bytes, Bytes), revision: i64) -> Self {
        Pages {
            client,
            next: Some(key),
            end,
            revision,
            limit: FIRST_KEYS,
            keys_only: false,
        }
    }

    /// The same without values.
    pub(super) fn without_values(mut self) -> Self {
        self.keys_only = true;
        self
    }

    /// The next pairs, in the order of their keys; none behind the last.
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
            let most = if self.limit > 1 {
                MOST_BYTES
            } else {
                usize::MAX
            };
            let answer = self
                .client
                .call_with_retry(kv_methods::RANGE, &request, most);
            match answer.await {
                // Larger values than before.
                Err(status) if is_too_long(&status) && self.limit > 1 => {
                    self.limit = (self.limit / 8).max(1);
                }
                answer => break answer?.read::<pb::RangeResponse>()?,
            }
        };
        if let (Some(last), true) = (found.kvs.last(), found.more) {
            self.next = Some([&last.key[..], &[0]].concat().into());
        }
        let bytes: usize = found.kvs.iter().map(size).sum();
        let mean = bytes / found.kvs.len().max(1) + 1;
        let fitting = i64::try_from(USUAL_BYTES / mean).unwrap_or(MOST_KEYS);
        self.limit = fitting.clamp(1, MOST_KEYS);
        Ok(found.kvs)
    }
}

/// Key and value of a pair, in bytes.
pub(super) fn size(pair: &KeyValue) -> usize {
    pair.key.len() + pair.value.len()
}

/// Whether the client, not the server, has refused an answer.
fn is_too_long(status: &tonic::Status) -> bool {
    status.code() == Code::OutOfRange && !status.message().starts_with("etcdserver: ")
}

/// How many keys a range has.
pub(super) async fn count(
    client: &Client,
    (key, range_end): (Bytes, Bytes),
) -> Result<u64, Failure> {
    let request = pb::RangeRequest {
        key,
        range_end,
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let answer = client.call(kv_methods::RANGE, &request).await?;
    Ok(answer.read::<pb::RangeResponse>()?.count.unsigned_abs())
}
