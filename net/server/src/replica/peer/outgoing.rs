//! One outbound connection (lane) to one peer: dialing, the send queue and pings. If the peer offers a reverse link, the lane sends
//! on that instead of dialing.

use super::dial::{DialError, dial};
use super::inbox::PeerEvent;
use super::links::{Links, PeerAddress};
use super::origin::StatedOrigin;
use super::reverse::ReverseDialer;
use crate::config::Url;
use crate::metrics::{self, Count, PeerCounts, count};
use crate::runtime::log::{DisplayValue, RepeatedLines};
use crate::runtime::reactor::{self, Requester, Signal};
use crate::runtime::transport::TransportStream;
use bytes::Bytes;
use reeve_peer::{Encoder, FrameKind, FrameReader, Hello, Lane, Output, Refusal};
use reeve_platform::backoff::Backoff;
use reeve_raft::{Body, MemberId, Message};
use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The send queue limit for each lane. Messages beyond it are dropped.
const MAX_QUEUED_BYTES: [usize; 2] = [16 << 20, 64 << 20];

/// The maximum number of buffers in one vectored write.
const MAX_IO_SLICES: usize = 64;

/// A peer that has been silent for this long is considered down. etcd uses the same read timeout for its streams.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The first and the longest delay between attempts to connect, before jitter.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// The longest delay between attempts to connect: [`MAX_BACKOFF`] and its jitter.
pub(crate) const REDIAL_PERIOD: Duration = Duration::from_secs(3);

/// A connection that lasted this long counts as stable, so the backoff is reset when it closes.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The minimum interval between log lines for the same failure.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Outgoing {
    pub(super) peer: MemberId,
    pub(super) lane: Lane,
    address: RefCell<PeerAddress>,
    /// Whether DNS lookups for this peer are made for a member or for an unknown peer (a remote).
    pub(super) requester: Cell<Requester>,
    state: RefCell<State>,
    /// When the last pong or the welcome was received.
    last_received: Cell<Instant>,
    /// The last attempt to connect was refused.
    pub(super) is_refused: Cell<bool>,
    /// Raised to skip the backoff and dial immediately.
    pub(super) redial_now: Signal,
    /// Raised when the socket buffer is full, so that the writer task waits until the socket is writable.
    blocked: Signal,
    /// The times in pings count from this instant.
    created_at: Instant,
    /// The shortest round trip of a ping on this connection.
    shortest_round_trip: Cell<Option<Duration>>,
    counts: Arc<PeerCounts>,
    /// Rate-limits the warnings about failed connection attempts.
    warnings: RepeatedLines,
    /// A reverse link that the peer has opened and that the lane does not use yet.
    offered: Cell<Option<Connection>>,
    has_offer: Signal,
    pub(super) reverse: ReverseDialer,
}

/// A connection on which this member may send.
struct Connection {
    stream: Rc<TransportStream>,
    /// The peer's release name.
    release: String,
    /// The URL that was dialed; `None` for a reverse link.
    url: Option<Url>,
}

#[derive(Default)]
struct State {
    stream: Option<Rc<TransportStream>>,
    url: Option<Url>,
    output: Output,
    is_blocked: bool,
    /// Why this side has closed the connection.
    close_reason: Option<String>,
    /// Messages were dropped, and Raft has not been told yet.
    has_dropped: bool,
}

impl Outgoing {
    pub(super) fn new(lane: Lane, address: PeerAddress, requester: Requester) -> Rc<Self> {
        let peer = address.member;
        Rc::new(Outgoing {
            peer,
            lane,
            address: RefCell::new(address),
            requester: Cell::new(requester),
            state: RefCell::default(),
            last_received: Cell::new(Instant::now()),
            is_refused: Cell::new(false),
            redial_now: Signal::default(),
            blocked: Signal::default(),
            created_at: Instant::now(),
            shortest_round_trip: Cell::default(),
            counts: metrics::peer(peer),
            warnings: RepeatedLines::every(WARNING_INTERVAL),
            offered: Cell::default(),
            has_offer: Signal::default(),
            reverse: ReverseDialer::default(),
        })
    }

    /// Updates the peer's address, and redials immediately if it has changed.
    pub(super) fn set_address(&self, address: PeerAddress) {
        if *self.address.borrow() != address {
            *self.address.borrow_mut() = address;
            self.redial_now.raise();
        }
    }

    /// Records that a remote has become a member.
    pub(super) fn became_member(&self) {
        self.requester.set(Requester::Member);
    }

    /// Whether the peer has accepted the connection.
    pub(super) fn is_connected(&self) -> bool {
        self.state.borrow().stream.is_some()
    }

    /// The delay of the network itself, without queues; `None` until the current connection has answered a ping.
    pub(super) fn shortest_round_trip(&self) -> Option<Duration> {
        self.shortest_round_trip.get()
    }

    /// The URL at which the lane is connected, unless it uses a reverse link.
    pub(super) fn dialed_url(&self) -> Option<Url> {
        self.state.borrow().url.clone()
    }

    /// Makes the lane send on a reverse link. The link is dropped if the lane has connected in the meantime.
    pub(super) fn offer(&self, stream: Rc<TransportStream>, release: String) {
        if !self.is_connected() {
            let url = None;
            self.offered.set(Some(Connection {
                stream,
                release,
                url,
            }));
            self.has_offer.raise();
            self.redial_now.raise();
        }
    }

    /// Whether a frame of about `bytes` can be queued. If not, it is counted as dropped.
    fn can_queue(&self, bytes: usize) -> bool {
        let mut state = self.state.borrow_mut();
        let limit = MAX_QUEUED_BYTES[usize::from(self.lane.to_byte())];
        // An empty queue accepts a frame of any size.
        let fits = state.output.is_empty() || state.output.len() + bytes <= limit;
        let is_queued = state.stream.is_some() && fits;
        state.has_dropped |= !is_queued && state.stream.is_some();
        if !is_queued {
            self.counts.failed();
        }
        is_queued
    }

    /// Puts a message in the queue; false if it is dropped.
    pub(super) fn push_message(&self, message: &Message, encoder: &mut Encoder) -> bool {
        let is_queued = self.can_queue(0);
        let is_heartbeat = matches!(message.body, Body::Heartbeat { .. });
        // Count only heartbeats to connected peers: this metric should indicate that this member's disk or CPU is overloaded, not
        // that a peer is down.
        let is_late = is_heartbeat && !is_queued && self.is_connected();
        count(Count::HeartbeatsFailed, u64::from(is_late));
        if is_queued {
            encoder.push_message(message, &mut self.state.borrow_mut().output);
        }
        is_queued
    }

    /// Queues a node message (a message outside Raft), or drops it if the lane is disconnected or full.
    pub(super) fn push_node_message(&self, bytes: &Bytes) {
        if self.can_queue(bytes.len()) {
            let mut state = self.state.borrow_mut();
            state.output.push_frame(FrameKind::Parcel, bytes);
        }
    }

    /// Sends a ping, or closes the connection if the peer has been silent for too long.
    pub(super) fn check(&self, origin: Option<StatedOrigin>) {
        let mut state = self.state.borrow_mut();
        let Some(stream) = state.stream.clone() else {
            return;
        };
        if self.last_received.get().elapsed() > READ_TIMEOUT {
            state.close_reason = Some(format!(
                "no response to pings for {} s",
                READ_TIMEOUT.as_secs()
            ));
            stream.close();
            return;
        }
        if state.output.is_empty() || !state.is_blocked {
            self.push_ping(&mut state, origin);
        }
        drop(state);
        self.flush();
    }

    /// A ping ends with its send time, because several can be in flight. The peer echoes these bytes.
    fn push_ping(&self, state: &mut State, origin: Option<StatedOrigin>) {
        let sent_at = self.created_at.elapsed().as_nanos() as u64;
        let mut content = origin.map(StatedOrigin::to_bytes).unwrap_or_default();
        content.extend(sent_at.to_le_bytes());
        state.output.push_frame(FrameKind::Ping, &content.into());
    }

    /// The time since the ping that `pong` echoes. A pong without a ping consists of zeros.
    fn round_trip_of(&self, pong: &[u8]) -> Option<Duration> {
        let sent_at = NonZeroU64::new(u64::from_le_bytes(*pong.last_chunk()?))?;
        let sent_at = Duration::from_nanos(sent_at.get());
        self.created_at.elapsed().checked_sub(sent_at)
    }

    /// Sends the origin ahead of all later messages, because the peer may have seen an earlier one.
    pub(super) fn restate_origin(&self, origin: Option<StatedOrigin>) {
        if origin.is_some() && self.is_connected() {
            self.push_ping(&mut self.state.borrow_mut(), origin);
            self.flush();
        }
    }

    /// Whether messages were dropped since the last call.
    pub(super) fn take_dropped(&self) -> bool {
        std::mem::take(&mut self.state.borrow_mut().has_dropped)
    }

    /// Writes as much as the socket accepts.
    pub(super) fn flush(&self) {
        let mut state = self.state.borrow_mut();
        if !state.is_blocked {
            self.counts.sent(state.write());
            if state.is_blocked {
                self.blocked.raise();
            }
        }
    }

    /// Keeps the lane connected until the links are dropped.
    pub(super) async fn run(self: Rc<Self>, links: Weak<Links>, seed: u64) {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF).with_jitter(seed);
        let mut attempt = 0_usize;
        loop {
            let started_at = Instant::now();
            let outcome = self.connect(&links, attempt).await;
            let Some(links) = links.upgrade() else {
                return;
            };
            match outcome {
                Ok(reason) => {
                    self.handle_disconnect(&links, &reason);
                    if started_at.elapsed() > STABLE_AFTER {
                        backoff.reset();
                        // Reconnect without a delay: the result shows whether the peer has crashed or only the connection was
                        // reset.
                        continue;
                    }
                }
                Err(error) => {
                    self.is_refused.set(error.is_refused_connection());
                    links.report_if_down(self.peer);
                    attempt = attempt.wrapping_add(1);
                    self.report_failure(&links, &error);
                }
            }
            drop(links);
            let pause = reactor::sleep(backoff.next_delay());
            let skipped = futures_lite::future::or(
                async {
                    pause.await;
                    false
                },
                async {
                    self.redial_now.wait().await;
                    true
                },
            );
            if skipped.await {
                backoff.reset();
            }
        }
    }

    /// Dials and serves one connection until it closes. Returns the reason why it closed.
    async fn connect(
        self: &Rc<Self>,
        links: &Weak<Links>,
        attempt: usize,
    ) -> Result<String, DialError> {
        let Some(owner) = links.upgrade() else {
            return Err(DialError::Ended);
        };
        let connection = futures_lite::future::or(self.next_offer(), self.dial(&owner, attempt));
        let Connection {
            stream,
            release,
            url,
        } = connection.await?;
        self.offered.take();
        self.last_received.set(Instant::now());
        self.is_refused.set(false);
        *self.state.borrow_mut() = State {
            stream: Some(Rc::clone(&stream)),
            url,
            ..State::default()
        };
        self.warnings.forget();
        self.restate_origin(owner.origin.stated_to(self.peer));
        owner.connected(self.peer, self.lane, &release);
        drop(owner);
        let writer = reactor::spawn(Rc::clone(self).write_when_possible(Rc::clone(&stream)));
        let ended = self.read_pongs(&stream).await;
        writer.cancel().await;
        stream.close();
        let state = std::mem::take(&mut *self.state.borrow_mut());
        let reason = state.close_reason.or_else(|| ended.err());
        Ok(reason.unwrap_or_else(|| "the peer closed the connection".to_owned()))
    }

    async fn next_offer(&self) -> Result<Connection, DialError> {
        loop {
            if let Some(connection) = self.offered.take() {
                return Ok(connection);
            }
            self.has_offer.wait().await;
        }
    }

    async fn dial(&self, links: &Links, attempt: usize) -> Result<Connection, DialError> {
        let url = {
            let address = self.address.borrow();
            let index = attempt.checked_rem(address.urls.len()).unwrap_or(0);
            address.urls.get(index).cloned()
        };
        let Some(url) = url else {
            let none = io::Error::new(io::ErrorKind::NotFound, "the member has no peer URL");
            return Err(none.into());
        };
        let hello = Hello::new(&links.local, self.peer, self.lane);
        let hello = hello.with_peer_urls(links.own_urls());
        let connected = dial(&url, hello, links, self.requester.get()).await?;
        Ok(Connection {
            stream: connected.stream,
            release: connected.welcome.from.release,
            url: Some(url),
        })
    }

    /// Resumes writing whenever the socket becomes writable.
    async fn write_when_possible(self: Rc<Self>, stream: Rc<TransportStream>) {
        loop {
            self.blocked.wait().await;
            while self.state.borrow().is_blocked {
                if stream.writable().await.is_err() {
                    return;
                }
                // The peer is reading, so it is alive, even though the next ping may be far back in the queue.
                self.last_received.set(Instant::now());
                let mut state = self.state.borrow_mut();
                state.is_blocked = false;
                self.counts.sent(state.write());
            }
        }
    }

    /// Reads pongs until the connection closes.
    async fn read_pongs(&self, stream: &TransportStream) -> Result<(), String> {
        let mut reader = FrameReader::new(reeve_peer::HANDSHAKE_BYTES);
        let mut buffer = [0; 512];
        loop {
            let count = stream.read(&mut buffer).await;
            let count = count.map_err(|error| error.to_string())?;
            if count == 0 {
                return Ok(());
            }
            let mut bytes = buffer.get(..count).unwrap_or_default();
            while let Some(frame) = reader.next(&mut bytes).map_err(|error| error.to_string())? {
                match frame.kind {
                    FrameKind::Pong => {
                        self.last_received.set(Instant::now());
                        if let Some(took) = self.round_trip_of(&frame.content) {
                            self.record_round_trip(took);
                        }
                    }
                    kind => return Err(format!("unexpected {kind:?} frame from the peer")),
                }
            }
        }
    }

    fn record_round_trip(&self, took: Duration) {
        self.counts.record_round_trip(took);
        let shortest = self.shortest_round_trip.get().unwrap_or(took);
        self.shortest_round_trip.set(Some(shortest.min(took)));
    }

    fn handle_disconnect(&self, links: &Links, reason: &str) {
        self.shortest_round_trip.take();
        self.counts.disconnected();
        if self.lane == Lane::Prompt {
            self.counts.became_inactive();
        }
        links.disconnected(self.peer, self.lane, reason);
    }

    /// Handles a failed connection attempt, and logs it unless it was logged recently.
    fn report_failure(&self, links: &Links, error: &DialError) {
        // Trust a notice of this member's removal only if it comes from a known member. A notice from an unknown peer is only
        // logged.
        if let DialError::Refused(Refusal::RemovedMember { member }) = error
            && *member == links.local.member
            && links.is_peer(self.peer)
        {
            links
                .inbox
                .put(self.lane, PeerEvent::Removed { by: self.peer });
            links.inbox.wake_sequencer();
        }
        let is_foreign = match error {
            DialError::Foreign(mismatch) => mismatch.is_permanent(),
            error => matches!(error, DialError::Refused(Refusal::WrongCluster { .. })),
        };
        if is_foreign {
            links.note_foreign(self.peer);
        }
        let text = error.to_string();
        // Only the prompt lane (for urgent messages) logs the failure, so that the two lanes do not produce duplicate lines.
        if self.lane != Lane::Prompt || self.warnings.should_log(text.clone()).is_none() {
            return;
        }
        crate::warn!(
            "failed to reach the peer",
            "local-member-id" => format!("{:x}", links.local.member),
            "remote-peer-id" => format!("{:x}", self.peer),
            "remote-peer-urls" => DisplayValue(&*self.address.borrow()),
            "error" => text,
        );
        if let DialError::Refused(Refusal::WrongCluster { answering, .. }) = error {
            // This is etcd's line. Bitnami's start script waits for exactly this error text.
            crate::warn!(
                "request sent was ignored by remote peer due to cluster ID mismatch",
                "remote-peer-id" => format!("{:x}", self.peer),
                "remote-peer-cluster-id" => format!("{answering:x}"),
                "local-member-id" => format!("{:x}", links.local.member),
                "local-member-cluster-id" => format!("{:x}", links.local.cluster),
                "error" => "cluster ID mismatch",
            );
        }
    }
}

impl State {
    /// Writes until the queue is empty or the socket is full. Returns the number of bytes written.
    fn write(&mut self) -> usize {
        let mut sent = 0;
        let Some(stream) = &self.stream else {
            return sent;
        };
        loop {
            let written = if self.output.is_empty() {
                stream.try_flush().map(|()| None)
            } else {
                let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
                let count = self.output.slices(&mut slices);
                let slices = slices.get(..count).unwrap_or_default();
                stream.try_write_pieces(slices).map(Some)
            };
            match written {
                Ok(None) => return sent,
                Ok(Some(written)) => {
                    sent += written;
                    self.output.advance(written);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.is_blocked = true;
                    return sent;
                }
                Err(error) => {
                    // The reading task sees the closed connection and redials.
                    self.close_reason.get_or_insert(error.to_string());
                    stream.close();
                    self.stream = None;
                    self.output = Output::default();
                    return sent;
                }
            }
        }
    }
}
