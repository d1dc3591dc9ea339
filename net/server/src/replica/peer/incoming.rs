//! Inbound links: the connections that other members have opened to this one.

use super::dial::{HANDSHAKE_TIMEOUT, with_timeout};
use super::inbox::PeerEvent;
use super::links::Links;
use super::origin::{self, StatedOrigin};
use super::outgoing::READ_TIMEOUT;
use super::proof;
use super::standing::judge;
use crate::metrics::{self, PeerCounts};
use crate::runtime::reactor;
use crate::runtime::transport::TransportStream;
use bytes::Bytes;
use reeve_peer::{
    Decoder, DialerStatus, Direction, FrameKind, FrameReader, HANDSHAKE_BYTES, Hello, Lane, Local,
    MAGIC, Output, PROTOCOL_NEWEST, Refusal, Welcome, check_hello,
};
use reeve_raft::MemberId;
use std::cell::Cell;
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The size of the read buffer.
const READ_BYTES: usize = 64 << 10;

/// How many bytes are read from one link before yielding to other tasks.
const BYTES_PER_TURN: usize = 1 << 20;

/// A second process with the same member ID is rejected if the first process has sent anything within this time, which is longer
/// than two ping intervals.
const LIVENESS_WINDOW: Duration = Duration::from_millis(2500);

/// If data arrives for this long without a ping, the sender gets a pong anyway.
const PONG_INTERVAL: Duration = Duration::from_secs(2);

/// An inbound link.
#[derive(Debug)]
pub(super) struct Inbound {
    process: u64,
    lane: Lane,
    stream: Rc<TransportStream>,
    last_received: Cell<Instant>,
    last_pong: Cell<Instant>,
    ended: Cell<bool>,
}

impl Inbound {
    pub(super) fn close(&self) {
        self.ended.set(true);
        self.stream.close();
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.get()
    }

    /// If even a pong does not fit into the socket buffer, the peer is not reading. The pong is dropped, and a later one replaces it.
    fn pong(&self, content: &Bytes) {
        let mut output = Output::default();
        output.push_frame(FrameKind::Pong, content);
        let _ = self
            .stream
            .try_write_pieces(&[IoSlice::new(&output.to_vec())]);
        self.last_pong.set(self.last_received.get());
    }

    fn is_alive(&self) -> bool {
        !self.ended.get() && self.last_received.get().elapsed() < LIVENESS_WINDOW
    }

    /// Closes the link if it has been silent for too long. Returns whether it is still open.
    pub(super) fn check(&self) -> bool {
        if self.last_received.get().elapsed() > 2 * READ_TIMEOUT {
            self.close();
        }
        !self.ended.get()
    }
}

/// An accepted link, which is closed when this is dropped.
pub(super) struct AcceptedLink {
    inbound: Rc<Inbound>,
    from: MemberId,
    /// The origin that the sender has stated last.
    origin: Option<StatedOrigin>,
    reader: FrameReader,
    decoder: Decoder,
    /// Bytes that were read after the hello.
    rest: Vec<u8>,
    counts: Arc<PeerCounts>,
}

impl AcceptedLink {
    /// Registers a connection on which `from` sends, after its handshake. `rest` holds the bytes that were read after that.
    pub(super) fn register(
        links: &Links,
        from: &Local,
        origin: Option<StatedOrigin>,
        lane: Lane,
        stream: Rc<TransportStream>,
        rest: Vec<u8>,
    ) -> Self {
        AcceptedLink {
            inbound: links.register(from, lane, stream),
            origin,
            from: from.member,
            reader: FrameReader::new(links.options.frame_bytes),
            decoder: Decoder::default(),
            rest,
            counts: metrics::peer(from.member),
        }
    }
}

/// The result of a successful handshake.
pub(super) enum Accepted {
    /// The peer sends on this link.
    Forward(Box<AcceptedLink>),
    /// An outgoing lane has taken over the connection.
    Reverse,
}

impl Drop for AcceptedLink {
    fn drop(&mut self) {
        self.inbound.close();
    }
}

/// Serves a link until it closes.
pub(super) async fn serve(links: &Rc<Links>, mut link: AcceptedLink) {
    links.redial_now(link.from);
    if let Err(reason) = receive(links, &mut link).await {
        link.counts.failed_to_receive();
        crate::warn!(
            "closed an inbound peer connection",
            "remote-peer-id" => format!("{:x}", link.from),
            "lane" => link.inbound.lane.to_string(),
            "error" => reason,
        );
    }
    let peer = link.from;
    drop(link);
    links.report_if_down(peer);
}

/// Rejects a peer whose certificate is valid but does not match its source address.
pub(super) async fn refuse(stream: &TransportStream, rejection: &str) {
    reject(stream, &Refusal::Other(rejection.to_owned())).await;
    // Give the rejection time to arrive before the connection closes.
    reactor::sleep(Duration::from_millis(50)).await;
}

/// Reads the hello of a new link and responds to it. `first` holds the bytes already read, including the magic. A rejection is sent
/// to the peer and logged.
pub(super) async fn accept(
    links: &Rc<Links>,
    stream: Rc<TransportStream>,
    first: Vec<u8>,
) -> Option<Accepted> {
    let accepted = handshake(links, &stream, first).await;
    if accepted.is_none() {
        // Give the response time to arrive before the connection closes.
        reactor::sleep(Duration::from_millis(50)).await;
        stream.close();
    }
    accepted
}

async fn handshake(
    links: &Rc<Links>,
    stream: &Rc<TransportStream>,
    first: Vec<u8>,
) -> Option<Accepted> {
    let hello = with_timeout(HANDSHAKE_TIMEOUT, async {
        Ok(read_hello(stream, first).await)
    });
    // An error means that the peer timed out without completing its hello.
    let received = hello.await.ok()?;
    // Nothing about the cluster is revealed or changed before the proof.
    let proven = proof::demand(&links.options.credentials, stream).await;
    let received = proven.and(received);
    let dialer = (received.as_ref().ok()).map(|received| received.hello.from.member);
    let note_refusal = || dialer.inspect(|id| links.options.foreign.note_refused_dial(*id));

    // The origin comes before the membership, or a foreign member could convince the dialer that it has been removed.
    if let Ok(ReceivedHello { hello, origin, .. }) = &received
        && hello.from.cluster == links.local.cluster
        && let Err(mismatch) = links.check_handshake(hello.from.member, hello.to, *origin)
    {
        if mismatch.is_permanent() {
            links.note_foreign(hello.from.member);
        }
        note_refusal();
        links.log_rejection(mismatch.to_string());
        // The dialer finds the same conflict in this response.
        let response = Welcome {
            protocol: PROTOCOL_NEWEST,
            from: links.local.clone(),
            origin: Vec::new(),
        };
        welcome(links, stream, hello.from.member, response).await;
        return None;
    }
    let decision = received.and_then(|received| Ok((links.admit(&received.hello)?, received)));
    match decision {
        Ok((response, received)) if received.hello.direction == Direction::Reverse => {
            accept_reverse(links, stream, received.hello, response).await
        }
        Ok((
            response,
            ReceivedHello {
                hello,
                origin,
                rest,
            },
        )) => {
            if !links.is_peer(hello.from.member) {
                links.add_remote(&hello);
            }
            let (from, lane) = (&hello.from, hello.lane);
            let link = AcceptedLink::register(links, from, origin, lane, Rc::clone(stream), rest);
            welcome(links, stream, from.member, response).await?;
            Some(Accepted::Forward(Box::new(link)))
        }
        Err(refusal) => {
            note_refusal();
            links.log_rejection(refusal.to_string());
            reject(stream, &refusal).await;
            None
        }
    }
}

/// Hands a reverse link to its lane. It never replaces a working connection, and must come from the process that sends on this lane.
async fn accept_reverse(
    links: &Links,
    stream: &Rc<TransportStream>,
    hello: Hello,
    response: Welcome,
) -> Option<Accepted> {
    let Hello { from, lane, .. } = hello;
    let is_sender = links.live_sender(from.member, lane) == Some(from.process);
    let outgoing = links.outgoing(from.member, lane);
    let Some(outgoing) = outgoing.filter(|outgoing| is_sender && !outgoing.is_connected()) else {
        let refusal = Refusal::Other("no reverse link is needed".to_owned());
        reject(stream, &refusal).await;
        return None;
    };
    welcome(links, stream, from.member, response).await?;
    outgoing.offer(Rc::clone(stream), from.release);
    Some(Accepted::Reverse)
}

async fn welcome(
    links: &Links,
    stream: &TransportStream,
    peer: MemberId,
    response: Welcome,
) -> Option<()> {
    let origin = origin::encode(links.origin.stated_to(peer));
    let response = Welcome { origin, ..response };
    respond(stream, |output| response.push(output)).await
}

async fn reject(stream: &TransportStream, refusal: &Refusal) {
    respond(stream, |output| refusal.push(output)).await;
}

/// Sends the response to a hello. Returns `None` if that fails.
async fn respond(stream: &TransportStream, push: impl FnOnce(&mut Output)) -> Option<()> {
    let mut output = Output::default();
    output.push_bytes(MAGIC);
    push(&mut output);
    let sent = with_timeout(HANDSHAKE_TIMEOUT, async {
        Ok(stream.write_all(&output.to_vec()).await?)
    });
    sent.await.ok()
}

struct ReceivedHello {
    hello: Hello,
    origin: Option<StatedOrigin>,
    /// The bytes that were read after the hello.
    rest: Vec<u8>,
}

async fn read_hello(stream: &TransportStream, first: Vec<u8>) -> Result<ReceivedHello, Refusal> {
    let mut reader = FrameReader::new(HANDSHAKE_BYTES);
    let unreadable = |error: &dyn std::fmt::Display| Refusal::Greeting(error.to_string());
    let mut buffer = [0; 512];
    let mut bytes = first.get(MAGIC.len()..).unwrap_or_default().to_vec();
    loop {
        let mut rest = bytes.as_slice();
        let frame = reader.next(&mut rest).map_err(|error| unreadable(&error))?;
        if let Some(frame) = frame {
            if frame.kind != FrameKind::Hello {
                return Err(unreadable(&"the first frame is not a hello"));
            }
            let hello = Hello::read(&frame.content).map_err(|error| unreadable(&error))?;
            hello.from.check_release()?;
            return Ok(ReceivedHello {
                origin: StatedOrigin::from_bytes(&hello.origin),
                hello,
                rest: rest.to_vec(),
            });
        }
        let count = stream.read(&mut buffer).await;
        let count = count.map_err(|error| unreadable(&error))?;
        if count == 0 {
            return Err(unreadable(
                &"the connection closed before the hello was complete",
            ));
        }
        bytes = buffer.get(..count).unwrap_or_default().to_vec();
    }
}

impl Links {
    /// Decides whether to accept a link.
    fn admit(&self, hello: &Hello) -> Result<Welcome, Refusal> {
        let member = hello.from.member;
        let status = if self.is_removed(member) {
            DialerStatus::Removed
        } else if self.is_duplicate(member, hello.from.process) {
            DialerStatus::Doubled
        } else if self.is_peer(member) {
            DialerStatus::Member
        } else if self.accepts_remote(hello) {
            DialerStatus::Remote
        } else {
            DialerStatus::Unknown
        };
        check_hello(hello, &self.local, status)
    }

    fn log_rejection(&self, reason: String) {
        if let Some(repeated) = self.rejections.should_log(reason.clone()) {
            crate::warn!(
                "rejected an inbound peer connection",
                "local-member-id" => format!("{:x}", self.local.member),
                "error" => reason,
                "repeated" => repeated,
            );
        }
    }

    /// The process of `member` that is sending on this lane, if any.
    pub(super) fn live_sender(&self, member: MemberId, lane: Lane) -> Option<u64> {
        let inbound = self.inbound.borrow();
        let mut links = inbound.get(&member)?.iter();
        let link = links.find(|link| link.lane == lane && link.is_alive())?;
        Some(link.process)
    }

    pub(super) fn is_duplicate(&self, member: MemberId, process: u64) -> bool {
        let inbound = self.inbound.borrow();
        let others = inbound.get(&member).into_iter().flatten();
        others
            .filter(|other| other.process != process)
            .any(|other| other.is_alive())
    }

    /// Registers a link. Closes the member's earlier link on the same lane, and all links from an earlier process of that member.
    fn register(&self, from: &Local, lane: Lane, stream: Rc<TransportStream>) -> Rc<Inbound> {
        let inbound = Rc::new(Inbound {
            process: from.process,
            lane,
            stream,
            last_received: Cell::new(Instant::now()),
            last_pong: Cell::new(Instant::now()),
            ended: Cell::new(false),
        });
        let mut all = self.inbound.borrow_mut();
        let links = all.entry(from.member).or_default();
        links.retain(|old| {
            let should_keep = old.process == inbound.process && old.lane != inbound.lane;
            if !should_keep {
                old.close();
            }
            should_keep
        });
        links.push(Rc::clone(&inbound));
        inbound
    }
}

/// Receives frames until the link closes. An error describes a protocol violation.
async fn receive(links: &Rc<Links>, link: &mut AcceptedLink) -> Result<(), String> {
    let rest = std::mem::take(&mut link.rest);
    process_frames(links, link, &rest)?;
    links.inbox.wake_sequencer();
    let mut buffer = vec![0; READ_BYTES];
    loop {
        links.inbox.wait_for_capacity(link.inbound.lane).await;
        let mut bytes_this_turn = 0;
        while bytes_this_turn < BYTES_PER_TURN {
            match link.inbound.stream.try_read(&mut buffer) {
                Ok(0) => return Ok(()),
                Ok(count) => {
                    process_frames(links, link, buffer.get(..count).unwrap_or_default())?;
                    bytes_this_turn += count;
                    if count < buffer.len() {
                        break;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) => return Ok(()),
            }
        }
        links.inbox.wake_sequencer();
        if bytes_this_turn >= BYTES_PER_TURN {
            reactor::yield_now().await;
        } else if link.inbound.stream.readable().await.is_err() {
            return Ok(());
        }
    }
}

/// Parses the frames in `bytes` and queues them.
fn process_frames(links: &Links, link: &mut AcceptedLink, mut bytes: &[u8]) -> Result<(), String> {
    if bytes.is_empty() {
        return Ok(());
    }
    let AcceptedLink {
        inbound,
        from,
        origin,
        reader,
        decoder,
        counts,
        ..
    } = link;
    counts.received(bytes.len());
    let from = *from;
    inbound.last_received.set(Instant::now());
    while let Some(frame) = reader.next(&mut bytes).map_err(|error| error.to_string())? {
        let arrived = match frame.kind {
            FrameKind::Message => {
                let message = decoder
                    .decode(&frame.content)
                    .map_err(|error| error.to_string())?;
                PeerEvent::Message { from, message }
            }
            FrameKind::Parcel => PeerEvent::NodeMessage {
                from,
                bytes: frame.content,
            },
            FrameKind::Ping => {
                *origin = StatedOrigin::from_bytes(&frame.content);
                inbound.pong(&frame.content);
                continue;
            }
            kind => return Err(format!("unexpected {kind:?} frame after the handshake")),
        };
        // Either origin may have changed since the handshake. That stops no member: an empty learner may just have been removed.
        judge(links.encounter(from, *origin)).map_err(|mismatch| mismatch.to_string())?;
        links.inbox.put(inbound.lane, arrived);
    }

    // On a slow link, pings wait behind megabytes of data. Without pongs, the sender would replace a connection that works, and send
    // that data again.
    if inbound.last_received.get() >= inbound.last_pong.get() + PONG_INTERVAL {
        inbound.pong(&Bytes::from_static(&[0; 8]));
    }
    if inbound.lane == Lane::Bulk && reader.is_inside_frame() {
        links.arriving.borrow_mut().insert(from);
    }
    Ok(())
}
