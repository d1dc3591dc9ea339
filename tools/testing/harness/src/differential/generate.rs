//! Generates random key-value and lease requests. Most are valid, and they use few keys so that they interact.

use std::collections::BTreeSet;

use bytes::Bytes;
use reeve_api::etcdserverpb::compare::TargetUnion;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::*;

use super::call::{Call, Outcome, Reply};
use crate::random::Random;

/// The lease TTL, long enough that no lease expires during a test.
const LEASE_SECONDS: i64 = 100_000;
/// The number of keys that most requests choose from.
const KEYS: u64 = 48;

/// The request generator. It tracks the store's state from the responses.
pub(super) struct Generator {
    random: Random,
    /// The store's revision.
    pub revision: i64,
    compacted: i64,
    compactions: BTreeSet<i64>,
    leases: Vec<i64>,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        Generator {
            random: Random::new(seed),
            revision: 1,
            compacted: 0,
            compactions: BTreeSet::new(),
            leases: Vec::new(),
        }
    }

    /// The next request.
    pub(super) fn call(&mut self) -> Call {
        match self.random.below(1000) {
            0..250 => Call::Put(self.put()),
            250..480 => Call::Range(self.range()),
            480..570 => Call::DeleteRange(self.delete()),
            570..760 => {
                let mut transaction = self.transaction(2);
                if has_unbounded_delete(&transaction) {
                    remove_puts(&mut transaction);
                }
                Call::Txn(transaction)
            }
            760..780 => self.compact(),
            780..820 => self.grant(),
            820..842 => Call::Revoke(LeaseRevokeRequest { id: self.lease() }),
            842..864 => Call::KeepAlive(LeaseKeepAliveRequest { id: self.lease() }),
            864..892 => Call::TimeToLive(LeaseTimeToLiveRequest {
                id: self.lease(),
                keys: self.random.chance(70, 100),
            }),
            892..912 => Call::Leases,
            912..954 => self.hash(),
            954..976 => Call::Members(MemberListRequest {
                linearizable: self.random.chance(50, 100),
            }),
            _ => self.stream(),
        }
    }

    /// Updates the tracked state from a response.
    pub(super) fn learn(&mut self, call: &Call, outcome: &Outcome) {
        let Ok(reply) = outcome else { return };
        let header = match (call, reply) {
            (_, Reply::Put(response)) => &response.header,
            (_, Reply::DeleteRange(response)) => &response.header,
            (_, Reply::Txn(response)) => &response.header,
            (Call::Compact(request), Reply::Compact(response)) => {
                self.compacted = request.revision;
                self.compactions.insert(request.revision);
                &response.header
            }
            (Call::Grant(_), Reply::Grant(response)) => {
                self.leases.push(response.id);
                &response.header
            }
            (Call::Revoke(request), Reply::Revoke(response)) => {
                self.leases.retain(|id| *id != request.id);
                &response.header
            }
            _ => return,
        };
        self.revision = header.as_ref().expect("missing header").revision;
    }

    /// Requests that read all keys and hashes at revisions spread over the retained history.
    pub(super) fn sweep(&mut self) -> Vec<Call> {
        let all = |revision| {
            Call::Range(RangeRequest {
                key: Bytes::from_static(b"\0"),
                range_end: Bytes::from_static(b"\0"),
                revision,
                ..RangeRequest::default()
            })
        };
        let oldest = self.compacted.max(1);
        let step = ((self.revision - oldest) / 60).max(1) as usize;
        let mut calls = vec![all(0), Call::Leases];
        for revision in (oldest..=self.revision).step_by(step) {
            calls.push(all(revision));
            if revision > self.compacted {
                calls.push(Call::HashKv(HashKvRequest { revision }));
            }
        }
        for id in self.leases.clone() {
            calls.push(Call::TimeToLive(LeaseTimeToLiveRequest { id, keys: true }));
        }
        calls
    }

    /// A watch whose start revision is not in the future. A watch with a future start revision would never report progress.
    pub(super) fn watch(&mut self) -> WatchCreateRequest {
        let (key, range_end) = self.key_range();
        let filters = match self.random.below(10) {
            0 => vec![0],
            1 => vec![1],
            2 => vec![0, 1],
            _ => vec![],
        };
        let low = match self.random.below(30) {
            0 => -1,
            _ => (self.compacted - 3).max(1),
        };
        WatchCreateRequest {
            key,
            range_end,
            start_revision: self.random.between(low.min(self.revision), self.revision),
            filters,
            watch_id: self.random.between(0, 3),
            progress_notify: self.random.chance(30, 100),
            // Request `prev_kv` only before the first compaction: whether a compacted previous value is still returned depends on
            // when its space is freed.
            prev_kv: self.compacted == 0 && self.random.chance(50, 100),
            fragment: self.random.chance(30, 100),
        }
    }

    fn key(&mut self) -> Bytes {
        match self.random.below(100) {
            0..2 => Bytes::new(),
            2 => Bytes::from_static(b"\0"),
            3 => Bytes::from_static(b"\xff\xff"),
            4 => Bytes::from(vec![b'l'; 3000]),
            5..8 => {
                let length = 1 + self.random.below(40) as usize;
                Bytes::from(self.random.bytes(length))
            }
            _ => {
                let number = self.random.below(KEYS);
                let folder = ["a", "a/", "b/", "b/c/"][(number % 4) as usize];
                Bytes::from(format!("{folder}{:02}", number / 4))
            }
        }
    }

    /// A key and a range end, covering every form of range end.
    fn key_range(&mut self) -> (Bytes, Bytes) {
        let key = self.key();
        match self.random.below(10) {
            0..4 => (key, Bytes::new()),
            4 => (key, Bytes::from_static(b"\0")),
            5 => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
            6..8 => {
                let folder = *self.random.pick(&["a", "b/", "b/c/"]);
                let mut end = folder.as_bytes().to_vec();
                *end.last_mut().expect("empty prefix") += 1;
                (Bytes::from_static(folder.as_bytes()), Bytes::from(end))
            }
            // The end may sort before the key.
            _ => (key, self.key()),
        }
    }

    fn value(&mut self) -> Bytes {
        let length = match self.random.below(100) {
            0..10 => 0,
            10..90 => self.random.below(60),
            90..99 => self.random.below(5_000),
            _ => self.random.below(200_000),
        };
        if self.random.chance(30, 100) {
            // Equal values test how sorting handles ties.
            return Bytes::from(format!("value {}", self.random.below(6)));
        }
        Bytes::from(self.random.bytes(length as usize))
    }

    fn lease(&mut self) -> i64 {
        if self.leases.is_empty() || self.random.chance(5, 100) {
            return self.random.between(-2, 200);
        }
        *self.random.pick(&self.leases)
    }

    fn past_revision(&mut self) -> i64 {
        match self.random.below(20) {
            0..12 => 0,
            12 => self.random.between(-3, 1),
            13 => self.revision + self.random.between(0, 2),
            14 => self.compacted + self.random.between(-1, 1),
            _ => self.random.between(self.compacted.max(1), self.revision),
        }
    }

    fn put(&mut self) -> PutRequest {
        let ignore_value = self.random.chance(5, 100);
        let ignore_lease = self.random.chance(5, 100);
        let with_lease =
            self.random.chance(20, 100) && (!ignore_lease || self.random.chance(5, 100));
        PutRequest {
            key: self.key(),
            value: if ignore_value && !self.random.chance(10, 100) {
                Bytes::new()
            } else {
                self.value()
            },
            lease: if with_lease { self.lease() } else { 0 },
            prev_kv: self.random.chance(30, 100),
            ignore_value,
            ignore_lease,
        }
    }

    fn range(&mut self) -> RangeRequest {
        let (key, range_end) = self.key_range();
        let mut request = RangeRequest {
            key,
            range_end,
            revision: self.past_revision(),
            serializable: self.random.chance(20, 100),
            ..RangeRequest::default()
        };
        if self.random.chance(40, 100) {
            request.limit = self.random.between(-1, 12);
        }
        if self.random.chance(40, 100) {
            request.sort_order = self.random.between(0, 2) as i32;
            request.sort_target = self.random.between(0, 4) as i32;
        }
        if self.random.chance(2, 100) {
            request.sort_order = self.random.between(-1, 4) as i32;
            request.sort_target = self.random.between(-1, 6) as i32;
        }
        match self.random.below(10) {
            0 => request.keys_only = true,
            1 => request.count_only = true,
            2 => (request.keys_only, request.count_only) = (true, true),
            _ => {}
        }
        if self.random.chance(25, 100) {
            self.filter(&mut request);
        }
        request
    }

    /// A streamed range. Streams reject sorting and revision filters. With a sort target but no sort order, etcd sorts each chunk
    /// separately and loses keys, so that case is avoided.
    fn stream(&mut self) -> Call {
        let mut request = self.range();
        if request.sort_order == 0 || self.random.chance(80, 100) {
            request = RangeRequest {
                key: request.key,
                range_end: request.range_end,
                revision: request.revision,
                limit: request.limit,
                keys_only: request.keys_only,
                count_only: request.count_only,
                serializable: request.serializable,
                ..RangeRequest::default()
            };
        }
        Call::RangeStream(request)
    }

    fn filter(&mut self, request: &mut RangeRequest) {
        let mut bound = |request: &mut i64| {
            if self.random.chance(40, 100) {
                *request = self.random.between(-1, self.revision + 1);
            }
        };
        bound(&mut request.min_mod_revision);
        bound(&mut request.max_mod_revision);
        bound(&mut request.min_create_revision);
        bound(&mut request.max_create_revision);
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        let (mut key, mut range_end) = self.key_range();
        if self.random.chance(70, 100) {
            (key, range_end) = (self.key(), Bytes::new());
        }
        DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.random.chance(40, 100),
        }
    }

    fn compact(&mut self) -> Call {
        let revision = match self.random.below(10) {
            0 => self.revision + self.random.between(0, 1),
            1 => self.compacted + self.random.between(-1, 0),
            _ => self.random.between(self.compacted, self.revision),
        };
        Call::Compact(CompactionRequest {
            revision,
            physical: self.random.chance(50, 100),
        })
    }

    fn grant(&mut self) -> Call {
        let id = match self.random.below(10) {
            0 => self.lease(),
            _ => self.random.between(1, 1 << 40),
        };
        let ttl = match self.random.below(20) {
            0 => 9_000_000_001,
            1 => 9_000_000_000,
            _ => LEASE_SECONDS + self.random.between(0, 1000),
        };
        // Avoid ID 0, for which each server would choose a different ID.
        Call::Grant(LeaseGrantRequest {
            ttl,
            id: if id == 0 { 77 } else { id },
        })
    }

    fn hash(&mut self) -> Call {
        let oldest = self.compacted + 1;
        let revision = match self.random.below(10) {
            0 => self.revision + 1,
            1 => self.compacted - 1,
            _ if oldest <= self.revision => self.random.between(oldest, self.revision),
            _ => 0,
        };
        let hash_revision = if revision == 0 {
            self.revision
        } else {
            revision
        };
        // Avoid compaction revisions. Until it restarts, etcd returns cached hashes for its recent compaction revisions, computed
        // before the compaction. After a compaction at revision 0, it returns that cached hash for the latest revision.
        if self.compactions.contains(&hash_revision) || self.compactions.contains(&revision) {
            return Call::Leases;
        }
        Call::HashKv(HashKvRequest { revision })
    }

    fn transaction(&mut self, depth: u64) -> TxnRequest {
        let max_count = if self.random.chance(2, 100) { 140 } else { 4 };
        let compare = (0..self.random.below(max_count))
            .map(|_| self.compare())
            .collect();
        let mut branch = |max_count: u64| -> Vec<RequestOp> {
            (0..self.random.below(max_count))
                .map(|_| self.operation(depth))
                .collect()
        };
        TxnRequest {
            compare,
            success: branch(max_count + 1),
            failure: branch(4),
        }
    }

    fn operation(&mut self, depth: u64) -> RequestOp {
        let request = match self.random.below(100) {
            0 => None,
            1..45 => Some(Request::RequestPut(self.put())),
            45..70 => Some(Request::RequestRange(self.range())),
            70..88 => Some(Request::RequestDeleteRange(self.delete())),
            _ if depth > 0 => Some(Request::RequestTxn(self.transaction(depth - 1))),
            _ => Some(Request::RequestPut(self.put())),
        };
        RequestOp { request }
    }

    fn compare(&mut self) -> Compare {
        let (key, mut range_end) = self.key_range();
        if self.random.chance(70, 100) {
            range_end = Bytes::new();
        }
        let target = self.random.between(0, 4);
        let revision = self.random.between(0, self.revision);
        let target_union = match target {
            _ if self.random.chance(5, 100) => None,
            0 => Some(TargetUnion::Version(self.random.between(0, 3))),
            1 => Some(TargetUnion::CreateRevision(revision)),
            2 => Some(TargetUnion::ModRevision(revision)),
            3 => Some(TargetUnion::Value(self.value())),
            _ => Some(TargetUnion::Lease(self.lease())),
        };
        let results = if self.random.chance(3, 100) { 5 } else { 3 };
        Compare {
            result: self.random.between(0, results) as i32,
            target: target as i32,
            key,
            range_end,
            target_union,
        }
    }
}

/// Whether the transaction has a delete with an open range end, which triggers etcd bugs.
///
/// etcd does not detect that a put overlaps such a delete. If the put has `ignore_value` or `ignore_lease` and the key is already
/// deleted, etcd panics, and panics again on every restart. Also, if a key is deleted and put in one revision, etcd's index treats
/// the key as deleted, so a compaction at that revision drops it.
fn has_unbounded_delete(transaction: &TxnRequest) -> bool {
    let all_operations = || transaction.success.iter().chain(&transaction.failure);
    all_operations().any(|operation| match &operation.request {
        Some(Request::RequestDeleteRange(delete)) => delete.range_end[..] == *b"\0",
        Some(Request::RequestTxn(inner)) => has_unbounded_delete(inner),
        _ => false,
    })
}

/// Removes all puts, including nested ones.
fn remove_puts(transaction: &mut TxnRequest) {
    for branch in [&mut transaction.success, &mut transaction.failure] {
        branch.retain(|operation| !matches!(operation.request, Some(Request::RequestPut(_))));
        for operation in branch {
            if let Some(Request::RequestTxn(inner)) = &mut operation.request {
                remove_puts(inner);
            }
        }
    }
}
