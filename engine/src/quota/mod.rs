//! Quotas on key prefixes: their limits, and the keys and bytes that each prefix holds.
//!
//! The usage is replicated state, which every put and delete updates. A write is checked against it when it is applied, so all members
//! refuse the same writes and none exceeds a limit, however many are in flight.
//!
//! A prefix may already hold any number of keys when it gets a quota. Each [`QuotaChange`](crate::command::QuotaChange) counts a few
//! more of them, in key order, and other commands run in between. Until the count is complete, the usage covers only the keys before
//! its position. That is never more than the true usage, so no write is refused needlessly.
//!
//! The rows are in the `meta` tree, and numbers are 8 bytes little-endian:
//!
//! ```text
//! row key                inline part                                        blob
//! "quota/" prefix        limit on bytes, limit on keys                      the first key that is not counted, if any
//! "usage/" n (1 byte)    bytes and keys of quotas 32 n to 32 n + 31
//! ```
//!
//! Quotas are numbered in the order of their prefixes. They share the rows of their usage, so that a batch of writes to many prefixes
//! updates few rows. Snapshots between members carry these rows. Backups do not: a restored cluster counts again.

mod check;
mod count;
mod table;

pub use table::{PrefixQuota, QuotaTable};

pub(crate) use check::{BranchCheck, check_put};
pub(crate) use count::QuotaWork;

pub use crate::command::Amount;
pub use crate::rows::QuotaUnit;

/// The maximum number of quotas.
pub const MAX_QUOTAS: usize = 1000;

/// The bytes that each key counts as, besides its name and its uncompressed value. Stored usage depends on this number.
pub const KEY_OVERHEAD_BYTES: u64 = 128;

/// A change of a prefix's usage.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Growth {
    bytes: i64,
    keys: i64,
}

impl Growth {
    /// The growth from one state of a key to the next. Each is the length of its value, or `None` if the key does not exist.
    fn of(key: &[u8], before: Option<u64>, after: Option<u64>) -> Self {
        let overhead = KEY_OVERHEAD_BYTES + key.len() as u64;
        let bytes =
            |length: Option<u64>| length.map_or(0, |length| overhead + length).cast_signed();
        Self {
            bytes: bytes(after) - bytes(before),
            keys: i64::from(after.is_some()) - i64::from(before.is_some()),
        }
    }

    fn added_to(self, amount: Amount) -> Amount {
        Amount {
            bytes: amount.bytes.saturating_add_signed(self.bytes),
            keys: amount.keys.saturating_add_signed(self.keys),
        }
    }
}

impl std::ops::AddAssign for Growth {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.keys += other.keys;
    }
}
