//! etcd's error codes and texts, in one table. Clients match on the full text.
//!
//! A temporary refusal that etcd lacks is `Unavailable`, the only code that clients retry, and has a text that etcd does not use.
//! For a text that it knows, the Go client ignores the code that it has received.

use crate::protocols::grpc::{Code, Status};
use crate::replica::failure::Failure;
use crate::replica::sequencer::Outcome;
use reeve_engine::apply::Applied;
use reeve_engine::auth::AuthRefusal;
use reeve_engine::command::Refusal;

/// Declares the errors that clients know, each with its code and the text that follows `etcdserver: `.
macro_rules! failures {
    ($($(#[$doc:meta])* $name:ident = $code:ident, $text:literal;)*) => {
        $(
            $(#[$doc])*
            pub(crate) const fn $name() -> Status {
                Status {
                    code: Code::$code,
                    message: std::borrow::Cow::Borrowed(concat!("etcdserver: ", $text)),
                }
            }
        )*
    };
}

failures! {
    /// An empty key.
    empty_key = InvalidArgument, "key is not provided";
    /// `ignore_value` or `ignore_lease` on a missing key, or an empty operation.
    key_not_found = InvalidArgument, "key not found";
    /// `ignore_value` together with a value.
    value_provided = InvalidArgument, "value is provided";
    /// `ignore_lease` together with a lease.
    lease_provided = InvalidArgument, "lease is provided";
    /// A transaction exceeds `--max-txn-ops`.
    too_many_operations = InvalidArgument, "too many operations in txn request";
    /// A transaction puts a key twice, or puts a key that it also deletes.
    duplicate_key = InvalidArgument, "duplicate key given in txn request";
    /// An unknown sort order or sort target.
    invalid_sort_option = InvalidArgument, "invalid sort option";
    /// A request exceeds `--max-request-bytes`.
    request_too_large = InvalidArgument, "request is too large";
    /// No such lease.
    lease_not_found = NotFound, "requested lease not found";
    /// The requested lease ID is in use.
    lease_exists = FailedPrecondition, "lease already exists";
    /// The TTL exceeds the maximum.
    lease_ttl_too_large = OutOfRange, "too large lease TTL";
    /// The revision is compacted.
    compacted = OutOfRange, "mvcc: required revision has been compacted";
    /// The revision does not exist yet.
    future_revision = OutOfRange, "mvcc: required revision is a future revision";
    /// The space quota is used up, or the disk is full.
    no_space = ResourceExhausted, "mvcc: database space exceeded";
    /// Too many proposals are pending. etcd's error table says `ResourceExhausted`, but its server sends `Unknown`.
    too_many_requests = Unknown, "too many requests";
    /// A queue that etcd lacks is full.
    overloaded = Unavailable, "the member is overloaded; try again";
    /// No leader is known.
    no_leader = Unavailable, "no leader";
    /// Sends a client to another member. etcd has no such error. Its client resumes a watch after this code, unless the text is `no leader`.
    stalled = Unavailable, "this member is stalled; use another member";
    /// The request was not committed in time, and the leader changed meanwhile.
    timed_out_leader_failed = Unavailable, "request timed out, possibly due to previous leader failure";
    /// The request was not committed in time, and the leader could not be reached meanwhile.
    timed_out_connection_lost = Unavailable, "request timed out, possibly due to connection lost";
    /// The server is stopping.
    stopped = Unavailable, "server stopped";
    /// The request was not committed in time.
    timed_out = Unavailable, "request timed out";
    /// This member's data is corrupt, or a CORRUPT alarm is active.
    corrupt = DataLoss, "corrupt cluster";
    /// The peer URLs are invalid.
    bad_member_urls = InvalidArgument, "given member URLs are invalid";
    /// The member does not exist or was removed.
    member_not_found = NotFound, "member not found";
    /// The ID of the new member is in use.
    member_exists = FailedPrecondition, "member ID already exist";
    /// A peer URL is in use.
    peer_url_exists = FailedPrecondition, "Peer URLs already exists";
    /// A change would leave fewer started members than a quorum. etcd's error table says `FailedPrecondition`, but its server sends
    /// `Unknown`.
    not_enough_started = Unknown, "re-configuration failed due to not enough started members";
    /// The member to be promoted is not a learner.
    member_not_learner = FailedPrecondition, "can only promote a learner member";
    /// The learner has not caught up with the leader.
    learner_not_ready = FailedPrecondition, "can only promote a learner member which is in sync with leader";
    /// The cluster already has `--max-learners` learners.
    too_many_learners = FailedPrecondition, "too many learner members in cluster";
    /// Too few members are active for the change to be safe.
    unhealthy = Unavailable, "unhealthy cluster";
    /// The request must be sent to the leader.
    not_leader = FailedPrecondition, "not leader";
    /// The target of a leadership transfer is not a voter.
    bad_transferee = FailedPrecondition, "bad leader transferee";
    /// The target version cannot be parsed.
    downgrade_format = InvalidArgument, "wrong downgrade target version format";
    /// The target is not the previous minor version.
    downgrade_target = InvalidArgument, "invalid downgrade target version";
    /// The members have not agreed on a version yet.
    cluster_version_unknown = FailedPrecondition, "cluster version not found during downgrade";
    /// A downgrade is already in progress.
    downgrade_in_process = FailedPrecondition, "cluster has a downgrade job in progress";
    /// The target did not become leader in time.
    transfer_timed_out = Unknown, "request timed out, leader transfer took too long";
    /// A learner does not serve this method.
    learner = FailedPrecondition, "rpc not supported for learner";
    /// The request has no credentials, or a user name is empty.
    user_empty = InvalidArgument, "user name is empty";
    /// The caller lacks a permission.
    permission_denied = PermissionDenied, "permission denied";
    /// Users or roles have changed since the token was issued.
    auth_old_revision = InvalidArgument, "revision of auth store is old";
    /// The token is unknown or has expired.
    invalid_auth_token = Unauthenticated, "invalid auth token";
    /// Auth is disabled.
    auth_not_enabled = FailedPrecondition, "authentication is not enabled";
    /// The user name or password is wrong.
    auth_failed = InvalidArgument, "authentication failed, invalid user ID or password";
    /// Auth cannot be enabled without the user `root`.
    root_user_missing = FailedPrecondition, "root user does not exist";
    /// Auth cannot be enabled unless the user `root` has the role `root`.
    root_role_missing = FailedPrecondition, "root user does not have root role";
    /// The user already exists.
    user_exists = FailedPrecondition, "user name already exists";
    /// No such user.
    user_not_found = FailedPrecondition, "user name not found";
    /// The role name is empty.
    role_empty = InvalidArgument, "role name is empty";
    /// The role already exists.
    role_exists = FailedPrecondition, "role name already exists";
    /// No such role.
    role_not_found = FailedPrecondition, "role name not found";
    /// The user does not have the role.
    role_not_granted = FailedPrecondition, "role is not granted to the user";
    /// The role does not have the permission.
    permission_not_granted = FailedPrecondition, "permission is not granted to the role";
    /// A grant request has no permission.
    permission_not_given = InvalidArgument, "permission not given";
    /// The permission's key range is invalid, or the change would remove root access.
    invalid_auth_management = InvalidArgument, "invalid auth management";
    /// A write was applied, but its response did not fit in the memory budget.
    response_dropped = ResourceExhausted, "the request was applied, but its response was dropped because the server is short of memory";
    /// The sort keys of a range can never fit in the memory budget.
    too_many_keys_to_sort = ResourceExhausted, "too many keys to sort for the memory limit; set a limit or sort by key";
    /// Other clients have yet to read so many sorted ranges that the order of this one cannot be kept.
    too_many_sorted_ranges = Unavailable, "too many unread sorted ranges for the memory limit";
    /// The client ended the watch.
    watch_canceled = Canceled, "watch canceled";
}

/// A write was applied, but the key-values in its response exceed the size limit.
pub(crate) fn applied_but_too_large() -> Status {
    let limit = crate::runtime::budget::budget().write_response_limit() >> 20;
    Status {
        code: Code::ResourceExhausted,
        message: format!(
            "etcdserver: the request was applied, but its response exceeds {limit} MiB"
        )
        .into(),
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::KeyNotProvided => empty_key(),
            Refusal::KeyNotFound => key_not_found(),
            Refusal::ValueProvided => value_provided(),
            Refusal::LeaseProvided => lease_provided(),
            Refusal::TooManyOperations => too_many_operations(),
            Refusal::DuplicateKey => duplicate_key(),
            Refusal::InvalidSortOption => invalid_sort_option(),
            Refusal::LeaseNotFound => lease_not_found(),
            Refusal::LeaseExists => lease_exists(),
            Refusal::LeaseTtlTooLarge => lease_ttl_too_large(),
            Refusal::Compacted { .. } => compacted(),
            Refusal::FutureRevision { .. } => future_revision(),
            Refusal::MemberNotFound => member_not_found(),
            Refusal::MemberExists => member_exists(),
            Refusal::PeerUrlExists => peer_url_exists(),
            Refusal::MemberNotLearner => member_not_learner(),
            Refusal::TooManyLearners => too_many_learners(),
            // Removing the last voter would leave the cluster without a quorum forever.
            Refusal::LastVoter => not_enough_started(),
            Refusal::Corrupt => corrupt(),
            Refusal::NoSpace => no_space(),
            Refusal::OverQuota { .. } => {
                Status::new(Code::ResourceExhausted, reeve_api::quota::EXCEEDED)
            }
            Refusal::InvalidQuota => Status::internal("the leader proposed an invalid quota"),
            Refusal::Auth(refusal) => refusal.into(),
            Refusal::SettingsChanged => Status::new(Code::Aborted, refusal.to_string()),
            Refusal::StaleTerm => Status::internal("the lease expiry was proposed in another term"),
        }
    }
}

/// This member knows that it has missed an auth change. Clients retry on `Unavailable`, using another member if they can.
pub(crate) fn auth_state_outdated() -> Status {
    Status::new(
        Code::Unavailable,
        "etcdserver: this member has not applied the latest auth changes",
    )
}

/// Ends a watch stream. etcd's client resumes after `Unavailable`, and each watcher is then accepted or refused on its own.
pub(crate) fn watch_access_revoked() -> Status {
    Status::new(
        Code::Unavailable,
        "etcdserver: the watch stream has lost its authorization; log in and resume the watches",
    )
}

impl From<crate::runtime::budget::MemoryTimeout> for Status {
    fn from(error: crate::runtime::budget::MemoryTimeout) -> Self {
        Status::new(Code::Unavailable, error.to_string())
    }
}

impl From<crate::runtime::budget::TooSlow> for Status {
    fn from(error: crate::runtime::budget::TooSlow) -> Self {
        // Not `Unavailable`, which would make clients repeat a write that has been applied.
        Status::new(Code::ResourceExhausted, error.to_string())
    }
}

impl From<AuthRefusal> for Status {
    fn from(refusal: AuthRefusal) -> Self {
        match refusal {
            AuthRefusal::UserEmpty => user_empty(),
            AuthRefusal::Denied => permission_denied(),
            AuthRefusal::OldRevision => auth_old_revision(),
            AuthRefusal::InvalidToken => invalid_auth_token(),
            AuthRefusal::NotEnabled => auth_not_enabled(),
            AuthRefusal::Failed => auth_failed(),
            AuthRefusal::NoRootUser => root_user_missing(),
            AuthRefusal::NoRootRole => root_role_missing(),
            AuthRefusal::UserExists => user_exists(),
            AuthRefusal::UserNotFound => user_not_found(),
            AuthRefusal::RoleEmpty => role_empty(),
            AuthRefusal::RoleExists => role_exists(),
            AuthRefusal::RoleNotFound => role_not_found(),
            AuthRefusal::RoleNotGranted => role_not_granted(),
            AuthRefusal::PermissionNotGranted => permission_not_granted(),
            AuthRefusal::InvalidManagement => invalid_auth_management(),
            AuthRefusal::TooLarge => request_too_large(),
        }
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(refusal) => refusal.into(),
            Failure::TooManyRequests => too_many_requests(),
            Failure::Overloaded => overloaded(),
            Failure::TooLarge => request_too_large(),
            Failure::NoSpace => no_space(),
            Failure::OverQuota(text) => Status::new(Code::ResourceExhausted, text.to_string()),
            Failure::NotLeader => not_leader(),
            Failure::BadTransferee => bad_transferee(),
            // Only membership changes fail with `Busy`, and they retry it until they time out.
            Failure::Busy => timed_out(),
            Failure::StampRefused => auth_state_outdated(),
            Failure::TimedOut => timed_out(),
            Failure::LeaderFailed => timed_out_leader_failed(),
            Failure::ConnectionLost => timed_out_connection_lost(),
            Failure::Blocked => Status::deadline_exceeded(),
            Failure::ResponseDropped => response_dropped(),
            Failure::Stopped => stopped(),
            Failure::Corrupt(_) => corrupt(),
        }
    }
}

/// The status for an outcome that the caller did not expect: a failure, or the result of a different kind of command.
pub(crate) fn unexpected(outcome: Outcome) -> Status {
    match outcome {
        Ok(Applied::TooLargeToAnswer) => applied_but_too_large(),
        Ok(applied) => Status::internal(format!("unexpected command result: {applied:?}")),
        Err(failure) => failure.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_the_etcdserver_prefix() {
        assert_eq!(
            lease_not_found().message,
            "etcdserver: requested lease not found"
        );
        assert_eq!(Status::from(Refusal::DuplicateKey), duplicate_key());
    }

    /// Clients use the status code to decide whether to retry.
    #[test]
    fn codes_match_what_etcd_sends_rather_than_its_table() {
        let status = Status::from(Failure::TooManyRequests);
        assert_eq!(status.code, Code::Unknown);
        assert_eq!(status.message, "etcdserver: too many requests");
        assert_eq!(Status::from(Refusal::LastVoter).code, Code::Unknown);
    }
}
