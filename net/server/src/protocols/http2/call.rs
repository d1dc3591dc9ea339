//! The state of one call, and the table of a connection's open calls.

use crate::protocols::grpc::{CallId, MethodIndex, RequestContext, Status};
use crate::runtime::client_load::OpenCall;
use bytes::Bytes;
use reeve_http2::{
    FieldKind, RequestHead,
    grpc::{Messages, PREFIX_BYTES},
};
use std::{collections::VecDeque, rc::Rc, task::Waker, time::Instant};

/// How the request body is handled.
#[derive(Debug)]
pub(super) enum BodyHandling {
    /// The first message starts the unary handler.
    Unary(MethodIndex, RequestContext),
    /// The unary handler has received its message. Further messages are dropped, as in grpc-go.
    Served,
    /// The handler takes the messages one by one.
    Streaming,
    /// The request is not gRPC and goes to the HTTP handler.
    Plain,
    /// The request is not gRPC and is rejected. Its body is discarded, and then the client gets this HTTP status and text.
    Refused(u16, String),
}

/// How a response ends after its last message.
#[derive(Debug)]
pub(super) enum End {
    /// With trailers that report success.
    Success,
    /// With trailers that report an error.
    Failure(Status),
    /// Without trailers: the response is not gRPC.
    Plain,
}

/// Whether the message of a unary call may arrive, as far as the limits on its client are concerned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Hold {
    /// Its size is not known yet.
    #[default]
    Undecided,
    Held,
    Free,
}

/// The approximate memory overhead of a queued message, so that empty messages count too.
const MESSAGE_OVERHEAD: usize = 64;

/// The receiving side of a call.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    /// Splits the body into messages.
    pub(super) messages: Messages,
    /// Messages that the handler has not taken, and whether each is compressed.
    waiting: VecDeque<(Bytes, bool)>,
    /// The memory used by `waiting`.
    pub(super) waiting_bytes: usize,
    /// The bytes of this call's incomplete and queued messages that are currently counted in the connection's total.
    pub(super) accounted_bytes: usize,
    /// The incomplete message has a window for all of its bytes.
    pub(super) is_granted: bool,
    /// The missing bytes of that message that are currently counted in the connection's total.
    pub(super) granted_bytes: usize,
    /// The memory reserved for the incomplete message. With a reservation, the message can arrive even while the connection is
    /// throttled.
    pub(super) reserved: usize,
    /// The number of timeout checks, which run about once a second, since the reservation was made.
    pub(super) reservation_age_checks: u32,
    /// The call is in the queue for a reservation.
    pub(super) awaits_reservation: bool,
    pub(super) hold: Hold,
    /// The client has sent its last byte.
    pub(super) complete: bool,
}

impl Incoming {
    /// Queues a message for the handler.
    pub(super) fn push(&mut self, message: Bytes, is_compressed: bool) {
        self.waiting_bytes += message.len() + MESSAGE_OVERHEAD;
        self.waiting.push_back((message, is_compressed));
    }

    /// The next message for the handler, and whether it is compressed.
    pub(super) fn pop(&mut self) -> Option<(Bytes, bool)> {
        let (message, is_compressed) = self.waiting.pop_front()?;
        self.waiting_bytes -= message.len() + MESSAGE_OVERHEAD;
        Some((message, is_compressed))
    }
}

/// The sending side of a call.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    /// The response headers have been sent.
    pub(super) headers_sent: bool,
    /// Responses are compressed because the client compresses its requests. The response headers announce this.
    pub(super) compresses: bool,
    /// Body pieces that wait for flow-control windows or output buffer space.
    pub(super) queue: VecDeque<Bytes>,
    /// Bytes in `queue`.
    pub(super) unsent: usize,
    /// The unsent bytes of each message, including its length prefix. An entry is added when the prefix is queued.
    messages: VecDeque<usize>,
    /// The first of those messages is partly sent.
    is_mid_message: bool,
    /// The bytes of the last message that the handler has not supplied yet.
    pub(super) unsupplied_bytes: usize,
    /// The amount that this call currently contributes to the connection's total of unsent data.
    pub(super) counted: UnsentData,
    /// The call is waiting for a `WindowOpened` event.
    pub(super) waits_for_window: bool,
    /// How the call ends once `queue` is empty.
    pub(super) end: Option<End>,
}

/// The amount of data in send queues.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct UnsentData {
    /// The number of bytes. Streaming calls are excluded, because their handlers limit their own queues.
    pub(super) bytes: usize,
    /// The number of queued buffers, including those of streaming calls.
    pub(super) pieces: usize,
}

impl Outgoing {
    /// Queues bytes of the body, after the prefix of a new message if one is given.
    pub(super) fn push(&mut self, prefix: Option<[u8; PREFIX_BYTES]>, body: Bytes) {
        if let Some(prefix @ [_, length @ ..]) = prefix {
            self.unsupplied_bytes = u32::from_be_bytes(length) as usize;
            self.messages
                .push_back(PREFIX_BYTES + self.unsupplied_bytes);
            self.unsent += PREFIX_BYTES;
            self.queue.push_back(Bytes::copy_from_slice(&prefix));
        }
        if !body.is_empty() {
            self.unsupplied_bytes = self.unsupplied_bytes.saturating_sub(body.len());
            self.unsent += body.len();
            self.queue.push_back(body);
        }
    }

    /// Records that `bytes` bytes of the queue have been sent.
    pub(super) fn record_sent(&mut self, mut bytes: usize) {
        self.unsent -= bytes;
        while bytes > 0
            && let Some(rest) = self.messages.front_mut()
        {
            let taken = bytes.min(*rest);
            *rest -= taken;
            bytes -= taken;
            self.is_mid_message = *rest > 0;
            if *rest == 0 {
                self.messages.pop_front();
            }
        }
    }

    /// The remaining bytes of a partly sent message, or 0 if there is none.
    pub(super) fn rest_of_message(&self) -> usize {
        let first = self.messages.front().filter(|_| self.is_mid_message);
        first.copied().unwrap_or(0)
    }

    /// Drops all messages that have not started to be sent.
    pub(super) fn drop_unstarted(&mut self) {
        let rest = self.rest_of_message();
        // Dropping whole buffers is exact, because a buffer never spans two messages.
        while self.unsent > rest
            && let Some(piece) = self.queue.pop_back()
        {
            self.unsent -= piece.len();
        }
        self.messages.truncate(usize::from(rest > 0));
        self.unsupplied_bytes = 0;
    }
}

/// One call.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) id: CallId,
    pub(super) body_handling: BodyHandling,
    head: Rc<RequestHead>,
    /// The client's deadline.
    pub(super) deadline: Option<Instant>,
    /// When a gRPC call arrived, and the start of its first message, for the list of clients.
    pub(super) started_at: Option<Instant>,
    pub(super) request: Option<Bytes>,
    pub(super) incoming: Incoming,
    pub(super) outgoing: Outgoing,
    /// The handler that waits for a message.
    pub(super) message_waker: Option<Waker>,
    /// The handler that waits for the unsent bytes to fall below this threshold.
    pub(super) space_waker: Option<(usize, Waker)>,
    /// The task that waits for the call to end.
    pub(super) closed_waker: Option<Waker>,
}

impl Call {
    /// Creates the state of a new call.
    pub(super) fn new(id: CallId, head: Rc<RequestHead>, body_handling: BodyHandling) -> Self {
        Call {
            id,
            body_handling,
            head,
            deadline: None,
            started_at: None,
            request: None,
            incoming: Incoming::default(),
            outgoing: Outgoing::default(),
            message_waker: None,
            space_waker: None,
            closed_waker: None,
        }
    }

    /// The call as an operator sees it; `None` if it is not gRPC.
    pub(super) fn describe(&self) -> Option<OpenCall<'_>> {
        Some(OpenCall {
            path: self.head.path(),
            started_at: self.started_at?,
            request: self.request.as_deref().unwrap_or_default(),
            unsent_bytes: self.outgoing.unsent + self.outgoing.unsupplied_bytes,
        })
    }

    /// The request's `grpc-encoding`.
    pub(super) fn encoding(&self) -> Option<&[u8]> {
        let field = self.head.find(FieldKind::GrpcEncoding)?;
        Some(field.value())
    }

    /// Whether a handler still wants messages from the request body.
    pub(super) fn wants_messages(&self) -> bool {
        matches!(
            self.body_handling,
            BodyHandling::Unary(..) | BodyHandling::Streaming
        ) && self.takes_input()
    }

    /// False once the call has failed, even if the rest of a response message is still being sent.
    pub(super) fn takes_input(&self) -> bool {
        !matches!(self.outgoing.end, Some(End::Failure(_)))
    }

    /// Wakes the handler if it waits for a message.
    pub(super) fn wake_message(&mut self) {
        if let Some(waker) = self.message_waker.take() {
            waker.wake();
        }
    }

    /// Wakes the handler if the unsent bytes have fallen below its threshold.
    pub(super) fn wake_space(&mut self) {
        let unsent = self.outgoing.unsent;
        if let Some((_, waker)) = self
            .space_waker
            .take_if(|(threshold, _)| unsent < *threshold)
        {
            waker.wake();
        }
    }

    /// Wakes all waiting tasks, because the call has ended.
    pub(super) fn wake_all(&mut self) {
        self.wake_message();
        if let Some((_, waker)) = self.space_waker.take() {
            waker.wake();
        }
        if let Some(waker) = self.closed_waker.take() {
            waker.wake();
        }
    }
}

/// A table with more slots than this frees its memory when it becomes empty.
const KEPT_SLOTS: usize = 64;

/// The open calls of a connection, indexed by stream slot.
#[derive(Debug, Default)]
pub(super) struct CallTable {
    slots: Vec<Option<Call>>,
    open: usize,
}

impl CallTable {
    /// Adds a call.
    pub(super) fn insert(&mut self, call: Call) {
        let slot = call.id.slot();
        if slot >= self.slots.len() {
            self.slots.resize_with(slot + 1, || None);
        }
        let before = self.slots[slot].replace(call);
        debug_assert!(before.is_none(), "the slot must be vacant");
        self.open += 1;
    }

    /// The call, if it is still open.
    pub(super) fn get(&mut self, id: CallId) -> Option<&mut Call> {
        let call = self.slots.get_mut(id.slot())?.as_mut()?;
        (call.id == id).then_some(call)
    }

    /// Removes a call.
    pub(super) fn remove(&mut self, id: CallId) -> Option<Call> {
        self.get(id)?;
        let call = self.slots.get_mut(id.slot())?.take();
        self.open -= 1;
        if self.open == 0 && self.slots.len() > KEPT_SLOTS {
            // Free the memory after a burst of calls.
            self.slots = Vec::new();
        }
        call
    }

    /// The number of open calls.
    pub(super) fn count(&self) -> usize {
        self.open
    }

    /// All open calls.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Call> {
        self.slots.iter().flatten()
    }
}
