//! The console's API calls. Unlike calls to `/v3/`, they are authenticated by the client certificate if they carry no token.

use super::call::{ResponseEvent, ResponseReceiver};
use super::requests::{JsonRequests, Requests};
use super::{Gateway, response};
use crate::protocols::console::Console;
use crate::protocols::grpc::{Metadata, Status};
use crate::protocols::http::{BodyStream, Request, Response};
use crate::protocols::survey::{PeerReply, RelayedCall};
use crate::runtime::reactor::{sleep, yield_if_needed};
use bytes::{Bytes, BytesMut};
use futures_lite::{StreamExt as _, future, stream};
use reeve_api::clientspb::clients_methods;
use reeve_api::etcdserverpb::maintenance_methods;
use reeve_console::{
    ApiError, Backend, GUARD_HEADER, MAX_PAGE_BYTES, MemberReply, PROGRESS_INTERVAL, Route,
    progress_request,
};
use reeve_doctor::ClusterState;
use std::future::poll_fn;
use std::rc::Rc;

/// The caller of one API request.
struct Caller<'a> {
    gateway: &'a Gateway,
    console: &'a Console,
    request: &'a Request,
}

impl Gateway {
    /// Responds to a request that has passed the checks of [`Console`].
    pub(crate) async fn respond_console(
        &self,
        console: &Console,
        request: &Request,
        body: BodyStream,
    ) -> Response {
        let caller = Caller {
            gateway: self,
            console,
            request,
        };
        let response = caller.respond(body).await;
        Console::with_security_headers(response.unwrap_or_else(|error| Console::failure(&error)))
    }
}

impl Caller<'_> {
    async fn respond(&self, body: BodyStream) -> Result<Response, ApiError> {
        let route = Route::find(&self.request.path, self.console.mode)?;
        let limit = self.gateway.max_message_bytes;
        let mut requests = JsonRequests::new(self.request, body, route.request(), limit);
        if let Route::Rpc(method) = route
            && method.streams_requests
        {
            let responses = self.start(method.path, Requests::Read(Box::new(requests)))?;
            return Ok(response::stream(responses, method.response).await);
        }
        let message = poll_fn(|cx| requests.poll_next(cx)).await?;
        let message = message.unwrap_or_default();
        if let Route::Rpc(method) = route {
            let responses = self.start(method.path, Requests::Buffered(Some(message)))?;
            return Ok(response::unary(responses, method.response).await);
        }
        if let Route::Replay(method) = route {
            let repeated = stream::repeat(()).then(|()| async {
                sleep(PROGRESS_INTERVAL).await;
                progress_request()
            });
            let requests = stream::iter([message, progress_request()]).chain(repeated);
            let responses = self.start(method.path, Requests::Generated(requests.boxed_local()))?;
            return Ok(response::stream(responses, method.response).await);
        }
        let json = route.respond(self, message).await?;
        Ok(Response::new(200, "application/json", json))
    }

    fn start(&self, path: &str, requests: Requests) -> Result<ResponseReceiver, Status> {
        let field = |name: &str| Some((name.to_owned(), self.request.header(name)?.into()));
        let fields = ["authorization", "user-agent", GUARD_HEADER].map(field);
        let metadata = Metadata::of_fields(fields.into_iter().flatten().collect());
        let connection = Rc::clone(&self.gateway.connection);
        self.gateway
            .start(path, metadata, connection, None, requests)
    }
}

impl Backend for Caller<'_> {
    async fn call(&self, method: &'static str, request: Bytes) -> Result<Bytes, ApiError> {
        // Yield here, because a keyspace scan makes many calls, and each may complete without waiting.
        yield_if_needed().await;
        let responses = self.start(method, Requests::Buffered(Some(request)))?;
        let mut message = BytesMut::new();
        loop {
            match poll_fn(|cx| responses.poll_next(cx)).await {
                ResponseEvent::Begin(length) if length > MAX_PAGE_BYTES => {
                    return Err(ApiError::ResponseTooLarge);
                }
                ResponseEvent::Begin(length) => message.reserve(length),
                ResponseEvent::More(piece) => message.extend_from_slice(&piece),
                ResponseEvent::End(outcome) => return Ok(outcome.map(|()| message.freeze())?),
            }
        }
    }

    async fn call_members(
        &self,
        method: &'static str,
        request: Bytes,
    ) -> Result<Vec<MemberReply>, ApiError> {
        // Only an administrator may make this member call the others.
        self.call(clients_methods::LIMITS, Bytes::new()).await?;

        let call = RelayedCall {
            method: method.to_owned(),
            request: request.clone(),
            token: self.request.header("authorization").map(str::to_owned),
            certificate_name: self.gateway.connection.certificate_name.clone(),
        };
        let peers = Rc::clone(&self.console.survey).call_peers(call);
        let (own, peers) = future::zip(self.call(method, request), peers).await;

        let own = own.map_err(|error| error.to_string());
        let reply = |peer: PeerReply| MemberReply {
            name: peer.name,
            outcome: peer.outcome.unwrap_or_else(|| own.clone()),
        };
        Ok(peers?.into_iter().map(reply).collect())
    }

    async fn cluster_state(&self) -> Result<ClusterState, ApiError> {
        self.call(maintenance_methods::STATUS, Bytes::new()).await?;
        Ok(Rc::clone(&self.console.survey).cluster_state().await?)
    }
}

impl From<Status> for ApiError {
    fn from(status: Status) -> Self {
        ApiError::Rpc {
            code: status.code as u8,
            message: status.message.into_owned(),
        }
    }
}
