//! The cluster behind the proxy. Requests go to one member until it fails, and then to the next. This keeps reads from alternating
//! between members that have applied different revisions.

mod message;
mod node;
mod stream_limit;

pub(crate) use message::{Message, Raw};
pub(crate) use node::DialOptions;

use crate::memory::CallMemory;
use bytes::Bytes;
use http::uri::PathAndQuery;
use node::{Node, Purpose, StreamSlot};
use reeve_api::LIMIT_REFUSAL;
use reeve_client::is_caused_by;
use reeve_platform::log;
use std::error::Error as _;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::body::Body;
use tonic::metadata::{KeyAndValueRef, MetadataMap};
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use tower::Service;

/// How long a request is retried while no member is reachable.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay after all members have been tried.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// If a request is cancelled or times out after waiting at least this long, the member may be hung, so the proxy fails over.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Hop-by-hop headers, which are not forwarded.
const HOP_BY_HOP_HEADERS: [&str; 7] = [
    "content-length",
    "content-type",
    "grpc-accept-encoding",
    "grpc-encoding",
    "host",
    "te",
    "user-agent",
];

/// The method and metadata of a request to forward.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) path: &'static str,
    pub(crate) metadata: MetadataMap,
    /// Whether the request is safe to execute twice.
    pub(crate) is_retryable: bool,
    /// `None` for the proxy's own requests, whose responses are small.
    pub(crate) memory: Option<Arc<CallMemory>>,
}

impl Call {
    /// A request with a client's metadata.
    pub(crate) fn new(path: &'static str, metadata: &MetadataMap) -> Self {
        let mut kept = metadata.clone();
        for name in HOP_BY_HOP_HEADERS {
            kept.remove(name);
        }
        Call {
            path,
            metadata: kept,
            is_retryable: false,
            memory: None,
        }
    }

    /// A request by the proxy itself, without metadata.
    pub(crate) fn internal(path: &'static str) -> Self {
        Self::new(path, &MetadataMap::new())
    }

    /// Marks the request as safe to retry.
    pub(crate) fn retryable(mut self) -> Self {
        self.is_retryable = true;
        self
    }

    /// Removes the client's deadline.
    pub(crate) fn without_deadline(mut self) -> Self {
        self.metadata.remove("grpc-timeout");
        self
    }

    /// See [`CallMemory::reserve_response`].
    pub(crate) async fn reserve_response(&self, bytes: usize) -> Result<(), Status> {
        match &self.memory {
            Some(memory) => memory.reserve_response(bytes).await,
            None => Ok(()),
        }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        *request.metadata_mut() = self.metadata.clone();
        request
    }
}

/// A connection to a member, on which a response is read only once its memory is reserved.
struct GatedChannel {
    channel: Channel,
    /// The request's memory, and whether the request may be sent again.
    gate: Option<(Arc<CallMemory>, bool)>,
}

impl Service<http::Request<Body>> for GatedChannel {
    type Response = http::Response<Body>;
    type Error = tonic::transport::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (response, gate) = (self.channel.call(request), self.gate.clone());
        Box::pin(async move {
            Ok(response.await?.map(|body| match gate {
                Some((memory, is_retryable)) => memory.gate_response(body, is_retryable),
                None => body,
            }))
        })
    }
}

/// A client's credentials. Responses and streams are shared only between clients with identical credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Identity(Vec<(String, Vec<u8>)>);

impl Identity {
    pub(crate) fn of(metadata: &MetadataMap) -> Self {
        let credentials = metadata.iter().filter_map(|entry| match entry {
            KeyAndValueRef::Ascii(name, value) => {
                let is_credential = ["token", "authorization"].contains(&name.as_str());
                is_credential.then(|| (name.as_str().to_owned(), value.as_bytes().to_vec()))
            }
            KeyAndValueRef::Binary(..) => None,
        });
        let mut credentials: Vec<_> = credentials.collect();
        credentials.sort();
        Identity(credentials)
    }
}

/// The member that serves a stream. It holds the stream's slot on the connection, so it must live as long as the stream.
pub(crate) struct Member {
    node_index: usize,
    _slot: StreamSlot,
}

/// The members, and the one that currently receives requests.
pub(crate) struct Cluster {
    nodes: RwLock<Arc<Vec<Node>>>,
    current: AtomicUsize,
    dial_options: Arc<DialOptions>,
}

impl Cluster {
    /// Connections to members are established on first use.
    pub(crate) fn new(endpoints: &[String], dial_options: DialOptions) -> Result<Self, String> {
        let dial_options = Arc::new(dial_options);
        let nodes = endpoints.iter().filter(|text| !text.is_empty());
        let nodes = nodes.map(|text| Node::new(text, &dial_options));
        let nodes = nodes.collect::<Result<Vec<_>, String>>()?;
        if nodes.is_empty() {
            return Err("no endpoints found".to_owned());
        }
        Ok(Cluster {
            current: AtomicUsize::new(fastrand::usize(..nodes.len())),
            nodes: RwLock::new(Arc::new(nodes)),
            dial_options,
        })
    }

    fn nodes(&self) -> Arc<Vec<Node>> {
        Arc::clone(&self.nodes.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the endpoints, keeping the connections to those that remain.
    pub(crate) fn replace(&self, endpoints: &[String]) {
        let old = self.nodes();
        let new = endpoints.iter().map(|text| {
            let kept = old.iter().find(|node| node.endpoint == *text);
            kept.map_or_else(
                || Node::new(text, &self.dial_options),
                |node| Ok(node.clone()),
            )
        });
        match new.collect::<Result<Vec<_>, String>>() {
            Ok(new) if new.is_empty() => {}
            Ok(new) => {
                if !old.iter().map(|node| &node.endpoint).eq(endpoints) {
                    log::info!("updated the endpoints from the member list", "endpoints" => endpoints);
                }
                *self.nodes.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
            }
            Err(error) => {
                log::warn!("ignoring a member list with invalid client URLs", "error" => error)
            }
        }
    }

    /// Sends a request and waits for the response.
    pub(crate) async fn unary(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        self.check_size(&message)?;
        loop {
            let response = self
                .send_with_failover(call, |nodes, index| {
                    self.send_unary(nodes, index, call, message.clone())
                })
                .await;
            match &call.memory {
                Some(memory) if response.is_err() && memory.wait_for_deferred().await? => {}
                _ => return response,
            }
        }
    }

    async fn send_unary(
        &self,
        nodes: Arc<Vec<Node>>,
        index: usize,
        call: &Call,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        let channel = nodes[index].channel(Purpose::Requests, &self.dial_options);
        let (channel, _slot) = channel.await?;
        let gate = (call.memory.clone()).map(|memory| (memory, call.is_retryable));
        let mut grpc = self.grpc(channel, gate);
        ready(&mut grpc).await?;
        let path = PathAndQuery::from_static(call.path);
        let response = grpc.unary(call.request(message.into()), path, Raw).await?;
        Ok(response.into_inner().into_bytes())
    }

    /// Sends a server-streaming request on its own connection, so that a slow reader does not block other clients.
    pub(crate) async fn server_stream(
        &self,
        call: &Call,
        message: Bytes,
    ) -> Result<Streaming<Message>, Status> {
        self.check_size(&message)?;
        self.send_with_failover(call, |nodes, index| {
            let mut grpc = self.grpc(nodes[index].new_channel(&self.dial_options), None);
            let request = call.request(message.clone().into());
            async move {
                ready(&mut grpc).await?;
                let path = PathAndQuery::from_static(call.path);
                let response = grpc.server_streaming(request, path, Raw).await;
                Ok(response?.into_inner())
            }
        })
        .await
    }

    /// Opens a bidirectional stream to the current member. If that fails, the next attempt goes to another member.
    pub(crate) async fn stream(
        &self,
        call: &Call,
        requests: impl tokio_stream::Stream<Item = Message> + Send + 'static,
    ) -> Result<(Member, Streaming<Message>), Status> {
        let (node_index, nodes) = (self.current.load(Ordering::Relaxed), self.nodes());
        let node = nodes.get(node_index % nodes.len()).ok_or_else(no_member)?;
        let channel = node.channel(Purpose::Streams, &self.dial_options).await;
        let (channel, _slot) = channel.map_err(|status| {
            self.fail_over(node_index, Some(status.message()));
            client_status(&status)
        })?;
        let member = Member { node_index, _slot };
        let (mut grpc, request) = (self.grpc(channel, None), call.request(requests));
        let path = PathAndQuery::from_static(call.path);
        let response = match ready(&mut grpc).await {
            Ok(()) => grpc.streaming(request, path, Raw).await,
            Err(status) => Err(status),
        };
        match response {
            Ok(response) => {
                node.record_success();
                Ok((member, response.into_inner()))
            }
            Err(status) => {
                self.record_failure(&member, &status);
                Err(client_status(&status))
            }
        }
    }

    /// Fails over if the error indicates a failure of the member rather than a rejected request.
    pub(crate) fn record_failure(&self, member: &Member, status: &Status) {
        let is_broken = matches!(
            status.code(),
            Code::Cancelled | Code::Unknown | Code::Internal
        );
        if is_broken || is_unavailable(status) {
            self.fail_over(
                member.node_index,
                is_connection_error(status).then(|| status.message()),
            );
        }
    }

    /// Switches to the next member. `reason` is set, and logged, only if the connection to the member has failed or timed out.
    fn fail_over(&self, index: usize, reason: Option<&str>) {
        let nodes = self.nodes();
        if let (Some(reason), Some(node)) = (reason, nodes.get(index % nodes.len())) {
            node.record_failure(reason);
        }
        // A concurrent request may have failed over already.
        let _ = self.current.compare_exchange(
            index,
            index.wrapping_add(1),
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }

    /// Tries the members in turn. A failed request is repeated only if it was never sent, or if it is retryable and the member was
    /// unavailable.
    async fn send_with_failover<T, F>(
        &self,
        call: &Call,
        send: impl Fn(Arc<Vec<Node>>, usize) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let end = Instant::now() + RETRY_TIMEOUT;
        let mut attempts = 0_usize;
        loop {
            let (node_index, nodes) = (self.current.load(Ordering::Relaxed), self.nodes());
            let node = nodes.get(node_index % nodes.len()).ok_or_else(no_member)?;
            let mut in_flight = InFlight {
                cluster: self,
                node_index,
                started_at: Instant::now(),
                has_response: false,
            };
            let response = send(Arc::clone(&nodes), node_index % nodes.len()).await;
            in_flight.has_response = !response.as_ref().is_err_and(is_timeout);
            drop(in_flight);
            let status = match response {
                Ok(response) => {
                    node.record_success();
                    return Ok(response);
                }
                Err(status) => status,
            };
            let is_unsent = is_caused_by::<tonic::ConnectError>(&status);
            let is_unavailable = is_unavailable(&status) || is_connection_error(&status);
            if is_unsent || is_unavailable {
                self.fail_over(
                    node_index,
                    is_connection_error(&status).then(|| status.message()),
                );
            }
            let may_repeat = is_unsent || (call.is_retryable && is_unavailable);
            if !may_repeat {
                return Err(client_status(&status));
            }
            attempts += 1;
            if Instant::now() >= end {
                return Err(client_status(&status));
            }
            if attempts.is_multiple_of(nodes.len()) {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Sends an HTTP GET request to the current member and returns the body.
    pub(crate) async fn get(&self, path: &str) -> Result<Bytes, String> {
        let (index, nodes) = (self.current.load(Ordering::Relaxed), self.nodes());
        let node = nodes.get(index % nodes.len()).ok_or("no member is known")?;
        node.get(path, &self.dial_options).await
    }

    fn grpc(
        &self,
        channel: Channel,
        gate: Option<(Arc<CallMemory>, bool)>,
    ) -> tonic::client::Grpc<GatedChannel> {
        tonic::client::Grpc::new(GatedChannel { channel, gate })
            .max_decoding_message_size(self.dial_options.max_response_bytes)
            .max_encoding_message_size(usize::MAX)
    }

    fn check_size(&self, message: &Bytes) -> Result<(), Status> {
        let (length, limit) = (message.len(), self.dial_options.max_request_bytes);
        if length <= limit {
            return Ok(());
        }
        Err(Status::resource_exhausted(format!(
            "trying to send message larger than max ({length} vs. {limit})"
        )))
    }
}

/// A request in flight. If it is dropped without a response after [`STALL_TIMEOUT`], the proxy fails over.
struct InFlight<'a> {
    cluster: &'a Cluster,
    node_index: usize,
    started_at: Instant,
    has_response: bool,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if !self.has_response && self.started_at.elapsed() >= STALL_TIMEOUT {
            self.cluster
                .fail_over(self.node_index, Some("request timed out"));
        }
    }
}

/// Waits until the connection can accept a request.
async fn ready(grpc: &mut tonic::client::Grpc<GatedChannel>) -> Result<(), Status> {
    let ready = grpc.ready().await;
    ready.map_err(|error| Status::unavailable(error.to_string()))
}

fn no_member() -> Status {
    Status::unavailable("no member is known")
}

/// The status for the client: the member's own error, a timeout, or `Unavailable` after a connection failure.
pub(crate) fn client_status(status: &Status) -> Status {
    if is_timeout(status) {
        return Status::deadline_exceeded("context deadline exceeded");
    }
    if is_connection_error(status) {
        return Status::unavailable(status.message());
    }
    let details = Bytes::copy_from_slice(status.details());
    Status::with_details(status.code(), status.message(), details)
}

/// Whether the client's deadline has expired.
fn is_timeout(status: &Status) -> bool {
    is_caused_by::<tonic::TimeoutExpired>(status)
}

/// Whether the member cannot serve. A limit on one client must not move the others to another member.
fn is_unavailable(status: &Status) -> bool {
    status.code() == Code::Unavailable && !status.message().starts_with(LIMIT_REFUSAL)
}

/// Whether the connection failed. A status sent by a member has no source error.
fn is_connection_error(status: &Status) -> bool {
    status.source().is_some() && !is_timeout(status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read as _;
    use std::net::TcpListener;

    fn cluster(listeners: &[TcpListener]) -> Cluster {
        let addresses = listeners
            .iter()
            .map(|listener| listener.local_addr().unwrap().to_string());
        Cluster::new(&addresses.collect::<Vec<_>>(), DialOptions::for_tests()).unwrap()
    }

    #[tokio::test]
    async fn fails_over_from_a_hung_member() {
        let listen = || TcpListener::bind("127.0.0.1:0").unwrap();
        let silent = [listen(), listen()];
        let cluster = cluster(&silent);
        let before = cluster.current.load(Ordering::Relaxed);
        let mut call = Call::internal("/nothing/Nothing");
        call.metadata
            .insert("grpc-timeout", "1100m".parse().unwrap());
        let status = cluster.unary(&call, Bytes::new()).await.unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert_eq!(cluster.current.load(Ordering::Relaxed), before + 1);
    }

    #[tokio::test]
    async fn a_limit_causes_neither_a_failover_nor_a_retry() {
        let cluster = cluster(&[0; 2].map(|_| TcpListener::bind("127.0.0.1:0").unwrap()));
        let before = cluster.current.load(Ordering::Relaxed);
        let mut call = Call::internal("/nothing/Nothing");
        call.is_retryable = true;
        let refuse = |_, _| async { Err::<(), _>(Status::unavailable(LIMIT_REFUSAL)) };
        cluster.send_with_failover(&call, refuse).await.unwrap_err();
        assert_eq!(cluster.current.load(Ordering::Relaxed), before);
    }

    #[tokio::test]
    async fn a_lost_connection_is_reported_as_unavailable() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let cluster = cluster(std::slice::from_ref(&listener));
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.read_exact(&mut [0; 100]).unwrap();
        });
        let call = Call::internal("/nothing/Nothing");
        let status = cluster.unary(&call, Bytes::new()).await.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    }
}
