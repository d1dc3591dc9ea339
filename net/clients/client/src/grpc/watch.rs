//! A watch that outlives its streams.

use super::duplex::Duplex;
use super::error_text::with_etcd_code;
use super::retry::{Backoff, is_temporary};
use super::{Client, Leader};
use bytes::Bytes;
use reeve_api::etcdserverpb::{
    RangeRequest, RangeResponse, ResponseHeader, WatchCreateRequest, WatchProgressRequest,
    WatchRequest, WatchResponse, kv_methods, watch_methods, watch_request::RequestUnion,
};
use std::pin::Pin;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// A watch requests progress after this much silence. Otherwise a watch on quiet keys would resume at a compacted revision.
const IDLE_INTERVAL: Duration = Duration::from_millis(if cfg!(test) { 100 } else { 5000 });

/// The watch ID in the response to a progress request.
const ALL_WATCHES: i64 = -1;

/// The ID that a watch asks for. etcd's gRPC proxy ignores it, and nothing else tells that proxy from a member.
const OWN_WATCH_ID: i64 = 1;

const PROGRESS: WatchRequest = WatchRequest {
    request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})),
};

async fn open(
    client: &Client,
    request: WatchCreateRequest,
    leader: Leader,
) -> Result<Duplex, Status> {
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(request)),
    };
    Duplex::open(client, watch_methods::WATCH, &request, leader).await
}

/// A watch that ends with its stream, for a caller that has its own rules for resuming.
#[derive(Debug)]
pub struct WatchStream(Duplex);

impl WatchStream {
    /// Sends the request.
    pub async fn open(client: &Client, request: WatchCreateRequest) -> Result<Self, Status> {
        open(client, request, Leader::Optional)
            .await
            .map(WatchStream)
    }

    /// Sends the request and waits for its confirmation. Like [`Client::call`], it replaces a rejected token. Any other refusal is an
    /// error, which [`Client::retry`] can judge.
    pub async fn create(client: &Client, request: WatchCreateRequest) -> Result<Self, Status> {
        let mut retries = 0;
        loop {
            let mut stream = open(client, request.clone(), Leader::Optional).await?;
            let response: WatchResponse = stream.response(client).await?;
            if !response.canceled {
                return Ok(WatchStream(stream));
            }

            let refusal = refusal(&response.cancel_reason);
            if retries >= client.max_auth_retries(&refusal) {
                return Err(refusal);
            }
            retries += 1;
            client.is_logged_in.set(false);
        }
    }

    /// The next response. This is cancel-safe.
    pub async fn next(&mut self) -> Result<WatchResponse, Status> {
        self.0.receive().await
    }
}

/// How far a watch has got.
#[derive(Clone)]
struct Position {
    /// The request that continues the watch.
    request: WatchCreateRequest,
    /// 0 until a response has named it.
    cluster_id: u64,
    /// A revision that the cluster is known to have reached.
    store_revision: i64,
}

impl Position {
    fn advance(&mut self, response: &WatchResponse) {
        let header = response.header.unwrap_or_default();
        // etcd's gRPC proxy makes up headers without a cluster ID, whose revision can be in the future.
        if header.cluster_id != 0 {
            self.cluster_id = header.cluster_id;
            self.store_revision = self.store_revision.max(header.revision);
        }

        // The header of a response with events can be ahead of them, and so can that of a watch that was created in the past.
        let start = &mut self.request.start_revision;
        if let Some(kv) = response.events.last().and_then(|event| event.kv.as_ref()) {
            *start = kv.mod_revision.saturating_add(1);
        } else if header.revision > 0 && (!response.created || *start == 0) {
            *start = header.revision.saturating_add(1).max(*start);
        }
    }

    /// Makes one attempt to create the watch.
    async fn create(&self, client: &Client) -> Result<(Duplex, WatchResponse), Status> {
        let request = WatchCreateRequest {
            watch_id: OWN_WATCH_ID,
            ..self.request.clone()
        };
        // A member that is cut off from the leader would look like a cluster without writes.
        let mut stream = open(client, request, Leader::Required).await?;
        let response: WatchResponse = stream.response(client).await?;

        if response.canceled {
            let refusal = refusal(&response.cancel_reason);
            if client.max_auth_retries(&refusal) > 0 || is_temporary(&refusal) {
                return Err(refusal);
            }
        } else {
            self.check_history(client, response.header.unwrap_or_default())
                .await?;
        }
        Ok((stream, response))
    }

    /// Fails on a restored cluster, which would skip all events until it has reached the start revision again.
    async fn check_history(
        &self,
        client: &Client,
        mut header: ResponseHeader,
    ) -> Result<(), Status> {
        // The member may only be lagging, which a linearizable read rules out.
        if header.revision < self.store_revision {
            let request = RangeRequest {
                // A watch treats the empty key as the smallest one, but a read refuses it.
                key: self.request.key.clone().max(Bytes::from_static(&[0])),
                count_only: true,
                ..RangeRequest::default()
            };
            let response: RangeResponse = client.call_decoded(kv_methods::RANGE, &request).await?;
            header = response.header.unwrap_or_default();
        }

        let change = if header.revision < self.store_revision {
            format!(
                "revision went back from {} to {}",
                self.store_revision, header.revision
            )
        } else if self.cluster_id != 0 && ![0, self.cluster_id].contains(&header.cluster_id) {
            format!(
                "ID changed from {:x} to {:x}",
                self.cluster_id, header.cluster_id
            )
        } else {
            return Ok(());
        };
        Err(Status::failed_precondition(format!(
            "cannot resume the watch, because the cluster was restored or replaced: its {change}"
        )))
    }
}

/// A server that refuses a watch formats the status as text.
fn refusal(reason: &str) -> Status {
    match reason.split_once(" desc = ") {
        Some((code, text)) if code.ends_with("Unauthenticated") => Status::unauthenticated(text),
        Some((code, text)) if code.ends_with("Unavailable") => Status::unavailable(text),
        Some((_, text)) => with_etcd_code(Status::unknown(text)),
        None => with_etcd_code(Status::unknown(reason)),
    }
}

/// A new stream, its first response, and the attempts that it took.
struct Created {
    stream: Box<Duplex>,
    response: WatchResponse,
    backoff: Backoff,
}

enum State<'a> {
    /// The future is kept here, so that canceling [`Watch::next`] does not restart it.
    Connecting(Pin<Box<dyn Future<Output = Result<Created, Status>> + 'a>>),
    Open(Box<Duplex>),
    Ended(Status),
}

impl<'a> State<'a> {
    fn connecting(
        client: &'a Client,
        position: Position,
        backoff: Option<Backoff>,
        mut failure: Option<Status>,
    ) -> Self {
        State::Connecting(Box::pin(async move {
            let mut backoff = backoff.unwrap_or_else(|| Backoff::new(client.retry_timeout));
            loop {
                if let Some(status) = failure.take() {
                    backoff.wait(client, status).await?;
                }
                match position.create(client).await {
                    Ok((stream, response)) => {
                        let stream = Box::new(stream);
                        return Ok(Created {
                            stream,
                            response,
                            backoff,
                        });
                    }
                    Err(status) => failure = Some(status),
                }
            }
        }))
    }
}

/// A watch that delivers each event once. After a temporary failure it logs in again, moves to another endpoint, and resumes after
/// its creation, its last event or its last progress notification.
pub struct Watch<'a> {
    client: &'a Client,
    position: Position,
    state: State<'a>,
    /// Kept until the new stream has proved to work, so that streams that keep breaking count as one outage.
    backoff: Option<Backoff>,
    idle_since: Option<Instant>,
    /// Whether the caller waits for the response to a progress request.
    wants_progress: bool,
    /// False for etcd's gRPC proxy, which logs an error for each progress request. Old releases of it crash.
    accepts_progress_requests: bool,
}

impl<'a> Watch<'a> {
    /// The first call of [`Watch::next`] creates the watch. `fragment` is ignored, because a watch cannot resume within a revision.
    #[must_use]
    pub fn new(client: &'a Client, mut request: WatchCreateRequest) -> Self {
        request.fragment = false;
        let position = Position {
            request,
            cluster_id: 0,
            store_revision: 0,
        };
        Watch {
            client,
            state: State::connecting(client, position.clone(), None, None),
            position,
            backoff: None,
            idle_since: None,
            wants_progress: false,
            accepts_progress_requests: false,
        }
    }

    /// Requests a progress notification. The server ignores the request while it has past events to send, and etcd's gRPC
    /// proxy never gets it.
    pub fn request_progress(&mut self) {
        self.wants_progress = true;
        self.send_progress_request();
    }

    /// Whether the server responds to progress requests. `None` while the watch is not connected.
    #[must_use]
    pub fn supports_progress(&self) -> Option<bool> {
        matches!(self.state, State::Open(_)).then_some(self.accepts_progress_requests)
    }

    fn send_progress_request(&self) {
        if let State::Open(stream) = &self.state
            && self.accepts_progress_requests
        {
            stream.send(&PROGRESS);
        }
    }

    /// The next events, progress notification or cancellation. This is cancel-safe.
    ///
    /// # Errors
    /// The failure is not temporary or has outlasted the client's retries, or an earlier response has canceled the watch.
    pub async fn next(&mut self) -> Result<WatchResponse, Status> {
        loop {
            let Some(mut response) = self.step().await? else {
                continue;
            };
            if response.watch_id != ALL_WATCHES {
                response.watch_id = self.position.request.watch_id;
            }
            if response.canceled {
                self.state = State::Ended(Status::failed_precondition("the watch was canceled"));
                return Ok(response);
            }

            self.position.advance(&response);
            if !response.created
                && (response.watch_id != ALL_WATCHES || std::mem::take(&mut self.wants_progress))
            {
                return Ok(response);
            }
        }
    }

    /// Waits for a response, a failure or the end of the idle interval.
    async fn step(&mut self) -> Result<Option<WatchResponse>, Status> {
        let stream = match &mut self.state {
            State::Open(stream) => stream,
            State::Ended(status) => return Err(status.clone()),
            State::Connecting(connecting) => {
                let created = connecting.await;
                let created =
                    created.inspect_err(|status| self.state = State::Ended(status.clone()))?;
                self.state = State::Open(created.stream);
                self.backoff = Some(created.backoff);
                self.accepts_progress_requests = created.response.watch_id == OWN_WATCH_ID;
                if self.wants_progress {
                    self.send_progress_request();
                }
                return Ok(Some(created.response));
            }
        };

        let idle_since = *self.idle_since.get_or_insert_with(Instant::now);
        let received = timeout_at(idle_since + IDLE_INTERVAL, stream.receive()).await;
        self.idle_since = None;
        let backoff = self.backoff.take();

        match received {
            Ok(Ok(response)) => return Ok(Some(response)),
            Ok(Err(status)) => {
                self.client.fail_over(stream.endpoint);
                // Older etcd releases refuse a watch with an expired token as if it lacked the permission.
                self.client.is_logged_in.set(false);
                self.state =
                    State::connecting(self.client, self.position.clone(), backoff, Some(status));
            }
            Err(_) => self.send_progress_request(),
        }
        Ok(None)
    }
}
