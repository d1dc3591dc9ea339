//! Watch events: the changes of one batch of commands, each encoded once for all watchers.
//!
//! The sequencer records a compressed value as it is. The first reader of the batch decompresses all of them, on its own thread.

use super::Version;
use super::history::{self, version_from};
use super::key_value::KeyValue;
use super::revision::Revision;
use super::revision_row::ChangeKind;
use super::state::State;
use crate::btree::View;
use crate::pages::Outcome;
use crate::rows::{put_varint, varint_length};
use crate::value::{PackedValue, StoredValue};
use std::borrow::Cow;
use std::ops::Range;
use std::sync::OnceLock;

/// Events of one revision that take more than this are not kept: watchers read them back from the
/// store, slice by slice.
const REVISION_BYTES_LIMIT: usize = 16 << 20;

/// The compressed values of one batch may decompress to this many bytes. Further revisions with such values are not kept.
const DEFERRED_BYTES_LIMIT: usize = 16 << 20;

/// Field `type` of `mvccpb.Event` with the number of DELETE; PUT is 0 and left out.
const TYPE_DELETE: [u8; 2] = [1 << 3, 1];

/// Tag of field `kv` of `mvccpb.Event`.
const KV: u8 = 2 << 3 | 2;

/// Tag of field `prev_kv` of `mvccpb.Event`.
const PREV_KV: u8 = 3 << 3 | 2;

/// The most that the tag and the length of a field take.
const FIELD_HEAD_BYTES: usize = 6;

/// One change, as watchers need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// When it happened.
    pub revision: Revision,
    /// What happened.
    pub kind: ChangeKind,
    /// The change of the same key before this one, if there is one.
    pub previous: Option<Revision>,
    /// The key that changed.
    pub key: &'a [u8],
    /// The `mvccpb.Event` message without `prev_kv`. What [`append_previous`] writes may be put
    /// right behind it.
    pub message: &'a [u8],
}

impl<'a> Event<'a> {
    /// The pair that was put; of a deleted one, key and revision alone.
    #[must_use]
    pub fn key_value(&self) -> KeyValue<'a> {
        let message = match self.kind {
            ChangeKind::Delete => self.message.get(TYPE_DELETE.len()..),
            ChangeKind::Create | ChangeKind::Put => Some(self.message),
        };
        let mut reader = crate::rows::RowReader::new(message.unwrap_or_default());
        let pair = reader.byte().filter(|&tag| tag == KV);
        let pair = pair.and_then(|_| reader.length());
        let pair = pair.and_then(|length| reader.take(length));
        let Some(pair) = pair.and_then(KeyValue::decode) else {
            unreachable!("the message was encoded by encode_event");
        };
        pair
    }
}

/// Appends the message of an event without `prev_kv`; gives the place of the key in it.
pub(crate) fn encode_event(
    into: &mut Vec<u8>,
    kind: ChangeKind,
    pair: &KeyValue<'_>,
) -> Range<usize> {
    if kind == ChangeKind::Delete {
        into.extend_from_slice(&TYPE_DELETE);
    }
    into.push(KV);
    put_varint(into, pair.encoded_length());
    // The key is the first field, behind its tag and its length.
    let key = into.len() + 1 + varint_length(pair.key.len() as u64);
    pair.encode(into);
    key..key + pair.key.len()
}

/// Appends a pair as the field `prev_kv` of an event's message.
pub fn append_previous(into: &mut Vec<u8>, pair: &KeyValue<'_>) {
    into.reserve(pair.encoded_length() as usize + FIELD_HEAD_BYTES);
    into.push(PREV_KV);
    put_varint(into, pair.encoded_length());
    pair.encode(into);
}

/// Calls `read` with the key-value as it was at the main revision before the event. `None` for a create, if the key did not exist
/// then, and if that revision is compacted. `view` has to contain the event.
///
/// # Errors
/// [`Stop`](crate::pages::Stop).
pub fn with_previous_pair<V: View, T>(
    view: &V,
    state: &State,
    event: &Event<'_>,
    read: impl FnOnce(&KeyValue<'_>) -> T,
) -> Outcome<Option<T>> {
    let version = previous_version(view, state, event.revision, event.kind, event.previous)?;
    let Some(version) = version else {
        return Ok(None);
    };
    let value = &version.value(view)?;
    Ok(Some(read(&KeyValue {
        value,
        ..version.pair(event.key)
    })))
}

/// Appends the event's field `prev_kv`, if it has one (see [`with_previous_pair`]).
///
/// # Errors
/// [`Stop`](crate::pages::Stop), having appended nothing.
pub fn append_previous_pair(
    view: &impl View,
    state: &State,
    event: &Event<'_>,
    into: &mut Vec<u8>,
) -> Outcome<()> {
    with_previous_pair(view, state, event, |pair| append_previous(into, pair)).map(drop)
}

/// As [`with_previous_pair`], but a decompressed value stays in memory for as long as the view.
///
/// # Errors
/// [`Stop`](crate::pages::Stop).
#[deprecated(note = "use `with_previous_pair`, which frees a decompressed value at once")]
pub fn previous_pair<'v, V: View>(
    view: &'v V,
    state: &State,
    event: &Event<'v>,
) -> Outcome<Option<KeyValue<'v>>> {
    let version = previous_version(view, state, event.revision, event.kind, event.previous)?;
    let Some(version) = version else {
        return Ok(None);
    };
    let mut pair = version.pair(event.key);
    pair.value = match version.value(view)? {
        Cow::Borrowed(value) => value,
        Cow::Owned(value) => view.lend(value),
    };
    Ok(Some(pair))
}

fn previous_version<'v, V: View>(
    view: &'v V,
    state: &State,
    revision: Revision,
    kind: ChangeKind,
    previous: Option<Revision>,
) -> Outcome<Option<Version<'v>>> {
    let before = revision.main - 1;
    if kind == ChangeKind::Create || before < state.compacted {
        return Ok(None);
    }
    // A transaction may put and delete a key at one main revision; those changes do not count.
    let mut previous = previous;
    while let Some(same) = previous.filter(|previous| previous.main > before) {
        let change = history::revision_row(view, same)?;
        previous = change.and_then(|(_, change)| change.previous);
    }
    match previous {
        Some(previous) => version_from(view, previous, state.compacted),
        None => Ok(None),
    }
}

/// The events of a batch of commands, in order, in one buffer that is used again.
#[derive(Debug, Default)]
pub struct Events {
    bytes: Vec<u8>,
    locations: Vec<EventLocation>,
    oversized: Vec<i64>,
    /// Where the events of the main revision that is being written begin.
    revision_start: Mark,
    /// Nobody wants what happens now.
    is_unwanted: bool,
    /// Something has happened that is not among the events, as nobody wanted them.
    has_gap: bool,
    /// Bytes that the compressed values will take when they are decompressed.
    deferred_bytes: usize,
    decompressed: OnceLock<Decompressed>,
}

/// The events whose values were compressed, as watchers get them.
#[derive(Debug, Default)]
struct Decompressed {
    bytes: Vec<u8>,
    /// Key and message of each in `bytes`; `None` if its value is corrupt.
    messages: Vec<Option<[Range<usize>; 2]>>,
    /// The oversized revisions and those with a corrupt value.
    not_kept: Vec<i64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    main: i64,
    bytes: usize,
    locations: usize,
    deferred_bytes: usize,
}

#[derive(Clone, Debug)]
struct EventLocation {
    revision: Revision,
    kind: ChangeKind,
    previous: Option<Revision>,
    key: Range<usize>,
    message: Range<usize>,
    /// The message holds a packed value in place of the real one.
    is_compressed: bool,
}

impl Events {
    /// No events yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Forgets all events; keeps the buffer.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.locations.clear();
        self.oversized.clear();
        self.revision_start = Mark::default();
        self.has_gap = false;
        self.deferred_bytes = 0;
        self.decompressed.take();
    }

    /// Whether anybody wants what happens from now on. Otherwise it costs nothing to note it, and leaves a gap.
    pub fn want(&mut self, is_wanted: bool) {
        self.is_unwanted = !is_wanted;
    }

    /// Whether something happened that nobody wanted then: the rest says nothing without it.
    #[must_use]
    pub fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// How many events there are, those of oversized revisions not counted.
    #[must_use]
    pub fn len(&self) -> usize {
        self.locations.len()
    }

    /// Whether nothing happened at all.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.locations.is_empty() && self.oversized.is_empty()
    }

    /// Main revisions whose events are not all here, because they hold too much or a value does not decompress. Watchers read
    /// them from the store, so check this before [`Events::iter`].
    #[must_use]
    pub fn oversized(&self) -> &[i64] {
        self.decompressed()
            .map_or(&self.oversized, |decompressed| &decompressed.not_kept)
    }

    /// Bytes that the messages take, once all values are decompressed.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        self.bytes.len() + self.deferred_bytes
    }

    /// The events, in the order of their revisions.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Event<'_>> {
        let mut messages = self.decompressed().into_iter().flat_map(|decompressed| {
            let messages = decompressed.messages.iter();
            messages.map(|message| Some((&decompressed.bytes, message.clone()?)))
        });
        self.locations.iter().map(move |location| {
            let stored = self.stored_event(location);
            let decompressed = location.is_compressed.then(|| messages.next()?).flatten();
            decompressed.map_or(stored, |(bytes, [key, message])| Event {
                key: &bytes[key],
                message: &bytes[message],
                ..stored
            })
        })
    }

    fn stored_event(&self, location: &EventLocation) -> Event<'_> {
        Event {
            revision: location.revision,
            kind: location.kind,
            previous: location.previous,
            key: &self.bytes[location.key.clone()],
            message: &self.bytes[location.message.clone()],
        }
    }

    /// `None` if no value is compressed.
    fn decompressed(&self) -> Option<&Decompressed> {
        (self.deferred_bytes > 0).then(|| self.decompressed.get_or_init(|| self.decompress()))
    }

    fn decompress(&self) -> Decompressed {
        let mut all = Decompressed {
            bytes: Vec::with_capacity(self.deferred_bytes),
            messages: Vec::new(),
            not_kept: self.oversized.clone(),
        };
        for location in self
            .locations
            .iter()
            .filter(|location| location.is_compressed)
        {
            let stored = self.stored_event(location).key_value();
            let Some(value) = PackedValue::parse(stored.value).and_then(|packed| packed.unpack())
            else {
                all.messages.push(None);
                all.not_kept.push(location.revision.main);
                continue;
            };
            let pair = KeyValue {
                value: &value,
                value_length: value.len() as u64,
                ..stored
            };
            let start = all.bytes.len();
            let key = encode_event(&mut all.bytes, location.kind, &pair);
            all.messages.push(Some([key, start..all.bytes.len()]));
        }
        all
    }

    /// Records a change. `pair` has all but the value.
    pub(crate) fn put(
        &mut self,
        revision: Revision,
        kind: ChangeKind,
        (pair, value): (&KeyValue<'_>, StoredValue<'_>),
        previous: Option<Revision>,
    ) {
        if self.is_unwanted {
            self.has_gap = true;
            return;
        }
        self.begin(revision.main);
        if self.oversized.last() == Some(&revision.main) {
            return;
        }
        self.decompressed.take();
        let (start, is_compressed) = (self.bytes.len(), value.uncompressed().is_none());
        let bytes = value.uncompressed().unwrap_or(value.bytes());
        let pair = KeyValue {
            value: bytes,
            value_length: bytes.len() as u64,
            ..*pair
        };
        let key = encode_event(&mut self.bytes, kind, &pair);
        self.locations.push(EventLocation {
            revision,
            kind,
            previous,
            key,
            message: start..self.bytes.len(),
            is_compressed,
        });
        if is_compressed {
            // The lengths in the message may each grow by a byte or two.
            let frame = self.bytes.len() - start - bytes.len() + FIELD_HEAD_BYTES;
            self.deferred_bytes += frame + value.length();
        }
        if self.bytes.len() - self.revision_start.bytes > REVISION_BYTES_LIMIT
            || self.deferred_bytes > DEFERRED_BYTES_LIMIT
        {
            self.bytes.truncate(self.revision_start.bytes);
            self.bytes.shrink_to(REVISION_BYTES_LIMIT);
            self.locations.truncate(self.revision_start.locations);
            self.locations.shrink_to(1024);
            self.deferred_bytes = self.revision_start.deferred_bytes;
            self.oversized.push(revision.main);
        }
    }

    /// Notes that a key was deleted.
    pub(crate) fn delete(&mut self, revision: Revision, key: &[u8], previous: Option<Revision>) {
        let pair = KeyValue {
            key,
            mod_revision: revision.main,
            ..KeyValue::default()
        };
        let value = StoredValue::Plain(&[]);
        self.put(revision, ChangeKind::Delete, (&pair, value), previous);
    }

    fn begin(&mut self, main: i64) {
        if self.revision_start.main != main {
            self.revision_start = Mark {
                main,
                bytes: self.bytes.len(),
                locations: self.locations.len(),
                deferred_bytes: self.deferred_bytes,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_nobody_wanted_leaves_a_gap() {
        let mut events = Events::new();
        let delete = |events: &mut Events, main| {
            events.delete(Revision::new(main, 0), b"key", None);
            (events.len(), events.has_gap())
        };
        assert_eq!(delete(&mut events, 2), (1, false));
        events.want(false);
        assert_eq!(delete(&mut events, 3), (1, true));
        // Somebody begins to watch in the midst of a batch.
        events.want(true);
        assert_eq!(delete(&mut events, 4), (2, true));
        events.clear();
        assert_eq!(delete(&mut events, 5), (1, false));
    }
}
