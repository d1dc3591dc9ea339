//! The sending half of calls: queues responses and sends them under HTTP/2 flow control.

use super::{
    call::{BodyHandling, Call, End, UnsentData},
    calls::Calls,
};
use crate::protocols::grpc::{CallId, Code, Disconnected, GZIP, Status, compress};
use bytes::Bytes;
use reeve_http2::{
    ErrorCode, StreamClosed,
    grpc::{PREFIX_BYTES, compressed_prefix, percent_encode, prefix},
};
use std::task::{Context, Poll, ready};

/// The approximate memory overhead of a piece in a send queue.
const PIECE_OVERHEAD: usize = 96;

/// Larger messages are not compressed: that would block the reactor for too long.
const MAX_COMPRESSED_BYTES: usize = 256 * 1024;

impl Calls {
    /// Ends a call with an optional last message and the trailers.
    pub(super) fn finish(&mut self, id: CallId, outcome: Result<Option<Bytes>, Status>) {
        if !matches!(&outcome, Ok(Some(message)) if self.try_respond(id, message)) {
            self.finish_in_queue(id, outcome);
        }
    }

    /// Ends a call with a last message, which needs a buffer of its own only if it has to wait.
    pub(super) fn finish_with_copy(&mut self, id: CallId, message: &[u8]) {
        if !self.try_respond(id, message) {
            self.finish_in_queue(id, Ok(Some(Bytes::copy_from_slice(message))));
        }
    }

    /// Copies a unary response straight to the output, if flow control accepts it whole. Returns whether that has ended the call.
    fn try_respond(&mut self, id: CallId, message: &[u8]) -> bool {
        let is_untouched = self.table.get(id).is_some_and(|call| {
            let outgoing = &call.outgoing;
            !matches!(call.body_handling, BodyHandling::Plain)
                && outgoing.end.is_none()
                && !outgoing.headers_sent
                && !outgoing.compresses
        });
        let has_ended = is_untouched && self.connection.respond_unary(id, &[message]) != Ok(false);
        if has_ended {
            self.remove(id);
        }
        has_ended
    }

    fn finish_in_queue(&mut self, id: CallId, outcome: Result<Option<Bytes>, Status>) {
        let Some(call) = self.table.get(id) else {
            return;
        };
        if call.outgoing.end.is_some() {
            return;
        }
        if matches!(call.body_handling, BodyHandling::Plain) {
            // A plain HTTP client would mistake gRPC trailers for a successful end.
            return self.reset_stream(id);
        }

        match outcome {
            Ok(None) => call.outgoing.end = Some(End::Success),
            Ok(Some(message)) => {
                call.outgoing.end = Some(End::Success);
                self.enqueue_message(id, message);
            }
            // Trailers cannot follow a message that is only partly supplied.
            Err(status) if call.outgoing.unsupplied_bytes > 0 => return self.abort(id, status),
            Err(status) => call.outgoing.end = Some(End::Failure(status)),
        }
        self.send_pending(id);
    }

    /// Ends a call with an error and drops the messages that have not started to be sent.
    ///
    /// If trailers arrive in the middle of a message, clients report "unexpected EOF" and ignore the status in the trailers. So a
    /// partly sent message is completed if possible, and otherwise the stream is reset.
    pub(super) fn abort(&mut self, id: CallId, status: Status) {
        let Some(call) = self.table.get(id) else {
            return;
        };
        if matches!(call.body_handling, BodyHandling::Plain) {
            // A plain HTTP response has no trailers to carry the error.
            return self.reset_stream(id);
        }
        let rest = call.outgoing.rest_of_message();
        let is_late = status.code == Code::DeadlineExceeded;
        if rest > call.outgoing.unsent || (rest > 0 && is_late) {
            let code = match status.code {
                // gRPC clients report CANCEL after their deadline as DeadlineExceeded.
                Code::DeadlineExceeded => ErrorCode::CANCEL,
                // A compaction has overtaken a read, which had no effect. Clients report this as Unavailable, and may retry.
                Code::OutOfRange => ErrorCode::REFUSED_STREAM,
                _ => ErrorCode::INTERNAL_ERROR,
            };
            // A closed stream needs no reset.
            let _ = self.connection.reset(id, code);
            return self.remove(id);
        }
        call.outgoing.drop_unstarted();
        call.outgoing.end = Some(End::Failure(status));
        self.send_pending(id);
    }

    /// Rejects a request with a gRPC status, without creating any call state.
    pub(super) fn refuse(&mut self, id: CallId, http: u16, status: &Status) {
        // Errors are ignored, because a closed stream needs no response.
        if http == 200 {
            let _ = self
                .connection
                .send_trailers(id, status.code as u32, &status.message);
            return;
        }
        let mut message = Vec::new();
        percent_encode(&status.message, &mut message);
        let code = (status.code as u32).to_string();
        let fields = [
            ("content-type", &b"application/grpc"[..]),
            ("grpc-status", code.as_bytes()),
            ("grpc-message", &message),
        ];
        let _ = self.connection.send_headers(id, http, &fields, true);
    }

    /// Sends the error text for a rejected non-gRPC request. Call it once the request is complete.
    pub(super) fn send_refusal(&mut self, id: CallId) {
        let Some(call) = self.table.get(id) else {
            return;
        };
        let BodyHandling::Refused(http, text) = &mut call.body_handling else {
            return;
        };
        let fields = [("content-type", &b"text/plain; charset=utf-8"[..])];
        let sent = self.connection.send_headers(id, *http, &fields, false);
        let text = Bytes::from(std::mem::take(text));
        if sent.is_err() {
            return self.remove(id);
        }
        call.outgoing.headers_sent = true;
        call.outgoing.end = Some(End::Plain);
        self.enqueue(id, None, text);
        self.send_pending(id);
    }

    /// Queues response bytes of a call, after a message prefix if one is given.
    pub(super) fn send(
        &mut self,
        id: CallId,
        length_prefix: Option<[u8; PREFIX_BYTES]>,
        body: Bytes,
    ) -> Result<(), Disconnected> {
        let call = self.table.get(id).ok_or(Disconnected)?;
        if call.outgoing.end.is_some() {
            return Err(Disconnected);
        }
        // If the length in the gRPC prefix exceeds that of `body`, the rest of the message follows in later calls to `send`.
        let whole = length_prefix.is_some_and(|bytes| bytes == prefix(body.len() as u32));
        if !whole {
            self.enqueue(id, length_prefix, body);
        } else if self.send_directly(id, &[&body])? {
            return Ok(());
        } else {
            self.enqueue_message(id, body);
        }
        self.send_pending(id);
        Ok(())
    }

    /// Copies a message of a stream straight to the output, if nothing waits before it and flow control accepts it whole. Returns
    /// whether it has done so.
    pub(super) fn send_directly(
        &mut self,
        id: CallId,
        message: &[&[u8]],
    ) -> Result<bool, Disconnected> {
        let outgoing = &mut self.table.get(id).ok_or(Disconnected)?.outgoing;
        if outgoing.end.is_some() || outgoing.unsent > 0 || outgoing.compresses {
            return Ok(false);
        }
        outgoing.headers_sent = true;
        let sent = self.connection.send_message(id, message);
        sent.map_err(|StreamClosed| Disconnected)
    }

    /// Queues a whole message and counts it against the memory budget. The message is compressed if the client compresses its
    /// requests. Messages that are sent in pieces are never compressed.
    fn enqueue_message(&mut self, id: CallId, message: Bytes) {
        let compresses = self
            .table
            .get(id)
            .is_some_and(|call| call.outgoing.compresses);
        let compressed =
            (compresses && message.len() <= MAX_COMPRESSED_BYTES).then(|| compress(&message));
        let (prefix, message) = match compressed.flatten() {
            Some(compressed) => (compressed_prefix(compressed.len() as u32), compressed),
            None => (prefix(message.len() as u32), message),
        };
        let bytes = message.len();
        let message = self.budget.responses.count_as(message, bytes);
        self.enqueue(id, Some(prefix), message);
    }

    /// Appends bytes to a call's send queue. The caller must call [`Calls::send_pending`] afterwards.
    fn enqueue(&mut self, id: CallId, prefix: Option<[u8; PREFIX_BYTES]>, body: Bytes) {
        const HEADERS: [(&str, &[u8]); 2] = [
            ("content-type", b"application/grpc"),
            ("grpc-encoding", GZIP),
        ];
        let Some(call) = self.table.get(id) else {
            return;
        };
        if call.outgoing.compresses && !call.outgoing.headers_sent {
            call.outgoing.headers_sent = true;
            // A closed stream needs no headers.
            let _ = self.connection.send_headers(id, 200, &HEADERS, false);
        }
        call.outgoing.push(prefix, body);
    }

    /// Resumes a call that was waiting for its turn to send.
    pub(super) fn continue_sending(&mut self, id: CallId) {
        if let Some(call) = self.table.get(id) {
            call.outgoing.waits_for_window = false;
            call.wake_space();
            self.send_pending(id);
        }
    }

    /// Sends as much as the windows and the output buffer allow, and ends the call after its last byte.
    pub(super) fn send_pending(&mut self, id: CallId) {
        let Some(call) = self.table.get(id) else {
            return;
        };
        if call.outgoing.unsent > 0 && !call.outgoing.waits_for_window {
            if send_queued(&mut self.connection, call).is_err() {
                return self.remove(id);
            }
            call.wake_space();
        }

        let is_streaming = matches!(call.body_handling, BodyHandling::Streaming);
        let counted = UnsentData {
            bytes: if is_streaming {
                0
            } else {
                call.outgoing.unsent
            },
            pieces: call.outgoing.queue.len(),
        };
        let before = std::mem::replace(&mut call.outgoing.counted, counted);
        self.recount_unsent(before, counted);

        // The trailers end the stream, so they wait for the last queued byte.
        let Some(call) = self.table.get(id).filter(|call| call.outgoing.unsent == 0) else {
            return;
        };
        let sent = match &call.outgoing.end {
            None => return,
            // END_STREAM was sent with the last DATA frame.
            Some(End::Plain) => Ok(()),
            Some(End::Success) => self.connection.send_trailers(id, Code::Ok as u32, ""),
            Some(End::Failure(status)) => {
                self.connection
                    .send_trailers(id, status.code as u32, &status.message)
            }
        };
        // An error means that the stream is already closed.
        let _ = sent;
        self.remove(id);
    }

    /// Updates the connection's totals after one call's part of them has changed.
    pub(super) fn recount_unsent(&mut self, before: UnsentData, after: UnsentData) {
        self.unsent.bytes = self.unsent.bytes + after.bytes - before.bytes;
        self.unsent.pieces = self.unsent.pieces + after.pieces - before.pieces;
        self.queue_charge.set(self.unsent.pieces * PIECE_OVERHEAD);
    }

    /// Ready once the call has no unsent bytes and the client's windows are open. Returns the number of bytes that the windows
    /// allow to be sent.
    pub(super) fn poll_capacity(
        &mut self,
        id: CallId,
        cx: &mut Context<'_>,
    ) -> Poll<Result<usize, Disconnected>> {
        ready!(self.poll_unsent_below(id, 1, cx))?;
        match (self.connection.request_capacity(id), self.table.get(id)) {
            (Ok(0), Some(call)) => {
                call.space_waker = Some((1, cx.waker().clone()));
                Poll::Pending
            }
            (capacity, _) => Poll::Ready(capacity.map_err(|_| Disconnected)),
        }
    }

    /// The bytes of the call that wait for window or output buffer space.
    pub(super) fn unsent_of(&mut self, id: CallId) -> usize {
        self.table.get(id).map_or(0, |call| call.outgoing.unsent)
    }

    /// Ready once less than `threshold` bytes of the call are unsent.
    pub(super) fn poll_unsent_below(
        &mut self,
        id: CallId,
        threshold: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Disconnected>> {
        let Some(call) = self.table.get(id) else {
            return Poll::Ready(Err(Disconnected));
        };
        if call.outgoing.unsent < threshold {
            return Poll::Ready(Ok(()));
        }
        call.space_waker = Some((threshold, cx.waker().clone()));
        Poll::Pending
    }
}

/// Sends as much of a call's queue as flow control allows.
fn send_queued(
    connection: &mut reeve_http2::Connection,
    call: &mut Call,
) -> Result<(), StreamClosed> {
    let outgoing = &mut call.outgoing;
    connection.send_headers_grpc(call.id)?;
    outgoing.headers_sent = true;
    let plain = matches!(outgoing.end, Some(End::Plain));
    let sent = connection.send_pieces(call.id, &mut outgoing.queue, plain)?;
    outgoing.record_sent(sent);
    outgoing.waits_for_window = outgoing.unsent > 0;
    Ok(())
}
