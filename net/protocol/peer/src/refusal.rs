//! The reasons for which a member rejects a link.

use crate::frame::FrameKind;
use crate::output::Output;
use crate::table::{Malformed, Slot, Table, entry};
use bytes::Bytes;
use flatbuffers::FlatBufferBuilder;

const IDENTIFIER: &str = "RVX1";

/// The maximum length of a peer's message text.
const TEXT_BYTES: usize = 400;

mod field {
    use super::Slot;
    pub(super) const REASON: Slot = 1;
    pub(super) const FIRST: Slot = 2;
    pub(super) const SECOND: Slot = 3;
    pub(super) const TEXT: Slot = 4;
}

/// Why a link was rejected. Both sides log the message, which names the values that differ and what to check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The dialer and the acceptor belong to different clusters.
    #[error(
        "cluster ID mismatch: the dialling member is of cluster {dialling:x}, the answering one of cluster {answering:x}; \
         check --initial-cluster-token, --initial-cluster and --data-dir of both. A member that was meant to join but was started without \
         --initial-cluster-state=existing has created its own cluster: remove its data directory and start it with that flag"
    )]
    WrongCluster {
        /// The dialer's cluster ID.
        dialling: u64,
        /// The acceptor's cluster ID.
        answering: u64,
    },
    /// A different member listens at this address.
    #[error(
        "member ID mismatch: member {meant:x} was dialled, but member {answering:x} listens there; check the peer URLs of both"
    )]
    WrongMember {
        /// The member that was dialed.
        meant: u64,
        /// The member that responded.
        answering: u64,
    },
    /// The dialer is unknown, possibly because its addition has not been applied yet.
    #[error("member {member:x} is not in the cluster, as far as the answering member knows")]
    UnknownMember {
        /// The dialer's ID.
        member: u64,
    },
    /// The dialer was removed from the cluster.
    #[error(
        "member {member:x} has been permanently removed from the cluster; its data directory must be removed before its \
         machine joins again"
    )]
    RemovedMember {
        /// The dialer's ID.
        member: u64,
    },
    /// Another live process is connected with the same ID.
    #[error(
        "another process is connected as member {member:x}: the same member runs twice, perhaps from a copied data directory"
    )]
    SameMember {
        /// The ID that both processes use.
        member: u64,
    },
    /// The two members have no protocol version in common.
    #[error(
        "no common version of the peer protocol: the newest of the dialling member is {dialling}, of the answering one \
         {answering}; upgrade member by member, one minor release at a time"
    )]
    Version {
        /// The dialer's newest version.
        dialling: u64,
        /// The acceptor's newest version.
        answering: u64,
    },
    /// The peer runs a release that this one does not work with. It is sent as text alone, because that release has no code for it.
    #[error(
        "release {0} cannot run next to 0.9.0 or later: upgrade the whole cluster through 0.8.0"
    )]
    OldRelease(String),
    /// The hello is malformed, or was written by a later version.
    #[error("invalid handshake: {0}")]
    Greeting(String),
    /// Any other reason, including one that only the sender's release knows.
    #[error("{0}")]
    Other(String),
}

impl Refusal {
    fn parts(&self) -> (u8, u64, u64) {
        match *self {
            Refusal::OldRelease(_) | Refusal::Other(_) => (0, 0, 0),
            Refusal::WrongCluster {
                dialling,
                answering,
            } => (1, dialling, answering),
            Refusal::WrongMember { meant, answering } => (2, meant, answering),
            Refusal::UnknownMember { member } => (3, member, 0),
            Refusal::RemovedMember { member } => (4, member, 0),
            Refusal::SameMember { member } => (5, member, 0),
            Refusal::Version {
                dialling,
                answering,
            } => (6, dialling, answering),
            Refusal::Greeting(_) => (7, 0, 0),
        }
    }

    /// The text that is sent with the reason code. `tests/released.rs` checks that it is the same as in released builds.
    fn text(&self) -> String {
        let text = match self {
            Refusal::Greeting(text) | Refusal::Other(text) => text.clone(),
            known => known.to_string(),
        };
        text.chars().take(TEXT_BYTES / 4).collect()
    }

    /// Appends the refusal frame.
    pub fn push(&self, output: &mut Output) {
        let mut builder = FlatBufferBuilder::new();
        let text = builder.create_vector(self.text().as_bytes());
        let (reason, first, second) = self.parts();
        let start = builder.start_table();
        builder.push_slot(entry(field::FIRST), first, 0);
        builder.push_slot(entry(field::SECOND), second, 0);
        builder.push_slot_always(entry(field::TEXT), text);
        builder.push_slot(entry(field::REASON), reason, 0);
        let root = builder.end_table(start);
        builder.finish(root, Some(IDENTIFIER));
        let content = Bytes::copy_from_slice(builder.finished_data());
        output.push_frame(FrameKind::Refusal, &content);
    }

    /// Reads the content of a frame of kind [`FrameKind::Refusal`]. An unknown reason becomes [`Refusal::Other`] with its text.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn read(content: &[u8]) -> Result<Refusal, Malformed> {
        let table = Table::root(content, IDENTIFIER)?;
        let (first, second) = (table.u64(field::FIRST)?, table.u64(field::SECOND)?);
        let text = table.vector(field::TEXT, 1)?;
        let text = text.get(..TEXT_BYTES).unwrap_or(text);
        let text = String::from_utf8_lossy(text).into_owned();
        Ok(match table.u8(field::REASON)? {
            1 => Refusal::WrongCluster {
                dialling: first,
                answering: second,
            },
            2 => Refusal::WrongMember {
                meant: first,
                answering: second,
            },
            3 => Refusal::UnknownMember { member: first },
            4 => Refusal::RemovedMember { member: first },
            5 => Refusal::SameMember { member: first },
            6 => Refusal::Version {
                dialling: first,
                answering: second,
            },
            7 => Refusal::Greeting(text),
            _ => Refusal::Other(text),
        })
    }
}
