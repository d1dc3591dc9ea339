//! Presents the key space as a tree of folders, which are key prefixes that end in `/`.
//!
//! A scan makes many small Range requests, so it runs in the backend rather than in the browser.

use crate::backend::{ApiError, Backend};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{RangeRequest, RangeResponse, kv_methods};
use serde_json::{Value, json};

/// The maximum number of entries in one page of the tree.
const MAX_CHILDREN: i64 = 1000;

/// The maximum number of keys per Range request.
const MAX_KEYS: i64 = 2048;

/// One usage request stops after about `USAGE_BYTES` of keys and values, or after `USAGE_CALLS` Range requests.
const USAGE_BYTES: usize = 8 << 20;
const USAGE_CALLS: usize = 16;

/// The folder of `key`: its prefix up to and including the first slash after `depth` bytes. A slash at the very start of the key is
/// ignored.
fn folder_of(key: &Bytes, depth: usize) -> Option<Bytes> {
    let from = depth.max(1);
    let slash = key.get(from..)?.iter().position(|byte| *byte == b'/')?;
    Some(key.slice(..=from + slash))
}

/// The first key after all keys of a folder.
fn after_folder(folder: &[u8]) -> Bytes {
    let name = folder.strip_suffix(b"/").unwrap_or(folder);
    [name, &[b'/' + 1]].concat().into()
}

fn after_key(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Whether `key` sorts before the range end `end`. An `end` of one zero byte means that the range is unbounded.
fn is_before(key: &[u8], end: &[u8]) -> bool {
    end == [0] || key < end
}

/// Does a serializable read, so that browsing works without a quorum.
async fn read(backend: &impl Backend, request: RangeRequest) -> Result<RangeResponse, ApiError> {
    let request = RangeRequest {
        serializable: true,
        ..request
    };
    let response = backend.call(kv_methods::RANGE, request.encode_to_vec().into());
    RangeResponse::decode(response.await?).map_err(|_| ApiError::BadResponse)
}

fn range_request(key: &Bytes, range_end: &Bytes) -> RangeRequest {
    RangeRequest {
        key: key.clone(),
        range_end: range_end.clone(),
        ..RangeRequest::default()
    }
}

/// Lists up to `limit` keys and folders in a range. The keys inside a folder are counted but not fetched, so a large folder needs
/// no extra requests.
pub(crate) async fn children(
    backend: &impl Backend,
    range: RangeRequest,
    depth: usize,
) -> Result<Value, ApiError> {
    if !(1..=MAX_CHILDREN).contains(&range.limit) || range.range_end.is_empty() {
        let text = format!("a range end and a limit of 1 to {MAX_CHILDREN} are required");
        return Err(ApiError::Invalid(text));
    }
    let (end, limit) = (&range.range_end, range.limit as usize);
    let (mut entries, mut total, mut next) = (Vec::new(), None, Some(range.key.clone()));
    let mut page_keys = 16;
    while entries.len() < limit
        && let Some(from) = next.take()
    {
        let request = RangeRequest {
            limit: page_keys,
            keys_only: true,
            ..range_request(&from, end)
        };
        let page = read(backend, request).await?;
        total.get_or_insert(page.count);
        let (mut rest, mut cursor, mut skipped_keys) = (page.kvs.as_slice(), from, 0);
        while entries.len() < limit
            && let Some(first) = rest.first()
        {
            let Some(folder) = folder_of(&first.key, depth) else {
                let key = STANDARD.encode(&first.key);
                entries.push(json!({ "key": key, "leased": first.lease != 0 }));
                (rest, cursor) = (&rest[1..], after_key(&first.key));
                continue;
            };
            let keys_in_page = rest.partition_point(|kv| kv.key.starts_with(&folder));
            (rest, cursor) = (&rest[keys_in_page..], after_folder(&folder));
            let mut count = keys_in_page as i64;
            if rest.is_empty() && page.more {
                let folder_end = if is_before(&cursor, end) {
                    &cursor
                } else {
                    end
                };
                let request = RangeRequest {
                    count_only: true,
                    ..range_request(&first.key, folder_end)
                };
                count = read(backend, request).await?.count;
                skipped_keys = count - keys_in_page as i64;
            }
            entries.push(json!({ "key": STANDARD.encode(&folder), "count": count }));
        }
        let has_more = !rest.is_empty() || page.count > page.kvs.len() as i64 + skipped_keys;
        next = (has_more && is_before(&cursor, end)).then_some(cursor);
        // Fetch more keys per request, unless the last page ended in a large folder: most keys of a larger page would then be
        // skipped.
        page_keys = if skipped_keys > page_keys {
            16
        } else {
            (page_keys * 4).min(MAX_KEYS)
        };
    }
    let next = next.map(|key| STANDARD.encode(key));
    Ok(json!({ "entries": entries, "next": next, "total": total }))
}

/// Scans the first part of a range and sums the sizes of its keys and values by folder. Keys outside any folder are summed under
/// the empty name.
pub(crate) async fn usage(
    backend: &impl Backend,
    range: RangeRequest,
    depth: usize,
) -> Result<Value, ApiError> {
    let mut groups = std::collections::BTreeMap::<Bytes, (u64, usize)>::new();
    let (mut next, mut remaining) = (Some(range.key.clone()), 0);
    let (mut limit, mut bytes) = (8, 0);
    for _ in 0..USAGE_CALLS {
        let Some(from) = next.as_ref().filter(|_| bytes < USAGE_BYTES) else {
            break;
        };
        let request = RangeRequest {
            limit,
            ..range_request(from, &range.range_end)
        };
        let page = match read(backend, request).await {
            Err(ApiError::ResponseTooLarge) if limit > 1 => {
                limit = (limit / 16).max(1);
                continue;
            }
            page => page?,
        };
        let mut largest = 1;
        for kv in &page.kvs {
            let size = kv.key.len() + kv.value.len();
            // A copy, so that the map does not keep the whole response alive.
            let folder = Bytes::copy_from_slice(&folder_of(&kv.key, depth).unwrap_or_default());
            let group = groups.entry(folder).or_default();
            *group = (group.0 + 1, group.1 + size);
            (bytes, largest) = (bytes + size, largest.max(size));
        }
        remaining = page.count - page.kvs.len() as i64;
        let last = page.kvs.last().filter(|_| page.more);
        next = last.map(|kv| after_key(&kv.key));
        limit = ((USAGE_BYTES / largest) as i64).clamp(1, (limit * 4).min(MAX_KEYS));
    }
    let group = |(folder, (keys, bytes))| json!({ "key": STANDARD.encode(folder), "keys": keys, "bytes": bytes });
    let groups: Vec<Value> = groups.into_iter().map(group).collect();
    let next = next.map(|key| STANDARD.encode(key));
    Ok(json!({ "groups": groups, "next": next, "remaining": remaining }))
}

#[cfg(test)]
#[path = "keyspace_test.rs"]
mod tests;
