//! Finds the watchers of a key.
//!
//! Watchers of the same keys form a group. Single-key groups are in a hash map, and the others in an interval tree.

mod intervals;

use crate::replica::events::KeyPattern;
use bytes::Bytes;
use intervals::Intervals;
use reeve_engine::command::Interval;
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

/// Identifies a watcher within its reactor.
pub(crate) type WatcherNumber = usize;

/// The approximate memory of a group, excluding its keys and members.
const GROUP_BYTES: usize = 400;

/// The keys that a watcher watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WatchedKeys {
    /// One key.
    Key(Bytes),
    /// A half-open key range.
    Range(Bytes, Bytes),
    /// All keys from this one on.
    From(Bytes),
}

impl WatchedKeys {
    /// The keys for a request's `key` and `range_end`; `None` if the range is empty.
    pub(crate) fn new(key: Bytes, range_end: Bytes) -> Option<Self> {
        // The empty key stands for the smallest possible key.
        let key = if key.is_empty() {
            Bytes::from_static(&[0])
        } else {
            key
        };
        match range_end.as_ref() {
            [] => Some(WatchedKeys::Key(key)),
            [0] => Some(WatchedKeys::From(key)),
            end if end <= key.as_ref() => None,
            _ => Some(WatchedKeys::Range(key, range_end)),
        }
    }

    /// The smallest key that may be watched.
    pub(crate) fn start(&self) -> &[u8] {
        match self {
            WatchedKeys::Key(key) | WatchedKeys::Range(key, _) | WatchedKeys::From(key) => key,
        }
    }

    /// The exclusive upper bound, if there is one. It is empty for a single key.
    fn end(&self) -> Option<&[u8]> {
        match self {
            WatchedKeys::Key(_) => Some(&[]),
            WatchedKeys::Range(_, end) => Some(end),
            WatchedKeys::From(_) => None,
        }
    }

    /// The keys that a watcher needs permission to read.
    pub(super) fn interval(&self) -> Interval<'_> {
        match self {
            WatchedKeys::Key(key) => Interval::Key(key),
            WatchedKeys::Range(start, end) => Interval::Range(start, end),
            WatchedKeys::From(start) => Interval::From(start),
        }
    }

    /// The keys for which the sequencer must wake the watcher's reactor.
    pub(crate) fn pattern(&self) -> KeyPattern {
        match self {
            WatchedKeys::Key(key) => KeyPattern::key(key),
            WatchedKeys::Range(start, end) => KeyPattern::range(start, end),
            WatchedKeys::From(_) => KeyPattern::prefix(&[]),
        }
    }

    /// Bytes of the keys.
    pub(crate) fn bytes(&self) -> usize {
        self.start().len() + self.end().map_or(0, <[u8]>::len)
    }

    /// Whether any key from `lowest` to `highest`, inclusive, is watched.
    pub(crate) fn overlaps(&self, (lowest, highest): (&[u8], &[u8])) -> bool {
        self.contains(lowest) || (lowest..=highest).contains(&self.start())
    }

    /// Whether the key is watched.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match self {
            WatchedKeys::Key(only) => key == only.as_ref(),
            WatchedKeys::Range(from, to) => from.as_ref() <= key && key < to.as_ref(),
            WatchedKeys::From(from) => from.as_ref() <= key,
        }
    }
}

/// The watchers of the same keys.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) watched: WatchedKeys,
    members: RefCell<BTreeSet<WatcherNumber>>,
}

/// An index of watchers by their keys. Adding or removing a watcher takes logarithmic time.
#[derive(Debug, Default)]
pub(crate) struct WatcherIndex {
    keys: HashMap<Bytes, Rc<Group>>,
    intervals: Intervals,
    /// Memory of the groups.
    bytes: usize,
}

impl WatcherIndex {
    /// Adds a watcher, and returns its group.
    pub(crate) fn add(&mut self, watched: &WatchedKeys, watcher: WatcherNumber) -> Rc<Group> {
        let known = match watched {
            WatchedKeys::Key(key) => self.keys.get(key),
            _ => self.intervals.get(watched),
        };
        let group = known
            .cloned()
            .unwrap_or_else(|| self.add_group(watched.clone()));
        group.members.borrow_mut().insert(watcher);
        group
    }

    fn add_group(&mut self, watched: WatchedKeys) -> Rc<Group> {
        self.bytes += GROUP_BYTES + watched.bytes();
        let members = RefCell::default();
        let group = Rc::new(Group { watched, members });
        if let WatchedKeys::Key(key) = &group.watched {
            self.keys.insert(key.clone(), Rc::clone(&group));
        } else {
            self.intervals.insert(Rc::clone(&group));
        }
        group
    }

    /// Removes a watcher from its group.
    pub(crate) fn remove(&mut self, group: &Group, watcher: WatcherNumber) {
        let mut members = group.members.borrow_mut();
        if !members.remove(&watcher) || !members.is_empty() {
            return;
        }
        self.bytes -= GROUP_BYTES + group.watched.bytes();
        if let WatchedKeys::Key(key) = &group.watched {
            self.keys.remove(key);
        } else {
            self.intervals.remove(&group.watched);
        }
    }

    /// The approximate memory of the groups.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Calls `found` with each watcher of `key`, in no particular order.
    pub(crate) fn find(&self, key: &[u8], mut found: impl FnMut(WatcherNumber)) {
        self.find_groups(key, |group| {
            group.members.borrow().iter().copied().for_each(&mut found)
        });
    }

    /// Whether `key` has a watcher.
    pub(crate) fn is_watched(&self, key: &[u8]) -> bool {
        let mut is_watched = false;
        self.find_groups(key, |_| is_watched = true);
        is_watched
    }

    fn find_groups(&self, key: &[u8], mut found: impl FnMut(&Group)) {
        if let Some(group) = self.keys.get(key) {
            found(group);
        }
        self.intervals.find(key, &mut found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    fn found(index: &WatcherIndex, key: &[u8]) -> Vec<WatcherNumber> {
        let mut all = Vec::new();
        index.find(key, |watcher| all.push(watcher));
        all.sort_unstable();
        all
    }

    #[test]
    fn key_and_range_end_are_interpreted_as_in_etcd() {
        assert_eq!(
            WatchedKeys::new(text("a"), text("")),
            Some(WatchedKeys::Key(text("a")))
        );
        assert_eq!(
            WatchedKeys::new(text(""), text("\0")),
            Some(WatchedKeys::From(text("\0")))
        );
        assert_eq!(WatchedKeys::new(text("b"), text("a")), None);
        assert_eq!(WatchedKeys::new(text("b"), text("b")), None);
        assert_eq!(
            WatchedKeys::new(text("b"), text("c")),
            Some(WatchedKeys::Range(text("b"), text("c")))
        );
    }

    /// The index must agree with a linear search after any sequence of additions and removals.
    #[test]
    fn the_index_agrees_with_a_plain_list() {
        let mut generator = reeve_testing::random::Random::new(1);
        let mut random = |bound| generator.below(bound);
        let mut index = WatcherIndex::default();
        let mut list: Vec<(WatcherNumber, Rc<Group>)> = Vec::new();
        for step in 0..6000 {
            let key = |number: u64| text(&format!("{number:03}"));
            if random(3) == 0 && !list.is_empty() {
                let (watcher, group) = list.swap_remove(random(list.len() as u64) as usize);
                index.remove(&group, watcher);
            } else {
                let (from, length) = (random(200), random(40));
                let watched = match random(8) {
                    0 => WatchedKeys::From(key(from)),
                    1..=3 => WatchedKeys::Key(key(from)),
                    _ => WatchedKeys::Range(key(from), key(from + 1 + length)),
                };
                list.push((step, index.add(&watched, step)));
            }
            let probe = key(random(240));
            let contains = list
                .iter()
                .filter(|(_, group)| group.watched.contains(&probe));
            let mut expected: Vec<_> = contains.map(|(watcher, _)| *watcher).collect();
            expected.sort_unstable();
            assert_eq!(found(&index, &probe), expected, "step {step}");
        }
        for (watcher, group) in list {
            index.remove(&group, watcher);
        }
        assert_eq!(index.bytes(), 0);
    }
}
