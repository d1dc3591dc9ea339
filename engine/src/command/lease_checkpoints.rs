//! Lease checkpoints: the remaining TTLs that a leader records, so that its successors do not start every lease again.
//!
//! They are stored as a field of a cluster version command, in a vector of pairs of little-endian `i64`: the lease ID and the seconds.

use super::{Body, ClusterVersion, Command};

/// The first format with lease checkpoints.
pub const LEASE_CHECKPOINT_FORMAT: u64 = 8;

/// The checkpoints in one command. A command with more could need more page copies than the store reserves.
pub const MAX_LEASE_CHECKPOINTS: usize = 256;

pub(super) const CHECKPOINT_BYTES: usize = 16;

/// Records the remaining TTLs of leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseCheckpoints<'a> {
    /// At least one checkpoint, and at most [`MAX_LEASE_CHECKPOINTS`].
    pub checkpoints: Vec<LeaseCheckpoint>,
    /// The cluster version, which the command sets again after it has stored the checkpoints.
    pub cluster_version: ClusterVersion<'a>,
}

/// The remaining TTL of one lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseCheckpoint {
    /// The lease ID.
    pub id: i64,
    /// The seconds that the lease has left at most, or 0 to reset its checkpoint.
    pub seconds: i64,
}

impl LeaseCheckpoint {
    /// The checkpoint that gives a lease its full TTL again.
    #[must_use]
    pub fn reset(id: i64) -> Self {
        LeaseCheckpoint { id, seconds: 0 }
    }

    /// The checkpoints in an encoded command. Most commands have none.
    pub fn all_in(buffer: &[u8]) -> impl Iterator<Item = Self> {
        match Command::parse(buffer).map(|command| command.body) {
            Ok(Body::LeaseCheckpoints(body)) => body.checkpoints.into_iter(),
            _ => Vec::new().into_iter(),
        }
    }

    pub(super) fn decode_all(bytes: &[u8]) -> Vec<Self> {
        let (numbers, _) = bytes.as_chunks::<8>();
        let (pairs, _) = numbers.as_chunks::<2>();
        let checkpoints = pairs.iter().map(|[id, seconds]| LeaseCheckpoint {
            id: i64::from_le_bytes(*id),
            seconds: i64::from_le_bytes(*seconds).max(0),
        });
        checkpoints.collect()
    }

    pub(super) fn encode_all(checkpoints: &[Self]) -> Vec<u8> {
        let numbers = checkpoints.iter().flat_map(|one| [one.id, one.seconds]);
        numbers.flat_map(i64::to_le_bytes).collect()
    }
}
