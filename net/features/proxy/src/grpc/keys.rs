//! The KV service: cached reads, writes that invalidate the cache, and namespace translation.

use super::Proxy;
use super::cache::{Cache, CacheKey, Interval};
use super::txn_size::check_txn_size;
use crate::upstream::{Call, Identity};
use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, LeaseTimeToLiveResponse,
    PutRequest, PutResponse, RangeRequest, RangeResponse, RangeStreamResponse, RequestOp,
    ResponseHeader, TxnRequest, TxnResponse, request_op::Request,
};
use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};
use std::time::Instant;
use tonic::Status;

/// A transaction with more ranges than this invalidates all keys instead, which bounds the memory that it holds while in flight.
const MAX_WRITTEN_RANGES: usize = 512;

/// Decodes only the header, which is the first field of every response.
#[derive(Clone, PartialEq, Message)]
struct HeaderOnly {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

fn revision_of(response: &Bytes) -> i64 {
    let read = HeaderOnly::decode(response.clone()).unwrap_or_default();
    read.header.map_or(0, |header| header.revision)
}

/// Decodes a request.
pub(super) fn read<T: Message + Default>(bytes: Bytes) -> Result<T, Status> {
    T::decode(bytes)
        .map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))
}

/// Decodes a response, modifies it and encodes it again.
pub(super) fn modify<T: Message + Default>(
    bytes: Bytes,
    modify: impl FnOnce(&mut T),
) -> Result<Bytes, Status> {
    let read = T::decode(bytes);
    let mut message = read.map_err(|error| {
        Status::internal(format!("failed to decode the server's response: {error}"))
    })?;
    modify(&mut message);
    Ok(message.encode_to_vec().into())
}

impl Proxy {
    pub(super) fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Modifies the cache and updates its size metric.
    fn with_cache(&self, modify: impl FnOnce(&mut Cache)) {
        let mut cache = self.cache();
        modify(&mut cache);
        self.metrics.cache_keys.set(cache.len() as u64);
    }

    /// Clears the cache after a request that may have changed any key.
    pub(super) fn clear_cache(&self) {
        self.with_cache(Cache::clear);
    }

    pub(super) async fn range(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        let mut request: RangeRequest = read(message)?;
        let is_serializable = std::mem::replace(&mut request.serializable, true);
        // The cache key ignores `serializable`, so a linearizable read also fills the cache for serializable reads.
        let cache_key = CacheKey(Identity::of(&call.metadata), request.encode_to_vec().into());
        let (epoch, cached) = {
            let mut cache = self.cache();
            let cached = is_serializable.then(|| cache.get(&cache_key, Instant::now()));
            (cache.epoch(), cached.flatten())
        };
        if let Some(response) = cached.filter(|response| self.is_recent_enough(response)) {
            self.metrics.cache_hits.add(1);
            // Encoding copies the response.
            call.reserve_response(response.len()).await?;
            return Ok(response);
        }
        if is_serializable {
            self.metrics.cache_misses.add(1);
        }
        let interval = Interval(request.key.clone(), request.range_end.clone());
        let is_historical = request.revision > 0;
        request.serializable = is_serializable;
        self.namespace
            .add_to_request(&mut request.key, &mut request.range_end)?;
        let mut response = self
            .cluster
            .unary(call, request.encode_to_vec().into())
            .await?;
        let mut revision = revision_of(&response);
        if self.monotonic_reads {
            if is_serializable && revision < self.newest_revision.load(Ordering::Relaxed) {
                request.serializable = false;
                drop(response);
                response = self
                    .cluster
                    .unary(call, request.encode_to_vec().into())
                    .await?;
                revision = revision_of(&response);
            }
            self.newest_revision.fetch_max(revision, Ordering::Relaxed);
        }
        if !self.namespace.is_empty() {
            response = modify(response, |range: &mut RangeResponse| {
                self.namespace.strip_from_kvs(&mut range.kvs)
            })?;
        }
        let cached = (revision, response.clone());
        self.with_cache(|cache| {
            if cache.epoch() == epoch {
                cache.add(cache_key, interval, is_historical, cached, Instant::now());
            }
        });
        Ok(response)
    }

    /// Whether a cached response is recent enough for `--experimental-serializable-ordering`.
    fn is_recent_enough(&self, response: &Bytes) -> bool {
        !self.monotonic_reads
            || revision_of(response) >= self.newest_revision.load(Ordering::Relaxed)
    }

    pub(super) async fn put(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        let mut request: PutRequest = read(message.clone())?;
        let written = [Interval(request.key.clone(), Bytes::new())];
        let message = if self.namespace.is_empty() {
            message
        } else {
            self.namespace
                .add_to_request(&mut request.key, &mut Bytes::new())?;
            request.encode_to_vec().into()
        };
        let response = self.write(call, message, &written).await?;
        if self.namespace.is_empty() {
            return Ok(response);
        }
        modify(response, |put: &mut PutResponse| {
            self.namespace.strip_from_kvs(&mut put.prev_kv)
        })
    }

    pub(super) async fn delete(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        let mut request: DeleteRangeRequest = read(message)?;
        let written = [Interval(request.key.clone(), request.range_end.clone())];
        self.namespace
            .add_to_request(&mut request.key, &mut request.range_end)?;
        let message = request.encode_to_vec().into();
        let response = self.write(call, message, &written).await?;
        if self.namespace.is_empty() {
            return Ok(response);
        }
        modify(response, |delete: &mut DeleteRangeResponse| {
            self.namespace.strip_from_kvs(&mut delete.prev_kvs)
        })
    }

    pub(super) async fn txn(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        check_txn_size(&message, self.max_send_bytes)?;
        let mut request: TxnRequest = read(message.clone())?;
        let mut written = Vec::new();
        collect_written_ranges(&request, &mut written);
        if written.len() > MAX_WRITTEN_RANGES {
            written = vec![Interval(Bytes::new(), Bytes::from_static(&[0]))];
        }
        let message = if self.namespace.is_empty() {
            message
        } else {
            self.namespace.add_to_txn(&mut request)?;
            request.encode_to_vec().into()
        };
        // The decoded form can be far larger than the message, so do not hold it while waiting for the cluster.
        drop(request);
        let response = self.write(call, message, &written).await?;
        if self.namespace.is_empty() {
            return Ok(response);
        }
        modify(response, |txn: &mut TxnResponse| {
            self.namespace.strip_from_txn(txn)
        })
    }

    async fn write(
        &self,
        call: &Call,
        message: Bytes,
        written: &[Interval],
    ) -> Result<Bytes, Status> {
        let response = self.cluster.unary(call, message).await;
        if self.monotonic_reads
            && let Ok(response) = &response
        {
            self.newest_revision
                .fetch_max(revision_of(response), Ordering::Relaxed);
        }
        self.with_cache(|cache| {
            for interval in written {
                match &response {
                    Ok(response) => cache.record_write(interval, revision_of(response)),
                    // A write that failed may still have been applied, or be applied later.
                    Err(_) => cache.invalidate(interval),
                }
            }
        });
        response
    }

    pub(super) async fn compact(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        read::<CompactionRequest>(message.clone())?;
        let response = self.cluster.unary(call, message).await?;
        // The revisions of cached historical reads may now be compacted.
        self.clear_cache();
        Ok(response)
    }

    /// Revokes a lease. The proxy does not know which keys are attached to the lease, so the whole cache is cleared.
    pub(super) async fn revoke(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        let response = self.cluster.unary(call, message).await;
        self.clear_cache();
        response
    }

    pub(super) async fn time_to_live(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        let response = self.cluster.unary(call, message).await?;
        if self.namespace.is_empty() {
            return Ok(response);
        }
        modify(response, |lease: &mut LeaseTimeToLiveResponse| {
            self.namespace.filter_and_strip(&mut lease.keys)
        })
    }

    /// Adds the namespace to a `RangeStream` request.
    pub(super) fn prefix_range_stream(&self, message: Bytes) -> Result<Bytes, Status> {
        if self.namespace.is_empty() {
            return Ok(message);
        }
        let mut request: RangeRequest = read(message)?;
        self.namespace
            .add_to_request(&mut request.key, &mut request.range_end)?;
        Ok(request.encode_to_vec().into())
    }

    /// Strips the namespace from one `RangeStream` response.
    pub(super) fn strip_range_stream(&self, message: Bytes) -> Result<Bytes, Status> {
        modify(message, |chunk: &mut RangeStreamResponse| {
            if let Some(response) = &mut chunk.range_response {
                self.namespace.strip_from_kvs(&mut response.kvs);
            }
        })
    }
}

/// Collects the ranges that either branch of a transaction may write. Compared ranges are included, because the outcome may reveal
/// that a cached response is stale.
fn collect_written_ranges(txn: &TxnRequest, into: &mut Vec<Interval>) {
    let compared = txn.compare.iter();
    into.extend(compared.map(|compare| Interval(compare.key.clone(), compare.range_end.clone())));
    for RequestOp { request } in txn.success.iter().chain(&txn.failure) {
        match request {
            Some(Request::RequestPut(put)) => into.push(Interval(put.key.clone(), Bytes::new())),
            Some(Request::RequestDeleteRange(delete)) => {
                into.push(Interval(delete.key.clone(), delete.range_end.clone()));
            }
            Some(Request::RequestTxn(nested)) => collect_written_ranges(nested, into),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}
