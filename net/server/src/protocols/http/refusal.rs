//! The response to a request that fails the checks for web browsers, on any port.

use super::{Request, Response};
use crate::runtime::scope::MemberLocal;
use reeve_platform::browser::{Refusal, RefusalLog};
use std::sync::Arc;

/// All reactors share the limit on repeats.
static LOG: MemberLocal<Arc<RefusalLog>> = MemberLocal::new();

/// Logs a refusal and returns its response.
pub(crate) fn refuse(request: &Request, refusal: &Refusal) -> Response {
    LOG.get().record(refusal, &request.caller());
    Response::error(refusal.status(), &refusal.to_string())
}
