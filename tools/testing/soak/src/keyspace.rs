//! A model of a set of keys and their history, which predicts the responses to reads.
//!
//! The simulators' model keeps every value of every revision, so it would grow throughout a soak test. This one drops old history and
//! stores only each value's position in the pool.

use std::ops::Range;

use super::values::{Pool, Value};
use super::{SoakResult, violation};
use reeve_bench::messages::requests;
use reeve_bench::messages::responses::{self, KeyValue};

/// The state of an existing key at some revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyState {
    pub(super) created: i64,
    pub(super) modified: i64,
    /// The sub-revision: the position among the changes of that revision.
    pub(super) sub: i64,
    pub(super) version: i64,
    pub(super) value: Value,
}

impl KeyState {
    /// The key-value that a response must contain. The value is omitted if `pool` is `None`.
    fn expected<'a>(&self, key: &'a [u8], pool: Option<&'a Pool>) -> KeyValue<'a> {
        KeyValue {
            key,
            create_revision: self.created,
            mod_revision: self.modified,
            version: self.version,
            value: pool.map_or(&[], |pool| pool.bytes(self.value)),
            lease: 0,
        }
    }
}

/// A change to a key: a put, or a deletion if there is no value.
#[derive(Clone, Copy, Debug)]
struct Change {
    revision: i64,
    sub: i64,
    value: Option<Value>,
}

impl Change {
    fn after(before: Option<KeyState>, change: &Change) -> Option<KeyState> {
        let value = change.value?;
        Some(KeyState {
            created: before.map_or(change.revision, |live| live.created),
            modified: change.revision,
            sub: change.sub,
            version: before.map_or(1, |live| live.version + 1),
            value,
        })
    }
}

/// The history of one key.
#[derive(Clone, Debug, Default)]
struct History {
    /// The key's state at the revision up to which the history was dropped.
    first: Option<KeyState>,
    /// The later changes, in revision order.
    changes: Vec<Change>,
}

impl History {
    fn at(&self, revision: i64) -> Option<KeyState> {
        let seen = self
            .changes
            .iter()
            .take_while(|change| change.revision <= revision);
        seen.fold(self.first, Change::after)
    }
}

/// A change as HashKV and watchers see it.
pub(super) struct Event {
    pub(super) revision: (i64, i64),
    pub(super) key: Vec<u8>,
    /// None for a deletion.
    pub(super) live: Option<KeyState>,
}

impl Event {
    /// The event that a watcher must receive: a deletion flag and the key-value.
    pub(super) fn expected<'a>(&'a self, pool: &'a Pool) -> (bool, KeyValue<'a>) {
        let deleted = KeyValue {
            key: &self.key,
            mod_revision: self.revision.0,
            ..KeyValue::default()
        };
        match self.live {
            Some(live) => (false, live.expected(&self.key, Some(pool))),
            None => (true, deleted),
        }
    }
}

/// A range read.
#[derive(Clone, Debug, Default)]
pub(super) struct Read {
    pub(super) keys: Range<usize>,
    /// The revision to read at; 0 means the current one.
    pub(super) revision: i64,
    /// Maximum number of keys; 0 means no limit.
    pub(super) limit: usize,
    pub(super) keys_only: bool,
    pub(super) count_only: bool,
    pub(super) serializable: bool,
}

/// Numbered keys with a common prefix, which sort in numerical order.
pub(super) struct Keyspace {
    pub(super) prefix: String,
    histories: Vec<History>,
    /// The history before this revision has been dropped.
    pub(super) known_from: i64,
}

impl Keyspace {
    pub(super) fn new(prefix: String, keys: usize) -> Self {
        Self {
            prefix,
            histories: vec![History::default(); keys],
            known_from: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.histories.len()
    }

    /// The name of a key.
    pub(super) fn name(&self, key: usize) -> Vec<u8> {
        format!("{}{key:07}", self.prefix).into_bytes()
    }

    /// Records a change at a revision and sub-revision. Changes may be recorded out of order.
    pub(super) fn record(&mut self, key: usize, (revision, sub): (i64, i64), value: Option<Value>) {
        let changes = &mut self.histories[key].changes;
        let at = changes.partition_point(|change| change.revision < revision);
        let change = Change {
            revision,
            sub,
            value,
        };
        changes.insert(at, change);
    }

    /// Collects the changes that HashKV covers: those since the compaction, and older ones that are still current.
    pub(super) fn collect_hashed_events(&self, into: &mut Vec<Event>) {
        for (key, history) in self.histories.iter().enumerate() {
            if let Some(live) = history.first.filter(|_| history.changes.is_empty()) {
                into.push(Event {
                    revision: (live.modified, live.sub),
                    key: self.name(key),
                    live: Some(live),
                });
            }
            into.extend(self.changes(key));
        }
    }

    /// The changes of a key since the compaction.
    fn changes(&self, key: usize) -> impl Iterator<Item = Event> {
        let history = &self.histories[key];
        history
            .changes
            .iter()
            .scan(history.first, move |live, change| {
                *live = Change::after(*live, change);
                Some(Event {
                    revision: (change.revision, change.sub),
                    key: self.name(key),
                    live: *live,
                })
            })
    }

    /// The events that a watcher of `keys` must receive from revision `start` on.
    pub(super) fn expected_events(&self, keys: Range<usize>, start: i64) -> Vec<Event> {
        let mut changes: Vec<Event> = keys
            .flat_map(|key| self.changes(key))
            .filter(|change| change.revision.0 >= start)
            .collect();
        changes.sort_unstable_by_key(|change| change.revision);
        changes
    }

    /// The key as of `revision`.
    pub(super) fn at(&self, key: usize, revision: i64) -> Option<KeyState> {
        self.histories[key].at(revision)
    }

    /// The key as of its last change.
    pub(super) fn newest(&self, key: usize) -> Option<KeyState> {
        self.at(key, i64::MAX)
    }

    /// The number of keys that currently exist.
    pub(super) fn live_keys(&self) -> usize {
        let live = |key: &usize| self.newest(*key).is_some();
        (0..self.len()).filter(live).count()
    }

    /// Drops the history that no read at `revision` or later can see.
    pub(super) fn forget_before(&mut self, revision: i64) {
        if revision <= self.known_from {
            return;
        }
        self.known_from = revision;
        for history in &mut self.histories {
            let first = history.at(revision);
            history.first = first;
            history.changes.retain(|change| change.revision > revision);
        }
    }

    /// Builds the range request for `read` and passes it to `write`.
    pub(super) fn request(&self, read: &Read, write: impl FnOnce(&requests::Range<'_>)) {
        let (key, end) = (self.name(read.keys.start), self.name(read.keys.end));
        write(&requests::Range {
            key: &key,
            end: if read.keys.len() == 1 { &[] } else { &end },
            limit: read.limit as i64,
            revision: read.revision,
            serializable: read.serializable,
            keys_only: read.keys_only,
            count_only: read.count_only,
        });
    }

    /// Compares the response to `read` with the model's state at `revision`.
    pub(super) fn check(
        &self,
        read: &Read,
        revision: i64,
        response: &[u8],
        pool: &Pool,
    ) -> SoakResult {
        let live = |key: usize| Some((key, self.at(key, revision)?));
        let live: Vec<(usize, KeyState)> = read.keys.clone().filter_map(live).collect();
        let what = || format!("{}{read:?} as of revision {revision}", self.prefix);
        let count = responses::range_count(response);
        if count != live.len() as i64 {
            return Err(violation!(
                "{}: the count is {count}, expected {}",
                what(),
                live.len()
            ));
        }
        let expected_length = match (read.count_only, read.limit) {
            (true, _) => 0,
            (false, 0) => live.len(),
            (false, limit) => live.len().min(limit),
        };
        let more = !read.count_only && expected_length < live.len();
        if responses::range_more(response) != more {
            return Err(violation!("{}: expected `more` to be {more}", what()));
        }
        let mut found = responses::range_keys(response);
        for &(key, live) in &live[..expected_length] {
            let Some(found) = found.next() else {
                return Err(violation!(
                    "{}: key {key} is missing: expected {live:?}",
                    what()
                ));
            };
            self.compare(key, live, &found, (!read.keys_only).then_some(pool))
                .map_err(|text| violation!("{}: {text}", what()))?;
        }
        match found.next() {
            Some(found) => Err(violation!(
                "{}: unexpected extra key {}",
                what(),
                describe(&found)
            )),
            None => Ok(()),
        }
    }

    /// Compares one returned key-value with the model. Expects no value if `pool` is `None`.
    fn compare(
        &self,
        key: usize,
        live: KeyState,
        found: &KeyValue<'_>,
        pool: Option<&Pool>,
    ) -> Result<(), String> {
        let name = self.name(key);
        let expected = live.expected(&name, pool);
        if *found == expected {
            return Ok(());
        }
        Err(format!(
            "found {}, expected {}",
            describe(found),
            describe(&expected)
        ))
    }
}

/// Formats a key-value for an error message, abbreviating the value to its length and first bytes.
pub(super) fn describe(found: &KeyValue<'_>) -> String {
    let begin = &found.value[..found.value.len().min(8)];
    format!(
        "{} (created {}, modified {}, version {}, {} bytes {begin:02x?})",
        String::from_utf8_lossy(found.key),
        found.create_revision,
        found.mod_revision,
        found.version,
        found.value.len()
    )
}
