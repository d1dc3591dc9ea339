//! The requests that are due and have no response yet. A write waits only for earlier writes to its own keys.

use std::collections::{HashMap, VecDeque};

use twox_hash::XxHash3_64;

use super::feed::Step;
use crate::clock::Nanos;
use crate::trace::Record;

const MAX_REQUESTS: usize = 4_096;
const MAX_BYTES: usize = 16 << 20;
pub(super) const MAX_IN_FLIGHT: usize = 256;
/// Tags from here on are free for other calls.
pub(super) const TAGS: u32 = 1 << 31;

pub(super) struct Request {
    pub(super) step: Step,
    /// Latency counts from this time.
    pub(super) since: Nanos,
    pub(super) response: Vec<u8>,
    /// The number of its keys that earlier requests still hold.
    blockers: usize,
    dependents: Vec<u32>,
}

impl Request {
    /// A server interleaves its responses, so those of all reads in flight can be in memory at once.
    fn bytes(&self) -> usize {
        match &self.step {
            Step::Read(read) => read.response_bytes,
            _ => self.changes().iter().map(Record::request_bytes).sum(),
        }
    }

    fn changes(&self) -> &[Record] {
        match &self.step {
            Step::Write(changes) => changes,
            _ => &[],
        }
    }
}

#[derive(Default)]
pub(super) struct Window {
    requests: HashMap<u32, Request>,
    /// The latest request that writes each key, by the key's hash.
    writers: HashMap<u64, u32>,
    ready: VecDeque<u32>,
    pub(super) next_tag: u32,
    /// The writes that waited for an earlier write to their key while more requests could have been in flight.
    pub(super) serialized_writes: u64,
    in_flight: usize,
    bytes: usize,
}

impl Window {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.requests.len() >= MAX_REQUESTS || self.bytes >= MAX_BYTES
    }

    pub(super) fn push(&mut self, step: Step, since: Nanos) {
        let tag = self.next_tag;
        self.next_tag = (tag + 1) % TAGS;
        let mut request = Request {
            step,
            since,
            response: Vec::new(),
            blockers: 0,
            dependents: Vec::new(),
        };
        let mut blockers = 0;
        self.bytes += request.bytes();
        for change in request.changes() {
            let previous = self.writers.insert(XxHash3_64::oneshot(&change.key), tag);
            if let Some(previous) = previous.and_then(|tag| self.requests.get_mut(&tag)) {
                previous.dependents.push(tag);
                blockers += 1;
            }
        }
        request.blockers = blockers;
        self.ready.extend((blockers == 0).then_some(tag));
        self.requests.insert(tag, request);
    }

    /// The next request that may be sent.
    pub(super) fn start(&mut self) -> Option<(u32, &mut Request)> {
        if self.in_flight >= MAX_IN_FLIGHT {
            return None;
        }
        let tag = self.ready.pop_front()?;
        self.in_flight += 1;
        Some((tag, self.requests.get_mut(&tag)?))
    }

    pub(super) fn set_response(&mut self, tag: u32, response: &[u8]) {
        if let Some(request) = self.requests.get_mut(&tag)
            && !request.changes().is_empty()
        {
            request.response = response.to_vec();
        }
    }

    /// Queues a request again that the server has not executed.
    pub(super) fn retry(&mut self, tag: u32) {
        self.in_flight -= 1;
        self.ready.push_front(tag);
    }

    pub(super) fn complete(&mut self, tag: u32) -> Option<Request> {
        let request = self.requests.remove(&tag)?;
        self.in_flight -= 1;
        self.bytes -= request.bytes();
        for change in request.changes() {
            let key = XxHash3_64::oneshot(&change.key);
            if self.writers.get(&key) == Some(&tag) {
                self.writers.remove(&key);
            }
        }
        for tag in &request.dependents {
            let dependent = self.requests.get_mut(tag)?;
            dependent.blockers -= 1;
            if dependent.blockers == 0 {
                self.ready.push_back(*tag);
                self.serialized_writes +=
                    u64::from(self.in_flight + self.ready.len() < MAX_IN_FLIGHT);
            }
        }
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replay::script::ReadKey;

    #[test]
    fn the_responses_of_reads_count_toward_the_limit() {
        let mut window = Window::default();
        let read = ReadKey {
            key: "key".into(),
            end: "".into(),
            response_bytes: MAX_BYTES,
        };
        window.push(Step::Read(read), 0);
        assert!(window.is_full());
        window.start().unwrap();
        window.complete(0).unwrap();
        assert!(!window.is_full());
    }

    #[test]
    fn a_write_waits_for_its_own_keys_only() {
        let mut window = Window::default();
        for keys in ["a", "b", "ab", "a", "c"] {
            let changes = keys.bytes().map(|key| Record {
                key: vec![key].into(),
                ..Record::default()
            });
            window.push(Step::Write(changes.collect()), 0);
        }
        for (started, completed) in [
            (&[0, 1, 4][..], 0),
            (&[], 1),
            (&[2], 2),
            (&[3], 3),
            (&[], 4),
        ] {
            let tags = std::iter::from_fn(|| window.start().map(|(tag, _)| tag));
            assert_eq!(Vec::from_iter(tags), started);
            window.complete(completed).unwrap();
        }
        assert!(window.is_empty() && window.writers.is_empty() && window.bytes == 0);
    }
}
