//! Commands: the encoded form in which a write request is passed to the sequencer (the task that orders all writes), written to the
//! WAL and replicated.
//!
//! The thread that receives a request validates it ([`check`]) and encodes it once as a flatbuffer ([`Encoder`]). All later stages
//! handle those same bytes. Apply verifies them and reads them in place ([`Command::parse`]), so parsing a put neither allocates
//! nor copies.
//!
//! The schema is `command.fbs` in this directory. Because commands are read back from disks and peers, the reader is handwritten,
//! and only the writer uses the `flatbuffers` crate. No field is read before it is bounds-checked. An
//! unknown flag or union member causes an error that names it. The number of tables is limited by the length of the buffer, so that
//! a small malicious command cannot expand into a large structure.

mod alarm;
mod auth;
pub mod check;
mod encode;
mod interval;
mod lease_checkpoints;
mod lengths;
mod mark;
mod name;
mod parse;
mod peek;
mod permission;
mod quota;
mod schema;
pub mod size;
mod table;

#[cfg(test)]
mod check_test;
#[cfg(test)]
mod command_test;

pub use crate::rows::Refusal;
pub use alarm::{Alarm, AlarmCause};
pub use auth::AuthCommand;
pub use encode::Encoder;
pub use interval::Interval;
pub use lease_checkpoints::{
    LEASE_CHECKPOINT_FORMAT, LeaseCheckpoint, LeaseCheckpoints, MAX_LEASE_CHECKPOINTS,
};
pub use mark::{IDENTITY_FORMAT, TimeMark};
pub use parse::CommandError;
pub use peek::{changes_only_keys, has_packed_values};
pub use permission::{Access, Permission, Secret};
pub use quota::{Amount, QuotaChange};
pub use table::Malformation;

pub(crate) use lengths::visit_lengths;
pub(crate) use peek::first_key;

/// The maximum nesting depth of transactions.
///
/// The default operation limit (128) allows at most 128 levels, because each level uses up at least one operation.
pub const MAX_TXN_DEPTH: usize = 256;

/// The highest command format that this release can read. A new command, field or flag that an older release would reject gets a
/// higher number. Such a command is proposed only once the committed cluster version has reached its format, which guarantees that
/// every member can read it.
///
/// Format 1 is the base. 2 adds alarms, 3 authorization, 4 downgrades, 5 packed values, 6 the dense page layout, 7 the
/// cluster identity, 8 lease checkpoints and 9 the cluster's settings.
pub const COMMAND_FORMAT: u64 = 9;

/// The first format with the cluster's settings. A cluster enters it only when a setting is changed, so that it can go back to
/// release 0.8.0 until then.
pub const SETTINGS_FORMAT: u64 = 9;

/// The first format with alarms.
pub const ALARM_FORMAT: u64 = 2;

/// The first format with users, roles and permissions.
pub const AUTH_FORMAT: u64 = 3;

/// The first format with downgrades.
pub const DOWNGRADE_FORMAT: u64 = 4;

/// The first format with packed values.
pub const PACKED_VALUE_FORMAT: u64 = 5;

/// How an [`Encoder`] writes large values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ValueEncoding {
    /// As the client sent them. Every release reads this.
    #[default]
    Plain,
    /// Packed but never compressed. Requires cluster support for [`PACKED_VALUE_FORMAT`].
    Packed,
    /// Packed, and compressed if that saves enough. Requires cluster support for [`PACKED_VALUE_FORMAT`].
    Compressed,
}

/// The unique ID of a request: the proposing member and a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RequestId {
    /// The ID of the proposing member, mixed with a nonce that it generates at each start.
    pub member: u64,
    /// The sequence number of the request since that start.
    pub sequence: u64,
}

/// What every command carries besides its body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header<'a> {
    /// The request ID, which identifies the client that waits for the response.
    pub request: RequestId,
    /// The name of the authenticated user; empty when there is none.
    pub user: &'a [u8],
    /// The auth revision at which the user's token was validated, or 0 if there is no user.
    pub auth_revision: u64,
}

/// A decoded command. All byte strings borrow from the buffer that it was parsed from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command<'a> {
    /// The request ID and the user.
    pub header: Header<'a>,
    /// The operation.
    pub body: Body<'a>,
}

/// The operation of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body<'a> {
    /// Writes one key.
    Put(Put<'a>),
    /// Deletes a key or an interval.
    DeleteRange(DeleteRange<'a>),
    /// Compares, then runs one of two branches.
    Txn(Txn<'a>),
    /// Compacts the history before a revision.
    Compact(Compact),
    /// Creates a lease.
    LeaseGrant(LeaseGrant),
    /// Revokes a lease and deletes the keys attached to it.
    LeaseRevoke(LeaseRevoke),
    /// Records the remaining TTLs of leases. Requires cluster support for [`LEASE_CHECKPOINT_FORMAT`].
    LeaseCheckpoints(LeaseCheckpoints<'a>),
    /// Publishes a member's name and client URLs.
    MemberAttributes(MemberAttributes<'a>),
    /// Sets the cluster version.
    ClusterVersion(ClusterVersion<'a>),
    /// Raises or clears an alarm. Requires cluster support for [`ALARM_FORMAT`].
    Alarm(AlarmChange),
    /// Sets or removes the quota of a prefix. Requires cluster support for [`SETTINGS_FORMAT`].
    Quota(QuotaChange<'a>),
    /// Changes users, roles or permissions. Requires cluster support for [`AUTH_FORMAT`].
    Auth(AuthCommand<'a>),
    /// Starts or ends a downgrade. Requires cluster support for [`DOWNGRADE_FORMAT`].
    Downgrade(Downgrade<'a>),
    /// Replaces the cluster's settings. Requires cluster support for [`SETTINGS_FORMAT`].
    Settings(ReplaceSettings<'a>),
}

/// Writes one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Put<'a> {
    /// The key; never empty in a checked request.
    pub key: &'a [u8],
    /// The new value. In a parsed command for which [`has_packed_values`] holds, it is in packed form (see [`crate::value`]).
    pub value: &'a [u8],
    /// The lease to attach the key to, or 0 for none.
    pub lease: i64,
    /// Whether the response includes the previous key-value.
    pub prev_kv: bool,
    /// Keep the current value. The key must exist.
    pub ignore_value: bool,
    /// Keep the current lease. The key must exist.
    pub ignore_lease: bool,
}

/// Deletes a key or an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeleteRange<'a> {
    /// The key, or the start of the interval.
    pub key: &'a [u8],
    /// The exclusive end of the range. Empty for a single key, and `"\0"` for all keys from `key` on.
    pub range_end: &'a [u8],
    /// Whether the response includes the deleted key-values.
    pub prev_kv: bool,
}

/// Reads a key or an interval. It is encoded only inside transactions, but also describes reads that bypass the Raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeRequest<'a> {
    /// The key, or the start of the interval.
    pub key: &'a [u8],
    /// The exclusive end of the range. Empty for a single key, and `"\0"` for all keys from `key` on.
    pub range_end: &'a [u8],
    /// The maximum number of key-values to return. 0 or less means no limit.
    pub limit: i64,
    /// The revision to read at; 0 or less for the current one.
    pub revision: i64,
    /// The sort order of the response.
    pub sort_order: SortOrder,
    /// The field to sort by.
    pub sort_target: SortTarget,
    /// Serve the read from local state, without consulting a quorum. The engine ignores this field.
    pub serializable: bool,
    /// Leave the values out.
    pub keys_only: bool,
    /// Return only the number of keys.
    pub count_only: bool,
    /// Omit keys last modified before this revision. 0 disables the filter.
    pub min_mod_revision: i64,
    /// Omit keys last modified after this revision. 0 disables the filter.
    pub max_mod_revision: i64,
    /// Omit keys created before this revision. 0 disables the filter.
    pub min_create_revision: i64,
    /// Omit keys created after this revision. 0 disables the filter.
    pub max_create_revision: i64,
}

/// The sort order of a range response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// No order was requested. See [`RangeRequest::is_default_order`].
    #[default]
    None,
    /// Smallest first.
    Ascend,
    /// Largest first.
    Descend,
    /// A value that etcd's API does not define. Validation rejects it.
    Unknown,
}

/// The field that a range response is sorted by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key, bytewise.
    #[default]
    Key,
    /// The key's version.
    Version,
    /// The key's create revision.
    Create,
    /// The key's mod revision.
    Mod,
    /// The value, bytewise.
    Value,
    /// A value that etcd's API does not define. Validation rejects it.
    Unknown,
}

/// Evaluates compares, then runs one of two branches. All its changes share one main revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn<'a> {
    /// `success` runs if all of these hold, else `failure`.
    pub compares: Vec<Compare<'a>>,
    /// Runs if every compare holds.
    pub success: Vec<Operation<'a>>,
    /// Runs if a compare does not hold.
    pub failure: Vec<Operation<'a>>,
}

/// One operation of a transaction's branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Reads a key or an interval.
    Range(RangeRequest<'a>),
    /// Writes one key.
    Put(Put<'a>),
    /// Deletes a key or an interval.
    DeleteRange(DeleteRange<'a>),
    /// A nested transaction.
    Txn(Txn<'a>),
    /// An operation without a request. Validation rejects it.
    Unset,
}

/// One condition of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compare<'a> {
    /// The key, or the start of the interval.
    pub key: &'a [u8],
    /// As in [`RangeRequest::range_end`]; the condition must hold for every key of the interval.
    pub range_end: &'a [u8],
    /// The field to compare, and the operand.
    pub target: CompareTarget<'a>,
    /// The comparison operator.
    pub relation: Relation,
}

/// The field that a compare tests, with its operand. The operand is 0 or empty if the client omitted it or set it for a different
/// target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareTarget<'a> {
    /// The key's version.
    Version(i64),
    /// The key's create revision.
    Create(i64),
    /// The key's mod revision.
    Mod(i64),
    /// The key's value. The compare is false for an absent key, whatever the relation.
    Value(&'a [u8]),
    /// The lease id.
    Lease(i64),
    /// A target that etcd's API does not define. It compares as equal.
    Unknown,
}

/// The operator of a compare. The stored field is on its left and the operand on its right.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Relation {
    /// The stored field equals the operand.
    #[default]
    Equal,
    /// The stored field is greater than the operand.
    Greater,
    /// The stored field is less than the operand.
    Less,
    /// The stored field differs from the operand.
    NotEqual,
    /// An operator that etcd's API does not define. It always holds.
    Unknown,
}

/// Compacts the history before a revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compact {
    /// The oldest revision that stays readable.
    pub revision: i64,
    /// Whether the client waits until the space has been reclaimed.
    pub physical: bool,
}

/// Creates a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseGrant {
    /// The lease ID. Never 0: the proposer generates one if the client did not.
    pub id: i64,
    /// The TTL in seconds. The proposing member has already raised it to that member's minimum TTL (see `lease::clamp_ttl`), so
    /// that members with different settings store the same value.
    pub ttl: i64,
}

/// Revokes a lease and deletes the keys attached to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseRevoke {
    /// The lease's id.
    pub id: i64,
    /// The leader's term if the leader proposes this because the lease expired, otherwise 0. The command does nothing if its entry
    /// has a different term, because a later leader has then extended the lease.
    pub expired_in_term: u64,
}

/// The attributes that a member publishes after each start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberAttributes<'a> {
    /// The member's ID.
    pub member: u64,
    /// Its name.
    pub name: &'a [u8],
    /// Its client URLs, separated by newlines.
    pub client_urls: &'a [u8],
    /// The highest command format that it agrees to use: at most its release's [`COMMAND_FORMAT`].
    pub format: u64,
}

/// The version that all members of the cluster support.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterVersion<'a> {
    /// The cluster version as etcd reports it, such as `3.7.0`.
    pub version: &'a [u8],
    /// The highest command format that may be proposed from now on.
    pub format: u64,
    /// Unless this is 0, the revision [jumps](crate::jump) to this floor.
    pub jump_floor: u64,
}

/// Sets or clears the target version of a downgrade.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Downgrade<'a> {
    /// The target cluster version, such as `3.6.0`. Empty if the downgrade has ended.
    pub target: &'a [u8],
}

/// Replaces the cluster's [settings](crate::settings), unless another command has changed them first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplaceSettings<'a> {
    /// The [hash](crate::settings::StoredSettings::hash) of the settings that the proposer has read.
    pub expected_hash: u64,
    /// The new settings; empty if none is set.
    pub encoded: &'a [u8],
}

/// Raises or clears an alarm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AlarmChange {
    /// The alarm's type and member.
    pub alarm: Alarm,
    /// Whether a client or a corruption check requests the change.
    pub cause: AlarmCause,
    /// Whether to clear the alarm instead of raising it.
    pub ends: bool,
}

impl<'a> RangeRequest<'a> {
    /// The keys that the request covers.
    #[must_use]
    pub fn interval(&self) -> Interval<'a> {
        Interval::new(self.key, self.range_end)
    }

    /// Whether the request uses the default order, which is ascending by key.
    ///
    /// As in etcd, the sort order `None` counts as the default even with another sort target. The limit is then applied before
    /// sorting.
    #[must_use]
    pub fn is_default_order(&self) -> bool {
        self.sort_order == SortOrder::None
            || (self.sort_target == SortTarget::Key && self.sort_order == SortOrder::Ascend)
    }

    /// Whether any revision filter is set.
    #[must_use]
    pub fn has_revision_filters(&self) -> bool {
        self.min_mod_revision != 0
            || self.max_mod_revision != 0
            || self.min_create_revision != 0
            || self.max_create_revision != 0
    }

    /// Whether a key with these revisions passes the filters.
    #[must_use]
    pub(crate) fn passes_filters(&self, create_revision: i64, mod_revision: i64) -> bool {
        (self.max_mod_revision == 0 || mod_revision <= self.max_mod_revision)
            && (self.min_mod_revision == 0 || mod_revision >= self.min_mod_revision)
            && (self.max_create_revision == 0 || create_revision <= self.max_create_revision)
            && (self.min_create_revision == 0 || create_revision >= self.min_create_revision)
    }
}

impl<'a> DeleteRange<'a> {
    /// The keys that the request covers.
    #[must_use]
    pub fn interval(&self) -> Interval<'a> {
        Interval::new(self.key, self.range_end)
    }
}

impl<'a> Compare<'a> {
    /// The keys that the condition covers.
    #[must_use]
    pub fn interval(&self) -> Interval<'a> {
        Interval::new(self.key, self.range_end)
    }
}

impl<'a> Body<'a> {
    /// The first put, in any branch and at any depth, for which `matches` holds.
    fn find_put(&self, matches: &impl Fn(&Put<'a>) -> bool) -> Option<&Put<'a>> {
        match self {
            Body::Put(put) => matches(put).then_some(put),
            Body::Txn(txn) => txn.find_put(matches),
            _ => None,
        }
    }
}

impl<'a> Txn<'a> {
    fn find_put(&self, matches: &impl Fn(&Put<'a>) -> bool) -> Option<&Put<'a>> {
        let mut all = self.success.iter().chain(&self.failure);
        all.find_map(|operation| match operation {
            Operation::Put(put) => matches(put).then_some(put),
            Operation::Txn(txn) => txn.find_put(matches),
            _ => None,
        })
    }

    /// Whether both branches contain only ranges. Such a transaction bypasses the Raft log. As in etcd, a transaction that contains
    /// a nested transaction counts as a write, even if the nested one only reads.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        let mut all = self.success.iter().chain(&self.failure);
        all.all(|operation| matches!(operation, Operation::Range(_)))
    }

    /// Whether all its operations are serializable ranges, so that it can be served from local state.
    #[must_use]
    pub fn is_serializable(&self) -> bool {
        let mut all = self.success.iter().chain(&self.failure);
        all.all(|operation| matches!(operation, Operation::Range(range) if range.serializable))
    }
}

impl SortOrder {
    /// Converts the enum value of etcd's API.
    #[must_use]
    pub fn from_number(number: i32) -> Self {
        match number {
            0 => Self::None,
            1 => Self::Ascend,
            2 => Self::Descend,
            _ => Self::Unknown,
        }
    }
}

impl SortTarget {
    /// Converts the enum value of etcd's API.
    #[must_use]
    pub fn from_number(number: i32) -> Self {
        match number {
            0 => Self::Key,
            1 => Self::Version,
            2 => Self::Create,
            3 => Self::Mod,
            4 => Self::Value,
            _ => Self::Unknown,
        }
    }
}

impl Relation {
    /// Converts a `Compare.CompareResult` value of etcd's API.
    #[must_use]
    pub fn from_number(number: i32) -> Self {
        match number {
            0 => Self::Equal,
            1 => Self::Greater,
            2 => Self::Less,
            3 => Self::NotEqual,
            _ => Self::Unknown,
        }
    }

    /// Whether the relation holds for the outcome of a comparison.
    #[must_use]
    pub fn holds(self, ordering: std::cmp::Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::Greater => ordering.is_gt(),
            Self::Less => ordering.is_lt(),
            Self::NotEqual => ordering.is_ne(),
            Self::Unknown => true,
        }
    }
}
