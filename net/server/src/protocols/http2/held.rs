//! Holds back the large requests of a limited client by flow control.
//!
//! A request that waits for a limit after it has arrived may be refused, and its client then sends it again. So a large request waits
//! before it arrives: its prefix tells its size, and its stream gets no further window until the limits admit it. While requests
//! wait, the connection is [throttled](super::inflow), which leaves each new stream only the window for a small request.

use super::call::{BodyHandling, Hold};
use super::calls::{Calls, ReadyCall};
use super::inflow::THROTTLED_WINDOW;
use super::serve::Connection;
use crate::protocols::grpc::{CallId, RequestContext, Router, Status};
use crate::runtime::client_load::Pass;
use futures_lite::future;
use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Poll};

impl Calls {
    /// Holds a unary call whose message is incomplete, if that is large and a limit applies to it. The call is then ready to wait.
    pub(super) fn hold_if_limited(&mut self, id: CallId, router: &Router) -> Option<ReadyCall> {
        let call = self.table.get(id)?;
        let (BodyHandling::Unary(_, context), Hold::Undecided) =
            (&call.body_handling, call.incoming.hold)
        else {
            return None;
        };
        let bytes = call.incoming.messages.announced_bytes()?;

        let limiter = router.limiter.as_ref().filter(|_| bytes > THROTTLED_WINDOW);
        if !limiter.is_some_and(|limiter| limiter.applies_to(context)) {
            call.incoming.hold = Hold::Free;
            return None;
        }
        call.incoming.hold = Hold::Held;
        Some(ReadyCall::Held {
            call: id,
            context: context.clone(),
            bytes,
        })
    }

    /// Ready once a held call has ended, or its message has arrived within the window that it had before.
    fn poll_hold_is_moot(&mut self, id: CallId, cx: &mut Context<'_>) -> Poll<()> {
        match self.table.get(id) {
            Some(call) if matches!(call.body_handling, BodyHandling::Unary(..)) => {
                call.message_waker = Some(cx.waker().clone());
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }

    /// Lets the message of a held call arrive, or refuses the call.
    fn release(&mut self, id: CallId, admission: Result<Vec<Pass>, Status>) {
        match (admission, self.table.get(id)) {
            (Ok(passes), Some(call)) => {
                if let BodyHandling::Unary(_, context) = &mut call.body_handling {
                    context.passes = Some(Rc::new(RefCell::new(passes)));
                }
                call.incoming.hold = Hold::Free;
                self.replenish_window(id);
            }
            (Err(status), _) => self.abort(id, status),
            (Ok(_), None) => {}
        }
        self.update_back_pressure();
    }
}

impl Connection {
    /// Waits until the limits decide on a held call.
    pub(super) async fn admit_held(
        self: Rc<Self>,
        call: CallId,
        context: RequestContext,
        bytes: usize,
    ) {
        let Some(limiter) = &self.service.router.limiter else {
            return;
        };
        let before_wait = || self.change().hold_back();
        let decided = async { Some(limiter.admit(&context, bytes, &before_wait).await) };
        let moot = future::poll_fn(|cx| {
            let is_moot = self.calls.borrow_mut().poll_hold_is_moot(call, cx);
            is_moot.map(|()| None)
        });

        if let Some(admission) = future::or(moot, decided).await {
            self.change().release(call, admission);
            self.wake_backlog();
            self.end_reader_if_finished();
        }
    }
}
