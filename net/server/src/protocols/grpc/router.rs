//! Maps gRPC method paths to their handlers.

use super::{
    call::{RequestStream, Responder, ResponseSink},
    client_version::check_client_version,
    context::RequestContext,
    decode::decode,
    dispatch::{self, Method, StreamingFuture},
    retained::ServingCharge,
    slow::{SlowCalls, Timer},
    status::Status,
    throttle::Limiter,
};
use crate::metrics::MethodCounts;
use crate::runtime::client_load::Directory;
use bytes::Bytes;
use std::{
    collections::HashMap,
    future::{Future, ready},
    rc::Rc,
};

/// The index of a method in its router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MethodIndex(u32);

impl MethodIndex {
    /// The inverse of [`number`](Self::number).
    pub(crate) fn from_number(number: u32) -> Self {
        MethodIndex(number)
    }

    /// The index as an integer, starting at 0.
    pub(crate) fn number(self) -> u32 {
        self.0
    }
}

/// Checks the path of a call before its handler runs.
type Guard = Box<dyn Fn(&str) -> Result<(), Status>>;

/// The methods that a reactor serves. Built once per reactor, then shared by its connections.
#[derive(Default)]
pub(crate) struct Router {
    methods: Vec<(&'static str, Method)>,
    /// The metrics of each method.
    counts: Vec<MethodCounts>,
    by_path: HashMap<&'static [u8], MethodIndex>,
    unknown: Option<Status>,
    guard: Option<Guard>,
    slow: Option<Rc<SlowCalls>>,
    /// Each running handler of an [endless](Self::endless) method holds a clone.
    endless: Rc<()>,
    /// The connections that the router serves.
    pub(crate) directory: Rc<Directory>,
    pub(crate) limiter: Option<Rc<dyn Limiter>>,
    /// Makes the handlers of the endless methods return. It may run more than once.
    pub(crate) on_shutdown: Option<Box<dyn Fn()>>,
}

impl Router {
    /// Creates an empty router.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Serves the unary method `path` with an async function.
    ///
    /// The future is first polled inline, and becomes a task only if it is pending. It is dropped at its next wakeup if the client
    /// resets the call or the deadline passes.
    pub(crate) fn unary<H, F>(&mut self, path: &'static str, handler: H)
    where
        H: Fn(RequestContext, Bytes) -> F + 'static,
        F: Future<Output = Result<Bytes, Status>> + 'static,
    {
        self.unary_deferred(path, move |context, message, responder| {
            dispatch::run_unary(Box::pin(handler(context, message)), responder);
        });
    }

    /// Serves the unary method `path` with an async function over decoded messages.
    pub(crate) fn unary_message<Q, A, H, F>(&mut self, path: &'static str, handler: H)
    where
        Q: prost::Message + Default + 'static,
        A: prost::Message + 'static,
        H: Fn(RequestContext, Q) -> F + 'static,
        F: Future<Output = Result<A, Status>> + 'static,
    {
        let handler = Rc::new(handler);
        self.unary(path, move |context, message| {
            let handler = Rc::clone(&handler);
            async move {
                let request: Q = decode(message)?;
                let response = handler(context, request).await?;
                Ok(Bytes::from(response.encode_to_vec()))
            }
        });
    }

    /// Like [`unary_message`](Self::unary_message), for a handler that may wait indefinitely. It must drop the request and the
    /// [`ServingCharge`] before it waits.
    pub(crate) fn unary_waiting<Q, A, H, F>(&mut self, path: &'static str, handler: H)
    where
        Q: prost::Message + Default + 'static,
        A: prost::Message + 'static,
        H: Fn(RequestContext, Q, ServingCharge) -> F + 'static,
        F: Future<Output = Result<A, Status>> + 'static,
    {
        let handler = Rc::new(handler);
        self.unary_deferred(path, move |context, message, mut responder| {
            let (handler, charge) = (Rc::clone(&handler), responder.take_charge());
            let future = async move {
                let response = handler(context, decode(message)?, charge).await?;
                Ok(Bytes::from(response.encode_to_vec()))
            };
            dispatch::run_unary(Box::pin(future), responder);
        });
    }

    /// Serves the unary method `path` with a plain function that takes the [`Responder`] and may respond immediately or later. This
    /// is the cheapest kind of handler, since it needs no future and no task.
    pub(crate) fn unary_deferred<H>(&mut self, path: &'static str, handler: H)
    where
        H: Fn(RequestContext, Bytes, Responder) + 'static,
    {
        let Some(slow) = self.slow.clone() else {
            return self.add(path, Method::Unary(Box::new(handler)));
        };
        let timed = move |context: RequestContext, message: Bytes, mut responder: Responder| {
            responder.set_timer(Timer::start(&slow, &context, &message));
            if let Err(status) = check_client_version(&context, false) {
                return responder.finish(Err(status));
            }
            handler(context, message, responder);
        };
        self.add(path, Method::Unary(Box::new(timed)));
    }

    /// Enables slow call reporting for the unary methods that are registered after this call.
    pub(crate) fn report_slow_calls(&mut self, slow: SlowCalls) {
        self.slow = Some(Rc::new(slow));
    }

    /// Serves the streaming method `path` (client, server or bidirectional) with an async function. It runs as a task, and its
    /// result ends the call. It is dropped if the client resets the call.
    pub(crate) fn streaming<H, F>(&mut self, path: &'static str, handler: H)
    where
        H: Fn(RequestContext, RequestStream, ResponseSink) -> F + 'static,
        F: Future<Output = Result<(), Status>> + 'static,
    {
        let boxed = move |context, requests, responses| -> StreamingFuture {
            match check_client_version(&context, true) {
                Ok(()) => Box::pin(handler(context, requests, responses)),
                Err(status) => Box::pin(ready(Err(status))),
            }
        };
        self.add(path, Method::Streaming(Box::new(boxed)));
    }

    /// Like [`streaming`](Self::streaming), for a stream that has no end of its own. It does not delay a shutdown, and its handler
    /// must return after [`on_shutdown`](Self::on_shutdown) has run.
    pub(crate) fn endless<H, F>(&mut self, path: &'static str, handler: H)
    where
        H: Fn(RequestContext, RequestStream, ResponseSink) -> F + 'static,
        F: Future<Output = Result<(), Status>> + 'static,
    {
        let endless = Rc::downgrade(&self.endless);
        self.streaming(path, move |context, requests, responses| {
            let counted = endless.upgrade();
            // Without the box, the future would take twice its size.
            let stream = Box::pin(handler(context, requests, responses));
            async move {
                let _counted = counted;
                stream.await
            }
        });
    }

    /// The number of open streams of [endless](Self::endless) methods.
    pub(crate) fn endless_streams(&self) -> usize {
        Rc::strong_count(&self.endless) - 1
    }

    /// Responds to all unregistered methods with `status` instead of `Unimplemented`.
    pub(crate) fn refuse_unknown(&mut self, status: Status) {
        self.unknown = Some(status);
    }

    /// Runs `guard` before each call to a registered method. If it returns an error, that is the response.
    pub(crate) fn guard(&mut self, guard: impl Fn(&str) -> Result<(), Status> + 'static) {
        self.guard = Some(Box::new(guard));
    }

    /// Wraps the handlers of all methods registered so far.
    pub(crate) fn wrap(&mut self, mut around: impl FnMut(&'static str, Method) -> Method) {
        let methods = std::mem::take(&mut self.methods);
        let wrapped = methods
            .into_iter()
            .map(|(path, method)| (path, around(path, method)));
        self.methods = wrapped.collect();
    }

    fn add(&mut self, path: &'static str, method: Method) {
        let index = MethodIndex(self.methods.len() as u32);
        self.methods.push((path, method));
        self.counts.push(MethodCounts::of(path));
        let previous = self.by_path.insert(path.as_bytes(), index);
        assert!(previous.is_none(), "{path} is registered twice");
    }

    /// Looks up a request path. The error is the client's response, with grpc-go's message.
    pub(crate) fn find(&self, path: &[u8]) -> Result<MethodIndex, Status> {
        let found = self.by_path.get(path).copied();
        let index = found.ok_or_else(|| self.unknown(path))?;
        if let Some(guard) = &self.guard {
            guard(self.method(index).0)?;
        }
        Ok(index)
    }

    /// The metrics of a method.
    pub(crate) fn counts(&self, index: MethodIndex) -> MethodCounts {
        self.counts[index.0 as usize]
    }

    /// The path and handler of a method.
    pub(crate) fn method(&self, index: MethodIndex) -> (&'static str, &Method) {
        let (path, method) = &self.methods[index.0 as usize];
        (path, method)
    }

    fn unknown(&self, path: &[u8]) -> Status {
        if let Some(status) = &self.unknown {
            return status.clone();
        }
        let path = String::from_utf8_lossy(path);
        let Some((service, method)) = path
            .strip_prefix('/')
            .and_then(|name| name.rsplit_once('/'))
        else {
            return Status::unimplemented(format!("malformed method name: {path:?}"));
        };
        let prefix = format!("/{service}/");
        if self
            .methods
            .iter()
            .any(|(known, _)| known.starts_with(&prefix))
        {
            Status::unimplemented(format!("unknown method {method} for service {service}"))
        } else {
            Status::unimplemented(format!("unknown service {service}"))
        }
    }
}

impl std::fmt::Debug for Router {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_list()
            .entries(self.methods.iter().map(|(path, _)| path))
            .finish()
    }
}
