//! Key-values and their protobuf encoding.
//!
//! The encoding is that of `mvccpb.KeyValue`: key = 1, create_revision = 2, mod_revision = 3, version = 4, value = 5, lease = 6.
//! Fields that are 0 or empty are omitted. The encoder is handwritten because HashKV, responses and events all depend on its exact
//! bytes.

use crate::rows::{RowReader, put_varint, varint_length};

/// A borrowed key-value, as clients see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyValue<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The main revision at which the key was created.
    pub create_revision: i64,
    /// Main revision of the last put.
    pub mod_revision: i64,
    /// The number of puts since the key was created, starting at 1.
    pub version: i64,
    /// The lease that the key is attached to; 0 for none.
    pub lease: i64,
    /// The value. Empty in a keys-only range, and when a range is only being measured.
    pub value: &'a [u8],
    /// The length of the value in the response. It differs from `value.len()` only when a range is being measured (see
    /// [`super::RangeTask::measuring`]).
    pub value_length: u64,
}

const KEY: u8 = 1 << 3 | 2;
const CREATE_REVISION: u8 = 2 << 3;
const MOD_REVISION: u8 = 3 << 3;
const VERSION: u8 = 4 << 3;
const VALUE: u8 = 5 << 3 | 2;
const LEASE: u8 = 6 << 3;

impl KeyValue<'_> {
    /// The length of the protobuf message, assuming a value of `value_length` bytes.
    #[must_use]
    pub fn encoded_length(&self) -> u64 {
        let bytes = |length: u64| match length {
            0 => 0,
            length => 1 + varint_length(length) as u64 + length,
        };
        let number = |number: i64| match number {
            0 => 0,
            number => 1 + varint_length(number.cast_unsigned()) as u64,
        };
        bytes(self.key.len() as u64)
            + number(self.create_revision)
            + number(self.mod_revision)
            + number(self.version)
            + bytes(self.value_length)
            + number(self.lease)
    }

    /// Appends the protobuf message.
    pub fn encode(&self, into: &mut Vec<u8>) {
        let value_length = self.value.len() as u64;
        Self {
            value_length,
            ..*self
        }
        .encode_before_value(into);
        into.extend_from_slice(self.value);
        self.encode_after_value(into);
    }

    /// Appends the part of the message that precedes a value of `value_length` bytes.
    #[inline]
    pub(super) fn encode_before_value(&self, into: &mut Vec<u8>) {
        put_length(into, KEY, self.key.len() as u64);
        into.extend_from_slice(self.key);
        put_number(into, CREATE_REVISION, self.create_revision);
        put_number(into, MOD_REVISION, self.mod_revision);
        put_number(into, VERSION, self.version);
        put_length(into, VALUE, self.value_length);
    }

    /// Appends the part of the message that follows the value.
    #[inline]
    pub(super) fn encode_after_value(&self, into: &mut Vec<u8>) {
        put_number(into, LEASE, self.lease);
    }

    /// Decodes the output of [`KeyValue::encode`]. Returns `None` for any other input.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<KeyValue<'_>> {
        let mut pair = KeyValue::default();
        let mut reader = RowReader::new(message);
        while let Some(tag) = reader.byte() {
            match tag {
                KEY => pair.key = take_bytes(&mut reader)?,
                VALUE => pair.value = take_bytes(&mut reader)?,
                CREATE_REVISION => pair.create_revision = reader.varint()?.cast_signed(),
                MOD_REVISION => pair.mod_revision = reader.varint()?.cast_signed(),
                VERSION => pair.version = reader.varint()?.cast_signed(),
                LEASE => pair.lease = reader.varint()?.cast_signed(),
                _ => return None,
            }
        }
        pair.value_length = pair.value.len() as u64;
        Some(pair)
    }
}

fn take_bytes<'a>(reader: &mut RowReader<'a>) -> Option<&'a [u8]> {
    let length = reader.length()?;
    reader.take(length)
}

fn put_length(into: &mut Vec<u8>, tag: u8, length: u64) {
    if length != 0 {
        into.push(tag);
        put_varint(into, length);
    }
}

fn put_number(into: &mut Vec<u8>, tag: u8, number: i64) {
    if number != 0 {
        into.push(tag);
        put_varint(into, number.cast_unsigned());
    }
}
