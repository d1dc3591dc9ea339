//! The cluster behind the proxy. Requests go to one member until it fails, and then to the next: so reads through the proxy do
//! not jump between members that are not equally far.

mod message;
mod node;

pub(crate) use message::{Message, Raw};
pub(crate) use node::Dialling;

use bytes::Bytes;
use http::uri::PathAndQuery;
use node::{Node, Place};
use reeve_client::is_caused_by;
use reeve_log as log;
use std::error::Error as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::metadata::{KeyAndValueRef, MetadataMap};
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

/// How long a request waits for a member that can be reached.
const PATIENCE: Duration = Duration::from_secs(5);

/// Before all members are tried again.
const PAUSE: Duration = Duration::from_millis(50);

/// Others are asked after a member has left a client without an answer for so long: it may stand still.
const SILENCE: Duration = Duration::from_secs(1);

/// Headers that belong to one connection, not to a request.
const OF_CONNECTION: [&str; 7] = [
    "content-length",
    "content-type",
    "grpc-accept-encoding",
    "grpc-encoding",
    "host",
    "te",
    "user-agent",
];

/// What goes with a request: its method, and what the client sent along.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) path: &'static str,
    pub(crate) metadata: MetadataMap,
    /// Whether it does no harm to carry it out twice.
    pub(crate) is_repeatable: bool,
}

impl Call {
    /// A call with what a client's request brought.
    pub(crate) fn new(path: &'static str, metadata: &MetadataMap) -> Self {
        let mut kept = metadata.clone();
        for name in OF_CONNECTION {
            kept.remove(name);
        }
        Call {
            path,
            metadata: kept,
            is_repeatable: false,
        }
    }

    /// A call without anything of a client.
    pub(crate) fn own(path: &'static str) -> Self {
        Self::new(path, &MetadataMap::new())
    }

    /// The same for a request that does no harm if it is carried out twice.
    pub(crate) fn repeatable(mut self) -> Self {
        self.is_repeatable = true;
        self
    }

    /// The same without a limit of time.
    pub(crate) fn unlimited(mut self) -> Self {
        self.metadata.remove("grpc-timeout");
        self
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        *request.metadata_mut() = self.metadata.clone();
        request
    }
}

/// Who a client says that it is: answers and streams are only shared between clients that say the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Identity(Vec<(String, Vec<u8>)>);

impl Identity {
    pub(crate) fn of(metadata: &MetadataMap) -> Self {
        let told = metadata.iter().filter_map(|entry| match entry {
            KeyAndValueRef::Ascii(name, value) => {
                let is_told = ["token", "authorization"].contains(&name.as_str());
                is_told.then(|| (name.as_str().to_owned(), value.as_bytes().to_vec()))
            }
            KeyAndValueRef::Binary(..) => None,
        });
        let mut told: Vec<_> = told.collect();
        told.sort();
        Identity(told)
    }
}

/// Which member a stream goes to. Kept as long as the stream, whose place on a connection it holds.
pub(crate) struct Member {
    at: usize,
    _place: Place,
}

/// The members, and which of them is asked.
pub(crate) struct Cluster {
    nodes: RwLock<Arc<Vec<Node>>>,
    current: AtomicUsize,
    dialling: Arc<Dialling>,
}

impl Cluster {
    /// Connects to a member when it is first needed.
    pub(crate) fn new(endpoints: &[String], dialling: Dialling) -> Result<Self, String> {
        let dialling = Arc::new(dialling);
        let nodes = endpoints.iter().filter(|text| !text.is_empty());
        let nodes = nodes.map(|text| Node::new(text, &dialling));
        let nodes = nodes.collect::<Result<Vec<_>, String>>()?;
        if nodes.is_empty() {
            return Err("no endpoints found".to_owned());
        }
        Ok(Cluster {
            current: AtomicUsize::new(fastrand::usize(..nodes.len())),
            nodes: RwLock::new(Arc::new(nodes)),
            dialling,
        })
    }

    fn nodes(&self) -> Arc<Vec<Node>> {
        Arc::clone(&self.nodes.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Goes on with these members, and keeps the connections to those that stay.
    pub(crate) fn replace(&self, endpoints: &[String]) {
        let old = self.nodes();
        let new = endpoints.iter().map(|text| {
            let kept = old.iter().find(|node| node.endpoint == *text);
            kept.map_or_else(|| Node::new(text, &self.dialling), |node| Ok(node.clone()))
        });
        match new.collect::<Result<Vec<_>, String>>() {
            Ok(new) if new.is_empty() => {}
            Ok(new) => {
                *self.nodes.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
            }
            Err(error) => {
                log::warn!("members have endpoints that cannot be used", "error" => error)
            }
        }
    }

    /// Sends a request and waits for the answer.
    pub(crate) async fn unary(&self, call: &Call, message: Bytes) -> Result<Bytes, Status> {
        self.check_size(&message)?;
        self.ask(call, |node| {
            let mut grpc = self.grpc(node.channel.clone());
            let request = call.request(message.clone().into());
            async move {
                ready(&mut grpc).await?;
                let answer = grpc.unary(request, PathAndQuery::from_static(call.path), Raw);
                answer
                    .await
                    .map(|answer| Message::into_bytes(answer.into_inner()))
            }
        })
        .await
    }

    /// Sends a request that is answered by a stream. It has a connection of its own, so that a client that reads slowly
    /// holds up nobody else.
    pub(crate) async fn answers(
        &self,
        call: &Call,
        message: Bytes,
    ) -> Result<Streaming<Message>, Status> {
        self.check_size(&message)?;
        self.ask(call, |node| {
            let mut grpc = self.grpc(node.another_channel(&self.dialling));
            let request = call.request(message.clone().into());
            async move {
                ready(&mut grpc).await?;
                let path = PathAndQuery::from_static(call.path);
                let answer = grpc.server_streaming(request, path, Raw).await;
                Ok(answer?.into_inner())
            }
        })
        .await
    }

    /// Opens a stream in both directions with the current member. If that fails, the next attempt goes to another one.
    pub(crate) async fn stream(
        &self,
        call: &Call,
        requests: impl tokio_stream::Stream<Item = Message> + Send + 'static,
    ) -> Result<(Member, Streaming<Message>), Status> {
        let (at, nodes) = (self.current.load(Ordering::Relaxed), self.nodes());
        let node = nodes.get(at % nodes.len()).ok_or_else(no_member)?;
        let (channel, _place) = node.channel_for_stream(&self.dialling);
        let member = Member { at, _place };
        let (mut grpc, request) = (self.grpc(channel), call.request(requests));
        let path = PathAndQuery::from_static(call.path);
        let answer = match ready(&mut grpc).await {
            Ok(()) => grpc.streaming(request, path, Raw).await,
            Err(status) => Err(status),
        };
        match answer {
            Ok(answer) => {
                node.note_answer();
                Ok((member, answer.into_inner()))
            }
            Err(status) => {
                self.note_failure(&member, &status);
                Err(plain(&status))
            }
        }
    }

    /// Others are asked from now on if the member has failed, and not only refused this client.
    pub(crate) fn note_failure(&self, member: &Member, status: &Status) {
        let of_members = [
            Code::Unavailable,
            Code::Cancelled,
            Code::Unknown,
            Code::Internal,
        ];
        if of_members.contains(&status.code()) {
            self.leave(member.at, is_lost(status).then(|| status.message()));
        }
    }

    /// Asks others from now on; `why` is for the log, if the member itself has failed and not only what it was asked for.
    fn leave(&self, at: usize, why: Option<&str>) {
        let nodes = self.nodes();
        if let (Some(why), Some(node)) = (why, nodes.get(at % nodes.len())) {
            node.note_failure(why);
        }
        // Somebody else may have left it already.
        let _ = self.current.compare_exchange(
            at,
            at.wrapping_add(1),
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }

    /// Asks one member after the other, as long as the request was not carried out, or may be carried out twice.
    async fn ask<T, F>(&self, call: &Call, ask: impl Fn(&Node) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let end = Instant::now() + PATIENCE;
        let mut asked = 0_usize;
        loop {
            let (at, nodes) = (self.current.load(Ordering::Relaxed), self.nodes());
            let node = nodes.get(at % nodes.len()).ok_or_else(no_member)?;
            let mut waits = Waits {
                cluster: self,
                at,
                since: Instant::now(),
                is_answered: false,
            };
            let answer = ask(node).await;
            waits.is_answered = !answer.as_ref().is_err_and(is_late);
            drop(waits);
            let status = match answer {
                Ok(answer) => {
                    node.note_answer();
                    return Ok(answer);
                }
                Err(status) => status,
            };
            let is_unsent = is_caused_by::<tonic::ConnectError>(&status);
            let is_absent = status.code() == Code::Unavailable || is_lost(&status);
            if is_unsent || is_absent {
                self.leave(at, is_lost(&status).then(|| status.message()));
            }
            let may_repeat = is_unsent || (call.is_repeatable && is_absent);
            if !may_repeat {
                return Err(plain(&status));
            }
            asked += 1;
            if Instant::now() >= end {
                return Err(plain(&status));
            }
            if asked.is_multiple_of(nodes.len()) {
                sleep(PAUSE).await;
            }
        }
    }

    /// An HTTP answer of the current member to a GET.
    pub(crate) async fn get(&self, path: &str) -> Result<Bytes, String> {
        let (at, nodes) = (self.current.load(Ordering::Relaxed), self.nodes());
        let node = nodes.get(at % nodes.len()).ok_or("no member is known")?;
        node.get(path, &self.dialling).await
    }

    fn grpc(&self, channel: Channel) -> tonic::client::Grpc<Channel> {
        tonic::client::Grpc::new(channel)
            .max_decoding_message_size(self.dialling.largest_answer)
            .max_encoding_message_size(usize::MAX)
    }

    fn check_size(&self, message: &Bytes) -> Result<(), Status> {
        let (length, limit) = (message.len(), self.dialling.largest_request);
        if length <= limit {
            return Ok(());
        }
        Err(Status::resource_exhausted(format!(
            "trying to send message larger than max ({length} vs. {limit})"
        )))
    }
}

/// A request that a member has to answer. Dropped without an answer, when the client has given up, it tells against the member.
struct Waits<'a> {
    cluster: &'a Cluster,
    at: usize,
    since: Instant,
    is_answered: bool,
}

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        if !self.is_answered && self.since.elapsed() >= SILENCE {
            self.cluster.leave(self.at, Some("it does not answer"));
        }
    }
}

/// Waits for room on a connection.
async fn ready(grpc: &mut tonic::client::Grpc<Channel>) -> Result<(), Status> {
    let ready = grpc.ready().await;
    ready.map_err(|error| Status::unavailable(error.to_string()))
}

fn no_member() -> Status {
    Status::unavailable("no member is known")
}

/// What of a failure is for the client: what the member said, or that none could be asked.
pub(crate) fn plain(status: &Status) -> Status {
    if is_late(status) {
        return Status::deadline_exceeded("context deadline exceeded");
    }
    if is_lost(status) {
        return Status::unavailable(status.message());
    }
    let details = Bytes::copy_from_slice(status.details());
    Status::with_details(status.code(), status.message(), details)
}

/// The client's time is over.
fn is_late(status: &Status) -> bool {
    is_caused_by::<tonic::TimeoutExpired>(status)
}

/// The connection has failed: what a member says has no source.
fn is_lost(status: &Status) -> bool {
    status.source().is_some() && !is_late(status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read as _;
    use std::net::TcpListener;

    fn cluster(listeners: &[TcpListener]) -> Cluster {
        let addresses = listeners
            .iter()
            .map(|it| it.local_addr().unwrap().to_string());
        Cluster::new(&addresses.collect::<Vec<_>>(), Dialling::as_usual()).unwrap()
    }

    #[tokio::test]
    async fn a_member_that_stands_still_is_left() {
        let listen = || TcpListener::bind("127.0.0.1:0").unwrap();
        let silent = [listen(), listen()];
        let cluster = cluster(&silent);
        let before = cluster.current.load(Ordering::Relaxed);
        let mut call = Call::own("/nothing/Nothing");
        call.metadata
            .insert("grpc-timeout", "1100m".parse().unwrap());
        let status = cluster.unary(&call, Bytes::new()).await.unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert_eq!(cluster.current.load(Ordering::Relaxed), before + 1);
    }

    #[tokio::test]
    async fn a_lost_connection_is_none_of_the_clients_faults() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let cluster = cluster(std::slice::from_ref(&listener));
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.read_exact(&mut [0; 100]).unwrap();
        });
        let call = Call::own("/nothing/Nothing");
        let status = cluster.unary(&call, Bytes::new()).await.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    }
}
