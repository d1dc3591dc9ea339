//! Connects `reeve_v2` to the server: passes v2 HTTP requests to that crate, and the v3 calls that it makes to the gRPC router.

use crate::protocols::gateway::LocalCall;
use crate::protocols::grpc::{ConnectionInfo, Metadata, Router, Status};
use crate::protocols::http::{BodyAborted, BodyStream, BudgetedBody, Request, Response};
use crate::runtime::budget::{Reservation, TooSlow, budget};
use crate::runtime::client_load::ClientLoad;
use crate::runtime::reactor;
use crate::runtime::transport::RemoteAddress;
use bytes::Bytes;
use futures_lite::{Stream, StreamExt as _, stream};
use reeve_api::etcdserverpb::watch_methods;
use reeve_v2::{
    Backend, Body, Credentials, LocalFuture, MemberStatus, Responses, RpcError, Service,
};
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The size limit for a directory listing on a member with plenty of memory.
const MAX_LISTING_BYTES: usize = 256 << 20;

/// A large listing is sent in pieces of this size.
const PIECE_BYTES: usize = 64 << 10;

/// The v2 API of one reactor (event loop thread).
pub(crate) struct V2Api {
    pub(crate) service: Arc<Service>,
    pub(crate) status: Rc<dyn Fn() -> MemberStatus>,
    /// The bytes in use and the quota, if there is one.
    pub(crate) space: Rc<dyn Fn() -> Option<(u64, u64)>>,
    /// Whether this is the one reactor that deletes expired keys.
    pub(crate) expires_keys: bool,
}

impl V2Api {
    /// Deletes expired keys, if that is the job of this reactor.
    pub(crate) async fn expire_keys(&self, router: &Rc<Router>, reactor: usize) {
        if !self.expires_keys {
            return;
        }
        let remote = RemoteAddress::Ip(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        let backend = self.backend(router, remote, reactor, ClientLoad::new(reactor));
        self.service.expire_keys(backend).await;
    }

    /// Serves a request.
    pub(crate) async fn respond(
        &self,
        router: &Rc<Router>,
        connection: &ConnectionInfo,
        request: &Request,
        body: BodyStream,
    ) -> Response {
        let limit = self.service.max_body_bytes();
        let mut body = BudgetedBody::new(request, body, limit);
        let bytes = match read_body(&mut body, limit).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                return Response::error(503, &error.to_string());
            }
            Err(_) => return Response::error(400, "incomplete request body"),
        };
        let request = reeve_v2::Request {
            method: &request.method,
            path: &request.raw_path,
            query: request.raw_query.as_deref().unwrap_or_default(),
            content_type: request.header("content-type").unwrap_or_default(),
            authorization: request.header("authorization"),
            body: bytes.as_deref(),
        };
        let load = Rc::clone(&connection.load);
        let backend = self.backend(router, connection.remote.clone(), connection.reactor, load);
        let listing_memory = Rc::clone(&backend.listing_memory);
        let backend: Rc<dyn Backend> = backend;
        let response = self.service.respond(&backend, &request).await;
        to_http(response, listing_memory.take())
    }

    fn backend(
        &self,
        router: &Rc<Router>,
        remote: RemoteAddress,
        reactor: usize,
        load: Rc<ClientLoad>,
    ) -> Rc<RouterBackend> {
        Rc::new(RouterBackend {
            router: Rc::clone(router),
            status: Rc::clone(&self.status),
            space: Rc::clone(&self.space),
            remote,
            reactor,
            load,
            listing_memory: Rc::default(),
        })
    }
}

fn to_http(response: reeve_v2::Response, memory: Option<Reservation>) -> Response {
    let mut http = Response::empty(response.status);
    http.content_type = response.content_type;
    for (name, value) in response.headers {
        http = http.with(name, value);
    }
    match (response.body, memory) {
        (Body::Full(body), Some(memory)) if body.len() > PIECE_BYTES => {
            http.body_stream = Some(Box::pin(in_pieces(body, memory)));
        }
        (Body::Full(body), _) => http.body = body,
        (Body::Events(events), _) => {
            http.body_stream = Some(Box::pin(events.map(Ok)));
        }
    }
    http
}

/// Streams `body`, and fails if a slow client keeps other requests waiting for `memory`. A separate task owns both, because nothing
/// polls the stream of a client that has stopped reading.
fn in_pieces(
    body: Vec<u8>,
    mut memory: Reservation,
) -> impl Stream<Item = Result<Vec<u8>, BodyAborted>> {
    let (sender, mut receiver) = mpsc::channel(1);
    let errors = sender.clone();
    memory.shrink_to(body.len());
    let send_all = async move {
        for piece in body.chunks(PIECE_BYTES) {
            if memory
                .wait_for_client(sender.send(Ok(piece.to_vec())))
                .await?
                .is_err()
            {
                break;
            }
            memory.record_transfer(piece.len());
        }
        Ok::<_, TooSlow>(())
    };
    reactor::spawn(async move {
        if send_all.await.is_err() {
            // This fails only if the client has disconnected.
            let _ = errors.send(Err(BodyAborted)).await;
        }
    })
    .detach();
    stream::poll_fn(move |cx| receiver.poll_recv(cx))
}

/// Reads a whole body. Returns `None` if it is longer than `limit` bytes.
async fn read_body(body: &mut BudgetedBody, limit: usize) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    while let Some(piece) = poll_fn(|cx| body.poll_next(bytes.len(), cx)).await {
        let piece = piece?;
        if bytes.len() + piece.len() > limit {
            return Ok(None);
        }
        bytes.extend_from_slice(&piece);
    }
    body.end_message(bytes.len());
    Ok(Some(bytes))
}

struct RouterBackend {
    router: Rc<Router>,
    status: Rc<dyn Fn() -> MemberStatus>,
    space: Rc<dyn Fn() -> Option<(u64, u64)>>,
    remote: RemoteAddress,
    reactor: usize,
    load: Rc<ClientLoad>,
    listing_memory: Rc<Cell<Option<Reservation>>>,
}

impl Backend for RouterBackend {
    fn call(&self, method: &'static str, request: Bytes, credentials: &Credentials) -> Responses {
        // As in the JSON gateway, a client certificate does not authenticate a user.
        let (token, user) = match credentials {
            Credentials::Anonymous => (None, None),
            Credentials::Token(token) => (Some(token.clone().into_bytes()), None),
            // This user exists and has all permissions whenever authentication is enabled.
            Credentials::Member => (None, Some("root".to_owned())),
        };
        let fields = token.map(|token| ("authorization".to_owned(), token));
        let metadata = Metadata::of_fields(fields.into_iter().collect());
        let connection = Rc::new(ConnectionInfo {
            remote: self.remote.clone(),
            reactor: self.reactor,
            certificate_name: user,
            load: Rc::clone(&self.load),
            read_observer: Default::default(),
        });
        let classify = |status: Status| RpcError::from_message(&status.message);
        // The member has only one watch of its own, and key expiry must not wait for memory that clients hold.
        let is_client_watch =
            method == watch_methods::WATCH && !matches!(credentials, Credentials::Member);
        match LocalCall::start(&self.router, method, request, metadata, connection) {
            Ok(call) if is_client_watch => {
                let responses = call.reserving(&budget().results);
                Box::pin(responses.map(move |response| response.map_err(classify)))
            }
            Ok(call) => Box::pin(call.map(move |response| response.map_err(classify))),
            Err(status) => Box::pin(stream::once(Err(classify(status)))),
        }
    }

    fn status(&self) -> MemberStatus {
        (self.status)()
    }

    fn sleep(&self, duration: Duration) -> LocalFuture<()> {
        Box::pin(reactor::sleep(duration))
    }

    fn yield_if_needed(&self) -> LocalFuture<()> {
        Box::pin(reactor::yield_if_needed())
    }

    fn offload(&self, work: Box<dyn FnOnce() -> Vec<u8> + Send>) -> LocalFuture<Vec<u8>> {
        Box::pin(reactor::spawn_blocking(work))
    }

    fn reserve_for_listing(&self) -> LocalFuture<usize> {
        let memory = Rc::clone(&self.listing_memory);
        Box::pin(async move {
            // A request that is retried with a new token must not wait for its own reservation.
            memory.set(None);
            let limit = budget().results.limit().min(MAX_LISTING_BYTES);
            // The nodes and their JSON are in memory at the same time, and the JSON's buffer grows by doubling.
            memory.set(Some(budget().results.reserve(3 * limit).await.into()));
            limit
        })
    }

    fn space(&self) -> Option<(u64, u64)> {
        (self.space)()
    }

    fn count_expiry(&self) {
        crate::metrics::count(crate::metrics::Count::V2Expiries, 1);
    }

    fn warn(&self, message: &'static str, error: &str) {
        crate::warn!(message, "error" => error.to_owned());
    }
}
