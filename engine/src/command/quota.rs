//! The command that sets or removes the quota of a prefix. See [`crate::quota`].

/// A number of bytes and a number of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// The bytes of keys and uncompressed values, plus [`KEY_OVERHEAD_BYTES`](crate::quota::KEY_OVERHEAD_BYTES) for each key.
    pub bytes: u64,
    /// The number of keys.
    pub keys: u64,
}

/// Sets the limits of a prefix, and counts more of its keys if some are not counted yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaChange<'a> {
    /// The prefix. It must not overlap with that of another quota.
    pub prefix: &'a [u8],
    /// The limits, where 0 means none. Without any limit, the quota is removed.
    pub limit: Amount,
    /// The maximum number of keys to count. Later commands wait for that.
    pub count_keys: u64,
}
