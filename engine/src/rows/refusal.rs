//! The reasons for refusing a request.

/// Why a request is refused. A refusal is a normal response rather than a server failure: it is the same on every member and
/// changes nothing. The network layer defines the messages that clients see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A key is empty.
    #[error("key is not provided")]
    KeyNotProvided,
    /// A put has `ignore_value` or `ignore_lease` but its key does not exist, or a transaction has an empty operation.
    #[error("key not found")]
    KeyNotFound,
    /// A put has both `ignore_value` and a value.
    #[error("value is provided")]
    ValueProvided,
    /// A put has both `ignore_lease` and a lease.
    #[error("lease is provided")]
    LeaseProvided,
    /// A transaction with more operations than the server allows, or nested too deep.
    #[error("too many operations in txn request")]
    TooManyOperations,
    /// One transaction puts a key twice, or puts a key in a range that it deletes.
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    /// An unknown sort order or sort target.
    #[error("invalid sort option")]
    InvalidSortOption,
    /// The lease does not exist.
    #[error("requested lease not found")]
    LeaseNotFound,
    /// The lease already exists.
    #[error("lease already exists")]
    LeaseExists,
    /// The TTL exceeds `lease::MAX_TTL`.
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    /// The revision is less than the compacted revision. For a compaction, an equal revision is refused too.
    #[error("required revision has been compacted (compacted at {compacted})")]
    Compacted {
        /// The oldest revision that can still be read; -1 if nothing was ever compacted.
        compacted: i64,
    },
    /// The revision does not exist yet.
    #[error("required revision is a future revision (current is {current})")]
    FutureRevision {
        /// The newest revision that exists.
        current: i64,
    },
    /// A leader proposed this revocation of an expired lease, but the entry was appended in another term. No client waits for it.
    #[error("lease expiry was proposed in another term")]
    StaleTerm,
    /// Another command has changed the cluster's settings since the proposer read them.
    #[error("the settings were changed concurrently")]
    SettingsChanged,
    /// The member does not exist or was removed.
    #[error("member not found")]
    MemberNotFound,
    /// The member already exists.
    #[error("member ID already exist")]
    MemberExists,
    /// A peer URL belongs to another member.
    #[error("Peer URLs already exists")]
    PeerUrlExists,
    /// Only a learner can be promoted.
    #[error("can only promote a learner member")]
    MemberNotLearner,
    /// The cluster already has `--max-learners` learners.
    #[error("too many learner members in cluster")]
    TooManyLearners,
    /// The change would leave no voting member.
    #[error("the last voter cannot be removed")]
    LastVoter,
    /// A `CORRUPT` alarm blocks writes.
    #[error("corrupt cluster")]
    Corrupt,
    /// A `NOSPACE` alarm is active.
    #[error("database space exceeded")]
    NoSpace,
    /// The write would take a prefix above a limit of its quota.
    #[error("prefix quota exceeded")]
    OverQuota {
        /// The position of the quota in the [table](crate::quota::QuotaTable), which holds until the next command.
        number: usize,
        /// Which limit.
        unit: QuotaUnit,
    },
    /// A new quota overlaps with another one, or there are too many. No client waits for this.
    #[error("invalid prefix quota")]
    InvalidQuota,
    /// The caller lacks permission, or a change to users or roles is invalid.
    #[error(transparent)]
    Auth(#[from] AuthRefusal),
}

/// The two limits of a prefix's quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaUnit {
    /// The limit on its bytes.
    Bytes,
    /// The limit on its number of keys.
    Keys,
}

/// Why authentication, authorization or a change to users and roles is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthRefusal {
    /// The caller is not authenticated, or a new user has an empty name.
    #[error("user name is empty")]
    UserEmpty,
    /// The user does not exist or lacks the permission.
    #[error("permission denied")]
    Denied,
    /// Users or roles have changed since the credentials were issued.
    #[error("revision of auth store is old")]
    OldRevision,
    /// The member does not know the token, or the token was not signed by the cluster. This is detected when a client presents the
    /// token, never when a command is applied.
    #[error("invalid auth token")]
    InvalidToken,
    /// Authentication is not enabled.
    #[error("authentication is not enabled")]
    NotEnabled,
    /// The user does not exist or has no password.
    #[error("authentication failed, invalid user ID or password")]
    Failed,
    /// There is no user `root`.
    #[error("root user does not exist")]
    NoRootUser,
    /// The user `root` lacks the role `root`.
    #[error("root user does not have root role")]
    NoRootRole,
    /// The user already exists.
    #[error("user name already exists")]
    UserExists,
    /// No such user.
    #[error("user name not found")]
    UserNotFound,
    /// A new role has an empty name.
    #[error("role name is empty")]
    RoleEmpty,
    /// The role already exists.
    #[error("role name already exists")]
    RoleExists,
    /// No such role.
    #[error("role name not found")]
    RoleNotFound,
    /// The user does not have the role.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// A permission has an empty key or an empty range, or the change would take root access away from `root`.
    #[error("invalid auth management")]
    InvalidManagement,
    /// A user's roles or a role's permissions would exceed the record size limit.
    #[error("the record of a user or role would be too large")]
    TooLarge,
}
