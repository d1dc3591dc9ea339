//! The history of the store: the events of every revision, and the versions of every key. It is never compacted.

use bytes::Bytes;
use prost::Message;
use reeve_api::mvccpb::event::EventType;
use reeve_api::mvccpb::{Event, KeyValue};
use reeve_engine::btree::Reader;
use reeve_engine::command::Interval;
use reeve_engine::mvcc::{Budget, State, Step, WatchScan};
use std::collections::BTreeMap;
use std::ops::Bound;

/// The revision of an empty store.
const FIRST_REVISION: i64 = 1;

/// Whether `key` is in the range of a request with the fields `start` (`key`) and `end` (`range_end`).
pub(crate) fn contains(start: &[u8], end: &[u8], key: &[u8]) -> bool {
    match end {
        [] => key == start,
        [0] => start <= key,
        _ => start <= key && key < end,
    }
}

#[derive(Debug)]
pub(crate) struct Revision {
    /// When the first member applied it.
    pub(crate) applied_at: u64,
    /// Its events, with `prev_kv`.
    pub(crate) events: Vec<Event>,
    /// Whether the revision has been matched to the request that caused it.
    pub(crate) is_explained: bool,
}

/// The revisions that any member has applied.
#[derive(Debug, Default)]
pub struct Ledger {
    /// The revisions that have events. A revision jump leaves a gap.
    revisions: BTreeMap<i64, Revision>,
    /// The target of the revision jump, once the recovered cluster has made it.
    jumped_to: Option<i64>,
    /// The next store whose compact revision is ahead of the ledger has jumped there.
    awaits_jump: bool,
    /// Each key's versions with their revisions, oldest first. `None` is a deletion.
    keys: BTreeMap<Bytes, Vec<(i64, Option<KeyValue>)>>,
    /// While this is set, new revisions are not recorded.
    pub is_frozen: bool,
}

impl Ledger {
    /// The highest revision that any member has applied.
    #[must_use]
    pub fn revision(&self) -> i64 {
        let last = self.revisions.keys().next_back().copied();
        last.max(self.jumped_to).unwrap_or(FIRST_REVISION)
    }

    /// The revisions with events from `first` on, in order.
    pub(crate) fn since(&self, first: i64) -> impl Iterator<Item = (i64, &Revision)> {
        let revisions = self.revisions.range(first..);
        revisions.map(|(number, revision)| (*number, revision))
    }

    pub(crate) fn get(&self, revision: i64) -> Option<&Revision> {
        self.revisions.get(&revision)
    }

    pub(crate) fn get_mut(&mut self, revision: i64) -> Option<&mut Revision> {
        self.revisions.get_mut(&revision)
    }

    /// The last moment before any member had applied `revision`. A change that was acknowledged by then precedes the revision.
    #[must_use]
    pub fn before(&self, revision: i64) -> u64 {
        self.get(revision)
            .map_or(0, |revision| revision.applied_at - 1)
    }

    /// Records the revisions of a member's store that are new, and returns the store's revision.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn follow(&mut self, reader: &Reader, now: u64) -> Result<i64, String> {
        let space = reader.space();
        let state = space.with_pages(|| State::load(&reader.view()));
        let state = state.map_err(|error| error.to_string())?;
        if self.awaits_jump && state.compacted > self.revision() {
            (self.awaits_jump, self.jumped_to) = (false, Some(state.compacted));
        }

        let last = state.revision;
        if last <= self.revision() || self.is_frozen {
            return Ok(last);
        }
        let mut scan = WatchScan::new(Interval::From(&[]), self.revision() + 1, last, usize::MAX);
        let mut messages = Vec::new();
        loop {
            let step = space.with_pages(|| {
                scan.step(&reader.view(), &mut Budget::unlimited(), &mut |event| {
                    messages.push((event.revision.main, Bytes::copy_from_slice(event.message)));
                })
            });
            match step.map_err(|stop| stop.to_string())? {
                Step::Done(_) => break,
                Step::Refused(refusal) => return Err(refusal.to_string()),
                Step::Yield => {}
            }
        }
        for (revision, message) in messages {
            let event = Event::decode(message).map_err(|error| error.to_string())?;
            self.record(revision, event, now)?;
        }
        Ok(last)
    }

    pub(crate) fn record(
        &mut self,
        revision: i64,
        mut event: Event,
        now: u64,
    ) -> Result<(), String> {
        if revision == self.revision() + 1 {
            let new = Revision {
                applied_at: now,
                events: Vec::new(),
                is_explained: false,
            };
            self.revisions.insert(revision, new);
        }
        let pair = event.kv.clone().unwrap_or_default();
        let versions = self.keys.entry(pair.key.clone()).or_default();
        event.prev_kv = versions.last().and_then(|(_, pair)| pair.clone());
        versions.push((revision, (event.r#type() == EventType::Put).then_some(pair)));
        let recorded = self.get_mut(revision);
        let recorded =
            recorded.ok_or_else(|| format!("a revision before {revision} has no events"))?;
        recorded.events.push(event);
        Ok(())
    }

    /// The key-values of a range at `revision`, in key order.
    #[must_use]
    pub fn range(&self, start: &[u8], end: &[u8], revision: i64) -> Vec<&KeyValue> {
        let upper = match end {
            [] => Bound::Included(start),
            [0] => Bound::Unbounded,
            _ => Bound::Excluded(end),
        };
        let keys = self.keys.range::<[u8], _>((Bound::Included(start), upper));
        let pairs = keys.filter_map(|(_, versions)| {
            let newer = versions.partition_point(|(at, _)| *at <= revision);
            versions[..newer].last()?.1.as_ref()
        });
        pairs.collect()
    }

    /// The key-values at `revision` that are attached to a lease.
    pub(crate) fn leased(&self, revision: i64) -> Vec<&KeyValue> {
        let mut pairs = self.range(&[0], &[0xff], revision);
        pairs.retain(|pair| pair.lease != 0);
        pairs
    }

    /// Forgets the revisions after `revision`, as a restore from a backup does.
    pub fn truncate(&mut self, revision: i64) {
        self.revisions.retain(|at, _| *at <= revision);
        self.jumped_to.take_if(|target| *target > revision);
        for versions in self.keys.values_mut() {
            versions.retain(|(at, _)| *at <= revision);
        }
    }

    /// Accepts one revision jump, which changes no key.
    pub fn allow_jump(&mut self) {
        self.awaits_jump = true;
    }
}

/// A short description of events, without their values.
pub(crate) fn describe<'a>(events: impl IntoIterator<Item = &'a Event>) -> String {
    let describe = |event: &Event| {
        let pair = event.kv.clone().unwrap_or_default();
        let previous = event.prev_kv.as_ref().map(|pair| pair.mod_revision);
        let (kind, key, revision) = (event.r#type(), pair.key, pair.mod_revision);
        format!("{kind:?} {key:?} at {revision} after {previous:?}")
    };
    let texts: Vec<String> = events.into_iter().take(5).map(describe).collect();
    format!("[{}]", texts.join(", "))
}
