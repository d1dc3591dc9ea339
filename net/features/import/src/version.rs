//! Versions of etcd's storage format.

use std::fmt;

/// A minor release of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(u32, u32);

impl Version {
    /// The oldest version for which Reeve can export files.
    pub const OLDEST: Version = Version(3, 4);
    /// The first version that records its storage version, and keeps its members in the database rather than the v2 store.
    pub const WITH_STORAGE_VERSION: Version = Version(3, 6);
    /// The first version in which each alarm takes effect independently of other alarms and of permission checks.
    pub(crate) const WITH_INDEPENDENT_ALARMS: Version = Version(3, 6);
    /// The first version in which every patch release rejects a permission for an empty range.
    pub(crate) const WITH_PERMISSION_RANGE_CHECK: Version = Version(3, 6);
    /// The first version in which every patch release checks the permissions and the size of all parts of a transaction, and
    /// preserves a learner's role when its URLs change.
    pub(crate) const WITH_FULL_CHECKS: Version = Version(3, 7);
    /// The version that Reeve reports, and the newest for which it exports files.
    pub const NEWEST: Version = Version(3, 7);

    /// The newest version whose files can be read. Its schema is that of [`Version::NEWEST`].
    pub const NEWEST_READABLE: Version = Version(3, 8);

    /// The second number of the version.
    #[must_use]
    pub fn minor(self) -> u32 {
        self.1
    }

    /// Parses `3.6` or `3.6.1`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim().split('.');
        Some(Version(
            parts.next()?.parse().ok()?,
            parts.next()?.parse().ok()?,
        ))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}.{}.0", self.0, self.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_is_that_of_the_server() {
        assert_eq!(Version::NEWEST.to_string(), reeve_node::CLUSTER_VERSION);
        assert!(Version::parse("3.10.0") > Version::parse("3.7"));
        assert_eq!(Version::parse("3"), None);
    }
}
