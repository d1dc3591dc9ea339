//! Reads the key and value lengths of a command without parsing it.
//!
//! For nearly every command, these lengths bound the space that the command needs in the store. The remaining commands need a full
//! estimate before they are proposed. Every command passes through here, so this must be very cheap.

use super::MAX_TXN_DEPTH;
use super::lease_checkpoints::CHECKPOINT_BYTES;
use super::schema::{cluster_version, command, delete_range, operation, put, txn};
use super::table::{Input, Table};

/// Calls `visit` with the key and value lengths of each put, single-key delete and lease checkpoint. For another command that changes no keys, it passes
/// the length of the whole command. Returns `None` if the command is unreadable. Also returns `None` if it deletes a range, revokes
/// a lease or uses `ignore_value`, because the lengths then do not bound the space that it needs.
pub(crate) fn visit_lengths(buffer: &[u8], visit: &mut impl FnMut(usize, usize)) -> Option<()> {
    let input = Input::new(buffer)?;
    let root = input.root();
    let body = root.table(command::BODY);
    match root.byte(command::BODY_TYPE) {
        command::PUT => visit_put(body, visit)?,
        command::DELETE_RANGE => visit_deletion(body, visit)?,
        command::TXN => visit_txn(body, MAX_TXN_DEPTH, visit)?,
        command::LEASE_REVOKE => return None,
        command::CLUSTER_VERSION => match body.bytes(cluster_version::LEASE_CHECKPOINTS).len() {
            0 => visit(buffer.len(), 0),
            bytes => (0..bytes / CHECKPOINT_BYTES).for_each(|_| visit(CHECKPOINT_BYTES, 0)),
        },
        _ => visit(buffer.len(), 0),
    }
    input.check().ok()
}

fn visit_put(body: Table<'_, '_>, visit: &mut impl FnMut(usize, usize)) -> Option<()> {
    if body.byte(put::FLAGS) & put::IGNORE_VALUE != 0 {
        return None;
    }
    visit(body.bytes(put::KEY).len(), body.bytes(put::VALUE).len());
    Some(())
}

fn visit_deletion(body: Table<'_, '_>, visit: &mut impl FnMut(usize, usize)) -> Option<()> {
    if !body.bytes(delete_range::RANGE_END).is_empty() {
        return None;
    }
    visit(body.bytes(delete_range::KEY).len(), 0);
    Some(())
}

fn visit_txn(
    body: Table<'_, '_>,
    depth: usize,
    visit: &mut impl FnMut(usize, usize),
) -> Option<()> {
    let depth = depth.checked_sub(1)?;
    for element in body.tables(txn::SUCCESS).chain(body.tables(txn::FAILURE)) {
        let inner = || element.table(operation::BODY);
        match element.byte(operation::BODY_TYPE) {
            operation::PUT => visit_put(inner(), visit)?,
            operation::DELETE_RANGE => visit_deletion(inner(), visit)?,
            operation::TXN => visit_txn(inner(), depth, visit)?,
            _ => {}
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
