//! What a few bytes tell of a command, without verifying it.
//!
//! Nearly every command takes room in the store by its own length. The others are worth a closer look before they are
//! proposed; to find them, each command is looked at, so this has to cost next to nothing.

use super::MAX_TXN_DEPTH;
use super::schema::{command, delete_range, operation, put, txn};

/// An operation takes at least its place in a vector and the beginning of its table.
const MIN_OPERATION_BYTES: usize = 8;

/// A table of a buffer that nobody has verified: every place is looked up with its bounds.
#[derive(Clone, Copy)]
struct UnverifiedTable<'a> {
    buffer: &'a [u8],
    table: usize,
}

fn number<const N: usize>(buffer: &[u8], at: usize) -> Option<[u8; N]> {
    buffer.get(at..)?.first_chunk().copied()
}

fn offset(buffer: &[u8], at: usize) -> Option<usize> {
    let offset = u32::from_le_bytes(number(buffer, at)?);
    at.checked_add(offset as usize)
}

impl<'a> UnverifiedTable<'a> {
    /// Where a field stands; `None` if it is absent.
    fn field_position(self, slot: u16) -> Option<usize> {
        let back = i32::from_le_bytes(number(self.buffer, self.table)?);
        let fields = self.table.checked_add_signed(-(back as isize))?;
        let length = u16::from_le_bytes(number(self.buffer, fields)?);
        if slot >= length {
            return None;
        }
        let field_position = u16::from_le_bytes(number(self.buffer, fields + usize::from(slot))?);
        (field_position != 0).then_some(self.table + usize::from(field_position))
    }

    fn byte(self, slot: u16) -> u8 {
        let field_position = self.field_position(slot);
        field_position
            .and_then(|field_position| self.buffer.get(field_position))
            .map_or(0, |byte| *byte)
    }

    /// What a field refers to.
    fn target(self, slot: u16) -> Option<usize> {
        offset(self.buffer, self.field_position(slot)?)
    }

    fn table(self, slot: u16) -> Option<Self> {
        let table = self.target(slot)?;
        Some(UnverifiedTable { table, ..self })
    }

    /// How many elements a vector has, and where they begin.
    fn vector(self, slot: u16) -> (usize, usize) {
        let found = self.target(slot).and_then(|start| {
            let count = u32::from_le_bytes(number(self.buffer, start)?);
            Some((count as usize, start + 4))
        });
        found.unwrap_or_default()
    }
}

/// Tells `note` the lengths of all keys and values that a command puts, and of keys that it deletes by name; of what does something
/// else, its own length. `None` if it may take more room in the store than follows from these, because it deletes keys that it does
/// not name, or repeats a value that is there; and if it cannot be read.
pub(crate) fn visit_lengths(buffer: &[u8], note: &mut impl FnMut(usize, usize)) -> Option<()> {
    let table = offset(buffer, 0)?;
    let root = UnverifiedTable { buffer, table };
    let body = root.table(command::BODY)?;
    match root.byte(command::BODY_TYPE) {
        command::PUT => note_put(body, note),
        command::DELETE_RANGE => note_deletion(body, note),
        command::TXN => {
            // No more operations than there is room for: what is damaged may lead in circles.
            let mut left = buffer.len() / MIN_OPERATION_BYTES;
            note_txn(body, MAX_TXN_DEPTH, &mut left, note)
        }
        command::LEASE_REVOKE => None,
        _ => {
            note(buffer.len(), 0);
            Some(())
        }
    }
}

fn note_put(body: UnverifiedTable<'_>, note: &mut impl FnMut(usize, usize)) -> Option<()> {
    if body.byte(put::FLAGS) & put::IGNORE_VALUE != 0 {
        return None;
    }
    note(body.vector(put::KEY).0, body.vector(put::VALUE).0);
    Some(())
}

fn note_deletion(body: UnverifiedTable<'_>, note: &mut impl FnMut(usize, usize)) -> Option<()> {
    if body.vector(delete_range::RANGE_END).0 != 0 {
        return None;
    }
    note(body.vector(delete_range::KEY).0, 0);
    Some(())
}

fn note_txn(
    body: UnverifiedTable<'_>,
    depth: usize,
    left: &mut usize,
    note: &mut impl FnMut(usize, usize),
) -> Option<()> {
    let depth = depth.checked_sub(1)?;
    for branch in [txn::SUCCESS, txn::FAILURE] {
        let (count, start) = body.vector(branch);
        for index in 0..count {
            *left = left.checked_sub(1)?;
            let table = offset(body.buffer, start.checked_add(index.checked_mul(4)?)?)?;
            let element = UnverifiedTable { table, ..body };
            let Some(inner) = element.table(operation::BODY) else {
                continue;
            };
            match element.byte(operation::BODY_TYPE) {
                operation::PUT => note_put(inner, note)?,
                operation::DELETE_RANGE => note_deletion(inner, note)?,
                operation::TXN => note_txn(inner, depth, left, note)?,
                _ => {}
            }
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{
        Body, Compact, DeleteRange, Encoder, Header, LeaseRevoke, Operation, Put, Txn,
    };

    fn lengths(command: &[u8]) -> Option<Vec<(usize, usize)>> {
        let mut noted = Vec::new();
        visit_lengths(command, &mut |key, value| noted.push((key, value)))?;
        Some(noted)
    }

    fn lengths_of(body: &Body<'_>) -> Option<Vec<(usize, usize)>> {
        let command = Encoder::new().encode(&Header::default(), body).unwrap();
        // Nothing that is cut off or changed leads astray.
        for length in 0..command.len() {
            let _ = lengths(&command[..length]);
        }
        for at in 0..command.len() {
            let mut damaged = command.to_vec();
            damaged[at] ^= 0xff;
            let _ = lengths(&damaged);
        }
        lengths(&command)
    }

    #[test]
    fn what_may_take_more_than_it_is_long_is_found() {
        let put = Put {
            key: b"key",
            value: b"value",
            ..Put::default()
        };
        let repeat = Put {
            ignore_value: true,
            value: b"",
            ..put
        };
        let one = DeleteRange {
            key: b"key",
            ..DeleteRange::default()
        };
        let many = DeleteRange {
            range_end: b"\0",
            ..one
        };
        let compact = Compact {
            revision: 1,
            physical: true,
        };
        assert_eq!(lengths_of(&Body::Put(put)), Some(vec![(3, 5)]));
        assert_eq!(lengths_of(&Body::DeleteRange(one)), Some(vec![(3, 0)]));
        assert!(lengths_of(&Body::Compact(compact)).is_some_and(|found| found.len() == 1));
        assert_eq!(lengths_of(&Body::Put(repeat)), None);
        assert_eq!(lengths_of(&Body::DeleteRange(many)), None);
        let revoke = LeaseRevoke {
            id: 1,
            expired_in_term: 0,
        };
        assert_eq!(lengths_of(&Body::LeaseRevoke(revoke)), None);
        let txn = |operation: Operation<'static>| Txn {
            success: vec![Operation::Unset, Operation::Put(put)],
            failure: vec![Operation::DeleteRange(one), operation],
            ..Txn::default()
        };
        let both = vec![(3, 5), (3, 0)];
        assert_eq!(lengths_of(&Body::Txn(txn(Operation::Unset))), Some(both));
        for long in [Operation::Put(repeat), Operation::DeleteRange(many)] {
            assert_eq!(lengths_of(&Body::Txn(txn(long.clone()))), None);
            assert_eq!(lengths_of(&Body::Txn(txn(Operation::Txn(txn(long))))), None);
        }
    }
}
