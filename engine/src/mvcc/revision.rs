//! Revisions, which identify and order changes.

/// Identifies one change by its main revision, which counts the requests that changed something, and its position within that
/// request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// The main revision. The first write to an empty store gets revision 2.
    pub main: i64,
    /// The sub revision, which numbers the puts and deletes of one request from 0.
    pub sub: i64,
}

/// Length of a revision as a key of the `revisions` tree.
const REVISION_KEY_BYTES: usize = 16;

impl Revision {
    /// Creates a revision from its two parts.
    #[must_use]
    pub fn new(main: i64, sub: i64) -> Self {
        Self { main, sub }
    }

    /// The key of its row in the `revisions` tree: main, then sub, each 8 bytes big-endian. Neither is ever negative, so keys sort
    /// in revision order.
    #[must_use]
    #[inline]
    pub fn key(self) -> [u8; REVISION_KEY_BYTES] {
        let both =
            (u128::from(self.main.cast_unsigned()) << 64) | u128::from(self.sub.cast_unsigned());
        both.to_be_bytes()
    }

    /// Decodes a key of the `revisions` tree. Returns `None` if it is not a revision.
    #[must_use]
    pub(crate) fn from_key(key: &[u8]) -> Option<Self> {
        let both = u128::from_be_bytes(key.try_into().ok()?);
        let main = i64::try_from(both >> 64).ok()?;
        let sub = i64::try_from(both & u128::from(u64::MAX)).ok()?;
        Some(Self { main, sub })
    }
}
