//! Auth stamps, which let the leader check that a member has authorized a request against the current auth state. The member then
//! needs no ReadIndex round before the request. `docs/internals/replication.md` has the argument.
//!
//! A forwarded group of commands carries its stamp as an extra first element: `STAMP` and three zero bytes, then the index (u64,
//! little-endian). The leader removes it, so it never enters the log. It is not a command, so a leader of an older release drops
//! the whole group instead of appending it unchecked.

use bytes::Bytes;

/// A command has its format identifier in bytes 4 to 7, so no command starts with this.
const TAG: &[u8; 8] = b"STAMP\0\0\0";

/// An index that a member had applied and published before it authorized a request.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuthStamp(pub u64);

impl AuthStamp {
    /// Adds this stamp to a group of commands.
    pub(crate) fn add_to(self, group: &mut Vec<Bytes>) {
        group.insert(0, [*TAG, self.0.to_le_bytes()].concat().into());
    }

    /// Removes the stamp from a group of commands, if it has one.
    pub(crate) fn take_from(group: &mut Vec<Bytes>) -> Option<Self> {
        let index = group.first()?.strip_prefix(TAG)?.try_into().ok()?;
        group.remove(0);
        Some(AuthStamp(u64::from_le_bytes(index)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::command::{Body, Command, Encoder, Header, LeaseGrant};

    #[test]
    fn a_stamp_is_never_taken_for_a_command_nor_a_command_for_a_stamp() {
        let grant = Body::LeaseGrant(LeaseGrant { id: 1, ttl: 5 });
        let commands = vec![Encoder::new().encode(&Header::default(), &grant).unwrap()];
        let mut group = commands.clone();
        assert_eq!(AuthStamp::take_from(&mut group), None);

        AuthStamp(7).add_to(&mut group);
        assert_eq!(group[0], b"STAMP\0\0\0\x07\0\0\0\0\0\0\0"[..]);
        assert!(Command::parse(&group[0]).is_err());
        assert_eq!(AuthStamp::take_from(&mut group), Some(AuthStamp(7)));
        assert_eq!(group, commands);
    }
}
