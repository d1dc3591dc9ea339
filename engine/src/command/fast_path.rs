//! A fast path that parses a put or a transaction without the flatbuffer verifier, which would take up to a tenth of the time of
//! the thread that applies all writes.
//!
//! Each field is checked as it is read, by the same rules as in the verifier, and [`super::parse`] reads every field of these
//! tables. Anything irregular falls back to the verifier, which reports the error if there is one.

use super::parse::{read_put, read_txn};
use super::schema::{
    Fields, IDENTIFIER, MIN_BYTES, MIN_BYTES_PER_TABLE, command, compare, follow, number, put, txn,
};
use super::{Body, Command};
use std::cell::Cell;

/// Limits on the tables and bytes that one command may visit. Corrupt offsets can lead to the same ones repeatedly. The limits keep
/// the total below the verifier's own limit of 2 GiB.
const MAX_TABLES: usize = 1 << 20;
const MAX_VISITED_BYTES: usize = 1 << 28;

/// The buffer that is being parsed.
struct Input<'a> {
    buffer: &'a [u8],
    /// A check has failed, so the result must be discarded. Failed reads return defaults.
    has_failed: Cell<bool>,
    tables_left: Cell<usize>,
    bytes_left: Cell<usize>,
}

#[derive(Clone, Copy)]
struct Table<'i, 'a> {
    input: &'i Input<'a>,
    start: usize,
    /// The vtable, which holds the position of each field.
    vtable: &'a [u8],
}

fn spend(left: &Cell<usize>, amount: usize) -> Option<()> {
    left.get().checked_sub(amount).map(|rest| left.set(rest))
}

impl<'a> Input<'a> {
    fn new(buffer: &'a [u8]) -> Self {
        Input {
            buffer,
            has_failed: Cell::new(false),
            tables_left: Cell::new((buffer.len() / MIN_BYTES_PER_TABLE).min(MAX_TABLES)),
            bytes_left: Cell::new(MAX_VISITED_BYTES),
        }
    }

    /// Unwraps the result of a check. If the check failed, sets `has_failed` and returns `default`.
    #[inline]
    fn checked<T>(&self, value: Option<T>, default: T) -> T {
        value.unwrap_or_else(|| {
            self.has_failed.set(true);
            default
        })
    }

    /// Opens the table that the offset at `at` points to. The caller has already charged it to the table limit.
    #[inline]
    fn table(&self, at: usize) -> Table<'_, 'a> {
        let (start, vtable) = self.checked(self.locate_table(at), (0, &[]));
        Table {
            input: self,
            start,
            vtable,
        }
    }

    #[inline]
    fn locate_table(&self, at: usize) -> Option<(usize, &'a [u8])> {
        let start = follow(self.buffer, at)?;
        let vtable_offset = i32::from_le_bytes(number(self.buffer, start)?).checked_neg()?;
        let first = start.checked_add_signed(vtable_offset as isize)?;
        let length = usize::from(u16::from_le_bytes(number(self.buffer, first)?));
        let vtable = self.buffer.get(first..first + length)?;
        spend(&self.bytes_left, length)?;
        length.is_multiple_of(2).then_some((start, vtable))
    }

    /// The start and the contents of the vector that the offset at `at` points to.
    #[inline]
    fn vector(&self, at: usize, element_bytes: usize) -> Option<(usize, &'a [u8])> {
        let start = follow(self.buffer, at)?;
        let count = u32::from_le_bytes(number(self.buffer, start)?) as usize;
        let length = count.checked_mul(element_bytes)?;
        spend(&self.bytes_left, length)?;
        Some((start + 4, self.buffer.get(start + 4..)?.get(..length)?))
    }

    fn root(&self) -> Table<'_, 'a> {
        self.checked(spend(&self.tables_left, 1), ());
        self.table(0)
    }
}

impl Table<'_, '_> {
    /// `None` if the field is absent.
    #[inline]
    fn field_position(self, slot: u16) -> Option<usize> {
        let field_position = u16::from_le_bytes(number(self.vtable, usize::from(slot))?);
        (field_position != 0).then_some(self.start + usize::from(field_position))
    }

    #[inline]
    fn number<const N: usize>(self, slot: u16) -> [u8; N] {
        let field_position = self.field_position(slot);
        let bytes = field_position.map_or(Some([0; N]), |at| number(self.input.buffer, at));
        self.input.checked(bytes, [0; N])
    }
}

impl<'a> Fields<'a> for Table<'_, 'a> {
    #[inline]
    fn byte(self, slot: u16) -> u8 {
        u8::from_le_bytes(self.number(slot))
    }

    #[inline]
    fn signed(self, slot: u16) -> i64 {
        i64::from_le_bytes(self.number(slot))
    }

    #[inline]
    fn unsigned(self, slot: u16) -> u64 {
        u64::from_le_bytes(self.number(slot))
    }

    #[inline]
    fn bytes(self, slot: u16) -> &'a [u8] {
        let Some(at) = self.field_position(slot) else {
            return &[];
        };
        self.input.checked(self.input.vector(at, 1), (0, &[])).1
    }

    #[inline]
    fn required_bytes(self, slot: u16) -> &'a [u8] {
        self.input.checked(self.field_position(slot), 0);
        self.bytes(slot)
    }

    /// An empty union is left to the verifier, which has further rules for it.
    #[inline]
    fn union_member(self, slot: u16) -> u8 {
        let member = self.byte(slot);
        self.input.checked((member != 0).then_some(member), 0)
    }

    #[inline]
    fn node(self, slot: u16) -> Option<Self> {
        let at = spend(&self.input.tables_left, 1).and(self.field_position(slot));
        let table = at.map(|at| Some(self.input.table(at)));
        self.input.checked(table, None)
    }

    #[inline]
    fn nodes(self, slot: u16) -> impl ExactSizeIterator<Item = Self> {
        let input = self.input;
        // Count all tables now, because the caller allocates memory for all of them.
        let read_vector = |at| {
            let (start, offsets) = input.vector(at, 4)?;
            spend(&input.tables_left, offsets.len() / 4)?;
            Some((start, offsets.len() / 4))
        };
        let found = self.field_position(slot).map_or(Some((0, 0)), read_vector);
        let (start, count) = input.checked(found, (0, 0));
        (0..count).map(move |index| input.table(start + 4 * index))
    }
}

/// The must-understand bits of any command.
pub(super) fn must_understand(buffer: &[u8]) -> Option<u64> {
    let input = Input::new(buffer);
    let bits = input.root().unsigned(command::MUST_UNDERSTAND);
    (!input.has_failed.get()).then_some(bits)
}

/// Whether the command is a put, a delete or a transaction. The rest of the command is not checked.
#[must_use]
pub fn changes_only_keys(buffer: &[u8]) -> bool {
    let kind = Input::new(buffer).root().byte(command::BODY_TYPE);
    matches!(kind, command::PUT | command::DELETE_RANGE | command::TXN)
}

/// The key of a put, or of a transaction's first compare. The rest of the command is not checked.
pub(crate) fn first_key(buffer: &[u8]) -> Option<&[u8]> {
    let input = Input::new(buffer);
    let root = input.root();
    let body = root.node(command::BODY)?;
    match root.byte(command::BODY_TYPE) {
        command::PUT => Some(body.bytes(put::KEY)),
        command::TXN => Some(body.nodes(txn::COMPARES).next()?.bytes(compare::KEY)),
        _ => None,
    }
}

/// Parses the command if it is a valid put or transaction, as the encoder writes them.
#[inline]
pub(super) fn read(buffer: &[u8]) -> Option<Command<'_>> {
    if buffer.get(4..MIN_BYTES)? != IDENTIFIER.as_bytes() {
        return None;
    }
    let input = Input::new(buffer);
    let root = input.root();
    let (member, body) = (root.byte(command::BODY_TYPE), root.node(command::BODY)?);
    let parsed = match member {
        command::PUT => Command::read(root, |_| read_put(body).map(Body::Put)),
        command::TXN => Command::read(root, |_| read_txn(body, 1).map(Body::Txn)),
        _ => return None,
    };
    parsed.ok().filter(|_| !input.has_failed.get())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{
        Compare, CompareTarget, DeleteRange, Encoder, Header, Operation, Put, RangeRequest,
        Relation, RequestId, Txn, ValueEncoding,
    };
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

    /// Transactions with each kind of compare and operation.
    fn transactions() -> impl Iterator<Item = Vec<u8>> {
        let (key, range_end) = (&b"key"[..], &b"end"[..]);
        let targets = [CompareTarget::Mod(7), CompareTarget::Value(b"value")];
        let large = &[b'v'; 1000];
        (0..8_usize).map(move |number| {
            let put = Operation::Put(Put {
                key,
                value: &large[..[5, 1000][number / 4]],
                ..Put::default()
            });
            let range = Operation::Range(RangeRequest {
                key,
                range_end,
                limit: 1,
                revision: 2,
                min_mod_revision: 3,
                max_mod_revision: 4,
                min_create_revision: 5,
                max_create_revision: 6,
                keys_only: true,
                ..RangeRequest::default()
            });
            let delete = Operation::DeleteRange(DeleteRange {
                key,
                range_end,
                prev_kv: true,
            });
            let mut txn = Txn {
                compares: vec![Compare {
                    key,
                    range_end: &range_end[..number % 4],
                    target: targets[number % 2],
                    relation: Relation::Less,
                }],
                success: vec![put],
                failure: vec![range],
            };
            if number & 2 != 0 {
                txn = Txn {
                    success: vec![delete, Operation::Txn(txn)],
                    ..Txn::default()
                };
            }
            let (header, body) = (Header::default(), Body::Txn(txn));
            let command = Encoder::new().encode_as(&header, &body, ValueEncoding::Compressed);
            command.unwrap().to_vec()
        })
    }

    /// The fast path may leave a command to the verifier, but must never accept one that the verifier rejects or reads differently.
    fn compare(buffer: &[u8]) {
        let key = first_key(buffer);
        if let Some(command) = read(buffer) {
            let expected = match &command.body {
                Body::Put(put) => Some(put.key),
                Body::Txn(txn) => txn.compares.first().map(|compare| compare.key),
                _ => None,
            };
            assert_eq!(key, expected, "{buffer:?}");
            assert_eq!(Ok(command), Command::verify_and_read(buffer), "{buffer:?}");
        }
    }

    #[test]
    fn the_fast_path_agrees_with_the_verifier() {
        let mut random = SplitMix64::new(1);
        for (number, command) in puts().chain(transactions()).enumerate() {
            assert!(read(&command).is_some());
            (0..=command.len()).for_each(|length| compare(&command[..length]));
            for at in 0..command.len() {
                let mut corrupt = command.clone();
                for byte in (number as u8 % 4..=u8::MAX).step_by(4).chain([0]) {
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
