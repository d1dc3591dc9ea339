//! `console`: serves the web console on loopback and translates its requests to gRPC.

mod access;
mod backend;

use crate::context::Context;
use crate::failure::Failure;
use crate::options::Console;
use crate::output::print;
use access::Access;
use backend::Cluster;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Either, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION};
use hyper::server::conn::http1;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use reeve_api::schema::Message;
use reeve_console::{
    API, ApiError, GUARD_HEADER, HEADERS, Mode, PROGRESS_INTERVAL, ROOT, Route, progress_request,
};
use std::convert::Infallible;
use std::iter::repeat_with;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::{LocalSet, spawn_local};
use tokio_stream::{Stream, StreamExt as _};

/// The largest request body: a 10 MiB value in base64, plus a margin.
const MAX_BODY_BYTES: usize = 16 << 20;

/// The delay after a failed `accept`, which usually means that file descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

const JSON: &str = "application/json";

type Lines = Pin<Box<dyn Stream<Item = Result<Frame<Bytes>, Infallible>>>>;
type Body = Either<Full<Bytes>, StreamBody<Lines>>;

struct Server {
    mode: Mode,
    access: Access,
    cluster: Cluster,
}

pub(crate) async fn serve(context: &Context, options: &Console) -> Result<(), Failure> {
    let cluster = Cluster::connect(context).await?;
    let failed = |error| {
        Failure::error(format!(
            "cannot listen on 127.0.0.1:{}: {error}",
            options.port
        ))
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, options.port)).await;
    let listener = listener.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let (access, token) = Access::new()?;
    print(format!("http://{address}{ROOT}#token={token}"));
    crate::output::print_stderr(
        "Open this link in a browser. It works once. Press Ctrl-C to stop.",
    );
    let server = Rc::new(Server {
        mode: if options.write {
            Mode::Write
        } else {
            Mode::Read
        },
        access,
        cluster,
    });
    LocalSet::new().run_until(accept(listener, server)).await
}

async fn accept(listener: TcpListener, server: Rc<Server>) -> Result<(), Failure> {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        // A failure only increases latency.
        let _ = stream.set_nodelay(true);
        let server = Rc::clone(&server);
        let service = hyper::service::service_fn(move |request| {
            let server = Rc::clone(&server);
            async move { server.handle(request).await }
        });
        let mut http = http1::Builder::new();
        // The timer enables hyper's timeout for request headers.
        http.timer(TokioTimer::new());
        spawn_local(http.serve_connection(TokioIo::new(stream), service));
    }
}

impl Server {
    async fn handle(&self, request: Request<Incoming>) -> hyper::http::Result<Response<Body>> {
        let headers = HEADERS.into_iter();
        let response = headers.fold(Response::builder(), |response, (name, value)| {
            response.header(name, value)
        });
        let path = request.uri().path();
        let (status, content_type, body) = if path.starts_with(API) {
            match self.call(request).await {
                Ok(body) => (200, JSON, body),
                Err(error) => (error.http_status(), JSON, full_body(error.to_json())),
            }
        } else if let Some(asset) = reeve_console::asset(path) {
            (200, asset.content_type, full_body(asset.body))
        } else if matches!(path, "/" | "/console") {
            return response
                .status(307)
                .header(LOCATION, ROOT)
                .body(full_body(""));
        } else {
            (404, JSON, full_body(ApiError::NotFound.to_json()))
        };
        response
            .status(status)
            .header(CONTENT_TYPE, content_type)
            .body(body)
    }

    async fn call(&self, request: Request<Incoming>) -> Result<Body, ApiError> {
        let (head, body) = request.into_parts();
        // No other origin has the secret, even after DNS rebinding, so any `Origin` and `Host` are accepted.
        let secret = head.headers.get(GUARD_HEADER);
        let secret = secret.filter(|_| head.method == Method::POST);
        let secret = secret.ok_or(ApiError::CrossSite)?.as_bytes();
        let name = head.uri.path().strip_prefix(API);
        if name == Some("session") {
            let session = self.access.redeem(secret)?;
            return Ok(full_body(
                serde_json::json!({ "session": session }).to_string(),
            ));
        }
        self.access.check(secret)?;
        if name == Some("settings") {
            return Ok(full_body(reeve_console::settings(
                self.mode,
                self.cluster.user(),
            )));
        }
        let route = Route::find(head.uri.path(), self.mode)?;
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await;
        let body = body.map_err(|error| {
            ApiError::Invalid(format!(
                "cannot read the request (at most {MAX_BODY_BYTES} bytes): {error}"
            ))
        })?;
        let body = body.to_bytes();
        let parse = |json: &[u8]| to_protobuf(json, route.request());
        let token = head.headers.get(AUTHORIZATION);
        let caller = self
            .cluster
            .caller(token.and_then(|token| token.to_str().ok()));
        let (method, requests): (_, Pin<Box<dyn Stream<Item = Bytes> + Send>>) = match route {
            Route::Rpc(method) if method.streams_responses => {
                let requests = body.split(|byte| *byte == b'\n').map(parse);
                let requests: Vec<_> = requests.collect::<Result<_, _>>()?;
                (method, Box::pin(tokio_stream::iter(requests)))
            }
            Route::Replay(method) => {
                let repeated = tokio_stream::iter(repeat_with(progress_request));
                let create = tokio_stream::once(parse(&body)?);
                (
                    method,
                    Box::pin(create.chain(repeated.throttle(PROGRESS_INTERVAL))),
                )
            }
            _ => return route.respond(&caller, parse(&body)?).await.map(full_body),
        };

        let responses = caller.stream(method.path, requests).await?;
        let lines = responses.map(|response| Ok(Frame::data(line(response, method.response))));
        Ok(Either::Right(StreamBody::new(Box::pin(lines))))
    }
}

fn full_body(body: impl Into<Bytes>) -> Body {
    Either::Left(Full::new(body.into()))
}

fn to_protobuf(json: &[u8], schema: &'static Message) -> Result<Bytes, ApiError> {
    // The conversion expects well-formed JSON.
    let checked = serde_json::from_slice::<serde::de::IgnoredAny>(json);
    checked.map_err(|error| ApiError::Invalid(error.to_string()))?;
    let message = reeve_api::json::to_protobuf(json, schema);
    message.map(Bytes::from).map_err(ApiError::Invalid)
}

/// One line of a streamed response, in the format of the JSON gateway.
fn line(response: Result<Bytes, ApiError>, schema: &'static Message) -> Bytes {
    let convert = |message: Bytes| {
        reeve_api::json::to_json(&message, schema).map_err(|_| ApiError::BadResponse)
    };
    match response.and_then(convert) {
        Ok(json) => [b"{\"result\":", json.as_slice(), b"}\n"].concat().into(),
        Err(error) => format!("{{\"error\":{}}}\n", error.to_json()).into(),
    }
}
