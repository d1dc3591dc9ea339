//! Groups revisions into bursts, such as the writes of a script's loop.

use super::authors::Author;
use crate::revisions::Revisions;
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use std::collections::{BTreeMap, HashMap};

/// A longer pause ends a burst. It exceeds the second to which older times are rounded.
const MAX_PAUSE_MS: u64 = 2000;

/// A revision that changes this many keys is not mixed with small ones, because it may be the mistake that the reader looks for.
pub(super) const MANY_KEYS: u64 = 10;

/// The changes of one or more revisions.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    pub(super) created: u64,
    pub(super) updated: u64,
    pub(super) deleted: u64,
    /// The lowest and the highest key.
    pub(super) keys: Option<(Bytes, Bytes)>,
}

impl Counts {
    pub(super) fn add(&mut self, kv: &KeyValue) {
        *match kv.version {
            0 => &mut self.deleted,
            1 => &mut self.created,
            _ => &mut self.updated,
        } += 1;
        self.cover(&kv.key);
    }

    fn total(&self) -> u64 {
        self.created + self.updated + self.deleted
    }

    /// Whether both could be batches of one command: they are of one kind, and within a factor of four in size.
    fn resembles(&self, other: &Counts) -> bool {
        let kind = |counts: &Counts| (counts.deleted > 0, counts.deleted < counts.total());
        let (own, others) = (self.total(), other.total());
        kind(self) == kind(other) && own.max(others) <= 4 * own.min(others)
    }

    fn cover(&mut self, key: &[u8]) {
        // A copy does not keep the whole response in memory.
        let copy = || Bytes::copy_from_slice(key);
        let (lowest, highest) = self.keys.get_or_insert_with(|| (copy(), copy()));
        if key < &lowest[..] {
            *lowest = copy();
        } else if key > &highest[..] {
            *highest = copy();
        }
    }

    fn merge(&mut self, other: &Counts) {
        self.created += other.created;
        self.updated += other.updated;
        self.deleted += other.deleted;
        if let Some((lowest, highest)) = &other.keys {
            self.cover(lowest);
            self.cover(highest);
        }
    }
}

#[derive(Debug)]
pub(super) struct Burst {
    pub(super) revisions: Revisions,
    pub(super) first: Author,
    pub(super) last_time_ms: Option<i64>,
    pub(super) counts: Counts,
}

impl Burst {
    fn is_continued_by(&self, next: &Burst) -> bool {
        match (self.last_time_ms, next.first.time_ms) {
            (Some(last), Some(next)) => last.abs_diff(next) <= MAX_PAUSE_MS,
            (None, None) => next.revisions.first() == self.revisions.last() + 1,
            _ => false,
        }
    }

    fn append(&mut self, next: &Burst) {
        for revision in next.revisions.iter() {
            self.revisions.insert(revision);
        }
        self.last_time_ms = next.last_time_ms;
        self.counts.merge(&next.counts);
    }

    fn length(&self) -> usize {
        self.revisions.iter().count()
    }
}

/// One user's bursts that later revisions may continue, oldest first.
///
/// The puts before a delete may have created its keys, and those after it may be its repair, so they stay apart from it. Puts between
/// the deletes of one burst are turns of the same loop.
#[derive(Default)]
struct OpenBursts {
    leading_puts: Option<Burst>,
    deletes: Option<Burst>,
    puts: Option<Burst>,
    /// The most revisions between two of the deletes.
    longest_turn: usize,
    /// Large revisions that resemble the first, and its counts. As separate lines, an import or a move would fill the list.
    batches: Option<(Burst, Counts)>,
}

impl OpenBursts {
    /// Returns the bursts that the change ends.
    fn add(&mut self, change: Burst) -> Vec<Burst> {
        let has_deletes = change.counts.deleted > 0;
        if change.counts.total() >= MANY_KEYS {
            return self.add_large(change);
        }

        match (&mut self.deletes, &mut self.puts) {
            (Some(deletes), puts) if has_deletes && deletes.is_continued_by(&change) => {
                if let Some(turn) = puts.take() {
                    self.longest_turn = self.longest_turn.max(turn.length());
                    deletes.append(&turn);
                }
                deletes.append(&change);
            }
            _ if has_deletes => {
                let ended = self.end_deletes();
                (self.leading_puts, self.deletes) = (self.puts.take(), Some(change));
                return ended;
            }
            (_, Some(puts)) if puts.is_continued_by(&change) => puts.append(&change),
            (_, Some(_)) => {
                let ended = self.end();
                self.puts = Some(change);
                return ended;
            }
            (_, None) => self.puts = Some(change),
        }
        Vec::new()
    }

    fn add_large(&mut self, change: Burst) -> Vec<Burst> {
        if let Some((burst, first)) = &mut self.batches
            && first.resembles(&change.counts)
            && burst.is_continued_by(&change)
        {
            burst.append(&change);
            return Vec::new();
        }

        let first = change.counts.clone();
        let mut ended = if first.deleted > 0 {
            self.end()
        } else {
            Vec::new()
        };
        ended.extend(
            self.batches
                .replace((change, first))
                .map(|(burst, _)| burst),
        );
        ended
    }

    /// A loop may begin or end with puts. They belong to it if there are no more of them than in its other turns.
    fn end_deletes(&mut self) -> Vec<Burst> {
        let Some(mut burst) = self.deletes.take() else {
            return Vec::new();
        };
        let longest_turn = std::mem::take(&mut self.longest_turn);
        let is_turn = |puts: &Burst| puts.length() <= longest_turn;

        let begins = |puts: &mut Burst| is_turn(puts) && puts.is_continued_by(&burst);
        if let Some(mut first) = self.leading_puts.take_if(begins) {
            first.append(&burst);
            burst = first;
        }
        let ends = |puts: &mut Burst| is_turn(puts) && burst.is_continued_by(puts);
        if let Some(last) = self.puts.take_if(ends) {
            burst.append(&last);
        }
        Vec::from_iter(self.leading_puts.take().into_iter().chain([burst]))
    }

    fn end(&mut self) -> Vec<Burst> {
        let mut ended = self.end_deletes();
        ended.extend(self.puts.take());
        ended.extend(self.batches.take().map(|(burst, _)| burst));
        ended
    }
}

/// The latest bursts of a history.
pub(super) struct Bursts {
    limit: usize,
    /// If set, only these revisions are listed, each on its own.
    opened: Option<Revisions>,
    /// By user, because the bursts of several users can be interleaved.
    open: HashMap<Option<Bytes>, OpenBursts>,
    /// By their last revision.
    closed: BTreeMap<i64, Burst>,
    omitted: u64,
}

impl Bursts {
    pub(super) fn new(limit: usize, opened: Option<Revisions>) -> Self {
        Bursts {
            limit,
            opened,
            open: HashMap::new(),
            closed: BTreeMap::new(),
            omitted: 0,
        }
    }

    /// An empty list with the same settings.
    pub(super) fn empty(&self) -> Self {
        Bursts::new(self.limit, self.opened.clone())
    }

    /// Revisions must be added in ascending order.
    pub(super) fn add(&mut self, revision: i64, author: Author, counts: &Counts) {
        let mut change = Burst {
            revisions: Revisions::default(),
            last_time_ms: author.time_ms,
            first: author,
            counts: counts.clone(),
        };
        change.revisions.insert(revision);

        let ended = match &self.opened {
            Some(opened) => Vec::from_iter(opened.contains(revision).then_some(change)),
            None => self
                .open
                .entry(change.first.user.clone())
                .or_default()
                .add(change),
        };
        for burst in ended {
            self.close(burst);
        }
    }

    fn close(&mut self, burst: Burst) {
        self.closed.insert(burst.revisions.last(), burst);
        if self.closed.len() > self.limit {
            self.closed.pop_first();
            self.omitted += 1;
        }
    }

    /// The bursts, newest first, and the number of older ones beyond the limit.
    pub(super) fn finish(mut self) -> (Vec<Burst>, u64) {
        let open = std::mem::take(&mut self.open).into_values();
        for burst in open.flat_map(|mut own| own.end()) {
            self.close(burst);
        }
        (self.closed.into_values().rev().collect(), self.omitted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn the_cases_that_the_console_shares_pass() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/undo_cases.json");
        let cases: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        for case in cases["bursts"].as_array().unwrap() {
            let mut bursts = Bursts::new(10, None);
            for change in case["changes"].as_array().unwrap() {
                let user = change["user"].as_str();
                let author = Author {
                    time_ms: change["time"].as_i64(),
                    user: user.map(|user| user.to_owned().into()),
                };
                let count = |name: &str| change[name].as_u64().unwrap_or(0);
                let counts = Counts {
                    created: count("created"),
                    updated: count("updated"),
                    deleted: count("deleted"),
                    keys: None,
                };
                bursts.add(change["revision"].as_i64().unwrap(), author, &counts);
            }

            let lines = bursts.finish().0.into_iter();
            let lines: Value = lines.map(|burst| burst.revisions.to_string()).collect();
            assert_eq!(lines, case["lines"], "{}", case["name"]);
        }
    }
}
