//! Encodes the responses to puts, deletes and writing transactions.
//!
//! A response can hold 256 MiB of key-values. Copying them at once would block the reactor and double the memory, so a large
//! response keeps the engine's lists, which are copied a piece at a time as the client reads.

use super::encode::{delimited, delimited_length, put_header, put_length, put_number};
use crate::runtime::budget::UNRESERVED_BYTES;
use prost::encoding::encoded_len_varint;
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_engine::mvcc::{KeyValues, OperationResult, TxnResult};

/// Enough for a header and a few numbers.
const INITIAL_BYTES: usize = 64;

/// An encoded response. Each constructor takes the empty buffer to build it in.
pub(super) struct WriteMessage {
    /// The message without `lists`.
    bytes: Vec<u8>,
    lists: Vec<List>,
}

/// A repeated field of key-values that have not been copied into the message.
struct List {
    /// The position in [`WriteMessage::bytes`] at which the list belongs.
    offset: usize,
    tag: [u8; 1],
    pairs: KeyValues,
}

impl WriteMessage {
    /// `PutResponse`.
    #[inline]
    pub(super) fn put(
        buffer: Vec<u8>,
        header: &ResponseHeader,
        previous: Option<KeyValues>,
    ) -> Self {
        let mut message = Self::new(buffer, header);
        message.append_put(previous);
        message
    }

    /// `DeleteRangeResponse`.
    pub(super) fn delete_range(
        buffer: Vec<u8>,
        header: &ResponseHeader,
        deleted: i64,
        previous: KeyValues,
    ) -> Self {
        let mut message = Self::new(buffer, header);
        message.append_delete(deleted, previous);
        message
    }

    /// `TxnResponse`.
    pub(super) fn txn(buffer: Vec<u8>, header: &ResponseHeader, result: TxnResult) -> Self {
        let mut message = Self::new(buffer, header);
        message.append_txn(result);
        message
    }

    pub(super) fn len(&self) -> usize {
        let lists = self.lists.iter().map(|list| list_length(&list.pairs));
        self.bytes.len() + lists.sum::<usize>()
    }

    /// The whole message, if it is small enough to be sent without a reservation.
    #[inline]
    pub(super) fn into_small(self) -> Result<Vec<u8>, Self> {
        if self.lists.is_empty() && self.bytes.len() <= UNRESERVED_BYTES {
            Ok(self.bytes)
        } else {
            Err(self)
        }
    }

    /// Returns a function that copies the given number of further bytes, or as many as are left.
    pub(super) fn reader(&self) -> impl FnMut(usize) -> Vec<u8> {
        let (mut slices, mut rest) = (self.slices(), &[][..]);
        move |length| {
            let mut piece = Vec::with_capacity(length);
            while piece.len() < length {
                if rest.is_empty() {
                    let Some(slice) = slices.next() else { break };
                    rest = slice;
                }
                let (taken, left) = rest.split_at(rest.len().min(length - piece.len()));
                piece.extend_from_slice(taken);
                rest = left;
            }
            piece
        }
    }

    fn slices(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        let lists = self.lists.iter().flat_map(move |list| {
            let before = &self.bytes[std::mem::replace(&mut start, list.offset)..list.offset];
            std::iter::once(before).chain(list.slices())
        });
        lists.chain([&self.bytes[self.lists.last().map_or(0, |list| list.offset)..]])
    }

    #[inline]
    fn new(mut bytes: Vec<u8>, header: &ResponseHeader) -> Self {
        bytes.reserve(INITIAL_BYTES);
        put_header(header, &mut bytes);
        Self {
            bytes,
            lists: Vec::new(),
        }
    }

    #[inline]
    fn append_put(&mut self, previous: Option<KeyValues>) {
        if let Some(previous) = previous {
            self.append_list(2, previous);
        }
    }

    fn append_delete(&mut self, deleted: i64, previous: KeyValues) {
        put_number(2, deleted, &mut self.bytes);
        self.append_list(3, previous);
    }

    fn append_txn(&mut self, txn: TxnResult) {
        put_number(2, txn.succeeded.into(), &mut self.bytes);
        for result in txn.results {
            let ((field, revision), length) = (field_and_revision(&result), result_length(&result));
            put_length(3, delimited_length(length), &mut self.bytes);
            put_length(field, length, &mut self.bytes);
            put_header(
                &ResponseHeader {
                    revision,
                    ..ResponseHeader::default()
                },
                &mut self.bytes,
            );
            match result {
                OperationResult::Range {
                    count, more, pairs, ..
                } => {
                    self.append_list(2, pairs);
                    put_number(3, more.into(), &mut self.bytes);
                    put_number(4, count, &mut self.bytes);
                }
                OperationResult::Put { previous, .. } => self.append_put(previous),
                OperationResult::DeleteRange {
                    deleted, previous, ..
                } => self.append_delete(deleted, previous),
                OperationResult::Txn(nested) => self.append_txn(nested),
            }
        }
    }

    fn append_list(&mut self, field: u8, pairs: KeyValues) {
        if pairs.is_empty() {
            return;
        }
        let (offset, length) = (self.bytes.len(), list_length(&pairs));
        let list = List {
            offset,
            tag: [delimited(field)],
            pairs,
        };
        if offset + length > UNRESERVED_BYTES {
            return self.lists.push(list);
        }
        self.bytes.reserve(length + INITIAL_BYTES);
        list.slices()
            .for_each(|slice| self.bytes.extend_from_slice(slice));
    }
}

impl List {
    fn slices(&self) -> impl Iterator<Item = &[u8]> {
        self.pairs
            .prefixed_messages()
            .flat_map(|(length, message)| [&self.tag, length, message])
    }
}

/// The result's field number in `ResponseOp`, and the revision, which is all that its header holds. The header of a nested
/// transaction is empty.
fn field_and_revision(result: &OperationResult) -> (u8, i64) {
    match *result {
        OperationResult::Range { revision, .. } => (1, revision),
        OperationResult::Put { revision, .. } => (2, revision),
        OperationResult::DeleteRange { revision, .. } => (3, revision),
        OperationResult::Txn(_) => (4, 0),
    }
}

/// The length of the message that the result's `ResponseOp` wraps.
fn result_length(result: &OperationResult) -> usize {
    let body = match result {
        OperationResult::Range {
            count, more, pairs, ..
        } => list_length(pairs) + number_length((*more).into()) + number_length(*count),
        OperationResult::Put { previous, .. } => previous.as_ref().map_or(0, list_length),
        OperationResult::DeleteRange {
            deleted, previous, ..
        } => number_length(*deleted) + list_length(previous),
        OperationResult::Txn(nested) => {
            let wrapped = |result| delimited_length(delimited_length(result_length(result)));
            number_length(nested.succeeded.into())
                + nested.results.iter().map(wrapped).sum::<usize>()
        }
    };
    let (_, revision) = field_and_revision(result);
    delimited_length(number_length(revision)) + body
}

/// Each key-value needs a one-byte tag besides its stored bytes.
fn list_length(pairs: &KeyValues) -> usize {
    pairs.encoded_bytes() + pairs.len()
}

fn number_length(value: i64) -> usize {
    match value {
        0 => 0,
        value => 1 + encoded_len_varint(value.cast_unsigned()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::encode::owned;
    use super::*;
    use prost::Message;
    use reeve_api::etcdserverpb::{self as pb, response_op::Response};
    use reeve_api::mvccpb;
    use reeve_engine::mvcc::KeyValue;

    const HEADER: ResponseHeader = ResponseHeader {
        cluster_id: u64::MAX,
        member_id: 7,
        revision: 300,
        raft_term: 2,
    };

    /// Numbers of key-values, and the sizes of their values.
    const SHAPES: [(i64, usize); 7] = [
        (0, 0),
        (1, 0),
        (20, 5),
        (1, 6000),
        (1, UNRESERVED_BYTES),
        (1000, 100),
        (3, 200_000),
    ];

    fn list(count: i64, bytes: usize) -> KeyValues {
        let value: Vec<u8> = (0..=250).cycle().take(bytes).collect();
        let mut pairs = KeyValues::default();
        for version in 0..count {
            pairs.push(&KeyValue {
                key: b"key",
                create_revision: 2,
                mod_revision: 300,
                version,
                lease: -1,
                value: &value,
                value_length: bytes as u64,
            });
        }
        pairs
    }

    fn owned_list(pairs: &KeyValues) -> Vec<mvccpb::KeyValue> {
        pairs.iter().map(|pair| owned(&pair)).collect()
    }

    fn check(message: WriteMessage, expected: &impl Message) {
        let expected = expected.encode_to_vec();
        assert_eq!(message.len(), expected.len());
        assert!(
            message.bytes.len() < UNRESERVED_BYTES + 1000,
            "large lists must not be copied"
        );
        for size in [1 + expected.len() / 5000, 4096, expected.len() + 1] {
            let mut read = message.reader();
            assert!(expected.chunks(size).all(|piece| read(size) == piece));
            assert!(read(1).is_empty());
        }
        assert_eq!(
            message.into_small().ok(),
            (expected.len() <= UNRESERVED_BYTES).then_some(expected)
        );
    }

    fn nested_txn(header: ResponseHeader, result: &TxnResult) -> pb::TxnResponse {
        pb::TxnResponse {
            header: Some(header),
            succeeded: result.succeeded,
            responses: result.results.iter().map(operation).collect(),
        }
    }

    fn operation(result: &OperationResult) -> pb::ResponseOp {
        let header = |revision: &i64| {
            Some(ResponseHeader {
                revision: *revision,
                ..ResponseHeader::default()
            })
        };
        let response = match result {
            OperationResult::Range {
                revision,
                count,
                more,
                pairs,
            } => Response::ResponseRange(pb::RangeResponse {
                header: header(revision),
                kvs: owned_list(pairs),
                more: *more,
                count: *count,
            }),
            OperationResult::Put { revision, previous } => Response::ResponsePut(pb::PutResponse {
                header: header(revision),
                prev_kv: previous
                    .as_ref()
                    .and_then(|pairs| pairs.iter().next())
                    .map(|pair| owned(&pair)),
            }),
            OperationResult::DeleteRange {
                revision,
                deleted,
                previous,
            } => Response::ResponseDeleteRange(pb::DeleteRangeResponse {
                header: header(revision),
                deleted: *deleted,
                prev_kvs: owned_list(previous),
            }),
            OperationResult::Txn(result) => {
                Response::ResponseTxn(nested_txn(ResponseHeader::default(), result))
            }
        };
        pb::ResponseOp {
            response: Some(response),
        }
    }

    #[test]
    fn puts_and_deletes_match_prost() {
        let header = Some(HEADER);
        check(
            WriteMessage::put(Vec::new(), &HEADER, None),
            &pb::PutResponse {
                header,
                prev_kv: None,
            },
        );
        for (deleted, bytes) in SHAPES {
            let (one, all) = (list(deleted.min(1), bytes), list(deleted, bytes));
            let (prev_kv, prev_kvs) = (owned_list(&one).pop(), owned_list(&all));
            check(
                WriteMessage::put(Vec::new(), &HEADER, Some(one)),
                &pb::PutResponse { header, prev_kv },
            );
            check(
                WriteMessage::delete_range(Vec::new(), &HEADER, deleted, all),
                &pb::DeleteRangeResponse {
                    header,
                    deleted,
                    prev_kvs,
                },
            );
        }
    }

    #[test]
    fn nested_transactions_match_prost() {
        for (count, bytes) in SHAPES {
            let mut txn = TxnResult::default();
            for revision in [1, 128, i64::MAX] {
                let succeeded = !txn.succeeded;
                let results = vec![
                    OperationResult::Range {
                        revision,
                        count,
                        more: succeeded,
                        pairs: list(count, bytes),
                    },
                    OperationResult::Put {
                        revision,
                        previous: None,
                    },
                    OperationResult::Txn(txn),
                    OperationResult::Put {
                        revision,
                        previous: Some(list(count.min(1), bytes)),
                    },
                    OperationResult::DeleteRange {
                        revision,
                        deleted: count,
                        previous: list(count, bytes),
                    },
                ];
                txn = TxnResult { succeeded, results };
                check(
                    WriteMessage::txn(Vec::new(), &HEADER, txn.clone()),
                    &nested_txn(HEADER, &txn),
                );
            }
        }
    }
}
