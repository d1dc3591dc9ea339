//! The list of key-values that a command collects for its response.

use super::key_value::KeyValue;
use crate::rows::{RowReader, put_varint, varint_length};

/// The maximum size of a chunk with more than one key-value. Growing a single buffer would copy the whole list at once, on the
/// thread that applies all writes.
const CHUNK_BYTES: usize = if cfg!(test) { 1 << 10 } else { 256 << 10 };

/// An owned list of key-values, stored as length-prefixed protobuf messages. A response can copy the messages without re-encoding
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValues {
    full_chunks: Vec<Vec<u8>>,
    /// Empty only if the list is empty.
    last_chunk: Vec<u8>,
    bytes: usize,
    count: usize,
}

impl KeyValues {
    /// Appends a key-value.
    pub fn push(&mut self, pair: &KeyValue<'_>) {
        let length = pair.encoded_length();
        let bytes = varint_length(length) + length as usize;
        if !self.is_empty() && self.last_chunk.len() + bytes > CHUNK_BYTES {
            self.full_chunks.push(std::mem::take(&mut self.last_chunk));
        }
        let before = self.last_chunk.len();
        if before + bytes > self.last_chunk.capacity() {
            // Double the chunk, but not beyond the size that it can fill.
            self.last_chunk
                .reserve_exact(before.min(CHUNK_BYTES - before).max(bytes));
        }
        put_varint(&mut self.last_chunk, length);
        pair.encode(&mut self.last_chunk);
        self.bytes += self.last_chunk.len() - before;
        self.count += 1;
    }

    /// The current end of the list, for [`KeyValues::roll_back`].
    pub(crate) fn mark(&self) -> (usize, usize) {
        (self.bytes, self.count)
    }

    /// Removes everything pushed after the mark.
    pub(crate) fn roll_back(&mut self, mark: (usize, usize)) {
        let mut excess = self.bytes - mark.0;
        while excess >= self.last_chunk.len()
            && let Some(chunk) = self.full_chunks.pop()
        {
            excess -= std::mem::replace(&mut self.last_chunk, chunk).len();
        }
        self.last_chunk.truncate(self.last_chunk.len() - excess);
        (self.bytes, self.count) = mark;
    }

    /// The size of the encoded list.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        self.bytes
    }

    /// The number of key-values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether the list is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The protobuf messages, in order.
    pub fn messages(&self) -> impl Iterator<Item = &[u8]> {
        self.prefixed_messages().map(|(_, message)| message)
    }

    /// The protobuf messages in order, as pairs of the varint-encoded length and the message.
    pub fn prefixed_messages(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let chunks = self.full_chunks.iter().chain([&self.last_chunk]);
        chunks.flat_map(|chunk| {
            let mut reader = RowReader::new(chunk);
            std::iter::from_fn(move || {
                let rest = reader.rest();
                let length = reader.length()?;
                Some((&rest[..varint_length(length as u64)], reader.take(length)?))
            })
        })
    }

    /// The key-values, in order.
    pub fn iter(&self) -> impl Iterator<Item = KeyValue<'_>> {
        self.messages().map(|message| {
            let Some(pair) = KeyValue::decode(message) else {
                unreachable!("a message that push encoded must be valid");
            };
            pair
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_random::SplitMix64;

    #[test]
    fn chunks_stay_small_and_roll_back_to_every_mark() {
        let (mut random, bytes) = (SplitMix64::new(1), [7; 2 * CHUNK_BYTES]);
        let (mut list, mut model, mut earlier) = (KeyValues::default(), Vec::new(), Vec::new());
        for number in 0..100 {
            earlier.push(list.clone());
            let key = &bytes[..(random.draw() as usize % bytes.len()) >> (number % 6)];
            model.push(KeyValue {
                key,
                version: number,
                ..KeyValue::default()
            });
            list.push(&model[model.len() - 1]);
            assert!(list.last_chunk.capacity() <= CHUNK_BYTES.max(key.len() + 8));
        }
        assert!(list.iter().eq(model));
        for expected in earlier {
            let mut list = list.clone();
            list.roll_back(expected.mark());
            assert_eq!(list, expected);
        }
    }
}
