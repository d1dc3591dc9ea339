//! Watch events for one batch of commands, each encoded once for all watchers.
//!
//! The thread that applies commands records compressed values without decompressing them. The first reader of an event
//! decompresses its value, on its own thread.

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
use std::ops::Range;
use std::sync::OnceLock;

/// The events of a revision are dropped if they take more memory than this. Watchers then read them from the store, a few at a time.
const REVISION_BYTES_LIMIT: usize = 16 << 20;

/// Limit on the total decompressed size of a batch's compressed values. Revisions that would exceed it are dropped.
const DEFERRED_BYTES_LIMIT: usize = 16 << 20;

/// A batch tracks its lowest and highest key once one of its revisions has this many events.
const LARGE_REVISION_EVENTS: usize = 1024;

/// The encoded field `type = DELETE` of `mvccpb.Event`. PUT is 0 and therefore omitted.
const TYPE_DELETE: [u8; 2] = [1 << 3, 1];

/// Tag of field `kv` of `mvccpb.Event`.
const KV: u8 = 2 << 3 | 2;

/// Tag of field `prev_kv` of `mvccpb.Event`.
const PREV_KV: u8 = 3 << 3 | 2;

/// Maximum size of a field's tag and length.
const FIELD_HEAD_BYTES: usize = 6;

/// One change of a key, in the form that watchers need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// The revision of the change.
    pub revision: Revision,
    /// Whether the key was created, updated or deleted.
    pub kind: ChangeKind,
    /// The revision of the key's previous change, if any.
    pub previous: Option<Revision>,
    /// The key that changed.
    pub key: &'a [u8],
    /// The `mvccpb.Event` message without `prev_kv`, which [`append_previous_pair`] can append.
    pub message: &'a [u8],
}

impl<'a> Event<'a> {
    /// The key-value that was put. For a delete, only the key and the mod revision are set.
    #[must_use]
    pub(crate) fn key_value(&self) -> KeyValue<'a> {
        let message = match self.kind {
            ChangeKind::Delete => self.message.get(TYPE_DELETE.len()..),
            ChangeKind::Create | ChangeKind::Put => Some(self.message),
        };
        let mut reader = crate::rows::RowReader::new(message.unwrap_or_default());
        let pair = reader.byte().filter(|&tag| tag == KV);
        let pair = pair.and_then(|_| reader.length());
        let pair = pair.and_then(|length| reader.take(length));
        let Some(pair) = pair.and_then(KeyValue::decode) else {
            unreachable!("malformed event message");
        };
        pair
    }
}

/// Appends an event message without `prev_kv`, and returns the position of the key in `into`.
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
    // The key is the first field, after its tag and length.
    let key = into.len() + 1 + varint_length(pair.key.len() as u64);
    pair.encode(into);
    key..key + pair.key.len()
}

/// Appends a key-value as the `prev_kv` field of an event message.
fn append_previous(into: &mut Vec<u8>, pair: &KeyValue<'_>) {
    into.reserve(pair.encoded_length() as usize + FIELD_HEAD_BYTES);
    into.push(PREV_KV);
    put_varint(into, pair.encoded_length());
    pair.encode(into);
}

/// Calls `read` with the key-value as of the main revision before the event. Returns `None` if the event is a create, if the key
/// did not exist then, or if that revision is compacted. `view` must contain the event.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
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
        ..version.key_value(event.key)
    })))
}

/// Appends the event's field `prev_kv`, if it has one (see [`with_previous_pair`]).
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError), having appended nothing.
pub fn append_previous_pair(
    view: &impl View,
    state: &State,
    event: &Event<'_>,
    into: &mut Vec<u8>,
) -> Outcome<()> {
    with_previous_pair(view, state, event, |pair| append_previous(into, pair)).map(drop)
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
    // A transaction may put and delete a key within one main revision. Skip those changes.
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

/// The events of a batch of commands, in order, in one reusable buffer.
#[derive(Debug, Default)]
pub struct Events {
    bytes: Vec<u8>,
    locations: Vec<EventLocation>,
    oversized: Vec<i64>,
    /// The start of the events of the main revision being written.
    revision_start: RevisionStart,
    /// Whether recording is off because there are no watchers.
    is_disabled: bool,
    /// Whether an event was skipped while recording was off.
    has_gap: bool,
    /// Total size of the compressed events after decompression.
    deferred_bytes: usize,
    /// One cell for each event with a compressed value, in order.
    decompressed: Vec<DecompressedCell>,
    /// See [`Events::key_bounds`].
    key_bounds: Option<[Vec<u8>; 2]>,
}

/// Set by the first reader of an event with a compressed value. It holds `None` if the value is corrupt.
type DecompressedCell = OnceLock<Option<DecompressedEvent>>;

/// An event re-encoded with its value decompressed.
#[derive(Debug)]
struct DecompressedEvent {
    message: Vec<u8>,
    key: Range<usize>,
}

impl DecompressedEvent {
    fn of(stored: &Event<'_>) -> Option<Self> {
        let pair = stored.key_value();
        let value = PackedValue::parse(pair.value)?.unpack()?;
        let pair = KeyValue {
            value: &value,
            value_length: value.len() as u64,
            ..pair
        };
        let mut message = Vec::with_capacity(pair.encoded_length() as usize + FIELD_HEAD_BYTES);
        let key = encode_event(&mut message, stored.kind, &pair);
        Some(DecompressedEvent { message, key })
    }
}

/// An event whose value is decompressed only on demand.
#[derive(Clone, Copy, Debug)]
pub struct LazyEvent<'a> {
    stored: Event<'a>,
    decompressed: Option<&'a DecompressedCell>,
}

impl<'a> LazyEvent<'a> {
    /// The event with an empty message, which is enough to find its watchers.
    #[must_use]
    pub fn without_message(&self) -> Event<'a> {
        Event {
            message: &[],
            ..self.stored
        }
    }

    /// The whole event, or `None` if its value is corrupt. Blocks while another thread decompresses the same value.
    #[must_use]
    pub fn decompress(&self) -> Option<Event<'a>> {
        let Some(cell) = self.decompressed else {
            return Some(self.stored);
        };
        let decompressed = cell.get_or_init(|| DecompressedEvent::of(&self.stored));
        let DecompressedEvent { message, key } = decompressed.as_ref()?;
        Some(Event {
            key: &message[key.clone()],
            message,
            ..self.stored
        })
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct RevisionStart {
    main: i64,
    bytes: usize,
    locations: usize,
    deferred_bytes: usize,
    decompressed: usize,
}

#[derive(Clone, Debug)]
struct EventLocation {
    revision: Revision,
    kind: ChangeKind,
    previous: Option<Revision>,
    key: Range<usize>,
    message: Range<usize>,
    /// Whether the message holds the compressed form of the value.
    is_compressed: bool,
}

impl Events {
    /// Creates an empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Removes all events but keeps the buffer.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.locations.clear();
        self.oversized.clear();
        self.revision_start = RevisionStart::default();
        self.has_gap = false;
        self.deferred_bytes = 0;
        self.decompressed.clear();
        self.key_bounds = None;
    }

    /// Turns recording on or off. While it is off, events cost nothing and leave a gap.
    pub fn set_enabled(&mut self, is_enabled: bool) {
        self.is_disabled = !is_enabled;
    }

    /// Records that the batch does not lead from one revision to the next.
    pub(crate) fn mark_gap(&mut self) {
        self.has_gap = true;
    }

    /// Whether the batch is incomplete, because an event was skipped while recording was off or the revision has jumped.
    #[must_use]
    pub fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// The number of events, excluding those of oversized revisions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.locations.len()
    }

    /// Whether there are neither events nor oversized revisions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.locations.is_empty() && self.oversized.is_empty()
    }

    /// The main revisions whose events were dropped because of their size.
    #[cfg(test)]
    pub(super) fn oversized_revisions(&self) -> &[i64] {
        &self.oversized
    }

    /// Whether the events of a revision were dropped because of their size. Watchers must read those from the store.
    #[must_use]
    pub fn has_oversized_revision(&self) -> bool {
        !self.oversized.is_empty()
    }

    /// The lowest and the highest changed key, including those of oversized revisions. Known only if a revision is large. Watchers of
    /// other keys can skip such a batch.
    #[must_use]
    pub fn key_bounds(&self) -> Option<(&[u8], &[u8])> {
        let [lowest, highest] = self.key_bounds.as_ref()?;
        Some((lowest, highest))
    }

    /// Total size of the messages with all values decompressed.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        self.bytes.len() + self.deferred_bytes
    }

    /// The events in revision order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Event<'_>> {
        self.lazy()
            .map(|event| event.decompress().unwrap_or(event.stored))
    }

    /// As [`Events::iter`], without decompressing any value.
    pub fn lazy(&self) -> impl ExactSizeIterator<Item = LazyEvent<'_>> {
        let mut cells = self.decompressed.iter();
        self.locations.iter().map(move |location| LazyEvent {
            stored: self.stored_event(location),
            decompressed: location.is_compressed.then(|| cells.next()).flatten(),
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

    /// Records a change. The value in `pair` is ignored.
    pub(crate) fn put(
        &mut self,
        revision: Revision,
        kind: ChangeKind,
        (pair, value): (&KeyValue<'_>, StoredValue<'_>),
        previous: Option<Revision>,
    ) {
        if self.is_disabled {
            self.has_gap = true;
            return;
        }
        self.begin(revision.main);
        if let Some(bounds) = &mut self.key_bounds {
            widen(bounds, pair.key);
        }
        if self.oversized.last() == Some(&revision.main) {
            return;
        }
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
            // Allow for the length prefixes in the message, which may each grow by a byte or two after decompression.
            let frame = self.bytes.len() - start - bytes.len() + FIELD_HEAD_BYTES;
            self.deferred_bytes += frame + value.length();
            self.decompressed.push(OnceLock::new());
        }
        self.limit_revision(pair.key);
    }

    /// Drops the events of the current revision if they have become too large. `key` is that of the last event.
    fn limit_revision(&mut self, key: &[u8]) {
        let start = self.revision_start;
        let locations = &self.locations[start.locations..];
        // The location of a delete is larger than its message.
        let bytes = self.bytes.len() - start.bytes + size_of_val(locations);
        let is_oversized =
            bytes > REVISION_BYTES_LIMIT || self.deferred_bytes > DEFERRED_BYTES_LIMIT;
        if self.key_bounds.is_none() && (is_oversized || locations.len() >= LARGE_REVISION_EVENTS) {
            let mut bounds = [key.to_vec(), key.to_vec()];
            for location in &self.locations {
                widen(&mut bounds, &self.bytes[location.key.clone()]);
            }
            self.key_bounds = Some(bounds);
        }
        if is_oversized {
            // Free the memory too, because the owner of a batch counts only the remaining events.
            self.bytes.truncate(start.bytes);
            self.bytes.shrink_to_fit();
            self.locations.truncate(start.locations);
            self.locations.shrink_to_fit();
            self.deferred_bytes = start.deferred_bytes;
            self.decompressed.truncate(start.decompressed);
            self.decompressed.shrink_to_fit();
            self.oversized.push(start.main);
        }
    }

    /// Records the deletion of a key.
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
            self.revision_start = RevisionStart {
                main,
                bytes: self.bytes.len(),
                locations: self.locations.len(),
                deferred_bytes: self.deferred_bytes,
                decompressed: self.decompressed.len(),
            };
        }
    }
}

/// Extends the bounds to include `key`.
fn widen([lowest, highest]: &mut [Vec<u8>; 2], key: &[u8]) {
    if key > &highest[..] {
        key.clone_into(highest);
    } else if key < &lowest[..] {
        key.clone_into(lowest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_delete_stays_within_the_limit_and_frees_its_memory() {
        let mut events = Events::new();
        events.delete(Revision::new(2, 0), b"earlier", None);
        assert_eq!(events.key_bounds(), None);
        for number in 0..300_000 {
            let key = format!("k/{number:06}");
            events.delete(Revision::new(3, number), key.as_bytes(), None);
            let bytes = events.bytes.len() + size_of_val(&events.locations[..]);
            assert!(bytes <= REVISION_BYTES_LIMIT + 1000, "{bytes} bytes");
        }
        assert_eq!((events.len(), events.oversized_revisions()), (1, &[3][..]));
        assert!(events.bytes.capacity() + events.locations.capacity() < 1000);
        assert_eq!(
            events.key_bounds(),
            Some((&b"earlier"[..], &b"k/299999"[..]))
        );
    }

    #[test]
    fn only_the_values_that_are_read_are_decompressed() {
        use crate::command::{Body, Command, Encoder, Header, Put, ValueEncoding};
        let mut events = Events::new();
        for number in 2..6 {
            let (key, value) = ([number], [number; 5000]);
            let put = Body::Put(Put {
                key: &key,
                value: &value,
                ..Put::default()
            });
            let command =
                Encoder::new().encode_as(&Header::default(), &put, ValueEncoding::Compressed);
            let command = command.unwrap();
            let Body::Put(put) = Command::parse(&command).unwrap().body else {
                panic!("the command must be a put");
            };
            let pair = KeyValue {
                key: &key,
                ..KeyValue::default()
            };
            let stored = StoredValue::from_packed(put.value).unwrap();
            let revision = Revision::new(number.into(), 0);
            events.put(revision, ChangeKind::Create, (&pair, stored), None);
            events.delete(Revision::new(number.into(), 1), b"other", None);
        }
        let mut all = events.lazy();
        let wanted = all.find(|event| event.without_message().key == [4]);
        let wanted = wanted.unwrap().decompress().unwrap();
        assert_eq!(wanted.key_value().value, [4; 5000]);
        let cells = events.decompressed.iter();
        let is_decompressed: Vec<_> = cells.map(|cell| cell.get().is_some()).collect();
        assert_eq!(is_decompressed, [false, false, true, false]);
    }

    #[test]
    fn unrecorded_events_leave_a_gap() {
        let mut events = Events::new();
        let delete = |events: &mut Events, main| {
            events.delete(Revision::new(main, 0), b"key", None);
            (events.len(), events.has_gap())
        };
        assert_eq!(delete(&mut events, 2), (1, false));
        events.set_enabled(false);
        assert_eq!(delete(&mut events, 3), (1, true));
        // A watch starts in the middle of a batch.
        events.set_enabled(true);
        assert_eq!(delete(&mut events, 4), (2, true));
        events.clear();
        assert_eq!(delete(&mut events, 5), (1, false));
    }
}
