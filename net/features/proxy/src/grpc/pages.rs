//! The HTTP endpoints: `/metrics` and `/health` for the cluster, and the same under `/proxy` for the proxy itself.

use super::Proxy;
use crate::upstream::{Call, Message};
use http::request::Parts;
use http::{Method, Request, Response, StatusCode, Version, header};
use http_body_util::Full;
use prost::Message as _;
use reeve_api::etcdserverpb::{
    RangeRequest, WatchCreateRequest, WatchRequest, kv_methods, watch_methods,
    watch_request::RequestUnion,
};
use reeve_platform::browser::{BrowserAccess, Caller, RefusalLog};
use std::time::Duration;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tonic::Status;
use tonic::body::Body;

/// Timeout for the health check's read.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for the health check's watch.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);

const TEXT: &str = "text/plain; charset=utf-8";

const HEALTH_PATHS: [&str; 2] = ["/health", "/proxy/health"];

/// The response to a request of a foreign web page. A page can make gRPC calls here, because they are also served over HTTP/1.1.
pub(super) fn refuse_browser<T>(
    access: &BrowserAccess,
    log: &RefusalLog,
    request: &Request<T>,
    is_encrypted: bool,
) -> Option<Response<Body>> {
    // Browsers use HTTP/2 only with TLS, so this is a gRPC client, or a gRPC-Web proxy with rules of its own.
    if request.version() == Version::HTTP_2 && !is_encrypted {
        return None;
    }
    let caller = Caller::new(request.method().as_str(), |name| {
        match request.uri().authority() {
            Some(authority) if name == "host" => Some(authority.as_str()),
            _ => request.headers().get(name)?.to_str().ok(),
        }
    });

    let mut checked = access.check_origin(&caller, is_encrypted);
    // Some monitoring services pose as browsers.
    let path = request.uri().path();
    let is_monitoring =
        HEALTH_PATHS.contains(&path) || matches!(path, "/metrics" | "/proxy/metrics");
    if caller.is_browser() && !is_encrypted && !is_monitoring {
        checked = access.check_host(&caller).and(checked);
    }

    let refusal = checked.err()?;
    log.record(&refusal, &caller);
    let status = StatusCode::from_u16(refusal.status()).unwrap_or(StatusCode::FORBIDDEN);
    Some(page(status, TEXT, format!("{refusal}\n")))
}

/// Handles a request that is not gRPC.
pub(super) async fn handle(proxy: &Proxy, request: &Parts) -> Response<Body> {
    let path = request.uri.path();
    if HEALTH_PATHS.contains(&path) && request.method != Method::GET {
        return page(
            StatusCode::METHOD_NOT_ALLOWED,
            TEXT,
            "Method Not Allowed\n".to_owned(),
        );
    }
    match path {
        "/metrics" => match proxy.cluster.get("/metrics").await {
            Ok(text) => page(StatusCode::OK, "text/plain; version=0.0.4", text),
            Err(error) => {
                reeve_platform::warn!("failed to read the cluster's metrics", "error" => error);
                page(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    TEXT,
                    "Internal server error\n".to_owned(),
                )
            }
        },
        "/proxy/metrics" => {
            let text = proxy.metrics.text(proxy.watches.coalesced());
            page(
                StatusCode::OK,
                "text/plain; version=0.0.4; charset=utf-8",
                text,
            )
        }
        "/health" => health(check_read(proxy).await),
        "/proxy/health" => health(match check_read(proxy).await {
            Ok(()) => check_watch(proxy).await,
            failed => failed,
        }),
        _ => page(
            StatusCode::NOT_FOUND,
            TEXT,
            "404 page not found\n".to_owned(),
        ),
    }
}

fn page(
    status: StatusCode,
    content: &'static str,
    text: impl Into<bytes::Bytes>,
) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(text.into())));
    *response.status_mut() = status;
    let content = header::HeaderValue::from_static(content);
    response.headers_mut().insert(header::CONTENT_TYPE, content);
    response
}

fn health(outcome: Result<(), String>) -> Response<Body> {
    let (status, health, reason) = match outcome {
        Ok(()) => (StatusCode::OK, "true", String::new()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, "false", reason),
    };
    let reason = serde_json::Value::from(reason);
    let text = format!("{{\"health\":\"{health}\",\"reason\":{reason}}}");
    page(status, "application/json", text)
}

/// Checks that the cluster serves a read.
async fn check_read(proxy: &Proxy) -> Result<(), String> {
    // No limit on a client applies to this key. It needs no namespace, because the response is dropped.
    let request = RangeRequest {
        key: "health".into(),
        ..RangeRequest::default()
    };
    let call = Call::internal(kv_methods::RANGE).retryable();
    let response = proxy.cluster.unary(&call, request.encode_to_vec().into());
    match timeout(READ_TIMEOUT, response).await {
        Ok(Ok(_)) => Ok(()),
        // A permission error still proves that the cluster responds.
        Ok(Err(status)) if status.message() == "etcdserver: permission denied" => Ok(()),
        Ok(Err(status)) => Err(format!("GET ERROR:{}", status.message())),
        Err(_) => Err("GET ERROR:context deadline exceeded".to_owned()),
    }
}

/// Checks that the cluster creates a watch.
async fn check_watch(proxy: &Proxy) -> Result<(), String> {
    let create = WatchCreateRequest {
        key: "a".into(),
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let requests = tokio_stream::once(Message::encode(&request)).chain(tokio_stream::pending());
    let started = async {
        let call = Call::internal(watch_methods::WATCH);
        let (_member, mut responses) = proxy.cluster.stream(&call, requests).await?;
        responses.message().await?;
        Ok::<_, Status>(())
    };
    match timeout(WATCH_TIMEOUT, started).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(status)) => Err(format!("WATCH ERROR:{}", status.message())),
        Err(_) => Err("WATCH TIMEOUT".to_owned()),
    }
}
