//! Key ranges, with etcd's conventions for `range_end`.

/// The keys that a request covers, in bytewise order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interval<'a> {
    /// One key.
    Key(&'a [u8]),
    /// From the first key (inclusive) to the second (exclusive). Empty unless the second is greater.
    Range(&'a [u8], &'a [u8]),
    /// This key and all greater ones.
    From(&'a [u8]),
}

impl<'a> Interval<'a> {
    /// Interprets `key` and `range_end` as etcd's API does: an empty `range_end` means the single key, and `"\0"` means all keys
    /// from `key` on.
    #[must_use]
    pub fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::Key(key),
            [0] => Self::From(key),
            end => Self::Range(key, end),
        }
    }

    /// The smallest key that the interval may hold.
    #[must_use]
    pub fn start(&self) -> &'a [u8] {
        match *self {
            Self::Key(key) | Self::Range(key, _) | Self::From(key) => key,
        }
    }

    /// Whether the interval contains the key.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match *self {
            Self::Key(only) => key == only,
            Self::Range(from, to) => from <= key && key < to,
            Self::From(from) => from <= key,
        }
    }

    /// Whether the key is past the end of the interval, and so is every greater key.
    #[must_use]
    pub(crate) fn is_beyond(&self, key: &[u8]) -> bool {
        match *self {
            Self::Key(only) => key > only,
            Self::Range(_, to) => key >= to,
            Self::From(_) => false,
        }
    }

    /// Whether the interval cannot contain any key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(*self, Self::Range(from, to) if from >= to)
    }
}
