//! Reads the descendants of a directory in pages, at one revision.

use crate::backend::{RpcError, Session};
use crate::path::KeyPath;
use crate::record::Record;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods};

/// The bounds on the number of keys per page. Within them, the number adapts so that a page has about `PAGE_BYTES`.
const MIN_PAGE_KEYS: usize = 16;
const MAX_PAGE_KEYS: usize = 1024;
const PAGE_BYTES: usize = 1 << 20;

pub(super) struct Scan {
    /// The request for the next page; `None` after the last page.
    request: Option<pb::RangeRequest>,
}

impl Scan {
    pub(super) fn new(directory: &KeyPath, revision: i64) -> Self {
        let request = pb::RangeRequest {
            key: directory.descendants_start(),
            range_end: directory.subtree_end(),
            limit: MIN_PAGE_KEYS as i64,
            revision,
            serializable: true,
            ..pb::RangeRequest::default()
        };
        Scan {
            request: Some(request),
        }
    }

    /// The next nodes in v3 key order, which puts a directory right before its descendants.
    pub(super) async fn next_page(
        &mut self,
        session: &Session,
    ) -> Result<Option<Vec<(KeyPath, Record)>>, RpcError> {
        let Some(mut request) = self.request.take() else {
            return Ok(None);
        };
        session.backend.yield_if_needed().await;
        let response: pb::RangeResponse = session.call(kv_methods::RANGE, &request).await?;
        let page = response.kvs;
        if let Some(last) = page.last().filter(|_| response.more) {
            let sizes = page.iter().map(|pair| pair.key.len() + pair.value.len());
            let keys_per_page = PAGE_BYTES * page.len() / sizes.sum::<usize>().max(1);
            let limit = keys_per_page.min(2 * page.len());
            request.limit = limit.clamp(MIN_PAGE_KEYS, MAX_PAGE_KEYS) as i64;
            request.key = Bytes::from([&last.key[..], b"\0"].concat());
            self.request = Some(request);
        }
        let nodes = page.iter().filter_map(|pair| {
            let path = KeyPath::from_v3_key(&pair.key)?;
            Some((path, Record::of(pair)))
        });
        Ok(Some(nodes.collect()))
    }

    /// Skips the rest of `subtree`, in which the last page ended.
    pub(super) fn skip(&mut self, subtree: &KeyPath) {
        if let Some(request) = &mut self.request {
            request.key = subtree.subtree_end();
            request.limit = MIN_PAGE_KEYS as i64;
        }
    }
}
