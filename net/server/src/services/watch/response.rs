//! `WatchResponse` messages, assembled from events that are encoded once for all watchers.

use crate::runtime::budget::budget;
use bytes::{BufMut, Bytes};
use prost::encoding::encode_varint;
use reeve_api::etcdserverpb as pb;
use std::borrow::Cow;
use std::ops::Range;

/// Tag of `WatchResponse.events`, a length-delimited field with number 11.
const EVENTS_TAG: u8 = 11 << 3 | 2;

/// Tag of `WatchResponse.watch_id`, a varint with number 2.
const WATCH_ID_TAG: u8 = 2 << 3;

/// `WatchResponse.fragment`, field 7, set to true.
const FRAGMENT: [u8; 2] = [7 << 3, 1];

/// An [`EventBuffer`] starts a new chunk when the current one reaches this size.
const CHUNK_BYTES: usize = 256 * 1024;

/// Appends an event as an element of `WatchResponse.events`. `previous` is the event's encoded `prev_kv` field, or empty.
pub(super) fn put_event(event: &[u8], previous: &[u8], into: &mut Vec<u8>) {
    into.reserve(event_length(event, previous));
    put_event_length(event.len() + previous.len(), into);
    into.extend_from_slice(event);
    into.extend_from_slice(previous);
}

fn put_event_length(length: usize, into: &mut impl BufMut) {
    into.put_u8(EVENTS_TAG);
    encode_varint(length as u64, into);
}

/// Bytes that [`put_event`] appends.
pub(super) fn event_length(event: &[u8], previous: &[u8]) -> usize {
    let length = event.len() + previous.len();
    1 + prost::encoding::encoded_len_varint(length as u64) + length
}

/// The encoded header that several responses share.
#[derive(Clone)]
pub(super) struct Head {
    header: pb::ResponseHeader,
    encoded: Fields,
}

/// The fields before the contents of a response's first event take at most this much: 46 bytes for the header, 13 for the watch ID
/// and the fragment flag, and 11 for the event's tag and length.
const MAX_FIELDS_BYTES: usize = 70;

/// A few encoded fields, without an allocation.
#[derive(Clone)]
struct Fields {
    bytes: [u8; MAX_FIELDS_BYTES],
    length: usize,
}

impl Fields {
    fn new(write: impl FnOnce(&mut &mut [u8])) -> Self {
        let mut bytes = [0; MAX_FIELDS_BYTES];
        let mut rest = &mut bytes[..];
        write(&mut rest);
        let length = MAX_FIELDS_BYTES - rest.len();
        Fields { bytes, length }
    }
}

impl AsRef<[u8]> for Fields {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl Head {
    pub(super) fn new(header: pb::ResponseHeader) -> Self {
        let encoded = Fields::new(|into| prost::encoding::message::encode(1, &header, into));
        Head { header, encoded }
    }

    pub(super) fn revision(&self) -> i64 {
        self.header.revision
    }

    /// The header for `part`. Some clients take its revision as their progress, so it must not cover events that are still to come.
    pub(super) fn for_part(&self, part: Part) -> Cow<'_, Head> {
        match part.continues_after {
            Some(revision) => Cow::Owned(Head::new(pb::ResponseHeader {
                revision,
                ..self.header
            })),
            None => Cow::Borrowed(self),
        }
    }

    /// Encodes the fields that precede the events, with capacity for `spare` more bytes.
    pub(super) fn encode(&self, watch_id: i64, is_fragment: bool, spare: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.encoded.length + 13 + spare);
        self.put(watch_id, is_fragment, &mut bytes);
        bytes
    }

    /// The bytes of a response that precede the `length` bytes of its only event.
    pub(super) fn before_event(&self, watch_id: i64, length: usize) -> impl AsRef<[u8]> {
        Fields::new(|into| {
            self.put(watch_id, false, into);
            put_event_length(length, into);
        })
    }

    fn put(&self, watch_id: i64, is_fragment: bool, into: &mut impl BufMut) {
        into.put_slice(self.encoded.as_ref());
        if watch_id != 0 {
            into.put_u8(WATCH_ID_TAG);
            encode_varint(watch_id.cast_unsigned(), into);
        }
        if is_fragment {
            into.put_slice(&FRAGMENT);
        }
    }
}

/// Consecutive encoded events, in chunks that responses share.
#[derive(Default)]
pub(super) struct EventBuffer {
    /// The sealed chunks, each with its start offset.
    chunks: Vec<(usize, Bytes)>,
    open: Vec<u8>,
    len: usize,
}

impl EventBuffer {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Appends an event and returns its byte range.
    pub(super) fn push(&mut self, event: &[u8], previous: &[u8]) -> Range<usize> {
        let start = self.len;
        put_event(event, previous, &mut self.open);
        self.len += event_length(event, previous);
        if self.open.len() >= CHUNK_BYTES {
            self.seal();
        }
        start..self.len
    }

    /// Finishes the current chunk, which makes all appended events available to [`EventBuffer::share`].
    pub(super) fn seal(&mut self) {
        if !self.open.is_empty() {
            let mut chunk = std::mem::take(&mut self.open);
            chunk.shrink_to_fit();
            self.chunks
                .push((self.len - chunk.len(), budget().responses.count(chunk)));
        }
    }

    /// Appends the bytes of `range` to `pieces` without copying them.
    pub(super) fn share(&self, range: Range<usize>, pieces: &mut Vec<Bytes>) {
        let first = self
            .chunks
            .partition_point(|(start, chunk)| start + chunk.len() <= range.start);
        for (start, chunk) in self.chunks[first..]
            .iter()
            .take_while(|(start, _)| *start < range.end)
        {
            pieces.push(
                chunk.slice(range.start.saturating_sub(*start)..chunk.len().min(range.end - start)),
            );
        }
    }
}

/// The size of the events in one message, and whether that message is a fragment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) bytes: usize,
    /// The next message continues this one.
    pub(super) is_fragment: bool,
    /// The revision of the response's last event, if more past events may follow. All fragments of a response have the same value,
    /// because the client that joins them keeps only one header.
    continues_after: Option<i64>,
}

/// Divides a watcher's events into messages. Each has as many whole revisions as fit within a size limit, and at least one.
#[derive(Debug, Default)]
pub(super) struct Layout {
    finished: Vec<Part>,
    /// The size of the unfinished last message. `revision_bytes` is the part of it that belongs to the last revision.
    bytes: usize,
    revision_bytes: usize,
    /// Main revision of the last event.
    pub(super) revision: i64,
    /// Main revision of the last event before that revision.
    previous_revision: i64,
    /// [`Part::continues_after`] of the last message.
    continues_after: Option<i64>,
}

impl Layout {
    /// Adds an event of `length` bytes. With a `fragment_bound`, messages are also split within a revision to stay below that size.
    pub(super) fn push(
        &mut self,
        revision: i64,
        length: usize,
        bound: usize,
        fragment_bound: Option<usize>,
    ) {
        if revision != self.revision {
            self.previous_revision = std::mem::replace(&mut self.revision, revision);
            self.revision_bytes = 0;
        }
        if self.bytes + length > bound && self.bytes > self.revision_bytes {
            self.finish(self.bytes - self.revision_bytes, false);
            self.end_response(self.previous_revision);
        }
        if self.bytes > 0 && fragment_bound.is_some_and(|bound| self.bytes + length > bound) {
            self.finish(self.bytes, true);
            self.revision_bytes = 0;
        }
        self.bytes += length;
        self.revision_bytes += length;
    }

    fn finish(&mut self, bytes: usize, is_fragment: bool) {
        self.finished.push(Part {
            bytes,
            is_fragment,
            continues_after: None,
        });
        self.bytes -= bytes;
    }

    /// Records the last revision of the current response in those of its messages that are finished.
    fn end_response(&mut self, revision: i64) {
        let parts = self.finished.iter_mut().rev();
        for part in parts.take_while(|part| part.continues_after.is_none()) {
            part.continues_after = Some(revision);
        }
    }

    /// Records that more past events may follow the last message. Call it after the last event.
    pub(super) fn expect_more(&mut self) {
        self.end_response(self.revision);
        self.continues_after = Some(self.revision);
    }

    /// All messages, including the unfinished last one.
    pub(super) fn parts(&self) -> impl Iterator<Item = Part> {
        let last = Part {
            bytes: self.bytes,
            is_fragment: false,
            continues_after: self.continues_after,
        };
        self.finished.iter().copied().chain([last])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use reeve_api::mvccpb;

    fn pair(key: &str, value: usize) -> Option<mvccpb::KeyValue> {
        Some(mvccpb::KeyValue {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: vec![b'v'; value].into(),
            ..Default::default()
        })
    }

    #[test]
    fn a_response_is_what_prost_would_encode() {
        let header = pb::ResponseHeader {
            revision: 7,
            ..Default::default()
        };
        let event = |kv, prev_kv| mvccpb::Event {
            kv,
            prev_kv,
            ..Default::default()
        };
        let (mut buffer, mut events, mut ranges) = (EventBuffer::default(), Vec::new(), Vec::new());
        for value in [0, 100_000, 200_000, 5, 300_000, 1] {
            let (kv, previous) = (pair("a", value), pair("p", 9).filter(|_| value % 2 == 1));
            let encoded = event(kv.clone(), None).encode_to_vec();
            ranges.push(buffer.push(&encoded, &event(None, previous.clone()).encode_to_vec()));
            events.push(event(kv, previous));
        }
        buffer.seal();
        for (watch_id, fragment, first, last) in
            [(300, false, 0, 5), (0, true, 1, 3), (-5, true, 3, 3)]
        {
            let expected = pb::WatchResponse {
                header: Some(header),
                watch_id,
                fragment,
                events: events[first..=last].to_vec(),
                ..Default::default()
            };
            let mut pieces = vec![Head::new(header).encode(watch_id, fragment, 0).into()];
            buffer.share(ranges[first].start..ranges[last].end, &mut pieces);
            assert!(pieces.concat() == expected.encode_to_vec());
        }
    }

    #[test]
    fn the_longest_fields_before_an_event_fit() {
        let header = pb::ResponseHeader {
            cluster_id: u64::MAX,
            member_id: u64::MAX,
            revision: -1,
            raft_term: u64::MAX,
        };
        let event = mvccpb::Event {
            kv: pair("a", 300),
            ..Default::default()
        };
        let (head, encoded) = (Head::new(header), event.encode_to_vec());
        let expected = pb::WatchResponse {
            header: Some(header),
            watch_id: -1,
            events: vec![event],
            ..Default::default()
        };
        let before = head.before_event(-1, encoded.len());
        assert_eq!(
            [before.as_ref(), &encoded].concat(),
            expected.encode_to_vec()
        );
        assert_eq!(head.before_event(-1, usize::MAX).as_ref().len(), 68);
    }

    /// The revision and encoded length of each event.
    const EVENTS: [(i64, usize); 6] = [(2, 5), (2, 6), (3, 7), (5, 8), (5, 5), (6, 5)];

    fn parts(bound: usize, fragment_bound: Option<usize>) -> Vec<(usize, bool)> {
        let mut layout = Layout::default();
        for (revision, length) in EVENTS {
            layout.push(revision, length, bound, fragment_bound);
        }
        layout
            .parts()
            .map(|part| (part.bytes, part.is_fragment))
            .collect()
    }

    #[test]
    fn messages_are_split_at_revision_boundaries() {
        let whole = |lengths: &[usize]| {
            lengths
                .iter()
                .map(|length| (*length, false))
                .collect::<Vec<_>>()
        };
        assert_eq!(parts(0, None), whole(&[11, 7, 13, 5]));
        assert_eq!(parts(18, None), whole(&[18, 18]));
        assert_eq!(parts(30, None), whole(&[18, 18]));
        assert_eq!(parts(31, None), whole(&[31, 5]));
        assert_eq!(parts(36, None), whole(&[36]));
    }

    #[test]
    fn a_response_that_more_follow_has_its_last_revision_in_every_fragment() {
        let head = Head::new(pb::ResponseHeader {
            revision: 9,
            ..Default::default()
        });
        let revisions = |layout: &Layout| -> Vec<i64> {
            layout
                .parts()
                .map(|part| head.for_part(part).revision())
                .collect()
        };
        for (bound, fragment_bound, complete, incomplete) in [
            (18, None, &[3, 9][..], &[3, 6][..]),
            (0, Some(10), &[2, 2, 3, 5, 5, 9], &[2, 2, 3, 5, 5, 6]),
            (100, Some(13), &[9; 4], &[6; 4]),
        ] {
            let mut layout = Layout::default();
            for (revision, length) in EVENTS {
                layout.push(revision, length, bound, fragment_bound);
            }
            assert_eq!(revisions(&layout), complete);

            layout.expect_more();
            assert_eq!(revisions(&layout), incomplete);
        }
    }

    #[test]
    fn only_fragmented_messages_are_split_within_a_revision() {
        let expected = [
            (5, true),
            (6, false),
            (7, false),
            (8, true),
            (5, false),
            (5, false),
        ];
        assert_eq!(parts(0, Some(10)), expected);
        assert_eq!(
            parts(100, Some(13)),
            [(11, true), (7, true), (13, true), (5, false)]
        );
    }
}
