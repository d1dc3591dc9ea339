//! The HTTP endpoints: `/metrics` and `/health` for the cluster, and the same under `/proxy` for the proxy itself.

use super::Proxy;
use crate::upstream::{Call, Message};
use http::request::Parts;
use http::{Method, Response, StatusCode, header};
use http_body_util::Full;
use prost::Message as _;
use reeve_api::etcdserverpb::{
    RangeRequest, WatchCreateRequest, WatchRequest, kv_methods, watch_methods,
    watch_request::RequestUnion,
};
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

/// Handles a request that is not gRPC.
pub(super) async fn handle(proxy: &Proxy, request: &Parts) -> Response<Body> {
    let path = request.uri.path();
    let is_health = ["/health", "/proxy/health"].contains(&path);
    if is_health && request.method != Method::GET {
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
                reeve_log::warn!("failed to read the cluster's metrics", "error" => error);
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
    let mut request = RangeRequest {
        key: "a".into(),
        ..RangeRequest::default()
    };
    proxy
        .namespace
        .add_to_range(&mut request.key, &mut request.range_end);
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
