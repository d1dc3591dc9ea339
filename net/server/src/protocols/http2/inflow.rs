//! Back-pressure on requests: keeps a connection's buffered requests within the memory budget without rejecting any.
//!
//! Withholding the connection window is not enough. The client decides which streams use that window, and gRPC clients send one
//! frame of each stream in turn, so memory would fill with thousands of incomplete messages of which none can finish. Instead, a
//! connection that buffers too much is *throttled*: SETTINGS reduce all stream windows to 1 KiB, which is enough for small requests
//! and for the length prefix of large ones. Large messages then get a window for their remaining bytes, in order of arrival, as
//! soon as memory for serving them can be reserved. This cannot deadlock, because a message with a reservation can complete without
//! input on any other stream.

use super::call::{BodyHandling, Hold, Incoming};
use super::calls::{Calls, UnaryRequest};
use super::limits::CONNECTION_SHARE_BYTES;
use super::windows::{Windows, may_finish, may_grant};
use crate::protocols::grpc::{CallId, Status};
use crate::runtime::budget::{Charge, MemoryBudget, Pool};
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Instant;

/// The stream window of a throttled connection. Requests of up to this size never wait for memory.
pub(super) const THROTTLED_WINDOW: usize = 1024;

/// The total window, in bytes, that the streaming and HTTP calls of a throttled connection share. Each call gets at most
/// [`LIGHT_CONNECTION_BYTES`].
const STREAMING_WINDOWS: usize = 1024 * 1024;

/// A connection that uses less memory than this is *light*: it is not slowed down because of the memory that other connections use.
const LIGHT_CONNECTION_BYTES: usize = 32 * 1024;

/// If the memory pool for buffered requests is exhausted and this many bytes of complete requests are waiting, the connection
/// window is withheld as well.
const WITHHOLD_WINDOW_BYTES: usize = 256 * 1024;

/// While memory is short, a message must arrive within this many timeout checks (one per second) after its memory was reserved.
pub(super) const RESERVATION_TIMEOUT_CHECKS: u32 = 10;

/// A connection stays throttled for this many timeout checks after its requests have last waited for a limit.
const HOLD_BACK_CHECKS: u32 = 10;

/// The memory of one connection's requests, in bytes.
#[derive(Debug)]
pub(super) struct Inflow {
    /// Incomplete messages, and complete messages that a streaming handler has not taken yet.
    accounted_bytes: usize,
    /// The missing bytes of the messages that have been granted a window for them.
    granted: usize,
    /// Complete unary requests that have no reservation and have not been started.
    ready: usize,
    /// Reservations for incomplete messages.
    reserved: usize,
    /// Unary requests that are being served, plus the reservations of complete requests that have not been started.
    in_service: usize,
    buffered_charge: Charge,
    serving_charge: Charge,
    /// Calls whose messages cannot finish without a reservation.
    awaiting: VecDeque<CallId>,
    windows: Windows,
    is_throttled: bool,
    holds_window: bool,
    /// The remaining timeout checks for which a limit keeps the connection throttled.
    hold_back_checks: u32,
}

impl Inflow {
    pub(super) fn new(
        budget: &'static MemoryBudget,
        max_message_bytes: usize,
        now: Instant,
    ) -> Self {
        Inflow {
            accounted_bytes: 0,
            granted: 0,
            ready: 0,
            reserved: 0,
            in_service: 0,
            buffered_charge: budget.buffered.charge(),
            serving_charge: budget.serving.charge(),
            awaiting: VecDeque::new(),
            windows: Windows::new(budget, max_message_bytes, now),
            is_throttled: false,
            holds_window: false,
            hold_back_checks: 0,
        }
    }

    /// Updates the total after a call's messages have changed.
    pub(super) fn recount(&mut self, incoming: &mut Incoming) {
        let accounted_bytes = incoming.waiting_bytes + incoming.messages.held_bytes();
        self.accounted_bytes = self.accounted_bytes + accounted_bytes - incoming.accounted_bytes;
        incoming.accounted_bytes = accounted_bytes;

        let granted_bytes = if incoming.is_granted {
            incoming.messages.missing_bytes()
        } else {
            0
        };
        self.granted = self.granted + granted_bytes - incoming.granted_bytes;
        incoming.granted_bytes = granted_bytes;
    }

    /// Ends the grant and the reservation of a complete message, and returns the size of the reservation.
    pub(super) fn end_reservation(&mut self, incoming: &mut Incoming) -> usize {
        incoming.is_granted = false;
        self.reserved -= incoming.reserved;
        std::mem::take(&mut incoming.reserved)
    }

    /// Counts a complete unary request.
    pub(super) fn add_ready(&mut self, request: &UnaryRequest) {
        match request.reserved {
            0 => self.ready += request.message.len(),
            reserved => self.in_service += reserved,
        }
    }

    /// Stops counting a call that has ended.
    pub(super) fn forget(&mut self, incoming: &Incoming) {
        self.accounted_bytes -= incoming.accounted_bytes;
        self.granted -= incoming.granted_bytes;
        self.reserved -= incoming.reserved;
    }

    /// Whether messages wait for a reservation.
    pub(super) fn awaits_memory(&self) -> bool {
        !self.awaiting.is_empty()
    }

    fn count_serving(&mut self) {
        self.serving_charge.set(self.in_service + self.reserved);
    }

    #[cfg(test)]
    pub(super) fn assert_empty(&self) {
        assert_eq!(
            [
                self.accounted_bytes,
                self.granted,
                self.ready,
                self.reserved,
                self.in_service
            ],
            [0; 5]
        );
    }
}

impl UnaryRequest {
    /// Whether the request must wait until [`Calls::may_serve`] allows it.
    pub(super) fn needs_memory(&self) -> bool {
        self.reserved == 0 && (self.is_compressed || self.message.len() > THROTTLED_WINDOW)
    }

    /// The memory needed to serve the request. For a compressed request it is unknown, so the maximum is assumed.
    pub(super) fn serving_bytes(&self) -> usize {
        if self.is_compressed {
            usize::MAX
        } else {
            self.message.len()
        }
    }
}

/// The part of a pool that one connection may use.
fn share(pool: &Pool) -> usize {
    (pool.limit() / 2).min(CONNECTION_SHARE_BYTES)
}

impl Calls {
    /// Whether another request of `bytes` may be served now.
    pub(super) fn may_serve(&self, bytes: usize) -> bool {
        let (pool, own) = (
            &self.budget.serving,
            self.inflow.in_service + self.inflow.reserved,
        );
        if own < LIGHT_CONNECTION_BYTES {
            // Other connections stop at the pool's limit. Light connections may exceed it, so they still make progress.
            return bytes <= LIGHT_CONNECTION_BYTES || pool.used() < 2 * pool.limit();
        }
        own < share(pool) && !pool.is_exhausted()
    }

    /// Returns the message for the handler of a unary call, and counts it as being served until [`Calls::release_request`]. Returns
    /// `None` if the call has ended or its message cannot be decompressed.
    pub(super) fn begin_service(&mut self, id: CallId, request: UnaryRequest) -> Option<Bytes> {
        match request.reserved {
            0 => self.inflow.ready -= request.message.len(),
            reserved => self.inflow.in_service -= reserved,
        }
        let message = match (self.is_open(id), request.is_compressed) {
            (false, _) => None,
            (true, false) => Some(request.message),
            (true, true) => {
                // Charge the largest possible size first. Otherwise every reactor could see the same free memory while this one
                // decompresses.
                let own = self.inflow.in_service + self.inflow.reserved;
                self.inflow
                    .serving_charge
                    .set(own + self.limits.max_message_bytes);
                self.decompress(id, &request.message).ok()
            }
        };
        self.inflow.in_service += message.as_ref().map_or(0, Bytes::len);
        self.update_back_pressure();
        message
    }

    /// Records that a handler has released a request of `bytes` bytes.
    pub(super) fn release_request(&mut self, bytes: usize) {
        self.inflow.in_service -= bytes;
        self.update_back_pressure();
    }

    /// Updates the memory charges, and starts or stops throttling the connection.
    #[inline]
    pub(super) fn update_back_pressure(&mut self) {
        let buffered = self.count_buffered();
        self.inflow.count_serving();
        if self.inflow.is_throttled || buffered >= LIGHT_CONNECTION_BYTES {
            self.adjust_windows(buffered);
        }
    }

    /// Charges the buffered requests and the lent windows. Returns the size of the requests.
    #[inline]
    fn count_buffered(&mut self) -> usize {
        let inflow = &mut self.inflow;
        let buffered = inflow.accounted_bytes + inflow.ready;
        // A grant enlarges the connection window by the same bytes, so they count once.
        let lent = inflow
            .granted
            .max(inflow.windows.lent_bytes(&self.connection));
        inflow.buffered_charge.set(buffered + lent);
        buffered
    }

    /// Enlarges the windows if they limit a distant client, from which `bytes` have just been read.
    #[inline]
    pub(super) fn grow_windows(&mut self, bytes: usize, now: Instant) {
        let (inflow, pool) = (&mut self.inflow, &self.budget.buffered);
        if let Some(round_trip) = self.connection.round_trip()
            && !inflow.is_throttled
            && inflow.windows.measure(bytes, round_trip, now, pool)
        {
            self.announce_windows();
        }
    }

    /// Stops renewing a loan that the client no longer needs.
    pub(super) fn shrink_unused_windows(&mut self, now: Instant) {
        if self.inflow.windows.is_unused(now) {
            self.inflow.windows.shrink();
            self.announce_windows();
        }
    }

    fn announce_windows(&mut self) {
        let windows = &self.inflow.windows;
        let stream_window = if self.inflow.is_throttled {
            THROTTLED_WINDOW
        } else {
            windows.stream()
        };
        self.connection
            .resize_windows(stream_window as u32, windows.connection() as u32);

        let open: Vec<CallId> = self.table.iter().map(|call| call.id).collect();
        for id in open {
            self.replenish_window(id);
        }
    }

    pub(super) fn is_throttled(&self) -> bool {
        self.inflow.is_throttled
    }

    fn adjust_windows(&mut self, buffered: usize) {
        let pool = &self.budget.buffered;
        let is_exhausted = pool.is_exhausted();
        if !self.inflow.is_throttled && (is_exhausted || buffered > share(pool)) {
            self.throttle(true);
        }
        self.reserve_for_awaiting();
        let inflow = &self.inflow;
        let has_no_reservations = inflow.reserved == 0 && inflow.awaiting.is_empty();
        if inflow.is_throttled
            && has_no_reservations
            && inflow.hold_back_checks == 0
            && !is_exhausted
            && buffered <= share(pool) / 2
        {
            self.throttle(false);
        }
        // A message with a reservation needs the connection window to finish.
        let holds =
            is_exhausted && self.inflow.ready >= WITHHOLD_WINDOW_BYTES && self.inflow.reserved == 0;
        if holds != std::mem::replace(&mut self.inflow.holds_window, holds) {
            self.connection.pause_window_updates(holds);
        }
    }

    /// Throttles the connection, because a large request waits for a limit.
    pub(super) fn hold_back(&mut self) {
        self.inflow.hold_back_checks = HOLD_BACK_CHECKS;
        if !self.inflow.is_throttled {
            self.throttle(true);
        }
    }

    /// Counts a timeout check towards the end of [`Calls::hold_back`], unless requests still wait.
    pub(super) fn age_hold_back(&mut self) {
        if self.info.load.limited_calls.get() == 0 {
            self.inflow.hold_back_checks = self.inflow.hold_back_checks.saturating_sub(1);
        }
    }

    fn throttle(&mut self, is_throttled: bool) {
        self.inflow.is_throttled = is_throttled;
        self.inflow.windows.shrink();
        self.announce_windows();
    }

    /// Replenishes the receive window of a call, unless its handler is behind or memory is short.
    pub(super) fn replenish_window(&mut self, id: CallId) {
        let (Some(call), Ok(window)) = (self.table.get(id), self.connection.receive_window(id))
        else {
            return;
        };
        let incoming = &mut call.incoming;
        let full = match call.body_handling {
            _ if !self.inflow.is_throttled => self.inflow.windows.stream(),
            BodyHandling::Unary(..) => THROTTLED_WINDOW,
            _ => (STREAMING_WINDOWS / (self.streaming + self.plain).max(1))
                .clamp(THROTTLED_WINDOW, LIGHT_CONNECTION_BYTES),
        };
        let is_behind = incoming.waiting_bytes >= full / 2 && incoming.reserved == 0;
        if incoming.complete || is_behind || incoming.hold == Hold::Held {
            return;
        }

        let missing = incoming.messages.missing_bytes();
        let wants_grant = missing > window && !incoming.is_granted && !self.inflow.is_throttled;
        if wants_grant && may_grant(&self.budget.buffered, missing) {
            incoming.is_granted = true;
            self.inflow.recount(incoming);
            return self.grant_message(id, missing);
        }

        // With its base window, a distant client would need many round trips for each message of a burst.
        if incoming.reserved > 0 && may_finish(&self.budget.buffered, missing) {
            self.connection.raise_connection_window(missing);
        }

        let wanted = if !self.inflow.is_throttled || missing == 0 {
            if window > full / 2 { 0 } else { full }
        } else if missing <= window {
            0
        } else if incoming.reserved > 0 {
            // The surplus is for padding and for the prefix of the next message.
            missing + THROTTLED_WINDOW
        } else {
            if !std::mem::replace(&mut incoming.awaits_reservation, true) {
                self.inflow.awaiting.push_back(id);
            }
            0
        };
        if wanted > 0 {
            // A closed stream needs no window.
            let _ = self.connection.raise_window(id, wanted);
        }
    }

    /// Opens the windows for the `missing` bytes of a call's message.
    fn grant_message(&mut self, id: CallId, missing: usize) {
        // The surplus is for padding and for the prefix of the next message. A closed stream needs no window.
        let _ = self.connection.raise_window(id, missing + THROTTLED_WINDOW);
        self.connection
            .raise_connection_window(self.inflow.granted + THROTTLED_WINDOW);

        // The next message of the same read must see this loan.
        self.count_buffered();
    }

    fn reserve_for_awaiting(&mut self) {
        while let Some(&id) = self.inflow.awaiting.front() {
            let messages = self.table.get(id).map(|call| &call.incoming.messages);
            let bytes = match messages.filter(|messages| messages.missing_bytes() > 0) {
                Some(messages) if messages.is_compressed() => self.limits.max_message_bytes,
                Some(messages) => messages.held_bytes() + messages.missing_bytes(),
                None => 0,
            };
            // A congested connection starts no requests, so the memory would stay reserved for as long as its client likes.
            if bytes > 0 && (self.is_congested() || !self.may_serve(bytes)) {
                return;
            }
            self.inflow.awaiting.pop_front();
            if let Some(call) = self.table.get(id) {
                call.incoming.awaits_reservation = false;
                call.incoming.reserved = bytes;
                call.incoming.reservation_age_checks = 0;
                self.inflow.reserved += bytes;
                self.inflow.count_serving();
                self.replenish_window(id);
            }
        }
    }

    /// While memory is short, fails the calls whose message has not arrived within [`RESERVATION_TIMEOUT_CHECKS`] of its reservation.
    pub(super) fn expire_reservations(&mut self) {
        if self.inflow.reserved == 0 || !self.budget.serving.is_exhausted() {
            return;
        }
        let reserving = self.table.iter().filter(|call| call.incoming.reserved > 0);
        for id in reserving.map(|call| call.id).collect::<Vec<_>>() {
            let Some(call) = self.table.get(id) else {
                continue;
            };
            call.incoming.reservation_age_checks += 1;
            if call.incoming.reservation_age_checks > RESERVATION_TIMEOUT_CHECKS {
                self.inflow.end_reservation(&mut call.incoming);
                let text =
                    "the request did not arrive within 10s while the server was short of memory";
                self.abort(id, Status::unavailable(text));
            }
        }
    }
}
