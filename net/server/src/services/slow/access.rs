//! The access log: etcd's `request stats` line for every unary request, with the user and the status code.

use super::{CONTENT_BYTES, Stats, content};
use crate::protocols::grpc::{CallOutcome, Code, RequestContext, Responder, SlowCall, decode};
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::log::{Level, LogValue, TimeValue};
use bytes::Bytes;
use reeve_api::etcdserverpb::{AuthenticateRequest, auth_methods};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

/// When a line is written.
#[derive(Clone, Copy)]
pub(in crate::services) enum Visibility {
    /// At the debug level.
    Debug,
    /// At any level, because an operator has asked for this client's requests.
    Always,
}

/// Logs a unary call when it ends.
pub(in crate::services) fn log_request(
    handle: &Rc<SequencerHandle>,
    context: &RequestContext,
    request: &Bytes,
    responder: &mut Responder,
    visibility: Visibility,
) {
    let line = PendingLine::begin(handle, context, request);
    responder.observe(Box::new(move |outcome| line.log(outcome, visibility)));
}

/// What is logged of a request. It does not keep the request, which may be large.
struct PendingLine {
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    /// Determined at the start, because the request may invalidate its own token.
    user: Option<String>,
    content: String,
    request_bytes: usize,
    start_time: SystemTime,
    started_at: Instant,
}

impl PendingLine {
    fn begin(handle: &Rc<SequencerHandle>, context: &RequestContext, request: &Bytes) -> Self {
        let user = if context.path() == auth_methods::AUTHENTICATE {
            let login: AuthenticateRequest = decode(request.clone()).unwrap_or_default();
            Some(truncated(login.name.as_bytes()))
        } else {
            caller(handle, context)
        };

        PendingLine {
            handle: Rc::clone(handle),
            context: context.clone(),
            user,
            content: content(context.path(), request),
            request_bytes: request.len(),
            start_time: SystemTime::now(),
            started_at: Instant::now(),
        }
    }

    fn log(self, outcome: CallOutcome<'_>, visibility: Visibility) {
        let took = self.started_at.elapsed();
        let stats = Stats::of(&SlowCall {
            context: &self.context,
            request: None,
            request_bytes: self.request_bytes,
            outcome,
            took,
            stages: &[],
            page_wait: Duration::ZERO,
            read_index_wait: Duration::ZERO,
            is_local: false,
        });
        let code = match outcome {
            CallOutcome::Failure(code) => code,
            CallOutcome::Message(_) | CallOutcome::Pieces(_) => Code::Ok,
        };
        // This member may have applied the token's login only while the request waited.
        let user = self.user.or_else(|| caller(&self.handle, &self.context));

        let fields: &[(&str, &dyn LogValue)] = &[
            ("start time", &TimeValue(self.start_time)),
            ("time spent", &took),
            ("remote", &self.context.remote().to_string()),
            ("response type", &self.context.path()),
            ("request count", &stats.request_count),
            ("request size", &stats.request_bytes),
            ("response count", &stats.response_count),
            ("response size", &stats.response_bytes),
            ("request content", &self.content),
            ("user", &user.unwrap_or_default()),
            ("code", &format!("{code:?}")),
        ];
        let (caller, message) = (concat!(file!(), ":", line!()), "request stats");
        match visibility {
            Visibility::Debug => reeve_platform::log::write(Level::Debug, caller, message, fields),
            Visibility::Always => {
                reeve_platform::log::write_always(Level::Info, caller, message, fields)
            }
        }
    }
}

/// The user in the call's token or certificate; `None` if the token is not valid.
fn caller(handle: &SequencerHandle, context: &RequestContext) -> Option<String> {
    let identity = handle.access.identify(context, &handle.published.auth());
    identity.ok().map(|identity| truncated(&identity.user))
}

fn truncated(name: &[u8]) -> String {
    String::from_utf8_lossy(name.get(..CONTENT_BYTES).unwrap_or(name)).into_owned()
}
