//! Groups revisions into bursts, such as the writes of a script's loop.

use super::authors::Author;
use crate::revisions::Revisions;
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use std::collections::{BTreeMap, HashMap};

/// A longer pause ends a burst. It exceeds the second to which older times are rounded.
const MAX_PAUSE_MS: u64 = 2000;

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

#[derive(Debug, Default)]
pub(super) struct Burst {
    pub(super) revisions: Revisions,
    pub(super) first: Author,
    pub(super) last_time_ms: Option<i64>,
    pub(super) counts: Counts,
}

impl Burst {
    fn is_continued_by(&self, revision: i64, time_ms: Option<i64>) -> bool {
        match (self.last_time_ms, time_ms) {
            (Some(last), Some(next)) => last.abs_diff(next) <= MAX_PAUSE_MS,
            (None, None) => revision == self.revisions.last() + 1,
            _ => false,
        }
    }
}

/// Only revisions of the same series join. Deletes stay apart from puts, also where the users are unknown.
#[derive(PartialEq, Eq, Hash)]
struct Series {
    user: Option<Bytes>,
    has_puts: bool,
    has_deletes: bool,
}

/// The latest bursts of a history.
pub(super) struct Bursts {
    limit: usize,
    /// The bursts that later revisions may continue. Those of several users can be interleaved.
    open: HashMap<Series, Burst>,
    /// By their last revision.
    closed: BTreeMap<i64, Burst>,
    omitted: u64,
}

impl Bursts {
    pub(super) fn new(limit: usize) -> Self {
        Bursts {
            limit,
            open: HashMap::new(),
            closed: BTreeMap::new(),
            omitted: 0,
        }
    }

    /// Revisions must be added in ascending order.
    pub(super) fn add(&mut self, revision: i64, author: Author, counts: &Counts) {
        let series = Series {
            user: author.user.clone(),
            has_puts: counts.created + counts.updated > 0,
            has_deletes: counts.deleted > 0,
        };
        let time_ms = author.time_ms;
        let mut burst = match self.open.remove(&series) {
            Some(burst) if burst.is_continued_by(revision, time_ms) => burst,
            ended => {
                ended.into_iter().for_each(|burst| self.close(burst));
                if series.has_deletes {
                    self.close_puts(series.user.clone());
                }
                Burst {
                    first: author,
                    ..Burst::default()
                }
            }
        };

        burst.revisions.insert(revision);
        burst.last_time_ms = time_ms;
        burst.counts.merge(counts);
        self.open.insert(series, burst);
    }

    /// The puts after a delete may be its repair, so they do not join the puts before it.
    fn close_puts(&mut self, user: Option<Bytes>) {
        let series = Series {
            user,
            has_puts: true,
            has_deletes: false,
        };
        if let Some(burst) = self.open.remove(&series) {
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
        for burst in std::mem::take(&mut self.open).into_values() {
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
            let mut bursts = Bursts::new(10);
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
