//! Bounds the memory of requests and responses.
//!
//! A large message is read only after its memory has been reserved; until then, HTTP/2 flow control holds back its sender. No request
//! keeps a reservation while it waits for another, and every wait has a deadline:
//!
//! - A read whose response does not fit is cancelled, waits, and is sent again, so it holds nothing on the member either.
//! - Any other message waits with at most one stream window buffered. Those bytes count against a backlog, which never waits.

mod bodies;
mod pool;

pub(crate) use bodies::{Admission, Admitted, GatedBody};

use bodies::ReservedBody;
use pool::{Holder, Pool, Reservation, kibibytes, lock};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

/// Messages up to this size are not counted, so that gets, unlocks and lease renewals succeed while the pools are exhausted.
pub(crate) const SMALL_MESSAGE_BYTES: usize = 16 << 10;

/// Responses over this size have their own pool, so that they do not delay smaller ones.
const LARGE_RESPONSE_BYTES: usize = 1 << 20;

/// The bounds of the HTTP/2 stream window for requests from clients, which is 1/1024 of the memory limit. A request takes one round
/// trip for each window that it fills.
const MIN_REQUEST_WINDOW: usize = 256 << 10;
const MAX_REQUEST_WINDOW: usize = 1 << 20;

/// The HTTP/2 stream window for responses from members, except watch events.
pub(crate) const RESPONSE_WINDOW: u32 = 1 << 20;

/// How many stream windows the waiting requests of one client connection may have buffered. The connection window must be larger, or
/// they could starve the requests that have a reservation.
pub(crate) const CONNECTION_BACKLOG_WINDOWS: u32 = 64;

/// How long a request waits for memory.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The error for a request that was not executed. With etcd's text `too many requests`, the Go client would not retry it.
pub(crate) fn overloaded() -> Status {
    Status::unavailable("grpcproxy: the proxy is short of memory; try again")
}

/// The memory of the whole proxy.
#[derive(Debug)]
pub(crate) struct Memory {
    requests: Pool,
    responses: Pool,
    large_responses: Pool,
    backlog: Semaphore,
    max_response_bytes: usize,
    /// The HTTP/2 stream window for requests from clients.
    pub(crate) request_window: u32,
}

impl Memory {
    /// Divides the process's memory limit. The shares leave room for the cache, and for the copy that forwarding a message makes.
    pub(crate) fn new(limit: Option<u64>) -> Arc<Self> {
        let limit = limit.and_then(|bytes| usize::try_from(bytes).ok());
        let limit = limit.unwrap_or(usize::MAX);
        Arc::new(Memory {
            requests: Pool::new(limit / 8),
            responses: Pool::new(limit / 16),
            large_responses: Pool::new(limit / 16 * 3),
            backlog: Semaphore::new(kibibytes(limit / 8) as usize),
            max_response_bytes: limit / 3,
            request_window: (limit / 1024).clamp(MIN_REQUEST_WINDOW, MAX_REQUEST_WINDOW) as u32,
        })
    }

    fn pool_for_response(&self, bytes: usize) -> &Pool {
        if bytes > LARGE_RESPONSE_BYTES {
            &self.large_responses
        } else {
            &self.responses
        }
    }
}

fn enter_backlog(backlog: &Semaphore, bytes: usize) -> Option<SemaphorePermit<'_>> {
    backlog.try_acquire_many(kibibytes(bytes)).ok()
}

/// The memory of one client connection.
#[derive(Debug)]
pub(crate) struct ConnectionMemory {
    memory: Arc<Memory>,
    holder: Arc<Holder>,
    backlog: Semaphore,
}

impl ConnectionMemory {
    pub(crate) fn new(memory: &Arc<Memory>) -> Arc<Self> {
        let backlog_bytes = CONNECTION_BACKLOG_WINDOWS * memory.request_window;
        Arc::new(ConnectionMemory {
            memory: Arc::clone(memory),
            holder: Arc::default(),
            backlog: Semaphore::new(kibibytes(backlog_bytes as usize) as usize),
        })
    }

    /// Completes when the connection must be closed, because it holds memory that others need and makes no progress.
    pub(crate) async fn evicted(&self) {
        self.holder.evicted.notified().await;
    }
}

/// The memory of one request with a single request message, and of its responses.
#[derive(Debug)]
pub(crate) struct CallMemory {
    connection: Arc<ConnectionMemory>,
    state: Mutex<CallState>,
}

#[derive(Debug, Default)]
struct CallState {
    request: Option<Arc<Reservation>>,
    response: Option<Arc<Reservation>>,
    /// The size of a response that was cancelled because it did not fit.
    deferred_bytes: Option<usize>,
    /// Set by the first wait for response memory.
    deadline: Option<Instant>,
}

impl CallMemory {
    pub(crate) fn new(connection: &Arc<ConnectionMemory>) -> Arc<Self> {
        Arc::new(CallMemory {
            connection: Arc::clone(connection),
            state: Mutex::default(),
        })
    }

    async fn reserve_request(&self, bytes: usize) -> Result<(), Status> {
        if lock(&self.state).request.is_some() {
            return Err(Status::internal("more than one request message"));
        }
        let ConnectionMemory {
            memory,
            holder,
            backlog,
        } = &*self.connection;
        let mut reservation = memory.requests.try_reserve(bytes, holder);
        if reservation.is_none() {
            let buffered = bytes.min(memory.request_window as usize);
            let _own = enter_backlog(backlog, buffered).ok_or_else(overloaded)?;
            let _shared = enter_backlog(&memory.backlog, buffered).ok_or_else(overloaded)?;
            let deadline = Instant::now() + WAIT_TIMEOUT;
            reservation = memory.requests.reserve(bytes, holder, deadline).await;
        }
        lock(&self.state).request = Some(reservation.ok_or_else(overloaded)?);
        Ok(())
    }

    /// Returns whether a response of this size has its memory, without waiting.
    fn try_reserve_response(&self, bytes: usize) -> bool {
        let ConnectionMemory { memory, holder, .. } = &*self.connection;
        let mut state = lock(&self.state);
        if state
            .response
            .as_ref()
            .is_none_or(|held| held.bytes < bytes)
        {
            state.response = None;
            state.response = memory.pool_for_response(bytes).try_reserve(bytes, holder);
        }
        state.response.is_some()
    }

    /// Waits for response memory while `buffered` bytes of the response have arrived. Returns whether it was reserved.
    async fn wait_for_response(&self, bytes: usize, buffered: usize) -> bool {
        let ConnectionMemory { memory, holder, .. } = &*self.connection;
        let (request_bytes, deadline) = {
            let mut state = lock(&self.state);
            let request_bytes = state.request.take().map_or(0, |request| request.bytes);
            let deadline = state.deadline.get_or_insert(Instant::now() + WAIT_TIMEOUT);
            (request_bytes, *deadline)
        };
        let Some(_backlog) = enter_backlog(&memory.backlog, request_bytes + buffered) else {
            return false;
        };
        if Instant::now() >= deadline {
            return false;
        }
        let pool = memory.pool_for_response(bytes);
        let Some(reservation) = pool.reserve(bytes, holder, deadline).await else {
            return false;
        };
        lock(&self.state).response = Some(reservation);
        true
    }

    /// Reserves memory for a response that has not been requested from a member yet, or that comes from the cache.
    pub(crate) async fn reserve_response(&self, bytes: usize) -> Result<(), Status> {
        let is_reserved = bytes <= SMALL_MESSAGE_BYTES
            || self.try_reserve_response(bytes)
            || self.wait_for_response(bytes, 0).await;
        is_reserved.then_some(()).ok_or_else(overloaded)
    }

    /// If the last response was cancelled for lack of memory, waits for that memory and returns true. The request must then be sent
    /// again.
    pub(crate) async fn wait_for_deferred(&self) -> Result<bool, Status> {
        let Some(bytes) = lock(&self.state).deferred_bytes.take() else {
            return Ok(false);
        };
        // The response may have grown by the time it is requested again.
        self.reserve_response(bytes + bytes / 16).await?;
        Ok(true)
    }

    async fn admit_response(&self, bytes: usize, is_retryable: bool) -> Result<(), Status> {
        let limit = self.connection.memory.max_response_bytes;
        if bytes > limit {
            return Err(Status::resource_exhausted(format!(
                "the response is larger than a third of the proxy's memory limit ({bytes} vs. {limit})"
            )));
        }
        if self.try_reserve_response(bytes) {
            return Ok(());
        }
        if is_retryable {
            lock(&self.state).deferred_bytes = Some(bytes);
            // Not `Unavailable`, which would blame the member.
            return Err(Status::resource_exhausted("the response is deferred"));
        }
        let buffered = bytes.min(RESPONSE_WINDOW as usize);
        if self.wait_for_response(bytes, buffered).await {
            return Ok(());
        }
        Err(Status::resource_exhausted(
            "the request was executed, but the proxy has no memory for its response",
        ))
    }

    /// Reserves memory for the request in `body` before it is read. Messages over `max_bytes` are left for the decoder to reject.
    pub(crate) fn gate_request(self: &Arc<Self>, body: Body, max_bytes: usize) -> Body {
        let call = Arc::clone(self);
        GatedBody::wrap(body, RequestAdmission { call, max_bytes })
    }

    /// Reserves memory for a member's response in `body` before it is read.
    pub(crate) fn gate_response(self: &Arc<Self>, body: Body, is_retryable: bool) -> Body {
        let call = Arc::clone(self);
        GatedBody::wrap(body, ResponseAdmission { call, is_retryable })
    }

    /// Moves the response's reservation into the body that is sent to the client, and releases the request's.
    pub(crate) fn finish(&self, body: Body) -> Body {
        match std::mem::take(&mut *lock(&self.state)).response {
            Some(reservation) => Body::new(ReservedBody::new(body, reservation)),
            None => body,
        }
    }
}

struct RequestAdmission {
    call: Arc<CallMemory>,
    max_bytes: usize,
}

impl Admission for RequestAdmission {
    fn admit(&self, bytes: usize) -> Admitted {
        let (call, is_valid) = (Arc::clone(&self.call), bytes <= self.max_bytes);
        Box::pin(async move {
            if is_valid {
                call.reserve_request(bytes).await?;
            }
            Ok(())
        })
    }

    fn record_progress(&self, bytes: Option<usize>) {
        if let Some(reservation) = &lock(&self.call.state).request {
            match bytes {
                Some(bytes) => reservation.record_progress(bytes),
                None => reservation.pause(),
            }
        }
    }
}

struct ResponseAdmission {
    call: Arc<CallMemory>,
    is_retryable: bool,
}

impl Admission for ResponseAdmission {
    fn admit(&self, bytes: usize) -> Admitted {
        let (call, is_retryable) = (Arc::clone(&self.call), self.is_retryable);
        Box::pin(async move { call.admit_response(bytes, is_retryable).await })
    }
}
