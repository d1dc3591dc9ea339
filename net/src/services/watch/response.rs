//! `WatchResponse` messages, put together from events that were encoded once.

use bytes::{Bytes, BytesMut};
use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};
use reeve_api::etcdserverpb as pb;

/// Tag of `WatchResponse.events`, a length-delimited field with number 11.
const EVENTS_TAG: u8 = 11 << 3 | 2;

/// Tag of `WatchResponse.watch_id`, a varint with number 2.
const WATCH_ID_TAG: u8 = 2 << 3;

/// Responses with one and the same event, to any number of watchers.
#[derive(Debug)]
pub(crate) struct SingleEvent<'e> {
    event: &'e [u8],
    /// The last response. All begin with the same header.
    bytes: Vec<u8>,
    header_bytes: usize,
}

impl<'e> SingleEvent<'e> {
    /// For an encoded event.
    pub(crate) fn new(header: pb::ResponseHeader, event: &'e [u8]) -> Self {
        let head = pb::WatchResponse {
            header: Some(header),
            ..pb::WatchResponse::default()
        };
        let bytes = head.encode_to_vec();
        SingleEvent {
            event,
            header_bytes: bytes.len(),
            bytes,
        }
    }

    /// The message to one watcher, with the encoded `prev_kv` field or nothing.
    pub(crate) fn message(&mut self, watch_id: i64, previous: &[u8]) -> Bytes {
        let bytes = &mut self.bytes;
        bytes.truncate(self.header_bytes);
        if watch_id != 0 {
            bytes.push(WATCH_ID_TAG);
            encode_varint(watch_id.cast_unsigned(), bytes);
        }
        bytes.push(EVENTS_TAG);
        encode_varint((self.event.len() + previous.len()) as u64, bytes);
        [&bytes[..], self.event, previous].concat().into()
    }
}

/// The events of one response to one watcher.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    events: BytesMut,
    /// Where each event begins, for fragments.
    starts: Vec<usize>,
    /// Where each revision but the first begins.
    revisions: Vec<usize>,
    /// Main revision of the last event.
    pub(crate) revision: i64,
}

impl Batch {
    /// How many events it has.
    pub(crate) fn count(&self) -> u64 {
        self.starts.len() as u64
    }

    /// Bytes of the events.
    #[allow(clippy::len_without_is_empty)]
    pub(crate) fn len(&self) -> usize {
        self.events.len()
    }

    /// Appends an encoded event, with its encoded `prev_kv` field or nothing.
    pub(crate) fn push(&mut self, revision: i64, event: &[u8], previous: &[u8]) {
        let length = (event.len() + previous.len()) as u64;
        if revision != self.revision && !self.starts.is_empty() {
            self.revisions.push(self.events.len());
        }
        self.starts.push(self.events.len());
        self.events
            .reserve(1 + encoded_len_varint(length) + event.len() + previous.len());
        self.events.extend_from_slice(&[EVENTS_TAG]);
        encode_varint(length, &mut self.events);
        self.events.extend_from_slice(event);
        self.events.extend_from_slice(previous);
        self.revision = revision;
    }

    /// Takes off what one message is to hold: the first revisions, as many as fit into `bound` bytes, and one at least.
    /// `None` when nothing is left.
    pub(crate) fn take_message(&mut self, bound: usize) -> Option<Batch> {
        let length = self.events.len();
        let fitting = self.revisions.partition_point(|&start| start <= bound);
        let cut = match self.revisions.get(fitting.saturating_sub(1)) {
            Some(&start) if length > bound => start,
            _ => length,
        };
        if cut == length {
            return (length > 0).then(|| std::mem::take(self));
        }
        let events = self.events.split_to(cut);
        let starts = take_before(&mut self.starts, cut);
        // The one at the cut begins what is left.
        let revisions = take_before(&mut self.revisions, cut);
        self.revisions.remove(0);
        Some(Batch {
            events,
            starts,
            revisions,
            revision: self.revision,
        })
    }

    /// The message with all events.
    pub(crate) fn whole(self, head: &pb::WatchResponse) -> Bytes {
        debug_assert!(head.events.is_empty());
        let mut message = BytesMut::with_capacity(head.encoded_len() + self.events.len());
        encode_head(head, &mut message);
        message.extend_from_slice(&self.events);
        message.freeze()
    }

    /// Messages of at most `limit` bytes of events each (more only if one event alone is larger). All but the last are
    /// marked as fragments.
    pub(crate) fn fragments(self, head: &pb::WatchResponse, limit: usize) -> Vec<Bytes> {
        let mut messages = Vec::new();
        let events = self.events.freeze();
        let mut from = 0;
        let ends = self.starts.iter().skip(1).copied().chain([events.len()]);
        let mut end_before = 0;
        for end in ends {
            if end - from > limit && end_before > from {
                messages.push(fragment(head, true, &events[from..end_before]));
                from = end_before;
            }
            end_before = end;
        }
        messages.push(fragment(head, false, &events[from..]));
        messages
    }
}

/// Takes the places before `cut` out; the others are counted from there.
fn take_before(places: &mut Vec<usize>, cut: usize) -> Vec<usize> {
    let behind = places.split_off(places.partition_point(|&place| place < cut));
    let before = std::mem::replace(places, behind);
    for place in places {
        *place -= cut;
    }
    before
}

fn fragment(head: &pb::WatchResponse, more: bool, events: &[u8]) -> Bytes {
    let head = pb::WatchResponse {
        fragment: more,
        ..head.clone()
    };
    let mut message = BytesMut::with_capacity(head.encoded_len() + events.len());
    encode_head(&head, &mut message);
    message.extend_from_slice(events);
    message.freeze()
}

fn encode_head(head: &pb::WatchResponse, into: &mut BytesMut) {
    if head.encode(into).is_err() {
        unreachable!("a BytesMut grows as needed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_api::mvccpb;

    fn event(key: &str) -> mvccpb::Event {
        let kv = mvccpb::KeyValue {
            key: Bytes::copy_from_slice(key.as_bytes()),
            ..Default::default()
        };
        mvccpb::Event {
            kv: Some(kv),
            ..Default::default()
        }
    }

    fn batch(keys: &[&str]) -> Batch {
        let mut batch = Batch::default();
        for key in keys {
            batch.push(7, &event(key).encode_to_vec(), &[]);
        }
        batch
    }

    fn head() -> pb::WatchResponse {
        pb::WatchResponse {
            watch_id: 300,
            ..Default::default()
        }
    }

    #[test]
    fn a_whole_response_is_what_prost_would_encode() {
        let expected = pb::WatchResponse {
            events: vec![event("a"), event("b")],
            ..head()
        };
        assert_eq!(batch(&["a", "b"]).whole(&head()), expected.encode_to_vec());
    }

    #[test]
    fn a_single_event_is_what_prost_would_encode() {
        let header = pb::ResponseHeader {
            revision: 7,
            ..Default::default()
        };
        let encoded = event("a").encode_to_vec();
        let mut single = SingleEvent::new(header, &encoded);
        for (watch_id, prev_kv) in [(300, None), (0, event("p").kv), (-5, None), (1, None)] {
            let only = mvccpb::Event {
                prev_kv: prev_kv.clone(),
                ..Default::default()
            };
            let expected = pb::WatchResponse {
                header: Some(header),
                watch_id,
                events: vec![mvccpb::Event {
                    prev_kv,
                    ..event("a")
                }],
                ..Default::default()
            };
            assert_eq!(
                single.message(watch_id, &only.encode_to_vec()),
                expected.encode_to_vec()
            );
        }
    }

    #[test]
    fn a_previous_pair_becomes_part_of_its_event() {
        let with = mvccpb::Event {
            prev_kv: event("p").kv,
            ..event("a")
        };
        let only = mvccpb::Event {
            prev_kv: event("p").kv,
            ..Default::default()
        };
        let mut batch = Batch::default();
        batch.push(7, &event("a").encode_to_vec(), &only.encode_to_vec());
        let decoded = pb::WatchResponse::decode(batch.whole(&head())).unwrap();
        assert_eq!(decoded.events, [with]);
    }

    /// Messages of whole revisions, in their order, none above the bound that could be smaller.
    #[test]
    fn messages_end_where_revisions_do() {
        let all = [
            (2, "a"),
            (2, "bb"),
            (3, "ccc"),
            (5, "dddd"),
            (5, "e"),
            (6, "f"),
        ];
        for bound in 0..80 {
            let mut batch = Batch::default();
            for (revision, key) in all {
                batch.push(revision, &event(key).encode_to_vec(), &[]);
            }
            let (mut seen, mut before) = (Vec::new(), 0);
            while let Some(message) = batch.take_message(bound) {
                let length = message.len();
                // Cut once more into single events, its places must still be right.
                let parts = message.fragments(&head(), 0);
                let events = parts
                    .into_iter()
                    .flat_map(|part| pb::WatchResponse::decode(part).unwrap().events);
                let keys: Vec<_> = events.map(|event| event.kv.unwrap().key).collect();
                let revisions: Vec<i64> = keys
                    .iter()
                    .map(|key| all.iter().find(|(_, it)| it == key).unwrap().0)
                    .collect();
                assert!(before < revisions[0], "{bound}: a revision is split");
                before = revisions[revisions.len() - 1];
                assert!(length <= bound || revisions[0] == before, "{bound}");
                seen.extend(keys);
            }
            assert_eq!(seen, all.map(|(_, key)| key), "{bound}");
        }
    }

    #[test]
    fn fragments_hold_all_events_once_and_the_last_says_so() {
        let keys = ["a", "bb", "ccc", "dddd", "eeeee"];
        for limit in 1..60 {
            let messages = batch(&keys).fragments(&head(), limit);
            let decoded: Vec<_> = messages
                .into_iter()
                .map(|m| pb::WatchResponse::decode(m).unwrap())
                .collect();
            let marks: Vec<_> = decoded.iter().map(|response| response.fragment).collect();
            assert!(marks.iter().rev().skip(1).all(|mark| *mark) && !marks[marks.len() - 1]);
            let events: Vec<_> = decoded
                .into_iter()
                .flat_map(|response| response.events)
                .collect();
            assert_eq!(events, keys.map(event));
        }
    }
}
