//! The JSON gateway: etcd's v3 API over HTTP and JSON, under `/v3/`.
//!
//! It calls the methods of the gRPC [`Router`](crate::protocols::grpc::Router) instead of reimplementing them, so a registered method only
//! needs a route in `reeve_api::policy`. It is independent of the transport: it takes a request with a body stream and returns a
//! response.

mod call;
#[cfg(feature = "full")]
mod console;
mod headers;
mod json;
mod local_call;
mod requests;
mod response;
pub(crate) mod routes;
mod websocket;

pub(crate) use local_call::LocalCall;

use crate::protocols::grpc::{
    Code, ConnectionInfo, Metadata, Method, RequestContext, Responder, Router, Status,
    start_streaming,
};
use crate::protocols::http::{BodyStream, Request, Response};
use call::{GatewayCall, ResponseReceiver};
use reeve_api::schema;
use requests::{JsonRequests, Requests};
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Instant;

/// Whether a request asks for a WebSocket upgrade. Its body is then the rest of the connection.
pub(crate) fn wants_websocket(request: &Request) -> bool {
    websocket::is_wanted(request)
}

/// The gateway for the requests of one connection.
#[derive(Clone)]
pub(crate) struct Gateway {
    /// The gRPC methods.
    router: Rc<Router>,
    /// The size limit of a request message.
    max_message_bytes: usize,
    /// The connection that the requests arrive on.
    connection: Rc<ConnectionInfo>,
}

impl Gateway {
    /// Creates a gateway to the methods of `router`.
    pub(crate) fn new(
        router: &Rc<Router>,
        max_message_bytes: usize,
        connection: &Rc<ConnectionInfo>,
    ) -> Self {
        Gateway {
            router: Rc::clone(router),
            max_message_bytes,
            connection: Rc::clone(connection),
        }
    }

    /// Responds to one request.
    pub(crate) async fn respond(&self, request: &Request, body: BodyStream) -> Response {
        if websocket::is_wanted(request) {
            websocket::respond(self.clone(), request, body)
        } else {
            self.respond_plain(request, body).await
        }
    }

    async fn respond_plain(&self, request: &Request, body: BodyStream) -> Response {
        match self.call(request, body).await {
            Ok(response) => response,
            Err(status) => response::failure(&status),
        }
    }

    async fn call(&self, request: &Request, body: BodyStream) -> Result<Response, Status> {
        let method = routes::method_of(&request.path).and_then(schema::method);
        let method = method.ok_or_else(|| Status::new(Code::NotFound, "Not Found"))?;
        if request.method != "POST" {
            return Err(Status::unimplemented("Method Not Allowed"));
        }
        let timeout = headers::timeout(request)?;
        let mut requests = JsonRequests::new(request, body, method.request, self.max_message_bytes);
        let (requests, reservation) = if method.streams_requests {
            (Requests::Read(Box::new(requests)), None)
        } else {
            // An empty body is an empty message.
            let message = poll_fn(|cx| requests.poll_next(cx)).await?;
            (
                Requests::Buffered(Some(message.unwrap_or_default())),
                requests.take_reservation(),
            )
        };
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let connection = Rc::new(ConnectionInfo {
            remote: self.connection.remote.clone(),
            reactor: self.connection.reactor,
            // As in etcd, a client certificate does not authenticate a gateway call.
            certificate_name: None,
            load: Rc::clone(&self.connection.load),
            read_observer: Default::default(),
        });
        let metadata = headers::metadata(request, &self.connection.remote);
        let receiver = self.start(method.path, metadata, connection, deadline, requests)?;
        Ok(if method.streams_responses {
            // The first response may take arbitrarily long, and the handler charges the request that it keeps.
            drop(reservation);
            response::stream(receiver, method.response).await
        } else {
            let _held = reservation.map(|reservation| receiver.hold_for_request(reservation));
            response::unary(receiver, method.response).await
        })
    }

    /// Starts a call of a gRPC method.
    fn start(
        &self,
        path: &str,
        metadata: Metadata,
        connection: Rc<ConnectionInfo>,
        deadline: Option<Instant>,
        requests: Requests,
    ) -> Result<ResponseReceiver, Status> {
        let router = &self.router;
        let index = router.find(path.as_bytes())?;
        let (path, handler) = router.method(index);
        let context = RequestContext {
            path,
            metadata,
            deadline,
            connection,
            counts: router.counts(index),
            passes: None,
        };
        let receiver = match (handler, requests) {
            (Method::Unary(handler), Requests::Buffered(message)) => {
                let (transport, id, receiver) = GatewayCall::begin(Requests::Buffered(None));
                let message = message.unwrap_or_default();
                receiver.list_as(&context, &message);
                let responder = Responder::new(transport, id, context.counts, message.len());
                handler(context, message, responder);
                receiver
            }
            (_, requests) => {
                let message = match &requests {
                    Requests::Buffered(message) => message.clone(),
                    Requests::Read(_) | Requests::Generated(_) => None,
                };
                let (transport, id, receiver) = GatewayCall::begin(requests);
                receiver.list_as(&context, &message.unwrap_or_default());
                start_streaming(handler, context, transport, id);
                receiver
            }
        };
        if let Some(deadline) = deadline {
            receiver.set_deadline(deadline);
        }
        Ok(receiver)
    }
}
