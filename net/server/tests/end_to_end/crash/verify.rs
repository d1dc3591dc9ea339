//! Compares the writers' records with the server's data.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use reeve_api::etcdserverpb::{RangeRequest, RangeResponse, kv_methods};

use super::writer::{Pair, Written, prefix};
use reeve_testing::grpc::Client;
use reeve_testing::random::Random;

/// How many writes of each writer are looked up at their revisions after each round.
const OLD_VALUES: u64 = 5;

/// A revision and the value written at it.
type Version = (i64, Bytes);

/// The expected contents of the store, by round and key.
#[derive(Default)]
pub struct Store {
    rounds: Vec<BTreeMap<String, Version>>,
    acknowledged: u64,
    /// The highest revision that was acknowledged.
    revision: i64,
}

impl Store {
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Checks the round that has just ended.
    pub async fn check(
        &mut self,
        endpoint: &str,
        round: u64,
        written: Vec<Written>,
        random: &mut Random,
    ) {
        let mut client = Client::connect(endpoint).await;
        self.check_revisions(&written);
        let (found, revision) = read(&mut client, round).await;
        assert!(
            revision >= self.revision,
            "revision {} was acknowledged, the server is at {revision}",
            self.revision
        );
        self.revision = revision;
        let mut known_keys = BTreeSet::new();
        for writer in &written {
            check_writer(writer, &found, &mut known_keys);
            check_old_values(&mut client, writer, random).await;
        }
        for key in found.keys() {
            assert!(known_keys.contains(key), "{key} was never written");
        }
        self.rounds.push(found);
    }

    /// Checks that every request has a unique revision, higher than all those acknowledged before the restart.
    fn check_revisions(&mut self, written: &[Written]) {
        let acknowledged = || written.iter().flat_map(|writer| &writer.acknowledged);
        let mut seen_revisions = BTreeSet::new();
        for (revision, pairs) in acknowledged() {
            assert!(
                seen_revisions.insert(revision),
                "{pairs:?}: revision {revision} is already used"
            );
            assert!(
                *revision > self.revision,
                "{pairs:?} got revision {revision}, but the store had already reached {}",
                self.revision
            );
        }
        self.acknowledged += seen_revisions.len() as u64;
        self.revision = seen_revisions
            .last()
            .copied()
            .copied()
            .unwrap_or(self.revision);
    }

    /// Checks that the keys of earlier rounds are unchanged.
    pub async fn check_all(&self, endpoint: &str) {
        let mut client = Client::connect(endpoint).await;
        for (round, expected) in (0..).zip(&self.rounds) {
            let (found, _) = read(&mut client, round).await;
            assert!(
                found == *expected,
                "round {round} changed after it was verified"
            );
        }
    }
}

/// Reads all keys of a round, and the store's revision.
async fn read(client: &mut Client, round: u64) -> (BTreeMap<String, Version>, i64) {
    let key = prefix(round);
    let request = RangeRequest {
        key: Bytes::from(key.clone()),
        range_end: Bytes::from(key.replace('/', "0")),
        ..RangeRequest::default()
    };
    let response: RangeResponse = client
        .call(kv_methods::RANGE, &request)
        .await
        .expect("range failed");
    let pairs = response.kvs.into_iter().map(|pair| {
        let key = String::from_utf8(pair.key.to_vec()).expect("invalid UTF-8");
        (key, (pair.mod_revision, pair.value))
    });
    (
        pairs.collect(),
        response.header.expect("missing header").revision,
    )
}

fn check_writer(
    writer: &Written,
    found: &BTreeMap<String, Version>,
    known_keys: &mut BTreeSet<String>,
) {
    let mut last: BTreeMap<&str, (i64, &Pair)> = BTreeMap::new();
    for (revision, pairs) in &writer.acknowledged {
        for pair in pairs {
            last.insert(&pair.key, (*revision, pair));
        }
    }
    let mut applied = BTreeSet::new();
    for pair in &writer.unanswered {
        let before = last.remove(pair.key.as_str());
        let now = found.get(&pair.key);
        let is_applied = now.map(|(revision, _)| *revision) != before.map(|(revision, _)| revision);
        match now {
            Some((revision, value)) if is_applied => {
                assert!(before.is_none_or(|(old, _)| old < *revision), "{pair:?}");
                assert_eq!(*value, pair.value, "{} has changed", pair.key);
            }
            _ => assert_found(before, now),
        }
        applied.insert(is_applied);
        known_keys.insert(pair.key.clone());
    }
    assert!(
        applied.len() <= 1,
        "a transaction was partly applied: {:?}",
        writer.unanswered
    );
    for (key, version) in last {
        assert_found(Some(version), found.get(key));
        known_keys.insert(key.to_string());
    }
}

fn assert_found(expected: Option<(i64, &Pair)>, found: Option<&Version>) {
    let is_equal = match (expected, found) {
        (None, None) => true,
        (Some((revision, pair)), Some((found_at, value))) => {
            revision == *found_at && pair.value == *value
        }
        _ => false,
    };
    assert!(
        is_equal,
        "acknowledged {:?}, found {:?}",
        expected.map(|(revision, pair)| (revision, &pair.key, pair.value.len())),
        found.map(|(revision, value)| (revision, value.len()))
    );
}

/// Checks that overwritten values can still be read at their revisions.
async fn check_old_values(client: &mut Client, writer: &Written, random: &mut Random) {
    if writer.acknowledged.is_empty() {
        return;
    }
    for _ in 0..OLD_VALUES {
        let (revision, pairs) = random.pick(&writer.acknowledged);
        let pair = random.pick(pairs);
        let request = RangeRequest {
            key: Bytes::from(pair.key.clone()),
            revision: *revision,
            ..RangeRequest::default()
        };
        let response: RangeResponse = client
            .call(kv_methods::RANGE, &request)
            .await
            .expect("range failed");
        let found = response.kvs.first();
        let found = found.map(|found| (found.mod_revision, found.value.clone()));
        assert_found(Some((*revision, pair)), found.as_ref());
    }
}
