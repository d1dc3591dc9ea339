//! Reads single fields of a command without parsing it. The rest of the command is not checked.

use super::schema::{command, compare, put, txn};
use super::table::Input;

/// Whether the values of the command's puts are packed (see [`crate::value`]).
#[must_use]
pub fn has_packed_values(buffer: &[u8]) -> bool {
    let bits = Input::new(buffer).map(|input| input.root().unsigned(command::MUST_UNDERSTAND));
    bits.is_some_and(|bits| bits & command::PACKED_VALUES != 0)
}

/// Whether the command is a put, a delete or a transaction.
#[must_use]
pub fn changes_only_keys(buffer: &[u8]) -> bool {
    let kind = Input::new(buffer).map(|input| input.root().byte(command::BODY_TYPE));
    matches!(
        kind,
        Some(command::PUT | command::DELETE_RANGE | command::TXN)
    )
}

/// The key of a put, or of a transaction's first compare.
pub(crate) fn first_key(buffer: &[u8]) -> Option<&[u8]> {
    let input = Input::new(buffer)?;
    let root = input.root();
    let body = root.table(command::BODY);
    match root.byte(command::BODY_TYPE) {
        command::PUT => Some(body.bytes(put::KEY)),
        command::TXN => Some(body.tables(txn::COMPARES).next()?.bytes(compare::KEY)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{
        Body, Command, Compare, CompareTarget, DeleteRange, Encoder, Header, Operation, Put,
        RangeRequest, Relation, RequestId, Txn, ValueEncoding,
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

    /// Whatever the bytes are, the partial readers must agree with the parser.
    fn compare(buffer: &[u8]) {
        let (key, guarded) = (first_key(buffer), Command::parse_guarded_put(buffer));
        let Ok(command) = Command::parse(buffer) else {
            return assert_eq!(guarded, None, "{buffer:?}");
        };
        let expected = match &command.body {
            Body::Put(put) => Some(put.key),
            Body::Txn(txn) => txn.compares.first().map(|compare| compare.key),
            _ => None,
        };
        assert_eq!(key, expected, "{buffer:?}");

        let Some((Command { header, body }, expected)) = guarded else {
            return;
        };
        let (Body::Put(put), Body::Txn(txn)) = (body, command.body) else {
            panic!("{buffer:?}");
        };
        assert_eq!(header, command.header);
        assert_eq!(txn.compares, [guard(put.key, expected)]);
        assert_eq!(txn.success, [Operation::Put(put)]);
    }

    fn guard(key: &[u8], expected: i64) -> Compare<'_> {
        Compare {
            key,
            range_end: b"",
            target: CompareTarget::Mod(expected),
            relation: Relation::Equal,
        }
    }

    /// Guarded puts with and without a read in the other branch.
    fn guarded_puts() -> impl Iterator<Item = Vec<u8>> {
        let (key, value) = (&b"key"[..], &[b'v'; 1000]);
        (0..2).map(move |reads| {
            let read = RangeRequest {
                key,
                ..RangeRequest::default()
            };
            let body = Body::Txn(Txn {
                compares: vec![guard(key, 7)],
                success: vec![Operation::Put(Put {
                    key,
                    value,
                    ..Put::default()
                })],
                failure: vec![Operation::Range(read); reads],
            });
            let command =
                Encoder::new().encode_as(&Header::default(), &body, ValueEncoding::Compressed);
            let command = command.unwrap().to_vec();
            assert!(Command::parse_guarded_put(&command).is_some());
            command
        })
    }

    #[test]
    fn the_partial_readers_agree_with_the_parser() {
        let mut random = SplitMix64::new(1);
        for (number, command) in puts()
            .chain(transactions())
            .chain(guarded_puts())
            .enumerate()
        {
            assert!(Command::parse(&command).is_ok());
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
