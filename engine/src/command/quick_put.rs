//! A fast path that parses a put without the flatbuffer verifier, which would take 5% of the time of the thread that applies all
//! writes.
//!
//! Each field is checked as it is read, by the same rules as in the verifier. Anything irregular falls back to the verifier, which
//! reports the error.

use super::schema::{IDENTIFIER, command, put};
use super::{Body, Command, Header, Put, RequestId};
use crate::value::StoredValue;

/// The verifier allows one table per 8 bytes, and a put has two tables.
const MIN_PUT_BYTES: usize = 16;

#[derive(Clone, Copy)]
struct Table<'a> {
    buffer: &'a [u8],
    start: usize,
    /// The vtable, which holds the position of each field.
    vtable: &'a [u8],
}

/// Reads a scalar, which must be aligned to its size.
fn number<const N: usize>(buffer: &[u8], at: usize) -> Option<[u8; N]> {
    let bytes = buffer.get(at..)?.first_chunk()?;
    at.is_multiple_of(N).then_some(*bytes)
}

fn follow(buffer: &[u8], at: usize) -> Option<usize> {
    at.checked_add(u32::from_le_bytes(number(buffer, at)?) as usize)
}

impl<'a> Table<'a> {
    /// Opens the table that the offset at `at` points to.
    fn open(buffer: &'a [u8], at: usize) -> Option<Self> {
        let start = follow(buffer, at)?;
        let back = i32::from_le_bytes(number(buffer, start)?).checked_neg()?;
        let first = start.checked_add_signed(back as isize)?;
        let length = usize::from(u16::from_le_bytes(number(buffer, first)?));
        let vtable = buffer.get(first..first + length)?;
        length.is_multiple_of(2).then_some(Table {
            buffer,
            start,
            vtable,
        })
    }

    /// `None` if the field is absent.
    fn field_position(self, slot: u16) -> Option<usize> {
        let field_position = u16::from_le_bytes(number(self.vtable, usize::from(slot))?);
        (field_position != 0).then_some(self.start + usize::from(field_position))
    }

    fn number<const N: usize>(self, slot: u16) -> Option<[u8; N]> {
        let field_position = self.field_position(slot);
        field_position.map_or(Some([0; N]), |at| number(self.buffer, at))
    }

    fn unsigned(self, slot: u16) -> Option<u64> {
        self.number(slot).map(u64::from_le_bytes)
    }

    fn bytes(self, slot: u16) -> Option<&'a [u8]> {
        let Some(field_position) = self.field_position(slot) else {
            return Some(&[]);
        };
        let start = follow(self.buffer, field_position)?;
        let length = u32::from_le_bytes(number(self.buffer, start)?);
        self.buffer.get(start + 4..)?.get(..length as usize)
    }
}

/// The must-understand bits of any command.
pub(super) fn must_understand(buffer: &[u8]) -> Option<u64> {
    Table::open(buffer, 0)?.unsigned(command::MUST_UNDERSTAND)
}

/// Parses the command if it is a valid put.
#[inline]
pub(super) fn read(buffer: &[u8]) -> Option<Command<'_>> {
    if buffer.len() < MIN_PUT_BYTES || buffer[4..8] != *IDENTIFIER.as_bytes() {
        return None;
    }
    let root = Table::open(buffer, 0)?;
    let bits = root.unsigned(command::MUST_UNDERSTAND)?;
    if root.number(command::BODY_TYPE)? != [command::PUT] || bits & !command::PACKED_VALUES != 0 {
        return None;
    }
    let body = Table::open(buffer, root.field_position(command::BODY)?)?;
    let [flags] = body.number(put::FLAGS)?;
    if flags & !(put::PREV_KV | put::IGNORE_VALUE | put::IGNORE_LEASE) != 0
        || body.field_position(put::KEY).is_none()
    {
        return None;
    }
    let header = Header {
        request: RequestId {
            member: root.unsigned(command::MEMBER)?,
            sequence: root.unsigned(command::SEQUENCE)?,
        },
        user: root.bytes(command::USER)?,
        auth_revision: root.unsigned(command::AUTH_REVISION)?,
    };
    let value = body.bytes(put::VALUE)?;
    if bits != 0 {
        StoredValue::from_packed(value)?;
    }
    let body = Body::Put(Put {
        key: body.bytes(put::KEY)?,
        value,
        lease: i64::from_le_bytes(body.number(put::LEASE)?),
        prev_kv: flags & put::PREV_KV != 0,
        ignore_value: flags & put::IGNORE_VALUE != 0,
        ignore_lease: flags & put::IGNORE_LEASE != 0,
    });
    Some(Command { header, body })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Encoder, ValueEncoding};
    use reeve_random::SplitMix64;

    /// Puts with and without each field.
    fn puts() -> impl Iterator<Item = Vec<u8>> {
        (0..128_u64).map(|fields| {
            let has = |bit: u32| fields >> bit & 1 == 1;
            let text = |bit: u32| &b"some text"[..usize::from(has(bit)) * (bit as usize + 3)];
            let header = Header {
                request: RequestId {
                    member: fields % 3,
                    sequence: fields % 5,
                },
                user: text(0),
                auth_revision: fields % 7,
            };
            let put = Put {
                key: text(1),
                value: text(2),
                lease: -i64::from(has(3)),
                prev_kv: has(4),
                ignore_value: has(5),
                ignore_lease: has(6),
            };
            let large = [b'v'; 1000];
            let value = if fields % 9 == 4 { &large } else { put.value };
            let body = Body::Put(Put { value, ..put });
            let command = Encoder::new().encode_as(&header, &body, ValueEncoding::Compressed);
            command.unwrap().to_vec()
        })
    }

    fn compare(buffer: &[u8]) {
        let verified = Command::verify_and_read(buffer).ok();
        let put = verified.filter(|command| matches!(command.body, Body::Put(_)));
        assert_eq!(read(buffer), put, "{buffer:?}");
    }

    #[test]
    fn the_fast_path_agrees_with_the_verifier() {
        let mut random = SplitMix64::new(1);
        for (number, command) in puts().enumerate() {
            assert!(read(&command).is_some());
            (0..=command.len()).for_each(|length| compare(&command[..length]));
            for at in 0..command.len() {
                let mut corrupt = command.clone();
                for byte in (number as u8 % 4..=u8::MAX).step_by(4) {
                    corrupt[at] = byte;
                    compare(&corrupt);
                }
                // Write small values, which the parser may interpret as offsets to other positions in the buffer.
                for _ in 0..8 {
                    corrupt[random.draw() as usize % command.len()] = random.draw() as u8 % 64;
                    compare(&corrupt);
                }
            }
        }
    }
}
