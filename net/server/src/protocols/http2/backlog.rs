//! Calls that have arrived and cannot start at once: because memory is short, because the client does not read its responses or
//! has too many writes pending, or because starting them would block the reactor for too long.

use super::calls::ReadyCall;
use super::inflow::RESERVATION_TIMEOUT_CHECKS;
use super::serve::Connection;
use crate::protocols::grpc::Status;
use crate::runtime::reactor::{self, Signal};
use futures_lite::future;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Requests of this size or larger are never started inline, because decoding them may take milliseconds.
const LARGE_REQUEST_BYTES: usize = 64 * 1024;

/// The calls of one socket read are started inline for up to this long, and the rest are queued. The clock is read once per
/// [`CALLS_PER_CHECK`] calls.
const INLINE_TIME_SLICE: Duration = Duration::from_millis(1);
const CALLS_PER_CHECK: usize = 8;

/// How often a connection checks whether other connections have freed memory.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The waiting calls of one connection.
#[derive(Default)]
pub(super) struct Backlog {
    /// Calls that need no further memory. They may start before earlier calls that are still waiting for memory.
    runnable: RefCell<VecDeque<ReadyCall>>,
    awaiting_memory: RefCell<VecDeque<ReadyCall>>,
    /// The number of consecutive timeout checks at which the client had unread responses and the `serving` pool was exhausted.
    congested_checks: Cell<u32>,
    has_task: Cell<bool>,
    changed: Signal,
}

impl Connection {
    /// Starts or queues the calls of a read that began at `started_at`.
    pub(super) fn start_calls(&self, ready: Vec<ReadyCall>, started_at: Instant) {
        let backlog = &self.backlog;
        let mut is_late = false;
        for (call, number) in ready.into_iter().zip(1_usize..) {
            if !is_late && number.is_multiple_of(CALLS_PER_CHECK) {
                // Simulated time advances only at yield points.
                crate::runtime::simulation::yield_point();
                is_late = started_at.elapsed() > INLINE_TIME_SLICE;
            }
            let (needs_memory, bytes) = match &call {
                ReadyCall::Unary { request, .. } => {
                    (request.needs_memory(), request.serving_bytes())
                }
                ReadyCall::Streaming { .. } | ReadyCall::Held { .. } | ReadyCall::Plain { .. } => {
                    (false, 0)
                }
            };
            let queue = if needs_memory {
                &backlog.awaiting_memory
            } else {
                &backlog.runnable
            };
            // Check this for each call: one read may contain a thousand calls, and each may have a large response.
            let must_wait = is_late
                || bytes >= LARGE_REQUEST_BYTES
                || !queue.borrow().is_empty()
                || self.calls.borrow().is_paused()
                || needs_memory && !self.calls.borrow().may_serve(bytes);
            if must_wait {
                queue.borrow_mut().push_back(call);
            } else {
                self.dispatch(call);
            }
        }
    }

    /// Wakes or starts the task that drains the backlog, if there is a backlog.
    #[inline]
    pub(super) fn wake_backlog(&self) {
        if self.backlog.has_task.get() {
            self.backlog.changed.raise();
        } else if self.has_backlog()
            && let Some(this) = self.this.upgrade()
        {
            self.backlog.has_task.set(true);
            reactor::spawn(this.drain_backlog()).detach();
        }
    }

    /// Fails the requests that have kept memory reserved for too long because their client does not read its responses. Call it once
    /// a second.
    pub(super) fn expire_backlog(&self) {
        let (backlog, calls) = (&self.backlog, self.calls.borrow());
        let is_harmful = calls.is_congested() && calls.budget.serving.is_exhausted();
        drop(calls);
        let checks = if is_harmful {
            backlog.congested_checks.get().saturating_add(1)
        } else {
            0
        };
        backlog.congested_checks.set(checks);
        if checks <= RESERVATION_TIMEOUT_CHECKS {
            return;
        }
        let is_reserved = |call: &ReadyCall| matches!(call, ReadyCall::Unary { request, .. } if request.reserved > 0);
        let (expired, kept): (VecDeque<_>, _) =
            backlog.runnable.take().into_iter().partition(is_reserved);
        backlog.runnable.replace(kept);
        for call in expired {
            let text = "the client did not read its responses for 10s while the server was short of memory";
            self.change().abort(call.call(), Status::unavailable(text));
            // The call has ended, so this only releases its memory.
            self.dispatch(call);
        }
    }

    fn has_backlog(&self) -> bool {
        !self.backlog.runnable.borrow().is_empty() || self.awaits_memory()
    }

    fn awaits_memory(&self) -> bool {
        !self.backlog.awaiting_memory.borrow().is_empty()
            || self.calls.borrow().inflow.awaits_memory()
    }

    async fn drain_backlog(self: Rc<Self>) {
        while self.has_backlog() {
            reactor::yield_to_requests().await;
            self.change_and_write_if_needed(super::calls::Calls::update_back_pressure);
            if let Some(call) = self.next_to_start() {
                self.dispatch(call);
            } else if self.awaits_memory() {
                let poll = async {
                    reactor::sleep(MEMORY_POLL_INTERVAL).await;
                };
                future::or(self.backlog.changed.wait(), poll).await;
            } else if self.has_backlog() {
                self.backlog.changed.wait().await;
            }
        }
        self.backlog.has_task.set(false);
    }

    fn next_to_start(&self) -> Option<ReadyCall> {
        let mut calls = self.calls.borrow_mut();
        if calls.is_paused() {
            return None;
        }
        let mut awaiting = self.backlog.awaiting_memory.borrow_mut();
        let may_start = match awaiting.front() {
            Some(ReadyCall::Unary { call, request, .. }) => {
                !calls.is_open(*call) || calls.may_serve(request.serving_bytes())
            }
            _ => false,
        };
        // Calls that were waiting for memory go first. They cannot starve the runnable calls, because the memory budget limits how
        // many can start.
        if may_start {
            return awaiting.pop_front();
        }
        self.backlog.runnable.borrow_mut().pop_front()
    }
}
