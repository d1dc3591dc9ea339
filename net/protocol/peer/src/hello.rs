//! The handshake, in which two members identify themselves and check that they belong to the same cluster.

use crate::MAGIC;
use crate::frame::FrameKind;
use crate::lane::Lane;
use crate::output::Output;
use crate::refusal::Refusal;
use crate::table::{Malformed, Slot, Table, entry};
use bytes::Bytes;
use flatbuffers::FlatBufferBuilder;
use reeve_raft::MemberId;

/// The oldest protocol version that this build supports.
const PROTOCOL_OLDEST: u16 = 1;

/// The newest protocol version that this build supports.
pub const PROTOCOL_NEWEST: u16 = 1;

const HELLO: &str = "RVH1";
const REVERSE_HELLO: &str = "RVR1";
const WELCOME: &str = "RVW1";

/// The maximum length of a peer's release name.
const RELEASE_BYTES: usize = 64;

/// The maximum total length of the peer URLs. A hello must fit into [`HANDSHAKE_BYTES`](crate::HANDSHAKE_BYTES).
const URLS_BYTES: usize = 600;

mod hello_field {
    use super::Slot;
    pub(super) const PROTOCOL_OLDEST: Slot = 1;
    pub(super) const PROTOCOL_NEWEST: Slot = 2;
    pub(super) const CLUSTER: Slot = 3;
    pub(super) const FROM: Slot = 4;
    pub(super) const TO: Slot = 5;
    pub(super) const PROCESS: Slot = 6;
    pub(super) const FORMAT: Slot = 7;
    pub(super) const LANE: Slot = 8;
    pub(super) const RELEASE: Slot = 9;
    pub(super) const PEER_URLS: Slot = 10;
    pub(super) const ORIGIN: Slot = 11;
}

mod welcome_field {
    use super::Slot;
    pub(super) const PROTOCOL: Slot = 1;
    pub(super) const FROM: Slot = 2;
    pub(super) const PROCESS: Slot = 3;
    pub(super) const FORMAT: Slot = 4;
    pub(super) const RELEASE: Slot = 5;
    pub(super) const ORIGIN: Slot = 6;
}

/// A member's identity, as sent in every handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Local {
    /// The cluster ID.
    pub cluster: u64,
    /// The member ID.
    pub member: MemberId,
    /// A random number chosen at process start, which distinguishes a reconnecting process from a second process with the same
    /// member ID.
    pub process: u64,
    /// The version of the WAL and page formats that this build writes.
    pub format: u32,
    /// The release name of this build.
    pub release: String,
}

impl Local {
    /// Checks that this build works with the release of this peer. Both ends of a link check, because an old release does not.
    ///
    /// # Errors
    /// [`Refusal::OldRelease`].
    pub fn check_release(&self) -> Result<(), Refusal> {
        // The protocol version cannot tell: it is the same in all releases so far.
        match self.release.as_bytes() {
            [b'0', b'.', b'0'..=b'7', b'.', ..] => Err(Refusal::OldRelease(self.release.clone())),
            _ => Ok(()),
        }
    }
}

/// The dialer's handshake message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The oldest protocol version that the dialer supports.
    pub protocol_oldest: u16,
    /// The newest protocol version that the dialer supports.
    pub protocol_newest: u16,
    /// The dialer's identity.
    pub from: Local,
    /// The member that the dialer expects to reach.
    pub to: MemberId,
    /// The lane that the connection carries.
    pub lane: Lane,
    /// The dialer's peer URLs, in case the acceptor does not know the dialer yet. URLs beyond the size limit are not sent.
    pub peer_urls: Vec<String>,
    /// Which end sends the messages.
    pub direction: Direction,
    /// The encoded origin of the dialer's log; empty if it has none.
    pub origin: Vec<u8>,
}

/// Which end of a connection sends the messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The dialer sends.
    Forward,
    /// The acceptor sends, because it cannot dial the other member.
    Reverse,
}

impl Direction {
    fn identifier(self) -> &'static str {
        match self {
            Direction::Forward => HELLO,
            Direction::Reverse => REVERSE_HELLO,
        }
    }
}

/// The acceptor's response if it accepts the link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The negotiated protocol version.
    pub protocol: u16,
    /// The acceptor's identity. Its cluster is the same as the dialer's.
    pub from: Local,
    /// The encoded origin of the acceptor's log; empty if it has none.
    pub origin: Vec<u8>,
}

/// The status of the dialer (the connecting member) in the membership known to the acceptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialerStatus {
    /// It is a member of the cluster.
    Member,
    /// The dialer is unknown but provisionally accepted, because it has sent its peer URLs and the acceptor has no leader from
    /// which to learn the membership.
    Remote,
    /// It is unknown, possibly because its addition has not been applied yet.
    Unknown,
    /// It was removed from the cluster.
    Removed,
    /// It is a member, but another live process is connected with the same ID.
    Doubled,
}

/// Decides whether to accept a hello. The caller adds its origin to the welcome.
///
/// # Errors
/// Why the link is rejected.
pub fn check_hello(hello: &Hello, local: &Local, status: DialerStatus) -> Result<Welcome, Refusal> {
    let from = &hello.from;
    let protocol = hello.protocol_newest.min(PROTOCOL_NEWEST);
    if protocol < hello.protocol_oldest.max(PROTOCOL_OLDEST) {
        return Err(Refusal::Version {
            dialling: hello.protocol_newest.into(),
            answering: PROTOCOL_NEWEST.into(),
        });
    }
    if from.cluster != local.cluster {
        return Err(Refusal::WrongCluster {
            dialling: from.cluster,
            answering: local.cluster,
        });
    }
    if hello.to != local.member {
        return Err(Refusal::WrongMember {
            meant: hello.to,
            answering: local.member,
        });
    }
    let member = from.member;
    if member == local.member {
        return Err(Refusal::SameMember { member });
    }
    match status {
        DialerStatus::Member | DialerStatus::Remote => Ok(Welcome {
            protocol,
            from: local.clone(),
            origin: Vec::new(),
        }),
        DialerStatus::Unknown => Err(Refusal::UnknownMember { member }),
        DialerStatus::Removed => Err(Refusal::RemovedMember { member }),
        DialerStatus::Doubled => Err(Refusal::SameMember { member }),
    }
}

fn release(local: &Local) -> &[u8] {
    let bytes = local.release.as_bytes();
    bytes.get(..RELEASE_BYTES).unwrap_or(bytes)
}

fn release_text(bytes: &[u8]) -> String {
    sanitize(bytes.get(..RELEASE_BYTES).unwrap_or(bytes))
}

/// Sanitizes text from a peer for logging.
fn sanitize(bytes: &[u8]) -> String {
    let sanitize = |character: char| {
        if character.is_control() {
            '?'
        } else {
            character
        }
    };
    String::from_utf8_lossy(bytes)
        .chars()
        .map(sanitize)
        .collect()
}

/// Joins as many URLs as fit, separated by commas, which valid peer URLs never contain.
fn urls_text(urls: &[String]) -> String {
    let mut text = String::new();
    for url in urls {
        if text.len() + 1 + url.len() <= URLS_BYTES && !url.contains(',') {
            if !text.is_empty() {
                text.push(',');
            }
            text.push_str(url);
        }
    }
    text
}

fn urls(bytes: &[u8]) -> Vec<String> {
    let text = sanitize(bytes.get(..URLS_BYTES).unwrap_or(bytes));
    let urls = text.split(',').filter(|url| !url.is_empty());
    urls.map(str::to_owned).collect()
}

impl Hello {
    /// Creates a forward hello with this build's protocol versions, without URLs or an origin.
    #[must_use]
    pub fn new(from: &Local, to: MemberId, lane: Lane) -> Self {
        Hello {
            protocol_oldest: PROTOCOL_OLDEST,
            protocol_newest: PROTOCOL_NEWEST,
            from: from.clone(),
            to,
            lane,
            peer_urls: Vec::new(),
            direction: Direction::Forward,
            origin: Vec::new(),
        }
    }

    /// Sets the sender's peer URLs.
    #[must_use]
    pub fn with_peer_urls(mut self, peer_urls: Vec<String>) -> Self {
        self.peer_urls = peer_urls;
        self
    }

    /// Appends the magic and the hello frame, which start a connection.
    pub fn push(&self, output: &mut Output) {
        let mut builder = FlatBufferBuilder::new();
        let origin = (!self.origin.is_empty()).then(|| builder.create_vector(&self.origin));
        let release = builder.create_vector(release(&self.from));
        let urls = urls_text(&self.peer_urls);
        let urls = (!urls.is_empty()).then(|| builder.create_vector(urls.as_bytes()));

        let start = builder.start_table();
        if let Some(origin) = origin {
            builder.push_slot_always(entry(hello_field::ORIGIN), origin);
        }
        if let Some(urls) = urls {
            builder.push_slot_always(entry(hello_field::PEER_URLS), urls);
        }
        builder.push_slot(entry(hello_field::CLUSTER), self.from.cluster, 0);
        builder.push_slot(entry(hello_field::FROM), self.from.member, 0);
        builder.push_slot(entry(hello_field::TO), self.to, 0);
        builder.push_slot(entry(hello_field::PROCESS), self.from.process, 0);
        builder.push_slot(entry(hello_field::FORMAT), self.from.format, 0);
        builder.push_slot_always(entry(hello_field::RELEASE), release);
        builder.push_slot(entry(hello_field::PROTOCOL_OLDEST), self.protocol_oldest, 0);
        builder.push_slot(entry(hello_field::PROTOCOL_NEWEST), self.protocol_newest, 0);
        builder.push_slot(entry(hello_field::LANE), self.lane.to_byte(), 0);
        let root = builder.end_table(start);
        builder.finish(root, Some(self.direction.identifier()));

        output.push_bytes(MAGIC);
        let content = Bytes::copy_from_slice(builder.finished_data());
        output.push_frame(FrameKind::Hello, &content);
    }

    /// Reads the content of a frame of kind [`FrameKind::Hello`].
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn read(content: &[u8]) -> Result<Hello, Malformed> {
        let (table, direction) = match Table::root(content, REVERSE_HELLO) {
            Err(Malformed::Identifier) => (Table::root(content, HELLO)?, Direction::Forward),
            table => (table?, Direction::Reverse),
        };

        let lane = Lane::from_byte(table.u8(hello_field::LANE)?);
        Ok(Hello {
            protocol_oldest: table.u16(hello_field::PROTOCOL_OLDEST)?,
            protocol_newest: table.u16(hello_field::PROTOCOL_NEWEST)?,
            from: Local {
                cluster: table.u64(hello_field::CLUSTER)?,
                member: table.u64(hello_field::FROM)?,
                process: table.u64(hello_field::PROCESS)?,
                format: table.u32(hello_field::FORMAT)?,
                release: release_text(table.vector(hello_field::RELEASE, 1)?),
            },
            to: table.u64(hello_field::TO)?,
            lane: lane.ok_or(Malformed::Field("lane"))?,
            peer_urls: urls(table.vector(hello_field::PEER_URLS, 1)?),
            direction,
            origin: table.vector(hello_field::ORIGIN, 1)?.to_vec(),
        })
    }
}

impl Welcome {
    /// Appends the welcome frame.
    pub fn push(&self, output: &mut Output) {
        let mut builder = FlatBufferBuilder::new();
        let origin = (!self.origin.is_empty()).then(|| builder.create_vector(&self.origin));
        let release = builder.create_vector(release(&self.from));

        let start = builder.start_table();
        if let Some(origin) = origin {
            builder.push_slot_always(entry(welcome_field::ORIGIN), origin);
        }
        builder.push_slot(entry(welcome_field::FROM), self.from.member, 0);
        builder.push_slot(entry(welcome_field::PROCESS), self.from.process, 0);
        builder.push_slot(entry(welcome_field::FORMAT), self.from.format, 0);
        builder.push_slot_always(entry(welcome_field::RELEASE), release);
        builder.push_slot(entry(welcome_field::PROTOCOL), self.protocol, 0);
        let root = builder.end_table(start);
        builder.finish(root, Some(WELCOME));

        let content = Bytes::copy_from_slice(builder.finished_data());
        output.push_frame(FrameKind::Welcome, &content);
    }

    /// Reads the content of a frame of kind [`FrameKind::Welcome`], sent in response to `hello`. The sender may be another member
    /// than the one that was dialed.
    ///
    /// # Errors
    /// [`Malformed`] if the content is invalid, or has a protocol version that the hello did not offer.
    pub fn read(content: &[u8], hello: &Hello) -> Result<Welcome, Malformed> {
        let table = Table::root(content, WELCOME)?;
        let protocol = table.u16(welcome_field::PROTOCOL)?;
        if !(hello.protocol_oldest..=hello.protocol_newest).contains(&protocol) {
            return Err(Malformed::Field("protocol"));
        }
        Ok(Welcome {
            protocol,
            from: Local {
                cluster: hello.from.cluster,
                member: table.u64(welcome_field::FROM)?,
                process: table.u64(welcome_field::PROCESS)?,
                format: table.u32(welcome_field::FORMAT)?,
                release: release_text(table.vector(welcome_field::RELEASE, 1)?),
            },
            origin: table.vector(welcome_field::ORIGIN, 1)?.to_vec(),
        })
    }
}
