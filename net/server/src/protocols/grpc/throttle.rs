//! The hook through which an operator's limit reaches a streaming call.

use super::status::Status;
use crate::runtime::client_load::Controls;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

/// Resolves once a request may be handled.
pub(crate) type Admission<'a> = Pin<Box<dyn Future<Output = Result<(), Status>> + 'a>>;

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
