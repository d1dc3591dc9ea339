//! Routes each request to its handler and records its metrics.

use super::methods::Method;
use super::metrics::MethodCounters;
use super::{Proxy, pages};
use crate::memory::{CallMemory, ConnectionMemory};
use crate::upstream::{Call, Message, client_status};
use bytes::Bytes;
use hyper::body::Incoming;
use reeve_api::etcdserverpb::{cluster_methods, kv_methods, lease_methods, maintenance_methods};
use reeve_api::policy::Forwarding;
use reeve_api::v3electionpb::election_methods;
use reeve_platform::log;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;
use tokio_stream::Stream;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};
use tower::service_fn;

/// The maximum size of a client request, as in etcd.
const MAX_REQUEST_BYTES: usize = 4 << 20;

/// The memory of a range stream or a snapshot: its stream window, and one chunk before and after it is encoded.
const SERVER_STREAM_BYTES: usize = 4 << 20;

/// Handles a gRPC or HTTP request.
#[allow(clippy::too_many_lines, reason = "an arm for each method")]
pub(super) async fn handle(
    proxy: Arc<Proxy>,
    connection: Arc<ConnectionMemory>,
    request: http::Request<Incoming>,
    is_http_only: bool,
) -> http::Response<Body> {
    let content = request.headers().get(http::header::CONTENT_TYPE);
    let is_grpc = content.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
    if is_http_only || !is_grpc {
        return pages::handle(&proxy, &request.into_parts().0).await;
    }
    let Some(method) = Method::from_path(request.uri().path()) else {
        let path = request.uri().path().trim_start_matches('/');
        let text = match path.split_once('/') {
            Some((service, method)) => format!("unknown method {method} for service {service}"),
            None => format!("malformed method name: {path:?}"),
        };
        return Status::unimplemented(text).into_http();
    };
    let is_stream = matches!(method.kind, Forwarding::KeepAlive | Forwarding::Watch);
    let codec = proxy.decompression.codec(request.headers(), is_stream);
    let memory = CallMemory::new(&connection);
    let request = request.map(|body| {
        if is_stream {
            codec.gate(Body::new(body), MAX_REQUEST_BYTES)
        } else {
            memory.gate_request(Body::new(body), MAX_REQUEST_BYTES)
        }
    });
    let new_call = |metadata: &MetadataMap| Call {
        is_retryable: method.kind != Forwarding::NonRetryable,
        memory: Some(Arc::clone(&memory)),
        ..Call::new(method.path, metadata)
    };
    let mut grpc = tonic::server::Grpc::new(codec)
        .accept_compressed(CompressionEncoding::Gzip)
        .max_decoding_message_size(MAX_REQUEST_BYTES)
        .max_encoding_message_size(usize::MAX);
    let meter = RequestMeter::begin(proxy, method);
    let response = match method.kind {
        Forwarding::NonRetryable | Forwarding::Retryable => {
            let mut meter = Some(meter);
            let service = service_fn(move |request: Request<Message>| {
                let (meter, call) = (meter.take(), new_call(request.metadata()));
                async move {
                    let mut meter =
                        meter.ok_or_else(|| Status::internal("handler called twice"))?;
                    let message = request.into_inner();
                    meter.record(|counts| counts.received.add(1));
                    let response = unary(&meter.proxy, &call, message.into_bytes()).await;
                    meter.record_outcome(response.as_ref().map(|_| ()));
                    response.map(|response| Response::new(Message::from(response)))
                }
            });
            grpc.unary(service, request).await
        }
        Forwarding::ServerStream => {
            let mut meter = Some(meter);
            let service = service_fn(move |request: Request<Message>| {
                let (meter, call) = (meter.take(), new_call(request.metadata()));
                async move {
                    let mut meter =
                        meter.ok_or_else(|| Status::internal("handler called twice"))?;
                    let message = request.into_inner();
                    meter.record(|counts| counts.received.add(1));
                    let responses = server_stream(&meter.proxy, &call, message.into_bytes()).await;
                    let responses =
                        responses.inspect_err(|status| meter.record_outcome(Err(status)))?;
                    let shutdown = None;
                    Ok(Response::new(MeteredStream {
                        responses,
                        meter,
                        shutdown,
                    }))
                }
            });
            grpc.server_streaming(service, request).await
        }
        Forwarding::KeepAlive | Forwarding::Watch => {
            let mut meter = Some(meter);
            let service = service_fn(move |request: Request<Streaming<Message>>| {
                let meter = meter.take();
                async move {
                    let meter = meter.ok_or_else(|| Status::internal("handler called twice"))?;
                    let (metadata, _, requests) = request.into_parts();
                    let responses: ResponseStream = match method.kind {
                        Forwarding::Watch => {
                            Box::pin(Arc::clone(&meter.proxy.watches).serve(&metadata, requests))
                        }
                        _ => Box::pin(Arc::clone(&meter.proxy.renewals).serve(metadata, requests)),
                    };
                    let mut shutdown = meter.proxy.shutdown.clone();
                    let shutdown: Shutdown = Box::pin(async move {
                        let _ = shutdown.wait_for(|shutdown| *shutdown).await;
                    });
                    Ok::<_, Status>(Response::new(MeteredStream {
                        responses,
                        meter,
                        shutdown: Some(shutdown),
                    }))
                }
            });
            crate::watch::body::streaming(&mut grpc, service, request).await
        }
    };
    response.map(|body| memory.finish(body))
}

async fn unary(proxy: &Proxy, call: &Call, message: Bytes) -> Result<Bytes, Status> {
    match call.path {
        kv_methods::RANGE => proxy.range(call, message).await,
        kv_methods::PUT => proxy.put(call, message).await,
        kv_methods::DELETE_RANGE => proxy.delete(call, message).await,
        kv_methods::TXN => proxy.txn(call, message).await,
        kv_methods::COMPACT => proxy.compact(call, message).await,
        lease_methods::LEASE_REVOKE => proxy.revoke(call, message).await,
        lease_methods::LEASE_TIME_TO_LIVE => proxy.time_to_live(call, message).await,
        cluster_methods::MEMBER_LIST => proxy.member_list(call, message).await,
        _ => {
            let message = proxy.prefix_queue_request(call, message)?;
            let response = proxy.cluster.unary(call, message).await;
            if !call.is_retryable {
                // Clear the cache, because locks and elections write keys, and a user who has lost a permission must no longer get
                // cached responses.
                proxy.clear_cache();
            }
            proxy.strip_queue_response(call.path, response?)
        }
    }
}

/// The responses of a streaming method.
type ResponseStream = Pin<Box<dyn Stream<Item = Result<Message, Status>> + Send>>;

async fn server_stream(
    proxy: &Arc<Proxy>,
    call: &Call,
    message: Bytes,
) -> Result<ResponseStream, Status> {
    // The other streams have small messages, and stay open indefinitely.
    if [kv_methods::RANGE_STREAM, maintenance_methods::SNAPSHOT].contains(&call.path) {
        call.reserve_response(SERVER_STREAM_BYTES).await?;
    }
    let path = call.path;
    let message = match path {
        kv_methods::RANGE_STREAM => proxy.prefix_range_stream(message)?,
        _ => proxy.prefix_queue_request(call, message)?,
    };
    let chunks = proxy.cluster.server_stream(call, message).await?;
    let proxy = Arc::clone(proxy);
    let forwarded = tokio_stream::StreamExt::map(chunks, move |chunk| {
        let chunk = chunk.map_err(|status| client_status(&status))?;
        let stripped = match path {
            kv_methods::RANGE_STREAM if !proxy.namespace.is_empty() => {
                proxy.strip_range_stream(chunk.into_bytes())
            }
            election_methods::OBSERVE => proxy.strip_queue_response(path, chunk.into_bytes()),
            _ => return Ok(chunk),
        };
        stripped.map(Message::from)
    });
    Ok(Box::pin(forwarded))
}

/// Records the metrics of one request. The request is counted as handled when this value is dropped.
struct RequestMeter {
    proxy: Arc<Proxy>,
    method: Method,
    /// Remains `Cancelled` if the client disconnects before the outcome is known.
    code: Code,
    started_at: Instant,
}

impl RequestMeter {
    fn begin(proxy: Arc<Proxy>, method: Method) -> Self {
        let meter = RequestMeter {
            proxy,
            method,
            code: Code::Cancelled,
            started_at: Instant::now(),
        };
        meter.record(|counts| counts.started.add(1));
        meter
    }

    fn record(&self, count: impl FnOnce(&MethodCounters)) {
        if let Some(counts) = self.proxy.metrics.of(self.method) {
            count(counts);
        }
    }

    fn record_outcome(&mut self, outcome: Result<(), &Status>) {
        self.code = match outcome {
            Ok(()) => {
                self.record(|counts| counts.sent.add(1));
                Code::Ok
            }
            Err(status) => status.code(),
        };
    }
}

impl Drop for RequestMeter {
    fn drop(&mut self) {
        self.record(|counts| counts.handled(self.code));
        if self.proxy.logs_requests {
            log::info!(
                "finished call",
                "grpc.method" => self.method.path,
                "grpc.code" => format!("{:?}", self.code),
                "grpc.time_ms" => self.started_at.elapsed().as_secs_f64() * 1000.0,
            );
        }
    }
}

/// Resolves on shutdown.
type Shutdown = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A response stream that records metrics.
struct MeteredStream {
    responses: ResponseStream,
    meter: RequestMeter,
    /// Ends watch and keep-alive streams on shutdown, so that their clients reconnect elsewhere.
    shutdown: Option<Shutdown>,
}

impl Stream for MeteredStream {
    type Item = Result<Message, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut response = self.responses.as_mut().poll_next(cx);
        if response.is_pending()
            && let Some(shutdown) = &mut self.shutdown
            && shutdown.as_mut().poll(cx).is_ready()
        {
            self.shutdown = None;
            response = Poll::Ready(Some(Err(Status::unavailable("the proxy is shutting down"))));
        }
        let response = ready!(response);
        match &response {
            Some(Ok(_)) => self.meter.record(|counts| counts.sent.add(1)),
            Some(Err(status)) => self.meter.code = status.code(),
            None => self.meter.code = Code::Ok,
        }
        Poll::Ready(response)
    }
}
