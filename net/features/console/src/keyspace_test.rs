//! Tests of the keyspace scans, with a `BTreeMap` as the backend.

use super::*;
use crate::backend::MAX_PAGE_BYTES;
use futures_lite::future::block_on;
use reeve_api::mvccpb::KeyValue;
use std::cell::Cell;
use std::collections::BTreeMap;

#[derive(Default)]
struct Store {
    keys: BTreeMap<Bytes, Bytes>,
    keys_read: Cell<usize>,
}

impl Store {
    fn fill(&mut self, count: usize, value: &Bytes, key: impl Fn(usize) -> String) {
        let keys = (0..count).map(|index| (key(index).into(), value.clone()));
        self.keys.extend(keys);
    }
}

impl Backend for Store {
    async fn call_members(
        &self,
        _: &'static str,
        _: Bytes,
    ) -> Result<Vec<crate::MemberReply>, ApiError> {
        Err(ApiError::NotFound)
    }

    async fn call(&self, _: &'static str, request: Bytes) -> Result<Bytes, ApiError> {
        let request = RangeRequest::decode(request).unwrap();
        let from = self.keys.range(request.key..);
        let found = from.take_while(|(key, _)| is_before(key, &request.range_end));
        let kvs = found.clone().map(|(key, value)| KeyValue {
            key: key.clone(),
            value: if request.keys_only {
                Bytes::new()
            } else {
                value.clone()
            },
            ..KeyValue::default()
        });
        let count = found.count() as i64;
        let response = RangeResponse {
            kvs: kvs.take(request.limit as usize).collect(),
            more: !request.count_only && count > request.limit,
            count,
            ..RangeResponse::default()
        };
        self.keys_read
            .set(self.keys_read.get() + response.kvs.len());
        if response.encoded_len() > MAX_PAGE_BYTES {
            return Err(ApiError::ResponseTooLarge);
        }
        Ok(response.encode_to_vec().into())
    }

    async fn cluster_state(&self) -> Result<reeve_doctor::ClusterState, ApiError> {
        Err(ApiError::NotFound)
    }
}

fn decoded(value: &Value) -> Option<Bytes> {
    Some(STANDARD.decode(value.as_str()?).unwrap().into())
}

/// Pages through the top-level entries and returns each name with its key count.
fn list_top_level(store: &Store, end: &'static [u8], limit: i64) -> Vec<(Bytes, i64)> {
    let (mut all, mut next) = (Vec::new(), Some(Bytes::from_static(&[0])));
    while let Some(from) = next {
        let range = RangeRequest {
            limit,
            ..range_request(&from, &Bytes::from_static(end))
        };
        let page = block_on(children(store, range, 0)).unwrap();
        for entry in page["entries"].as_array().unwrap() {
            let count = entry["count"].as_i64().unwrap_or(1);
            all.push((decoded(&entry["key"]).unwrap(), count));
        }
        next = decoded(&page["next"]);
    }
    all
}

#[test]
fn pages_of_any_size_list_each_child_once() {
    let mut store = Store::default();
    for (folder, count) in [("/a", 3), ("b", 16), ("c", 17), ("d", 1), ("e", 300)] {
        store.fill(count, &Bytes::new(), |index| format!("{folder}/{index}"));
        store.fill(count, &Bytes::new(), |index| format!("{folder}{index}"));
        store.fill(1, &Bytes::new(), |_| format!("{folder}/"));
    }
    for end in [&b"\0"[..], b"e/2"] {
        let mut expected = BTreeMap::new();
        for key in store.keys.keys().filter(|key| is_before(key, end)) {
            *expected
                .entry(folder_of(key, 0).unwrap_or(key.clone()))
                .or_insert(0) += 1;
        }
        assert!(expected.contains_key(&b"/a/"[..]));
        for limit in [1, 2, 7, 1000] {
            assert_eq!(
                list_top_level(&store, end, limit),
                Vec::from_iter(expected.clone())
            );
        }
    }
}

#[test]
fn large_folders_are_counted_without_being_read() {
    let mut store = Store::default();
    store.fill(10_000, &Bytes::new(), |index| {
        format!("{}/{index}", index % 10)
    });
    assert_eq!(list_top_level(&store, b"\0", 100).len(), 10);
    assert!(
        store.keys_read.get() <= 160,
        "too many keys read: {:?}",
        store.keys_read
    );
}

#[test]
fn usage_is_correct_when_large_values_follow_small_ones() {
    let mut store = Store::default();
    store.fill(200, &Bytes::from_static(b"x"), |index| {
        format!("a/{index:03}")
    });
    store.fill(40, &vec![0; 1_000_000].into(), |index| {
        format!("b/{index:03}")
    });
    let (mut sums, mut next) = (BTreeMap::new(), Some(Bytes::from_static(&[0])));
    while let Some(from) = next {
        let page = block_on(usage(
            &store,
            range_request(&from, &Bytes::from_static(&[0])),
            0,
        ))
        .unwrap();
        for group in page["groups"].as_array().unwrap() {
            *sums.entry(decoded(&group["key"]).unwrap()).or_insert(0) +=
                group["bytes"].as_u64().unwrap();
        }
        next = decoded(&page["next"]);
    }
    assert_eq!(Vec::from_iter(sums.into_values()), [1200, 40_000_200]);
}
