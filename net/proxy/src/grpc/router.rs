//! Which request is carried out how.

use super::methods::{Kind, Method};
use super::metrics::OfMethod;
use super::{Proxy, pages};
use crate::upstream::{Call, Message, Raw, plain};
use bytes::Bytes;
use hyper::body::Incoming;
use reeve_api::etcdserverpb::{cluster_methods, kv_methods, lease_methods};
use reeve_log as log;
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

/// Requests of clients are no larger, as with etcd.
const LARGEST_REQUEST: usize = 4 << 20;

/// Answers a request.
#[allow(clippy::too_many_lines, reason = "an arm for each method")]
pub(super) async fn answer(
    proxy: Arc<Proxy>,
    request: http::Request<Incoming>,
    is_for_pages: bool,
) -> http::Response<Body> {
    let content = request.headers().get(http::header::CONTENT_TYPE);
    let is_grpc = content.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
    if is_for_pages || !is_grpc {
        return pages::answer(&proxy, &request.into_parts().0).await;
    }
    let Some(method) = Method::from_path(request.uri().path()) else {
        let path = request.uri().path().trim_start_matches('/');
        let text = match path.split_once('/') {
            Some((service, method)) => format!("unknown method {method} for service {service}"),
            None => format!("malformed method name: {path:?}"),
        };
        return Status::unimplemented(text).into_http();
    };
    let mut grpc = tonic::server::Grpc::new(Raw)
        .accept_compressed(CompressionEncoding::Gzip)
        .max_decoding_message_size(LARGEST_REQUEST)
        .max_encoding_message_size(usize::MAX);
    let tally = Tally::begin(proxy, method);
    match method.kind {
        Kind::Once | Kind::Repeatable => {
            let mut tally = Some(tally);
            let service = service_fn(move |request: Request<Message>| {
                let tally = tally.take();
                async move {
                    let mut tally = tally.ok_or_else(|| Status::internal("asked twice"))?;
                    let (metadata, _, message) = request.into_parts();
                    tally.of(|counts| counts.received.add(1));
                    let answer = unary(&tally.proxy, method, &metadata, message.into_bytes()).await;
                    tally.note(answer.as_ref().map(|_| ()));
                    answer.map(|answer| Response::new(Message::from(answer)))
                }
            });
            grpc.unary(service, request).await
        }
        Kind::Answers => {
            let mut tally = Some(tally);
            let service = service_fn(move |request: Request<Message>| {
                let tally = tally.take();
                async move {
                    let mut tally = tally.ok_or_else(|| Status::internal("asked twice"))?;
                    let (metadata, _, message) = request.into_parts();
                    tally.of(|counts| counts.received.add(1));
                    let answers =
                        answers(&tally.proxy, method, &metadata, message.into_bytes()).await;
                    let answers = answers.inspect_err(|status| tally.note(Err(status)))?;
                    let ends = None;
                    Ok(Response::new(Tallied {
                        answers,
                        tally,
                        ends,
                    }))
                }
            });
            grpc.server_streaming(service, request).await
        }
        Kind::KeepAlive | Kind::Watch => {
            let mut tally = Some(tally);
            let service = service_fn(move |request: Request<Streaming<Message>>| {
                let tally = tally.take();
                async move {
                    let tally = tally.ok_or_else(|| Status::internal("asked twice"))?;
                    let (metadata, _, requests) = request.into_parts();
                    let answers: Answers = match method.kind {
                        Kind::Watch => {
                            Box::pin(Arc::clone(&tally.proxy.watches).serve(&metadata, requests))
                        }
                        _ => Box::pin(Arc::clone(&tally.proxy.renewals).serve(metadata, requests)),
                    };
                    let mut ends = tally.proxy.ends.clone();
                    let ends: Ends = Box::pin(async move {
                        let _ = ends.wait_for(|ends| *ends).await;
                    });
                    Ok::<_, Status>(Response::new(Tallied {
                        answers,
                        tally,
                        ends: Some(ends),
                    }))
                }
            });
            grpc.streaming(service, request).await
        }
    }
}

async fn unary(
    proxy: &Proxy,
    method: Method,
    metadata: &MetadataMap,
    message: Bytes,
) -> Result<Bytes, Status> {
    match method.path {
        kv_methods::RANGE => proxy.range(method, metadata, message).await,
        kv_methods::PUT => proxy.put(method, metadata, message).await,
        kv_methods::DELETE_RANGE => proxy.delete(method, metadata, message).await,
        kv_methods::TXN => proxy.txn(method, metadata, message).await,
        kv_methods::COMPACT => proxy.compact(method, metadata, message).await,
        lease_methods::LEASE_REVOKE => proxy.revoke(method, metadata, message).await,
        lease_methods::LEASE_TIME_TO_LIVE => proxy.time_to_live(method, metadata, message).await,
        cluster_methods::MEMBER_LIST => proxy.member_list(method, metadata, message).await,
        _ => {
            let mut call = Call::new(method.path, metadata);
            call.is_repeatable = method.kind == Kind::Repeatable;
            let answer = proxy.cluster.unary(&call, message).await;
            if !call.is_repeatable {
                // Locks and elections write keys, and who has lost a right may no longer read what was kept.
                proxy.forget_all();
            }
            answer
        }
    }
}

/// Answers that come one after the other.
type Answers = Pin<Box<dyn Stream<Item = Result<Message, Status>> + Send>>;

async fn answers(
    proxy: &Arc<Proxy>,
    method: Method,
    metadata: &MetadataMap,
    message: Bytes,
) -> Result<Answers, Status> {
    let call = Call::new(method.path, metadata).repeatable();
    let is_named = method.path == kv_methods::RANGE_STREAM && !proxy.namespace.is_empty();
    let message = match is_named {
        true => proxy.enter_range(message)?,
        false => message,
    };
    let pieces = proxy.cluster.answers(&call, message).await?;
    let proxy = Arc::clone(proxy);
    let passed = tokio_stream::StreamExt::map(pieces, move |piece| {
        let piece = piece.map_err(|status| plain(&status))?;
        match is_named {
            true => Ok(proxy.leave_piece(piece.into_bytes())?.into()),
            false => Ok(piece),
        }
    });
    Ok(Box::pin(passed))
}

/// Counts a request, which ends when this is dropped.
struct Tally {
    proxy: Arc<Proxy>,
    method: Method,
    /// Until something else is known, the client has gone.
    code: Code,
    since: Instant,
}

impl Tally {
    fn begin(proxy: Arc<Proxy>, method: Method) -> Self {
        let tally = Tally {
            proxy,
            method,
            code: Code::Cancelled,
            since: Instant::now(),
        };
        tally.of(|counts| counts.started.add(1));
        tally
    }

    fn of(&self, count: impl FnOnce(&OfMethod)) {
        if let Some(counts) = self.proxy.metrics.of(self.method) {
            count(counts);
        }
    }

    fn note(&mut self, outcome: Result<(), &Status>) {
        self.code = match outcome {
            Ok(()) => {
                self.of(|counts| counts.sent.add(1));
                Code::Ok
            }
            Err(status) => status.code(),
        };
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        self.of(|counts| counts.handled(self.code));
        if self.proxy.logs_requests {
            log::info!(
                "finished call",
                "grpc.method" => self.method.path,
                "grpc.code" => format!("{:?}", self.code),
                "grpc.time_ms" => self.since.elapsed().as_secs_f64() * 1000.0,
            );
        }
    }
}

/// Waits for the end of the proxy.
type Ends = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Answers that are counted.
struct Tallied {
    answers: Answers,
    tally: Tally,
    /// For streams that would never end by themselves: their clients go on elsewhere.
    ends: Option<Ends>,
}

impl Stream for Tallied {
    type Item = Result<Message, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut answer = self.answers.as_mut().poll_next(cx);
        if answer.is_pending()
            && let Some(ends) = &mut self.ends
            && ends.as_mut().poll(cx).is_ready()
        {
            self.ends = None;
            answer = Poll::Ready(Some(Err(Status::unavailable("the proxy ends"))));
        }
        let answer = ready!(answer);
        match &answer {
            Some(Ok(_)) => self.tally.of(|counts| counts.sent.add(1)),
            Some(Err(status)) => self.tally.code = status.code(),
            None => self.tally.code = Code::Ok,
        }
        Poll::Ready(answer)
    }
}
