//! Renewals of leases. Clients that say the same of who they are share one stream to the cluster, and one renewal serves all who
//! ask for the same lease at the same time.

use super::keys::read;
use crate::upstream::{Call, Cluster, Identity, Message};
use prost::Message as _;
use reeve_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, lease_methods};
use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

/// Renewals of one client stream in flight: as many as a member takes from one stream.
const WAITING: usize = 4096;

/// A stream that nobody uses is closed after this time.
const IDLE: Duration = Duration::from_secs(60);

/// A member that answers no renewal for so long is left: leases do not wait.
const PATIENCE: Duration = Duration::from_secs(5);

/// Between two attempts to renew.
const PAUSE: Duration = Duration::from_millis(100);

/// Attempts after which the clients are told.
const ATTEMPTS: u32 = 30;

/// Room for one of them, so that no client can hold up the others.
type Room = mpsc::OwnedPermit<Result<Message, Status>>;

/// What clients ask for: a lease, and where the answer goes.
type Requests = mpsc::Receiver<(i64, Room)>;

/// The streams to the cluster.
pub(super) struct Renewals {
    cluster: Arc<Cluster>,
    streams: Mutex<HashMap<Identity, mpsc::Sender<(i64, Room)>>>,
}

impl Renewals {
    pub(super) fn new(cluster: Arc<Cluster>) -> Self {
        Renewals {
            cluster,
            streams: Mutex::default(),
        }
    }

    /// Serves a client's stream.
    pub(super) fn serve(
        self: Arc<Self>,
        metadata: MetadataMap,
        mut requests: Streaming<Message>,
    ) -> ReceiverStream<Result<Message, Status>> {
        let (answers, receiver) = mpsc::channel(WAITING);
        tokio::spawn(async move {
            let served = async {
                while let Some(message) = requests.message().await? {
                    let request: LeaseKeepAliveRequest = read(message.into_bytes())?;
                    // Without room for the answer the client has gone.
                    let Ok(room) = answers.clone().reserve_owned().await else {
                        break;
                    };
                    self.renew(&metadata, request.id, room).await;
                }
                Ok(())
            };
            let served: Result<(), Status> = tokio::select! {
                served = served => served,
                () = answers.closed() => Ok(()),
            };
            if let Err(status) = served {
                let _ = answers.send(Err(status)).await;
            }
        });
        ReceiverStream::new(receiver)
    }

    /// Renews a lease of the proxy's own. Answers the seconds that it has left, 0 if it is gone.
    pub(super) async fn renew_once(self: &Arc<Self>, lease: i64) -> Result<i64, Status> {
        let (answers, mut receiver) = mpsc::channel(1);
        let gone = || Status::unavailable("the proxy ends");
        let room = answers.reserve_owned().await.map_err(|_| gone())?;
        self.renew(&MetadataMap::new(), lease, room).await;
        let answer = receiver.recv().await.ok_or_else(gone)??;
        let answer = LeaseKeepAliveResponse::decode(answer.into_bytes());
        answer
            .map(|answer| answer.ttl)
            .map_err(|error| Status::internal(error.to_string()))
    }

    async fn renew(self: &Arc<Self>, metadata: &MetadataMap, lease: i64, room: Room) {
        let identity = Identity::of(metadata);
        let mut asked = (lease, room);
        loop {
            let stream = {
                let mut streams = self.streams.lock().unwrap_or_else(PoisonError::into_inner);
                let stream = streams.entry(identity.clone()).or_insert_with(|| {
                    let (sender, receiver) = mpsc::channel(WAITING);
                    let call = Call::new(lease_methods::LEASE_KEEP_ALIVE, metadata).unlimited();
                    tokio::spawn(Arc::clone(self).boxed(identity.clone(), call, receiver));
                    sender
                });
                stream.clone()
            };
            match stream.send(asked).await {
                Ok(()) => return,
                // It has just ended for want of use.
                Err(mpsc::error::SendError(unsent)) => asked = unsent,
            }
            self.forget(&identity);
        }
    }

    /// Forgets a stream that has ended.
    fn forget(&self, identity: &Identity) {
        let mut streams = self.streams.lock().unwrap_or_else(PoisonError::into_inner);
        if streams.get(identity).is_some_and(mpsc::Sender::is_closed) {
            streams.remove(identity);
        }
    }

    /// The compiler cannot see by itself that what calls itself may move between threads.
    fn boxed(
        self: Arc<Self>,
        identity: Identity,
        call: Call,
        asked: Requests,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(self.run(identity, call, asked))
    }

    /// Keeps a stream to the cluster as long as somebody uses it.
    async fn run(self: Arc<Self>, identity: Identity, call: Call, mut asked: Requests) {
        let mut waiting = HashMap::<i64, Vec<Room>>::new();
        let mut attempts = 0;
        loop {
            if waiting.is_empty() {
                let Ok(Some((lease, room))) = timeout(IDLE, asked.recv()).await else {
                    break;
                };
                waiting.entry(lease).or_default().push(room);
            }
            match self.exchange(&call, &mut asked, &mut waiting).await {
                Ended::Idle => break,
                Ended::Failed(status, has_served) => {
                    attempts = if has_served { 1 } else { attempts + 1 };
                    let passes = [Code::Unavailable, Code::Cancelled, Code::Unknown];
                    let is_final = !passes.contains(&status.code());
                    if is_final || attempts >= ATTEMPTS {
                        for room in waiting.drain().flat_map(|(_, rooms)| rooms) {
                            room.send(Err(status.clone()));
                        }
                        attempts = 0;
                    }
                    sleep(PAUSE).await;
                }
            }
        }
        asked.close();
        self.forget(&identity);
        // Those who came at the last moment start a stream of their own.
        while let Some((lease, room)) = asked.recv().await {
            self.renew(&call.metadata, lease, room).await;
        }
    }

    /// Uses one stream until it fails, or nobody has used it for a while.
    async fn exchange(
        &self,
        call: &Call,
        asked: &mut Requests,
        waiting: &mut HashMap<i64, Vec<Room>>,
    ) -> Ended {
        let (requests, receiver) = mpsc::unbounded_channel();
        // There are no more of them than rooms.
        let ask = |lease| {
            let request = LeaseKeepAliveRequest { id: lease };
            let _ = requests.send(Message::encode(&request));
        };
        waiting.keys().copied().for_each(ask);
        let requested = tokio_stream::wrappers::UnboundedReceiverStream::new(receiver);
        let (member, mut answers) = match self.cluster.stream(call, requested).await {
            Ok(opened) => opened,
            Err(status) => return Ended::Failed(status, false),
        };
        let (mut has_served, mut heard) = (false, Instant::now());
        let failed = |status: Status, has_served| {
            self.cluster.note_failure(&member, &status);
            Ended::Failed(Status::new(status.code(), status.message()), has_served)
        };
        loop {
            let patience = if waiting.is_empty() { IDLE } else { PATIENCE };
            tokio::select! {
                answer = answers.message() => {
                    let ended = || Status::unavailable("the server ended the stream");
                    let answer = match answer.and_then(|answer| answer.ok_or_else(ended)) {
                        Ok(answer) => answer,
                        Err(status) => return failed(status, has_served),
                    };
                    (has_served, heard) = (true, Instant::now());
                    let read = LeaseKeepAliveResponse::decode(answer.clone().into_bytes());
                    let lease = read.unwrap_or_default().id;
                    for room in waiting.remove(&lease).unwrap_or_default() {
                        room.send(Ok(answer.clone()));
                    }
                }
                next = asked.recv() => match next {
                    Some((lease, room)) => {
                        if waiting.is_empty() {
                            heard = Instant::now();
                        }
                        let rooms = waiting.entry(lease).or_default();
                        if rooms.is_empty() {
                            ask(lease);
                        }
                        rooms.push(room);
                    }
                    None => return Ended::Idle,
                },
                () = sleep_until(heard + patience) => {
                    if waiting.is_empty() {
                        return Ended::Idle;
                    }
                    return failed(Status::unavailable("the server does not answer"), has_served);
                }
            }
        }
    }
}

/// Why a stream is no longer used.
enum Ended {
    Idle,
    /// With what was said, and whether it had answered before.
    Failed(Status, bool),
}
