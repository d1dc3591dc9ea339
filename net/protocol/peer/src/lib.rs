//! The wire protocol between members. This crate uses no sockets, clocks or threads.
//!
//! A member (the dialer) opens one connection per [`Lane`] to every other member (the acceptor) and sends its messages on it. The
//! acceptor sends only handshake and ping responses on that connection. A connection starts with [`MAGIC`] and a [`Hello`]. The
//! response is [`MAGIC`] and either a [`Welcome`] or a [`Refusal`] with the reason. After that, [frames](FrameReader) carry Raft
//! messages, node messages (messages outside Raft) and pings. Pings are echoed, so that each side knows that the other is alive.
//!
//! If only one of two members can dial the other, it also opens the other's connections, with a hello in the
//! [reverse direction](Direction). After that handshake, the two ends swap roles.
//!
//! Every frame has a version, must-understand bits, a length and a checksum. Handshakes and Raft messages are FlatBuffers tables
//! (`peer.fbs`). Entry payloads are sent exactly as the Raft log stores them.
//!
//! All input is validated: invalid bytes produce an error, and never cause an allocation larger than the frame size limit.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

#![forbid(unsafe_code)]

mod frame;
mod hello;
mod lane;
mod message;
mod output;
mod refusal;
mod table;

pub use frame::{Frame, FrameError, FrameKind, FrameReader, HANDSHAKE_BYTES, HEADER_BYTES};
pub use hello::{DialerStatus, Direction, Hello, Local, PROTOCOL_NEWEST, Welcome, check_hello};
pub use lane::Lane;
pub use message::{Decoder, Encoder, refused_proposal};
pub use output::Output;
pub use refusal::Refusal;
pub use table::Malformed;

/// The first bytes that each side of a link sends. No HTTP request starts with them.
pub const MAGIC: &[u8; 8] = b"\0REEVE\r\n";
