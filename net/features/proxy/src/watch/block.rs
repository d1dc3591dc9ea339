//! Watch events, encoded once and shared by all watchers of the same range.

use super::group::revision_of;
use crate::upstream::Message;
use bytes::{Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::message;
use reeve_api::etcdserverpb::WatchResponse;
use reeve_api::mvccpb::Event;

/// The fragment size for watchers that accept fragments, which matches etcd's with its default limits.
const FRAGMENT_BYTES: usize = 2 << 20;

/// The field number of `events` in `WatchResponse`.
const EVENTS_FIELD: u32 = 11;

/// The encoded events of one response.
#[derive(Debug)]
pub(super) struct EncodedEvents {
    /// The lowest revision of the events; `last` is the highest.
    pub(super) first: i64,
    pub(super) last: i64,
    fragments: Vec<Bytes>,
}

impl EncodedEvents {
    pub(super) fn new<'a>(events: impl IntoIterator<Item = &'a Event>) -> Self {
        let (mut first, mut last) = (i64::MAX, 0);
        let (mut fragments, mut chunk) = (Vec::new(), BytesMut::new());
        for event in events {
            first = first.min(revision_of(event));
            last = last.max(revision_of(event));
            if !chunk.is_empty() && chunk.len() + event.encoded_len() > FRAGMENT_BYTES {
                fragments.push(chunk.split().freeze());
            }
            message::encode(EVENTS_FIELD, event, &mut chunk);
        }
        fragments.push(chunk.freeze());
        EncodedEvents {
            first,
            last,
            fragments,
        }
    }

    /// The encoded size in bytes.
    pub(super) fn len(&self) -> usize {
        self.fragments.iter().map(Bytes::len).sum()
    }

    /// Builds the messages for one watcher, taking all fields other than the events from `head`.
    pub(super) fn messages(&self, head: &WatchResponse, accepts_fragments: bool) -> Vec<Message> {
        let encode = |fragment| -> Bytes {
            let head = WatchResponse {
                fragment,
                ..head.clone()
            };
            head.encode_to_vec().into()
        };
        if !accepts_fragments || self.fragments.len() == 1 {
            let fragments = std::iter::once(encode(false)).chain(self.fragments.iter().cloned());
            return vec![Message(fragments.collect())];
        }
        let last = self.fragments.len() - 1;
        let fragments = self.fragments.iter().enumerate();
        let messages =
            fragments.map(|(index, chunk)| Message(vec![encode(index < last), chunk.clone()]));
        messages.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_api::mvccpb::KeyValue;

    fn event(revision: i64, length: usize) -> Event {
        Event {
            kv: Some(KeyValue {
                key: "k".into(),
                value: vec![0; length].into(),
                mod_revision: revision,
                ..KeyValue::default()
            }),
            ..Event::default()
        }
    }

    fn read(messages: Vec<Message>) -> Vec<WatchResponse> {
        let read = messages
            .into_iter()
            .map(|message| WatchResponse::decode(message.into_bytes()).unwrap());
        read.collect()
    }

    #[test]
    fn large_responses_are_fragmented_only_on_request() {
        let events = [
            event(5, 1 << 20),
            event(5, 1 << 20),
            event(6, 3 << 20),
            event(7, 1),
        ];
        let block = EncodedEvents::new(&events);
        assert_eq!((block.first, block.last), (5, 7));
        let head = WatchResponse {
            watch_id: 3,
            ..WatchResponse::default()
        };
        let whole = read(block.messages(&head, false));
        assert_eq!(
            (whole.len(), whole[0].watch_id, whole[0].fragment),
            (1, 3, false)
        );
        assert_eq!(whole[0].events, events);
        let fragments = read(block.messages(&head, true));
        let more: Vec<bool> = fragments.iter().map(|fragment| fragment.fragment).collect();
        assert_eq!(more, [true, true, true, false]);
        let together: Vec<Event> = fragments
            .into_iter()
            .flat_map(|fragment| fragment.events)
            .collect();
        assert_eq!(together, events);
    }
}
