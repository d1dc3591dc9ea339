//! The hooks through which an operator's limit reaches a streaming call, and a request that is still arriving.

use super::context::RequestContext;
use super::status::Status;
use crate::runtime::client_load::{Controls, Pass};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

/// Resolves once a request may be handled.
pub(crate) type Admission<'a, T = ()> = Pin<Box<dyn Future<Output = Result<T, Status>> + 'a>>;

/// Admits a unary request of which only the size is known, so that its transport can hold it back.
pub(crate) trait Limiter {
    /// Whether any limit applies to the request.
    fn applies_to(&self, context: &RequestContext) -> bool;
    /// Waits until the limits admit the request. Calls `before_wait` unless they do so at once.
    fn admit<'a>(
        &'a self,
        context: &'a RequestContext,
        request_bytes: usize,
        before_wait: &'a dyn Fn(),
    ) -> Admission<'a, Vec<Pass>>;
}

/// Paces the messages of one call.
pub(crate) trait Throttle {
    /// Waits until a further request of the stream may be handled.
    fn admit(&self, request_bytes: usize) -> Admission<'_>;
    /// Records the only request of a call that is not client-streaming.
    fn record_request(&self, request: &[u8]);
    /// Records a response message.
    fn record_response(&self, bytes: usize);
    /// Whether further responses must wait, as they do for a client that does not read.
    fn holds_responses(&self) -> bool;
}

/// The throttle of a response stream. A put can cause thousands of messages, so they skip the throttle while it has nothing to do.
#[derive(Clone)]
pub(crate) struct ResponseThrottle {
    pub(crate) controls: Arc<Controls>,
    pub(crate) throttle: Rc<dyn Throttle>,
}

impl ResponseThrottle {
    #[inline]
    pub(super) fn record(&self, bytes: usize) {
        if self.controls.has_rules() || self.controls.is_sampling() {
            self.throttle.record_response(bytes);
        }
    }

    #[inline]
    pub(super) fn holds(&self) -> bool {
        self.controls.has_rules() && self.throttle.holds_responses()
    }
}
