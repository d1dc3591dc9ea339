//! The gate of a streaming call. It stays with the call, because a limit also applies to the streams that are already open.

use super::Clients;
use super::admission::{is_exempt, is_from, limits_on, names_a_user, unary_demand};
use super::keys::key_range;
use crate::protocols::grpc::{
    Admission, RequestContext, RequestStream, ResponseSink, ResponseThrottle, Status, Throttle,
};
use crate::runtime::client_load::{Demand, Flow, Limit, Selector, truncated};
use reeve_api::REQUEST_BYTES;
use reeve_api::etcdserverpb::watch_methods;
use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;

pub(super) struct StreamGate {
    clients: Rc<Clients>,
    context: RequestContext,
    /// Kept from the start, because a stream can outlive its token.
    user: OnceCell<Vec<u8>>,
    /// The key of a call with a single request.
    key: OnceCell<Vec<u8>>,
}

impl StreamGate {
    pub(super) fn new(clients: &Rc<Clients>, context: &RequestContext) -> Rc<Self> {
        Rc::new(StreamGate {
            clients: Rc::clone(clients),
            context: context.clone(),
            user: OnceCell::new(),
            key: OnceCell::new(),
        })
    }

    /// Waits until the limits admit the call, and attaches the gate to its streams.
    pub(super) async fn open(
        self: Rc<Self>,
        requests: &mut RequestStream,
        responses: &mut ResponseSink,
    ) -> Result<(), Status> {
        let (clients, context) = (&self.clients, &self.context);
        let is_exempt = is_exempt(context.path(), &[]);
        if !is_exempt && clients.awaits_login(context) {
            // Boxed, because every open stream would otherwise have the size of this future.
            Box::pin(clients.handle.wait_for_stream_token(context)).await?;
        }
        self.identify();

        let rules = clients.rules();
        if rules.logged.iter().any(|(client, _)| self.is_from(client)) {
            let user = self.user.get().map_or(&[][..], |user| truncated(user));
            reeve_platform::always!(
                Info,
                "stream opened",
                "remote" => context.remote().to_string(),
                "response type" => context.path(),
                "user" => String::from_utf8_lossy(user).into_owned(),
            );
        }
        if is_exempt {
            return Ok(());
        }

        requests.throttle = Some(Rc::clone(&self) as Rc<dyn Throttle>);
        responses.throttle = Some(ResponseThrottle {
            controls: Arc::clone(&clients.controls),
            throttle: Rc::clone(&self) as Rc<dyn Throttle>,
        });
        self.admit(0).await
    }

    fn identify(&self) {
        if self.user.get().is_none()
            && let Some(user) = self.clients.user_of(&self.context)
        {
            self.user.get_or_init(|| user);
        }
    }

    fn is_from(&self, client: &Selector) -> bool {
        is_from(client, &self.context, self.user.get().map(Vec::as_slice))
    }

    #[inline]
    fn limits(&self) -> Vec<Arc<Limit>> {
        if !self.clients.controls.has_rules() {
            return Vec::new();
        }

        let rules = self.clients.rules();
        if names_a_user(&rules) {
            self.identify();
        }
        let user = self.user.get().map(Vec::as_slice);
        limits_on(&rules, &self.context, user).cloned().collect()
    }

    fn flow(&self) -> Flow {
        Flow {
            connection: self.context.connection.load.id,
            is_watch: self.context.path() == watch_methods::WATCH,
        }
    }

    fn attribute_load(&self, weight: u64) {
        let directory = &self.clients.directory;
        if let Some(key) = self.key.get().filter(|_| directory.is_observed()) {
            directory.record_key(&self.context.connection.load, key, weight);
        }
    }
}

impl Throttle for StreamGate {
    fn admit(&self, request_bytes: usize) -> Admission<'_> {
        let limits = self.limits();
        if limits.is_empty() {
            return Box::pin(std::future::ready(Ok(())));
        }

        // The responses are charged one by one.
        let flow = self.flow();
        let mut demand = Demand {
            flow,
            ..unary_demand(&self.context, request_bytes, false)
        };
        if flow.is_watch {
            demand.estimate = Some(0);
        }
        Box::pin(async move {
            let passes = (self.clients).pass(&limits, &self.context, demand, || true);
            passes.await.map(drop)
        })
    }

    fn record_request(&self, request: &[u8]) {
        if let Some((key, _)) = key_range(self.context.path(), request) {
            self.key.get_or_init(|| truncated(key).to_vec());
            self.attribute_load(REQUEST_BYTES);
        }
    }

    fn record_response(&self, bytes: usize) {
        self.attribute_load(bytes as u64);
        for limit in self.limits() {
            limit.charge(self.flow(), bytes as u64);
        }
    }

    fn holds_responses(&self) -> bool {
        self.limits().iter().any(|limit| limit.holds(self.flow()))
    }
}
