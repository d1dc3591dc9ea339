//! Proposes the puts, deletes and transactions of one reactor's clients, and responds once they are applied.

use super::errors::unexpected;
use super::operations::{Operations, count_txn};
use super::write_message::WriteMessage;
use super::write_response::{WriteRequest, WriteResponder, admit};
use crate::metrics::{begin_put, end_put};
use crate::protocols::grpc::{RequestContext, Responder};
use crate::replica::sequencer::{Outcome, Recipients, SequencerHandle};
use reeve_engine::apply::Applied;
use reeve_engine::command::Body;
use slab::Slab;
use std::cell::RefCell;
use std::rc::Rc;

/// A table with space for more writes than this frees its memory when it becomes empty.
const KEPT_WRITES: usize = 256;

/// The writes that wait for their outcomes.
#[derive(Default)]
pub(super) struct KeyWrites(RefCell<Slab<(Kind, WriteResponder)>>);

/// What the metrics need to know about a write's request.
#[derive(Clone, Copy)]
enum Kind {
    Put { reads_previous: bool },
    DeleteRange { reads_previous: bool },
    Txn { compares: usize },
}

impl Kind {
    fn of(body: &Body<'_>) -> Self {
        match body {
            Body::Put(put) => Kind::Put {
                reads_previous: put.prev_kv || put.ignore_value || put.ignore_lease,
            },
            Body::DeleteRange(delete) => Kind::DeleteRange {
                reads_previous: delete.prev_kv,
            },
            Body::Txn(txn) => Kind::Txn {
                compares: txn.compares.len(),
            },
            _ => unreachable!("the request must change keys"),
        }
    }
}

impl KeyWrites {
    /// Serves a write. `body` must be the body of `request`.
    #[inline]
    pub(super) fn serve(
        self: &Rc<Self>,
        handle: &Rc<SequencerHandle>,
        context: &RequestContext,
        request: &impl WriteRequest,
        body: &Body<'_>,
        responder: Responder,
    ) {
        // The sequencer cannot wait for memory while it applies the write, so the memory for the response is reserved first.
        let writes = Rc::clone(self);
        admit(
            handle,
            context,
            request,
            body,
            responder,
            |handle, context, body, responder| {
                let (kind, since) = (Kind::of(body), responder.admitted_at);
                if let Kind::Put { .. } = kind {
                    begin_put();
                }
                let key = writes.0.borrow_mut().insert((kind, responder));
                handle.propose_for(context, body, since, writes, key);
            },
        );
    }

    fn remove(&self, key: usize) -> (Kind, WriteResponder) {
        let mut table = self.0.borrow_mut();
        let write = table.remove(key);
        if table.is_empty() && table.capacity() > KEPT_WRITES {
            *table = Slab::new();
        }
        write
    }
}

impl Recipients for KeyWrites {
    fn receive(&self, handle: &SequencerHandle, key: usize, outcome: Outcome) {
        let (kind, responder) = self.remove(key);
        let buffer = handle.response_buffer.take();

        // A write that reads the previous key-value also counts as a range.
        let count = |puts, deletes, reads_previous: bool| {
            let ranges = reads_previous.into();
            Operations {
                ranges,
                puts,
                deletes,
            }
            .count();
        };
        let response = match (kind, outcome) {
            (Kind::Put { reads_previous }, Ok(Applied::Put { revision, previous })) => {
                count(1, 0, reads_previous);
                Ok(WriteMessage::put(
                    buffer,
                    &handle.header(revision),
                    previous,
                ))
            }
            (
                Kind::DeleteRange { reads_previous },
                Ok(Applied::DeleteRange {
                    revision,
                    deleted,
                    previous,
                }),
            ) => {
                count(0, 1, reads_previous);
                let header = handle.header(revision);
                Ok(WriteMessage::delete_range(
                    buffer, &header, deleted, previous,
                ))
            }
            (Kind::Txn { compares }, Ok(Applied::Txn { revision, result })) => {
                count_txn(compares, &result);
                Ok(WriteMessage::txn(buffer, &handle.header(revision), result))
            }
            (_, other) => Err(unexpected(other)),
        };

        responder.finish(handle, response);
        if let Kind::Put { .. } = kind {
            end_put();
        }
    }

    fn forget(&self, key: usize) {
        drop(self.remove(key));
    }
}
