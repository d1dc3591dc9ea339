//! Checks that each active watcher receives exactly the acknowledged changes, in the order of their revisions.

use std::collections::BTreeMap;

use twox_hash::XxHash3_64;

use crate::clock::Nanos;

/// A digest of events. Responses arrive in any order, so it does not depend on the order of its input.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Digest {
    pub(super) count: u64,
    /// The highest revision.
    pub(super) revision: i64,
    sum: u64,
}

impl Digest {
    /// `value` is `None` for a delete.
    pub(super) fn add(&mut self, revision: i64, key: &[u8], value: Option<&[u8]>) {
        let seed = value.map_or(0, XxHash3_64::oneshot) ^ revision.cast_unsigned();
        self.sum = self
            .sum
            .wrapping_add(XxHash3_64::oneshot_with_seed(seed, key));
        self.revision = self.revision.max(revision);
        self.count += 1;
    }
}

pub(super) struct Events {
    pub(super) expected: Digest,
    received: Vec<Digest>,
    is_out_of_order: bool,
    /// By revision: the start of each write whose event has not reached the first watcher, and the arrival of each event that
    /// preceded its write's response.
    starts: BTreeMap<i64, Nanos>,
    arrivals: BTreeMap<i64, Nanos>,
}

impl Events {
    /// `revision` precedes the first change.
    pub(super) fn new(watchers: u32, revision: i64) -> Self {
        let expected = Digest {
            revision,
            ..Digest::default()
        };
        Self {
            expected,
            received: vec![expected; watchers as usize],
            is_out_of_order: false,
            starts: BTreeMap::new(),
            arrivals: BTreeMap::new(),
        }
    }

    /// Notes the response to a write that started at `since`. Returns the latency of its event, if that has arrived.
    pub(super) fn acknowledge(&mut self, revision: i64, since: Nanos) -> Option<Nanos> {
        if self.received.first()?.revision < revision {
            self.starts.insert(revision, since);
        }
        Some(self.arrivals.remove(&revision)?.saturating_sub(since))
    }

    /// Notes an event. Returns its latency, once per revision, if the write's response has arrived.
    pub(super) fn receive(
        &mut self,
        watcher: usize,
        revision: i64,
        key: &[u8],
        value: Option<&[u8]>,
        now: Nanos,
    ) -> Option<Nanos> {
        let digest = self.received.get_mut(watcher)?;
        let previous = digest.revision;
        digest.add(revision, key, value);
        self.is_out_of_order |= revision < previous;
        if watcher > 0 || revision == previous {
            return None;
        }
        let since = self.starts.remove(&revision);
        self.arrivals
            .extend(since.is_none().then_some((revision, now)));
        Some(now.saturating_sub(since?))
    }

    /// The revision that all watchers have reached.
    pub(super) fn delivered(&self) -> i64 {
        self.received
            .iter()
            .map(|digest| digest.revision)
            .fold(self.expected.revision, i64::min)
    }

    /// Describes the first difference, after all writes have been acknowledged.
    pub(super) fn violation(&self) -> Option<String> {
        if self.is_out_of_order {
            return Some("a watcher received events out of order".to_owned());
        }
        let wrong = self
            .received
            .iter()
            .find(|digest| **digest != self.expected)?;
        Some(if wrong.count == self.expected.count {
            "a watcher received events that differ from the writes".to_owned()
        } else {
            format!(
                "a watcher received {} events instead of {}",
                wrong.count, self.expected.count
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_difference_at_any_watcher_is_a_violation() {
        let put = (2, Some(&b""[..]));
        let delete = (3, None);
        for (received, is_correct) in [
            (vec![put, delete], true),
            (vec![delete], false),
            (vec![delete, put], false),
            (vec![put, put, delete], false),
            (vec![(2, None), delete], false),
            (vec![(2, Some(&b"other"[..])), delete], false),
        ] {
            let mut events = Events::new(2, 1);
            for (revision, value) in [put, delete] {
                events.expected.add(revision, b"key", value);
                events.receive(0, revision, b"key", value, 0);
            }
            for (revision, value) in &received {
                events.receive(1, *revision, b"key", *value, 0);
            }
            assert_eq!(events.violation().is_none(), is_correct, "{received:?}");
        }
    }

    #[test]
    fn an_event_may_precede_or_follow_the_response() {
        let mut events = Events::new(1, 1);
        assert_eq!(events.acknowledge(2, 10), None);
        assert_eq!(events.receive(0, 2, b"key", None, 15), Some(5));
        assert_eq!(events.receive(0, 3, b"key", None, 27), None);
        assert_eq!(events.acknowledge(3, 20), Some(7));
    }
}
