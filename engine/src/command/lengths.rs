//! Reads the key and value lengths of a command without running the flatbuffer verifier.
//!
//! For nearly every command, these lengths bound the space that the command needs in the store. The remaining commands need a full
//! estimate before they are proposed. Every command passes through here, so this must be very cheap.

use super::MAX_TXN_DEPTH;
use super::lease_checkpoints::CHECKPOINT_BYTES;
use super::schema::{cluster_version, command, delete_range, operation, put, txn};

/// An operation takes at least its offset in a vector and the start of its table.
const MIN_OPERATION_BYTES: usize = 8;

/// A table in an unverified buffer. Every access is bounds-checked.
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
    /// The position of a field, or `None` if it is absent.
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

    /// The target position of an offset field.
    fn target(self, slot: u16) -> Option<usize> {
        offset(self.buffer, self.field_position(slot)?)
    }

    fn table(self, slot: u16) -> Option<Self> {
        let table = self.target(slot)?;
        Some(UnverifiedTable { table, ..self })
    }

    /// The length of a vector, and the position of its first element.
    fn vector(self, slot: u16) -> (usize, usize) {
        let found = self.target(slot).and_then(|start| {
            let count = u32::from_le_bytes(number(self.buffer, start)?);
            Some((count as usize, start + 4))
        });
        found.unwrap_or_default()
    }
}

/// Calls `visit` with the key and value lengths of each put, single-key delete and lease checkpoint. For another command that changes no keys, it passes
/// the length of the whole command. Returns `None` if the command is unreadable. Also returns `None` if it deletes a range, revokes
/// a lease or uses `ignore_value`, because the lengths then do not bound the space that it needs.
pub(crate) fn visit_lengths(buffer: &[u8], visit: &mut impl FnMut(usize, usize)) -> Option<()> {
    let table = offset(buffer, 0)?;
    let root = UnverifiedTable { buffer, table };
    let body = root.table(command::BODY)?;
    match root.byte(command::BODY_TYPE) {
        command::PUT => visit_put(body, visit),
        command::DELETE_RANGE => visit_deletion(body, visit),
        command::TXN => {
            // Limit the operations to what the buffer can hold, because corrupt offsets may visit a table repeatedly.
            let mut left = buffer.len() / MIN_OPERATION_BYTES;
            visit_txn(body, MAX_TXN_DEPTH, &mut left, visit)
        }
        command::LEASE_REVOKE => None,
        command::CLUSTER_VERSION if body.vector(cluster_version::LEASE_CHECKPOINTS).0 > 0 => {
            let (bytes, _) = body.vector(cluster_version::LEASE_CHECKPOINTS);
            let rows = bytes.min(buffer.len()) / CHECKPOINT_BYTES;
            (0..rows).for_each(|_| visit(CHECKPOINT_BYTES, 0));
            Some(())
        }
        _ => {
            visit(buffer.len(), 0);
            Some(())
        }
    }
}

fn visit_put(body: UnverifiedTable<'_>, visit: &mut impl FnMut(usize, usize)) -> Option<()> {
    if body.byte(put::FLAGS) & put::IGNORE_VALUE != 0 {
        return None;
    }
    visit(body.vector(put::KEY).0, body.vector(put::VALUE).0);
    Some(())
}

fn visit_deletion(body: UnverifiedTable<'_>, visit: &mut impl FnMut(usize, usize)) -> Option<()> {
    if body.vector(delete_range::RANGE_END).0 != 0 {
        return None;
    }
    visit(body.vector(delete_range::KEY).0, 0);
    Some(())
}

fn visit_txn(
    body: UnverifiedTable<'_>,
    depth: usize,
    left: &mut usize,
    visit: &mut impl FnMut(usize, usize),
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
                operation::PUT => visit_put(inner, visit)?,
                operation::DELETE_RANGE => visit_deletion(inner, visit)?,
                operation::TXN => visit_txn(inner, depth, left, visit)?,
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
        let mut found = Vec::new();
        visit_lengths(command, &mut |key, value| found.push((key, value)))?;
        Some(found)
    }

    fn lengths_of(body: &Body<'_>) -> Option<Vec<(usize, usize)>> {
        let command = Encoder::new().encode(&Header::default(), body).unwrap();
        // Truncated or corrupt input must not cause a panic or a hang.
        for length in 0..command.len() {
            let _ = lengths(&command[..length]);
        }
        for at in 0..command.len() {
            let mut corrupt = command.to_vec();
            corrupt[at] ^= 0xff;
            let _ = lengths(&corrupt);
        }
        lengths(&command)
    }

    #[test]
    fn commands_with_unbounded_space_needs_are_detected() {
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
