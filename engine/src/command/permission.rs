//! The types used in auth commands.

/// The access type of a permission.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Access {
    /// Reading.
    #[default]
    Read,
    /// Writing and deleting.
    Write,
    /// Reading, writing and deleting.
    ReadWrite,
}

impl Access {
    /// The enum value in etcd's API.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Access::Read => 0,
            Access::Write => 1,
            Access::ReadWrite => 2,
        }
    }

    /// Converts the enum value of etcd's API.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        [Access::Read, Access::Write, Access::ReadWrite]
            .into_iter()
            .find(|access| access.number() == number)
    }

    /// Whether it allows reading.
    #[must_use]
    pub fn reads(self) -> bool {
        self != Access::Write
    }

    /// Whether it allows writing.
    #[must_use]
    pub fn writes(self) -> bool {
        self != Access::Read
    }
}

/// A permission on a key range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Permission<T> {
    /// The access type.
    pub access: Access,
    /// The key, or the start of the range.
    pub key: T,
    /// The exclusive end of the range. Empty for a single key, and `"\0"` for all keys from `key` on.
    pub range_end: T,
}

/// A value that must never appear in logs or errors, such as a password hash or a token.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Secret<T>(pub T);

impl<T> std::fmt::Debug for Secret<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("(secret)")
    }
}
