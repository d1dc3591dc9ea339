//! The wire protocol between members, without sockets, clocks or threads.
//!
//! A member dials every other member once per [`Lane`] and sends on those connections; the acceptor only responds on them. A
//! connection starts with [`MAGIC`] and a [`Hello`]. The response is [`MAGIC`] and either a [`Welcome`] or a [`Refusal`] with the
//! reason. After that, [frames](FrameReader) carry messages, parcels and pings. Pings are echoed, so that each side knows that the
//! other is alive.
//!
//! Every frame has a version, must-understand bits, a length and a checksum. Every table is a flatbuffer (`peer.fbs`). Entry
//! payloads are sent as the same bytes that the log stores.
//!
//! All input is validated: arbitrary bytes produce an error, and never allocate more than the frame size limit.

#![forbid(unsafe_code)]

mod deprecated;
mod frame;
mod hello;
mod lane;
mod message;
mod output;
mod refusal;
mod table;

#[allow(deprecated, reason = "kept for programs that use the old names")]
pub use deprecated::{Standing, judge};
pub use frame::{Frame, FrameError, FrameKind, FrameReader, HANDSHAKE_BYTES, HEADER_BYTES};
pub use hello::{
    DialerStatus, Hello, Local, PROTOCOL_NEWEST, PROTOCOL_OLDEST, Welcome, check_hello,
};
pub use lane::Lane;
pub use message::{Encoder, decode_message, refused_proposal};
pub use output::Output;
pub use refusal::Refusal;
pub use table::Malformed;

/// The first bytes that each side of a link sends. No HTTP request starts with them.
pub const MAGIC: &[u8; 8] = b"\0REEVE\r\n";
