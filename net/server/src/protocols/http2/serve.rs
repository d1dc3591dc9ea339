//! Drives [`Calls`] on a socket. One task reads requests. All responses that are produced in a turn (one iteration of the reactor's
//! event loop) are sent in one write.

use super::backlog::Backlog;
use super::calls::{Calls, ReadyCall};
use super::limits::{Limits, MAX_RESPONSES_IN_PROGRESS};
use super::plain;
use super::waiting::SlotWaiters;
use crate::metrics::record_put_sent;
use crate::protocols::grpc::{
    CallId, CallTransport, ConnectionInfo, Disconnected, Method, Responder, Router, Status,
    start_streaming,
};
use crate::protocols::http::Handler;
use crate::runtime::budget::budget;
use crate::runtime::client_load::Carrier;
use crate::runtime::reactor::{self, Signal};
use crate::runtime::transport::{Connections, PendingOutput, Supervised, Traffic, TransportStream};
use bytes::Bytes;
use reeve_http2::Output;
use reeve_http2::grpc::PREFIX_BYTES;
use std::cell::{Cell, RefCell, RefMut};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// The maximum number of slices in one vectored write.
const PIECES_PER_WRITE: usize = 64;

/// After writing this many bytes, a connection yields to other connections.
const BYTES_PER_TURN: usize = 1024 * 1024;

/// Writing output of at least this size is deferred if the reactor is late in polling its sockets. While memory is short, no
/// further response pieces are added to such output.
const LARGE_OUTPUT_BYTES: usize = 32 * 1024;

/// After the last byte is written, the client gets this long to close its side.
const LINGER: Duration = Duration::from_secs(1);

/// After a connection error, the client gets this long to read the remaining output.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(20);

/// While lingering, up to this many bytes of input are read and discarded.
const LINGER_BYTES: usize = 1024 * 1024;

/// The configuration and handlers for serving a connection.
pub(crate) struct Service {
    pub(crate) limits: Rc<Limits>,
    /// The gRPC methods.
    pub(crate) router: Rc<Router>,
    /// The state shared by all connections of the reactor.
    pub(crate) connections: Rc<Connections>,
    /// The protocols that the listener allows.
    pub(crate) traffic: Traffic,
    /// Handles requests other than gRPC.
    pub(crate) http_handler: Rc<dyn Handler>,
}

/// One HTTP/2 connection.
pub(crate) struct Connection {
    pub(super) calls: RefCell<Calls>,
    stream: Rc<TransportStream>,
    pub(super) service: Service,
    /// The connection is queued for a write at the end of the turn.
    is_write_queued: Cell<bool>,
    /// The connection is queued for the next check of its deadlines.
    is_tick_requested: Cell<bool>,
    /// A read is being processed, and the output will be written afterwards.
    is_receiving: Cell<bool>,
    /// A task is waiting for the socket to become writable.
    is_write_blocked: Cell<bool>,
    pub(super) backlog: Backlog,
    /// Handlers that wait until the output is written.
    awaiting_write: RefCell<Vec<Waker>>,
    /// The number of responses that are being built. Each holds a response slot; `awaiting_slot` has the tasks that wait for one.
    responses_in_progress: Cell<usize>,
    awaiting_slot: RefCell<SlotWaiters>,
    /// The waker of the reading task, while it waits for the output to shrink.
    reader_waker: Cell<Option<Waker>>,
    /// Raised when a task other than the reading one has ended the connection.
    finished: Signal,
    /// The time at which a lingering connection is closed.
    linger_until: Cell<Option<Instant>>,
    pub(super) this: Weak<Connection>,
}

/// The result of one read from the socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Received {
    /// The read filled the buffer, so the socket probably holds more.
    FullBuffer,
    /// The read emptied the socket.
    ShortRead,
    WouldBlock,
    EndOfStream,
}

/// How much of the output was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Written {
    All,
    /// The socket is full, or the limit per turn is reached.
    Part,
}

/// Serves a connection whose first bytes have been read already.
pub(crate) async fn serve(
    service: Service,
    stream: Rc<TransportStream>,
    info: Rc<ConnectionInfo>,
    first: Vec<u8>,
) {
    let limits = Rc::clone(&service.limits);
    let load = Rc::clone(&info.load);
    let calls = Calls::new(limits, budget(), info, service.traffic, Instant::now());
    let connection = Rc::new_cyclic(|this| Connection {
        calls: RefCell::new(calls),
        stream,
        service,
        is_write_queued: Cell::new(false),
        is_tick_requested: Cell::new(false),
        is_receiving: Cell::new(false),
        is_write_blocked: Cell::new(false),
        backlog: Backlog::default(),
        awaiting_write: RefCell::default(),
        responses_in_progress: Cell::new(0),
        awaiting_slot: RefCell::default(),
        reader_waker: Cell::new(None),
        finished: Signal::default(),
        linger_until: Cell::new(None),
        this: Weak::clone(this),
    });
    load.add_carrier(Rc::downgrade(&connection) as Weak<dyn Carrier>);
    let connections = &connection.service.connections;
    connections.supervise(Rc::downgrade(&connection) as Weak<dyn Supervised>);
    if connections.is_draining() {
        connection.drain();
    }
    connection.receive(&first);
    drop(first);
    // A socket error is treated like the end of the stream.
    let _ = connection.read().await;
    connection.calls.borrow_mut().close();
    connection.wake_backlog();
    connection.awaiting_slot.take().end();
    connection.stream.shutdown(Shutdown::Both);
}

impl Connection {
    /// Reads until the end of the connection.
    async fn read(&self) -> io::Result<()> {
        loop {
            self.wait_for_output_capacity().await;
            if self.calls.borrow().is_finished() {
                return self.linger().await;
            }

            match self.read_once()? {
                Received::EndOfStream => return Ok(()),
                Received::FullBuffer => reactor::yield_if_needed().await,
                // This input has ended the connection, so there is no further input to wait for.
                Received::ShortRead if self.calls.borrow().is_finished() => {}
                // The socket is empty, so another read now would be wasted.
                Received::ShortRead | Received::WouldBlock => {
                    let finished = async {
                        self.finished.wait().await;
                        Ok(())
                    };
                    futures_lite::future::or(self.stream.readable(), finished).await?;
                }
            }
        }
    }

    /// Reads once and handles the bytes. It must not wait, because all connections of the reactor share the read buffer.
    fn read_once(&self) -> io::Result<Received> {
        let mut buffer = self.service.connections.read_buffer.borrow_mut();
        let count = match self.stream.try_read(&mut buffer) {
            Ok(0) => return Ok(Received::EndOfStream),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Ok(Received::WouldBlock);
            }
            Err(error) => return Err(error),
        };

        self.receive(&buffer[..count]);
        if count == buffer.len() {
            Ok(Received::FullBuffer)
        } else {
            Ok(Received::ShortRead)
        }
    }

    /// Handles the bytes of one read: processes all frames, starts the calls that are ready, and then writes the output once.
    fn receive(&self, bytes: &[u8]) {
        self.is_receiving.set(true);
        self.request_tick();

        // The handlers start only after all frames are processed, because a handler that responds at once borrows `calls`.
        let mut ready = Vec::new();
        let router = &self.service.router;
        let now = Instant::now();
        self.calls
            .borrow_mut()
            .receive(bytes, router, now, &mut ready);
        self.start_calls(ready, now);

        self.is_receiving.set(false);
        self.flush();
        self.wake_backlog();
    }

    /// Wakes as many waiting handlers as there are free response slots, unless the client has stopped reading.
    fn wake_slot_waiters(&self) {
        let mut waiting = self.awaiting_slot.borrow_mut();
        let slots = MAX_RESPONSES_IN_PROGRESS.saturating_sub(self.responses_in_progress.get());
        if waiting.is_empty() || slots == 0 || self.calls.borrow().is_congested() {
            return;
        }
        let woken = waiting.take(slots, |call| self.calls.borrow_mut().is_open(call));
        drop(waiting);
        woken.into_iter().for_each(Waker::wake);
    }

    /// Runs the handler of a call, unless the client has reset it meanwhile.
    pub(super) fn dispatch(&self, ready: ReadyCall) {
        let Some(this) = self.this.upgrade() else {
            return;
        };
        match ready {
            ReadyCall::Unary {
                call,
                method,
                context,
                request,
            } => {
                // `begin_service` runs even for a call that has ended, because it releases the request's memory.
                let Some(message) =
                    self.change_and_write_if_needed(|calls| calls.begin_service(call, request))
                else {
                    return;
                };
                let (_, Method::Unary(handler)) = self.service.router.method(method) else {
                    unreachable!("a unary call must have a unary handler")
                };
                let responder = Responder::new(this, call, context.counts, message.len());
                handler(context, message, responder);
            }
            _ if !self.calls.borrow_mut().is_open(ready.call()) => {}
            ReadyCall::Streaming {
                call,
                method,
                context,
            } => {
                start_streaming(self.service.router.method(method).1, context, this, call);
            }
            ReadyCall::Held {
                call,
                context,
                bytes,
            } => {
                reactor::spawn(this.admit_held(call, context, bytes)).detach();
            }
            ReadyCall::Plain { call, request } => plain::start(this, call, request),
        }
    }

    /// Borrows the state for a change that may produce output, and schedules a write at the end of the turn.
    #[inline]
    pub(super) fn change(&self) -> RefMut<'_, Calls> {
        if !self.is_write_queued.get()
            && !self.is_receiving.get()
            && !self.is_write_blocked.get()
            && let Some(this) = self.this.upgrade()
        {
            self.is_write_queued.set(true);
            self.service.connections.write_later(this);
            self.request_tick();
        }
        self.calls.borrow_mut()
    }

    /// Like [`change`](Self::change), but schedules a write only if the change has produced output.
    pub(super) fn change_and_write_if_needed<T>(&self, change: impl FnOnce(&mut Calls) -> T) -> T {
        let mut calls = self.calls.borrow_mut();
        let before = calls.output().len();
        let outcome = change(&mut calls);
        let has_output = calls.output().len() > before;
        drop(calls);
        if has_output {
            drop(self.change());
        }
        outcome
    }

    /// Writes the output. If the socket does not accept all of it, a task writes the rest.
    fn flush(&self) {
        if self.is_write_blocked.get() {
            return;
        }
        match self.write_some() {
            Ok(Written::All) => {}
            Ok(Written::Part) => self.write_in_task(),
            Err(_) => self.abandon(),
        }
        self.wake_slot_waiters();
        self.wake_backlog();
    }

    /// Spawns a task that writes the output.
    fn write_in_task(&self) {
        if let Some(this) = self.this.upgrade() {
            self.is_write_blocked.set(true);
            reactor::spawn(write_rest(this)).detach();
        }
    }

    /// Writes output until none is left, the socket is full or the limit per turn is reached.
    fn write_some(&self) -> io::Result<Written> {
        let mut written = 0;
        loop {
            let mut calls = self.calls.borrow_mut();
            if calls.output().is_empty() {
                // Calls that were waiting for space in the output may now refill it.
                calls.resume();
            }
            if calls.output().is_empty() {
                break;
            }

            if written >= BYTES_PER_TURN {
                return Ok(Written::Part);
            }
            match write_once(&self.stream, calls.output()) {
                Ok(count) => written += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Ok(Written::Part);
                }
                Err(error) => return Err(error),
            }
        }

        // TLS may still hold bytes that the socket has not accepted.
        match self.stream.try_flush() {
            Ok(()) => {
                self.after_write();
                Ok(Written::All)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Written::Part),
            Err(error) => Err(error),
        }
    }

    /// Wakes the tasks that wait for the output to be written.
    fn after_write(&self) {
        if let Some(waker) = self.reader_waker.take() {
            waker.wake();
        }
        self.awaiting_write.take().into_iter().for_each(Waker::wake);
    }

    /// Waits until the output is small enough for more requests.
    async fn wait_for_output_capacity(&self) {
        poll_fn(|cx| {
            let mut calls = self.calls.borrow_mut();
            let may_read = if calls.is_finished() {
                calls.output().is_empty() || !self.is_write_blocked.get()
            } else {
                calls.wants_input()
            };
            if may_read {
                return Poll::Ready(());
            }
            self.reader_waker.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    /// Discards input for a short time after the last write. Closing while the client is still sending would reset the connection
    /// before the client has read the last response.
    async fn linger(&self) -> io::Result<()> {
        self.linger_until.set(Instant::now().checked_add(LINGER));
        self.stream.shutdown(Shutdown::Write);
        let mut buffer = vec![0; 4096];
        let mut left = LINGER_BYTES;
        while left > 0 {
            match self.stream.read(&mut buffer).await? {
                0 => break,
                count => left = left.saturating_sub(count),
            }
        }
        Ok(())
    }

    /// Closes the connection after a socket error, and discards its output.
    fn abandon(&self) {
        let mut calls = self.calls.borrow_mut();
        calls.close();
        let unwritten = calls.output().len();
        calls.output().written(unwritten);
        drop(calls);
        self.stream.shutdown(Shutdown::Both);
        if let Some(waker) = self.reader_waker.take() {
            waker.wake();
        }
    }
}

/// Makes one write system call.
fn write_once(stream: &TransportStream, output: &mut Output) -> io::Result<usize> {
    let first = output.first_slice();
    let count = if first.len() == output.len() {
        stream.try_write(first)?
    } else {
        let mut pieces = [IoSlice::new(&[]); PIECES_PER_WRITE];
        let filled = output.slices(&mut pieces);
        stream.try_write_pieces(&pieces[..filled])?
    };
    output.written(count);
    Ok(count)
}

/// Writes the rest of the output of a connection whose socket was full.
async fn write_rest(connection: Rc<Connection>) {
    loop {
        if connection.stream.writable().await.is_err() {
            connection.is_write_blocked.set(false);
            return connection.abandon();
        }
        reactor::yield_to_requests().await;

        let written = connection.write_some();
        connection.wake_slot_waiters();
        connection.wake_backlog();
        match written {
            Ok(Written::All) => {
                connection.is_write_blocked.set(false);
                let more = !connection.calls.borrow_mut().output().is_empty();
                if more {
                    drop(connection.change());
                }
                return;
            }
            Ok(Written::Part) => {
                if connection.calls.borrow().wants_input()
                    && let Some(waker) = connection.reader_waker.take()
                {
                    waker.wake();
                }
            }
            Err(_) => {
                connection.is_write_blocked.set(false);
                return connection.abandon();
            }
        }
    }
}

impl PendingOutput for Connection {
    fn write(&self) {
        self.is_write_queued.set(false);
        let is_large = self.calls.borrow_mut().output().len() >= LARGE_OUTPUT_BYTES;
        if is_large && !self.is_write_blocked.get() && reactor::is_overdue() {
            self.write_in_task();
        }
        self.flush();
        record_put_sent();
    }
}

impl Supervised for Connection {
    fn tick(&self, now: Instant, sweep: bool) {
        self.is_tick_requested.set(false);
        let mut calls = self.calls.borrow_mut();
        calls.tick(now, sweep);
        if calls.connection.error().is_some() && self.linger_until.get().is_none() {
            self.linger_until.set(now.checked_add(GOAWAY_TIMEOUT));
        }
        let output = !calls.output().is_empty();
        drop(calls);
        if self.linger_until.get().is_some_and(|until| now >= until) {
            return self.close();
        }
        if sweep {
            self.expire_backlog();
        }
        if output {
            drop(self.change());
        }
        self.wake_slot_waiters();
        self.wake_backlog();
        self.end_reader_if_finished();
        if self.needs_ticks() {
            self.request_tick();
        }
    }

    fn open_calls(&self) -> usize {
        // Unwritten output may belong to a call that has ended.
        self.calls.borrow().table.count().max(1) + usize::from(self.is_write_blocked.get())
    }

    fn drain(&self) {
        self.change().drain(Instant::now());
        self.end_reader_if_finished();
    }

    fn close(&self) {
        self.calls.borrow_mut().close();
        self.flush();
        self.stream.shutdown(Shutdown::Both);
    }
}

impl Connection {
    fn request_tick(&self) {
        if !self.is_tick_requested.replace(true) {
            self.service.connections.request_tick(self.this.clone());
        }
    }

    /// Whether ticks other than sweeps are needed, even if nothing is read or written.
    fn needs_ticks(&self) -> bool {
        self.calls.borrow().needs_ticks()
            || self.is_write_blocked.get()
            || self.responses_in_progress.get() > 0
            || !self.awaiting_slot.borrow().is_empty()
    }

    /// Wakes the reading task if another task has ended the connection.
    pub(super) fn end_reader_if_finished(&self) {
        if self.calls.borrow().is_finished() {
            self.flush();
            self.finished.raise();
        }
    }
}

impl CallTransport for Connection {
    fn finish(&self, call: CallId, outcome: Result<Option<Bytes>, Status>) {
        self.change().finish(call, outcome);
        self.end_reader_if_finished();
    }

    fn finish_with_copy(&self, call: CallId, message: &[u8]) {
        self.change().finish_with_copy(call, message);
        self.end_reader_if_finished();
    }

    fn try_send(&self, call: CallId, message: &[&[u8]]) -> bool {
        self.change().send_directly(call, message) == Ok(true)
    }

    fn send(
        &self,
        call: CallId,
        prefix: Option<[u8; PREFIX_BYTES]>,
        piece: Bytes,
    ) -> Result<(), Disconnected> {
        self.change().send(call, prefix, piece)
    }

    fn unsent(&self, call: CallId) -> usize {
        self.calls.borrow_mut().unsent_of(call)
    }

    fn poll_unsent_below(
        &self,
        call: CallId,
        threshold: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Disconnected>> {
        self.calls
            .borrow_mut()
            .poll_unsent_below(call, threshold, cx)
    }

    fn poll_message(
        &self,
        call: CallId,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        let message = self.change_and_write_if_needed(|calls| calls.poll_message(call, cx));
        if message.is_ready() {
            // Check the backlog, because the next message may need a memory reservation.
            self.wake_backlog();
        }
        message
    }

    fn poll_closed(&self, call: CallId, cx: &mut Context<'_>) -> Poll<()> {
        self.calls.borrow_mut().poll_closed(call, cx)
    }

    fn is_closed(&self, call: CallId) -> bool {
        !self.calls.borrow_mut().is_open(call)
    }

    fn poll_response_slot(&self, call: CallId, cx: &mut Context<'_>) -> Poll<()> {
        let has_slot = !self.calls.borrow().is_congested()
            && self.responses_in_progress.get() < MAX_RESPONSES_IN_PROGRESS;
        if has_slot || self.poll_closed(call, cx).is_ready() {
            self.responses_in_progress
                .set(self.responses_in_progress.get() + 1);
            return Poll::Ready(());
        }
        let mut waiting = self.awaiting_slot.borrow_mut();
        waiting.add(call, cx.waker().clone());
        self.request_tick();
        Poll::Pending
    }

    fn poll_capacity(
        &self,
        call: CallId,
        cx: &mut Context<'_>,
    ) -> Poll<Result<usize, Disconnected>> {
        let mut calls = self.calls.borrow_mut();
        if calls.output().len() >= LARGE_OUTPUT_BYTES && calls.poll_closed(call, cx).is_pending() {
            self.awaiting_write.borrow_mut().push(cx.waker().clone());
            return Poll::Pending;
        }
        calls.poll_capacity(call, cx)
    }

    fn release_request(&self, bytes: usize) {
        self.change().release_request(bytes);
    }

    fn hold_back(&self) {
        self.change().hold_back();
    }

    fn release_response_slot(&self) {
        self.responses_in_progress
            .set(self.responses_in_progress.get() - 1);
        self.wake_slot_waiters();
    }
}
