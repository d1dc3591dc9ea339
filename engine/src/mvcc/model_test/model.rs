//! The reference model of MVCC, kept as simple as possible: a list of all changes, which each read replays from the start.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::command::{
    Body, Compact, Compare, CompareTarget, DeleteRange, Interval, LeaseGrant, LeaseRevoke,
    Operation, Put, RangeRequest, SortOrder, SortTarget, Txn,
};
use crate::rows::Refusal;

/// A key-value as clients see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Pair {
    pub(super) key: Vec<u8>,
    pub(super) create: i64,
    pub(super) modified: i64,
    pub(super) version: i64,
    pub(super) lease: i64,
    pub(super) value: Vec<u8>,
}

/// One change of one key. `pair` is `None` for a delete.
#[derive(Clone, Debug)]
pub(super) struct HistoryEntry {
    pub(super) main: i64,
    pub(super) sub: i64,
    pub(super) key: Rc<[u8]>,
    pub(super) pair: Option<Rc<Pair>>,
}

impl HistoryEntry {
    /// Applies the change to `pairs`.
    pub(super) fn add_to(&self, pairs: &mut Pairs) {
        match &self.pair {
            Some(pair) => pairs.insert(self.key.clone(), pair.clone()),
            None => pairs.remove(&self.key),
        };
    }

    /// Whether this change created one of the key-values in `pairs`.
    fn is_live_in(&self, pairs: &Pairs) -> bool {
        let made = |own: &Rc<Pair>| {
            pairs
                .get(&self.key)
                .is_some_and(|pair| Rc::ptr_eq(pair, own))
        };
        self.pair.as_ref().is_some_and(made)
    }
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Put {
        revision: i64,
        previous: Option<Pair>,
    },
    Delete {
        revision: i64,
        deleted: i64,
        previous: Vec<Pair>,
    },
    Range {
        revision: i64,
        count: i64,
        more: bool,
        pairs: Vec<Pair>,
    },
    Txn {
        revision: i64,
        succeeded: bool,
        replies: Vec<Reply>,
    },
    Compacted {
        revision: i64,
        compacted: i64,
    },
    Granted {
        revision: i64,
        id: i64,
        ttl: i64,
    },
    Revoked {
        revision: i64,
        id: i64,
        deleted: i64,
    },
    QuotaChanged,
}

pub(super) type Response = Result<Reply, Refusal>;
pub(super) type Pairs = BTreeMap<Rc<[u8]>, Rc<Pair>>;

#[derive(Clone, Debug)]
pub(super) struct Model {
    pub(super) revision: i64,
    pub(super) compacted: i64,
    /// All changes since the store was empty, or since `base`.
    pub(super) history: Vec<HistoryEntry>,
    /// The changes that survived the last compaction, which precede `history`.
    pub(super) base: Vec<HistoryEntry>,
    /// The current key-values, cached so that most requests need no replay.
    latest: Pairs,
    /// The number of tombstones that survived because they are exactly at the compacted revision.
    pub(super) kept_tombstones: usize,
    pub(super) leases: BTreeSet<i64>,
    /// The number of changes that the current request has made.
    changes: i64,
}

impl Model {
    pub(super) fn new() -> Self {
        Self {
            revision: 1,
            compacted: -1,
            history: Vec::new(),
            base: Vec::new(),
            latest: Pairs::new(),
            kept_tombstones: 0,
            leases: BTreeSet::new(),
            changes: 0,
        }
    }

    /// Whether there is no change after this revision.
    fn is_latest(&self, revision: i64) -> bool {
        let mut all = self.base.iter().chain(&self.history);
        all.next_back().is_none_or(|last| last.main <= revision)
    }

    /// All key-values as of a revision.
    pub(super) fn at(&self, revision: i64) -> Pairs {
        if self.is_latest(revision) {
            return self.latest.clone();
        }
        let mut pairs = Pairs::new();
        let all = self.base.iter().chain(&self.history);
        all.take_while(|change| change.main <= revision)
            .for_each(|change| change.add_to(&mut pairs));
        pairs
    }

    /// The key-values in a range as of a revision, in key order.
    fn within(&self, interval: &Interval<'_>, revision: i64) -> Vec<Pair> {
        if let Interval::Key(key) = interval {
            return Vec::from_iter(self.pair_at(key, revision));
        }
        let pairs = self.at(revision).into_values();
        pairs
            .filter(|pair| range_contains(&pair.key, interval))
            .map(|pair| (*pair).clone())
            .collect()
    }

    /// One key-value as of a revision.
    pub(super) fn pair_at(&self, key: &[u8], revision: i64) -> Option<Pair> {
        if self.is_latest(revision) {
            return self.latest.get(key).map(|pair| Pair::clone(pair));
        }
        let mut all = self.base.iter().chain(&self.history).rev();
        let newest = all.find(|change| change.main <= revision && *change.key == *key)?;
        newest.pair.as_deref().cloned()
    }

    fn revision_after_changes(&self) -> i64 {
        self.revision + i64::from(self.changes > 0)
    }

    pub(super) fn execute(&mut self, body: &Body<'_>) -> Response {
        self.changes = 0;
        let response = match body {
            Body::Put(put) => self.check_put(put).map(|()| self.put(put)),
            Body::DeleteRange(delete) => Ok(self.delete(delete)),
            Body::Txn(txn) => self.txn(txn),
            Body::Compact(compact) => self.compact(*compact),
            Body::LeaseGrant(grant) => self.grant(*grant),
            Body::LeaseRevoke(revoke) => self.revoke(*revoke),
            Body::MemberAttributes(_)
            | Body::Quota(_)
            | Body::ClusterVersion(_)
            | Body::LeaseCheckpoints(_)
            | Body::Alarm(_)
            | Body::Auth(_)
            | Body::Settings(_)
            | Body::Downgrade(_) => {
                unreachable!("the model does not support members, alarms or users")
            }
        };
        self.revision = self.revision_after_changes();
        self.changes = 0;
        response
    }

    fn record_change(&mut self, key: &[u8], pair: Option<Pair>) {
        let change = HistoryEntry {
            main: self.revision + 1,
            sub: self.changes,
            key: key.into(),
            pair: pair.map(Rc::new),
        };
        change.add_to(&mut self.latest);
        self.history.push(change);
        self.changes += 1;
    }

    fn check_put(&self, put: &Put<'_>) -> Result<(), Refusal> {
        if put.lease != 0 && !self.leases.contains(&put.lease) {
            return Err(Refusal::LeaseNotFound);
        }
        let exists = self.pair_at(put.key, self.revision).is_some();
        if (put.ignore_value || put.ignore_lease) && !exists {
            return Err(Refusal::KeyNotFound);
        }
        Ok(())
    }

    fn put(&mut self, put: &Put<'_>) -> Reply {
        let main = self.revision + 1;
        let before = self.pair_at(put.key, i64::MAX);
        let old = before.clone().unwrap_or_default();
        let pair = Pair {
            key: put.key.to_vec(),
            create: before.as_ref().map_or(main, |pair| pair.create),
            modified: main,
            version: old.version + 1,
            lease: if put.ignore_lease {
                old.lease
            } else {
                put.lease
            },
            value: if put.ignore_value {
                old.value
            } else {
                put.value.to_vec()
            },
        };
        self.record_change(put.key, Some(pair));
        Reply::Put {
            revision: main,
            previous: before.filter(|_| put.prev_kv),
        }
    }

    fn delete(&mut self, delete: &DeleteRange<'_>) -> Reply {
        let deleted = self.within(&delete.interval(), i64::MAX);
        for pair in &deleted {
            self.record_change(&pair.key, None);
        }
        Reply::Delete {
            revision: self.revision_after_changes(),
            deleted: deleted.len() as i64,
            previous: if delete.prev_kv { deleted } else { Vec::new() },
        }
    }

    fn compact(&mut self, compact: Compact) -> Response {
        let Compact { revision, .. } = compact;
        if revision <= self.compacted {
            let compacted = self.compacted;
            return Err(Refusal::Compacted { compacted });
        }
        if revision > self.revision {
            let current = self.revision;
            return Err(Refusal::FutureRevision { current });
        }
        // Up to that revision, only each key's latest change survives, and only if it is a put.
        let kept = self.at(revision);
        let all = self.base.drain(..).chain(self.history.drain(..));
        let (before, after): (Vec<_>, Vec<_>) = all.partition(|change| change.main <= revision);
        let mut newest = BTreeMap::new();
        for change in &before {
            newest.insert(change.key.clone(), change.clone());
        }
        let is_kept_tombstone =
            |change: &&HistoryEntry| change.pair.is_none() && change.main == revision;
        self.kept_tombstones = newest.values().filter(is_kept_tombstone).count();
        self.history = after;
        self.base = before;
        self.base.retain(|change| change.is_live_in(&kept));
        self.compacted = revision;
        Ok(Reply::Compacted {
            revision: self.revision,
            compacted: revision,
        })
    }

    fn grant(&mut self, grant: LeaseGrant) -> Response {
        let LeaseGrant { id, ttl } = grant;
        if id == 0 {
            return Err(Refusal::LeaseNotFound);
        }
        if ttl > 9_000_000_000 {
            return Err(Refusal::LeaseTtlTooLarge);
        }
        if !self.leases.insert(id) {
            return Err(Refusal::LeaseExists);
        }
        Ok(Reply::Granted {
            revision: self.revision,
            id,
            ttl,
        })
    }

    /// The keys attached to a lease, which are those whose last put specified it.
    pub(super) fn attached(&self, id: i64) -> Vec<Vec<u8>> {
        let pairs = self.at(i64::MAX).into_values();
        let attached = pairs.filter(|pair| pair.lease == id);
        attached.map(|pair| pair.key.clone()).collect()
    }

    fn revoke(&mut self, revoke: LeaseRevoke) -> Response {
        if !self.leases.remove(&revoke.id) {
            return Err(Refusal::LeaseNotFound);
        }
        let attached = self.attached(revoke.id);
        for key in &attached {
            self.record_change(key, None);
        }
        Ok(Reply::Revoked {
            revision: self.revision_after_changes(),
            id: revoke.id,
            deleted: attached.len() as i64,
        })
    }

    fn txn(&mut self, txn: &Txn<'_>) -> Response {
        let mut path = Vec::new();
        self.decide(txn, &mut path);
        self.check_branch(txn, &mut path.iter())?;
        let (succeeded, replies) = self.run(txn, &mut path.iter());
        Ok(Reply::Txn {
            revision: self.revision_after_changes(),
            succeeded,
            replies,
        })
    }

    /// Chooses the branch of this transaction and of the nested ones in that branch, using the state before the transaction.
    fn decide(&self, txn: &Txn<'_>, path: &mut Vec<bool>) {
        let holds = txn.compares.iter().all(|compare| self.holds(compare));
        path.push(holds);
        for operation in if holds { &txn.success } else { &txn.failure } {
            if let Operation::Txn(nested) = operation {
                self.decide(nested, path);
            }
        }
    }

    fn holds(&self, compare: &Compare<'_>) -> bool {
        let pairs = self.within(&compare.interval(), self.revision);
        if pairs.is_empty() {
            let by_value = matches!(compare.target, CompareTarget::Value(_));
            return !by_value && compare_one(compare, &Pair::default());
        }
        pairs.iter().all(|pair| compare_one(compare, pair))
    }

    fn check_branch<'p>(
        &self,
        txn: &Txn<'_>,
        path: &mut impl Iterator<Item = &'p bool>,
    ) -> Result<(), Refusal> {
        let succeeded = *path.next().unwrap();
        for operation in if succeeded {
            &txn.success
        } else {
            &txn.failure
        } {
            match operation {
                Operation::Put(put) => self.check_put(put)?,
                Operation::Range(range) if range.revision == 0 => {}
                Operation::Range(range) if range.revision > self.revision => {
                    let current = self.revision;
                    return Err(Refusal::FutureRevision { current });
                }
                Operation::Range(range) if range.revision < self.compacted => {
                    let compacted = self.compacted;
                    return Err(Refusal::Compacted { compacted });
                }
                Operation::Txn(nested) => self.check_branch(nested, path)?,
                Operation::Range(_) | Operation::DeleteRange(_) | Operation::Unset => {}
            }
        }
        Ok(())
    }

    fn run<'p>(
        &mut self,
        txn: &Txn<'_>,
        path: &mut impl Iterator<Item = &'p bool>,
    ) -> (bool, Vec<Reply>) {
        let succeeded = *path.next().unwrap();
        let mut replies = Vec::new();
        for operation in if succeeded {
            &txn.success
        } else {
            &txn.failure
        } {
            replies.push(match operation {
                Operation::Put(put) => self.put(put),
                Operation::DeleteRange(delete) => self.delete(delete),
                Operation::Range(range) => {
                    self.range_at(range, self.revision_after_changes()).unwrap()
                }
                Operation::Txn(nested) => {
                    let (succeeded, replies) = self.run(nested, path);
                    Reply::Txn {
                        revision: 0,
                        succeeded,
                        replies,
                    }
                }
                Operation::Unset => unreachable!(),
            });
        }
        (succeeded, replies)
    }

    pub(super) fn range(&self, range: &RangeRequest<'_>) -> Response {
        self.range_at(range, self.revision)
    }

    fn range_at(&self, range: &RangeRequest<'_>, current: i64) -> Response {
        let at = match range.revision {
            revision if revision > current => return Err(Refusal::FutureRevision { current }),
            revision if revision <= 0 => current,
            revision => revision,
        };
        if at < self.compacted {
            let compacted = self.compacted;
            return Err(Refusal::Compacted { compacted });
        }
        let pairs = self.within(&range.interval(), at);
        let count = pairs.len() as i64;
        let (pairs, more) = if range.count_only {
            (Vec::new(), false)
        } else {
            select(range, pairs)
        };
        Ok(Reply::Range {
            revision: current,
            count,
            more,
            pairs,
        })
    }

    /// HashKV according to etcd's rules.
    pub(super) fn hash_kv(&self, revision: i64) -> u32 {
        let live = self.at(revision);
        let mut bytes = b"key".to_vec();
        for change in self.base.iter().chain(&self.history) {
            let HistoryEntry {
                main,
                sub,
                key,
                pair,
            } = change;
            let kept = *main > self.compacted || live.is_empty() || change.is_live_in(&live);
            if *main > revision || !kept {
                continue;
            }
            bytes.extend_from_slice(&main.to_be_bytes());
            bytes.push(b'_');
            bytes.extend_from_slice(&sub.to_be_bytes());
            if pair.is_none() {
                bytes.push(b't');
            }
            let tombstone = Pair {
                key: key.to_vec(),
                ..Pair::default()
            };
            encode_pair(pair.as_deref().unwrap_or(&tombstone), &mut bytes);
        }
        crc32c(&bytes)
    }
}

fn compare_one(compare: &Compare<'_>, pair: &Pair) -> bool {
    let ordering = match compare.target {
        CompareTarget::Version(operand) => pair.version.cmp(&operand),
        CompareTarget::Create(operand) => pair.create.cmp(&operand),
        CompareTarget::Mod(operand) => pair.modified.cmp(&operand),
        CompareTarget::Value(operand) => pair.value[..].cmp(operand),
        CompareTarget::Lease(operand) => pair.lease.cmp(&operand),
        CompareTarget::Unknown => std::cmp::Ordering::Equal,
    };
    compare.relation.holds(ordering)
}

/// Applies the filters, the sort order and the limit.
fn select(range: &RangeRequest<'_>, mut pairs: Vec<Pair>) -> (Vec<Pair>, bool) {
    let limit = usize::try_from(range.limit).unwrap_or(0);
    let filtered = range.has_revision_filters();
    let unordered = range.sort_order == SortOrder::None;
    // An etcd quirk: without a sort order, the list is cut to the limit plus one before sorting.
    if limit > 0 && unordered && !filtered {
        pairs.truncate(limit + 1);
    }
    let within = |value: i64, low: i64, high: i64| {
        (low == 0 || value >= low) && (high == 0 || value <= high)
    };
    pairs.retain(|pair| {
        within(
            pair.modified,
            range.min_mod_revision,
            range.max_mod_revision,
        ) && within(
            pair.create,
            range.min_create_revision,
            range.max_create_revision,
        )
    });
    let descending = range.sort_order == SortOrder::Descend;
    pairs.sort_by(|a, b| {
        let ordering = match range.sort_target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create.cmp(&b.create),
            SortTarget::Mod => a.modified.cmp(&b.modified),
            SortTarget::Value => a.value.cmp(&b.value),
            SortTarget::Unknown => unreachable!(),
        };
        if descending {
            ordering.reverse()
        } else {
            ordering
        }
    });
    let more = limit > 0 && pairs.len() > limit;
    if more {
        pairs.truncate(limit);
    }
    if range.keys_only {
        for pair in &mut pairs {
            pair.value.clear();
        }
    }
    (pairs, more)
}

fn encode_pair(pair: &Pair, into: &mut Vec<u8>) {
    let bytes = |tag: u8, bytes: &[u8], into: &mut Vec<u8>| {
        if !bytes.is_empty() {
            into.push(tag);
            varint(bytes.len() as u64, into);
            into.extend_from_slice(bytes);
        }
    };
    let number = |tag: u8, number: i64, into: &mut Vec<u8>| {
        if number != 0 {
            into.push(tag);
            varint(number as u64, into);
        }
    };
    bytes(0x0a, &pair.key, into);
    number(0x10, pair.create, into);
    number(0x18, pair.modified, into);
    number(0x20, pair.version, into);
    bytes(0x2a, &pair.value, into);
    number(0x30, pair.lease, into);
}

fn varint(mut number: u64, into: &mut Vec<u8>) {
    loop {
        let low = (number % 128) as u8;
        number /= 128;
        if number == 0 {
            return into.push(low);
        }
        into.push(low + 128);
    }
}

fn crc32c(bytes: &[u8]) -> u32 {
    let next =
        |crc: u32, byte: &u8| (crc >> 8) ^ CRC32C[((crc ^ u32::from(*byte)) & 0xff) as usize];
    !bytes.iter().fold(u32::MAX, next)
}

/// The CRC lookup table, computed bit by bit so that the model does not depend on the `crc32c` crate.
const CRC32C: [u32; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < table.len() {
        let (mut crc, mut bit) = (byte as u32, 0);
        while bit < 8 {
            let feedback = if crc & 1 == 1 { 0x82f6_3b78 } else { 0 };
            crc = (crc >> 1) ^ feedback;
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
};

/// Whether a key is in a range, implemented independently of `Interval::contains`.
pub(super) fn range_contains(key: &[u8], interval: &Interval<'_>) -> bool {
    match interval {
        Interval::Key(only) => key == *only,
        Interval::From(from) => key >= *from,
        Interval::Range(from, to) => key >= *from && key < *to,
    }
}
