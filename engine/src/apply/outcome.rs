//! The results of applied commands.

use crate::auth::TokenChange;
use crate::command::Alarm;
use crate::members::{AgreedVersion, MemberRecord};
use crate::mvcc::{KeyValues, Mixer, TxnResult};

/// The result of an applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// A key was written.
    Put {
        /// The revision of the write.
        revision: i64,
        /// The previous key-value, if `prev_kv` was set.
        previous: Option<KeyValues>,
    },
    /// Keys were deleted.
    DeleteRange {
        /// The revision of the deletion; the current one if there was nothing to delete.
        revision: i64,
        /// The number of deleted keys.
        deleted: i64,
        /// The deleted key-values in key order, if `prev_kv` was set.
        previous: KeyValues,
    },
    /// A transaction ran.
    Txn {
        /// Its revision; the current one if it changed nothing.
        revision: i64,
        /// The results of its operations.
        result: TxnResult,
    },
    /// History was compacted.
    Compacted {
        /// The current revision.
        revision: i64,
        /// The oldest revision that can be read from now on.
        compacted: i64,
        /// Whether the client waits until the space has been reclaimed.
        physical: bool,
    },
    /// A lease was granted. The node passes this on to its [`Lessor`](crate::lease::Lessor).
    LeaseGranted {
        /// The current revision.
        revision: i64,
        /// The lease ID.
        id: i64,
        /// The TTL in seconds.
        ttl: i64,
    },
    /// A lease was revoked. The node passes this on to its [`Lessor`](crate::lease::Lessor).
    LeaseRevoked {
        /// The revision of the deletions; the current one if no key was attached.
        revision: i64,
        /// The lease ID.
        id: i64,
        /// How many keys were deleted with it.
        deleted: i64,
    },
    /// A member published its attributes. Holds its updated record.
    MemberAttributes(MemberRecord),
    /// The resulting cluster version.
    ClusterVersion(AgreedVersion),
    /// The resulting downgrade target, if any.
    Downgrade(Option<String>),
    /// The cluster's settings were replaced.
    Settings,
    /// A configuration change entry changed the membership.
    MembersChanged,
    /// The quota of a prefix was set or removed.
    QuotaChanged,
    /// The alarm is now active. It may have been active before.
    AlarmRaised(Alarm),
    /// The alarm was cleared, or `None` if nothing was cleared.
    AlarmEnded(Option<Alarm>),
    /// Users, roles or permissions were changed, or a user authenticated.
    Auth {
        /// The current revision.
        revision: i64,
        /// The effect on tokens, if any.
        tokens: Option<TokenChange>,
    },
    /// The command was applied normally, but its response would exceed the size limit, which is at most
    /// [`MAX_RESPONSE_BYTES`](crate::mvcc::MAX_RESPONSE_BYTES).
    TooLargeToAnswer,
}

/// Adds a command's effects other than key changes to the digest.
pub(super) fn mix_outcome(mixer: &mut Mixer, applied: &Applied) {
    match applied {
        Applied::LeaseGranted { id, ttl, .. } => mixer.numbers([*id, *ttl]),
        Applied::LeaseRevoked { id, .. } => mixer.numbers([*id, -1]),
        Applied::MemberAttributes(record) => {
            mixer.numbers([record.id.cast_signed()]);
            mixer.bytes(&record.to_bytes());
        }
        Applied::ClusterVersion(version) => {
            mixer.numbers([version.format.cast_signed()]);
            mixer.bytes(version.text.as_bytes());
        }
        Applied::Downgrade(target) => {
            mixer.numbers([i64::from(target.is_some())]);
            mixer.bytes(target.as_deref().unwrap_or_default().as_bytes());
        }
        Applied::AlarmRaised(alarm) => {
            mixer.numbers([alarm.kind, alarm.member.cast_signed(), 1]);
        }
        Applied::AlarmEnded(Some(alarm)) => {
            mixer.numbers([alarm.kind, alarm.member.cast_signed(), -1]);
        }
        // The key changes, the revision and the compacted revision are hashed elsewhere.
        Applied::AlarmEnded(None)
        | Applied::Put { .. }
        | Applied::DeleteRange { .. }
        | Applied::Txn { .. }
        | Applied::Compacted { .. }
        // The rows that these commands wrote have already been hashed.
        | Applied::Auth { .. }
        | Applied::Settings
        | Applied::QuotaChanged
        | Applied::TooLargeToAnswer
        | Applied::MembersChanged => {}
    }
}
