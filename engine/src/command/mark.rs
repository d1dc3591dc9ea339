//! Time marks: the leader's clock, inserted into a command that it proposes.
//!
//! ```text
//!  0  u32  offset of the root table, increased by 32
//!  4       the format identifier
//!  8       "MARK" and four zero bytes
//! 16  i64  time
//! 24  i64  the time from which the clock stepped, or 0
//! 32  u64  a new cluster identity, or 0
//! 40       the rest of the command
//! ```
//!
//! Numbers are little-endian. All offsets in a flatbuffer are relative, and no reader visits the bytes before the first table, so
//! every release applies a marked command. A client cannot forge a mark: in any other command, byte 8 is padding or the low byte of
//! a vtable's length, which is even, and `M` is odd.

use bytes::{BufMut as _, Bytes};

const TAG: &[u8; 8] = b"MARK\0\0\0\0";

/// The first format in which a cluster version command can set the cluster's identity.
pub const IDENTITY_FORMAT: u64 = 7;

/// The time of a command, and of the unmarked commands that follow it in the same term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeMark {
    /// The leader's clock when it proposed the command, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// If the leader's clock has stepped since its previous mark, the time that it showed before the step; otherwise 0.
    pub stepped_from_ms: i64,
    /// The cluster's new identity, or 0. Only a cluster version command of [`IDENTITY_FORMAT`] or later sets it.
    pub identity: u64,
}

impl TimeMark {
    /// The number of bytes that a mark adds to a command.
    pub const BYTES: usize = 32;

    /// The mark of an encoded command, if it has one.
    #[inline]
    #[must_use]
    pub fn of(command: &[u8]) -> Option<Self> {
        let fields = command.get(8..)?.strip_prefix(TAG)?;
        let &[time, stepped_from, identity, ..] = fields.as_chunks::<8>().0 else {
            return None;
        };
        Some(TimeMark {
            time_ms: i64::from_le_bytes(time),
            stepped_from_ms: i64::from_le_bytes(stepped_from),
            identity: u64::from_le_bytes(identity),
        })
    }

    /// Returns a copy of `command` with this mark, or `None` if it is too short to be a command.
    #[must_use]
    pub fn insert_into(&self, command: &[u8]) -> Option<Bytes> {
        let (root, rest) = command.split_first_chunk::<4>()?;
        let (identifier, tables) = rest.split_first_chunk::<4>()?;
        let mut marked = Vec::with_capacity(command.len() + Self::BYTES);
        marked.put_u32_le(u32::from_le_bytes(*root).checked_add(Self::BYTES as u32)?);
        marked.put_slice(identifier);
        marked.put_slice(TAG);
        marked.put_i64_le(self.time_ms);
        marked.put_i64_le(self.stepped_from_ms);
        marked.put_u64_le(self.identity);
        marked.put_slice(tables);
        Some(marked.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Body, Command, Compact, Encoder, Header, Put};

    #[test]
    fn a_mark_leaves_the_command_as_it_was_and_cannot_be_forged() {
        let mark = TimeMark {
            time_ms: 1,
            stepped_from_ms: -2,
            identity: 3,
        };
        let forged = TAG.repeat(8);
        for length in 1..forged.len() {
            let put = Put {
                key: &forged[..length],
                value: &forged,
                ..Put::default()
            };
            let header = Header {
                user: &forged[..length / 2],
                ..Header::default()
            };
            for body in [Body::Put(put), Body::Compact(Compact::default())] {
                let command = Encoder::new().encode(&header, &body).unwrap();
                assert_eq!(TimeMark::of(&command), None);
                let marked = mark.insert_into(&command).unwrap();
                assert_eq!(TimeMark::of(&marked), Some(mark));
                assert_eq!(Command::parse(&marked), Command::parse(&command));
            }
        }
    }
}
