//! etcd's error codes and texts, in one table. Clients match on the full text.

use crate::grpc::{Code, Status};
use crate::sequencer::Failure;
use reeve_engine::auth::AuthRefusal;
use reeve_engine::command::Refusal;

/// Declares the failures that clients know, each with its code and its text after `etcdserver: `.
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
    /// `ignore_value` or `ignore_lease` on an absent key, or an operation without content.
    key_not_found = InvalidArgument, "key not found";
    /// `ignore_value` together with a value.
    value_provided = InvalidArgument, "value is provided";
    /// `ignore_lease` together with a lease.
    lease_provided = InvalidArgument, "lease is provided";
    /// A transaction above `--max-txn-ops`.
    too_many_operations = InvalidArgument, "too many operations in txn request";
    /// Two puts of one key, or a put inside a delete.
    duplicate_key = InvalidArgument, "duplicate key given in txn request";
    /// A sort order or target without a meaning.
    invalid_sort_option = InvalidArgument, "invalid sort option";
    /// A request above `--max-request-bytes`.
    request_too_large = InvalidArgument, "request is too large";
    /// No such lease.
    lease_not_found = NotFound, "requested lease not found";
    /// A grant with an id that is in use.
    lease_exists = FailedPrecondition, "lease already exists";
    /// A time to live above the limit.
    lease_ttl_too_large = OutOfRange, "too large lease TTL";
    /// The revision is compacted.
    compacted = OutOfRange, "mvcc: required revision has been compacted";
    /// The revision does not exist yet.
    future_revision = OutOfRange, "mvcc: required revision is a future revision";
    /// The space quota is used up, or the disk is full.
    no_space = ResourceExhausted, "mvcc: database space exceeded";
    /// More requests wait than the server accepts. (etcd's table says `ResourceExhausted`, but this is what leaves the
    /// server.)
    too_many_requests = Unknown, "too many requests";
    /// No leader is known.
    no_leader = Unavailable, "no leader";
    /// The request was not committed in time, and the leader changed meanwhile.
    timed_out_leader_failed = Unavailable, "request timed out, possibly due to previous leader failure";
    /// The request was not committed in time, and the leader could not be reached meanwhile.
    timed_out_connection_lost = Unavailable, "request timed out, possibly due to connection lost";
    /// The server is stopping.
    stopped = Unavailable, "server stopped";
    /// The request was not committed in time.
    timed_out = Unavailable, "request timed out";
    /// This member's disk or log is damaged, or an alarm says that the members differ.
    corrupt = DataLoss, "corrupt cluster";
    /// Peer URLs that are none.
    bad_member_urls = InvalidArgument, "given member URLs are invalid";
    /// No such member, or one that was removed.
    member_not_found = NotFound, "member not found";
    /// The id of a member to be added is in use.
    member_exists = FailedPrecondition, "member ID already exist";
    /// A peer URL is in use.
    peer_url_exists = FailedPrecondition, "Peer URLs already exists";
    /// A change would leave fewer started members than a quorum. (etcd's table says `FailedPrecondition`, but this is what
    /// leaves the server.)
    not_enough_started = Unknown, "re-configuration failed due to not enough started members";
    /// Only a learner is promoted.
    member_not_learner = FailedPrecondition, "can only promote a learner member";
    /// The learner lags.
    learner_not_ready = FailedPrecondition, "can only promote a learner member which is in sync with leader";
    /// `--max-learners` learners are there already.
    too_many_learners = FailedPrecondition, "too many learner members in cluster";
    /// The active members hardly make a quorum.
    unhealthy = Unavailable, "unhealthy cluster";
    /// Only the leader does this.
    not_leader = FailedPrecondition, "not leader";
    /// Leadership goes to voters alone.
    bad_transferee = FailedPrecondition, "bad leader transferee";
    /// What is no version.
    downgrade_format = InvalidArgument, "wrong downgrade target version format";
    /// A cluster is downgraded by one minor version at a time.
    downgrade_target = InvalidArgument, "invalid downgrade target version";
    /// The members have not agreed on a version yet.
    cluster_version_unknown = FailedPrecondition, "cluster version not found during downgrade";
    /// One downgrade at a time.
    downgrade_in_process = FailedPrecondition, "cluster has a downgrade job in progress";
    /// Nobody took over.
    transfer_timed_out = Unknown, "request timed out, leader transfer took too long";
    /// A learner does not serve this.
    learner = FailedPrecondition, "rpc not supported for learner";
    /// Nobody has logged in, or a user is to have no name.
    user_empty = InvalidArgument, "user name is empty";
    /// The caller lacks a right.
    permission_denied = PermissionDenied, "permission denied";
    /// Users or roles have changed since the token was given out.
    auth_old_revision = InvalidArgument, "revision of auth store is old";
    /// A token that nobody gave out, or that is forgotten.
    invalid_auth_token = Unauthenticated, "invalid auth token";
    /// Authorization is off.
    auth_not_enabled = FailedPrecondition, "authentication is not enabled";
    /// A wrong name or password.
    auth_failed = InvalidArgument, "authentication failed, invalid user ID or password";
    /// Authorization cannot be switched on without a user `root`.
    root_user_missing = FailedPrecondition, "root user does not exist";
    /// Nor without its role.
    root_role_missing = FailedPrecondition, "root user does not have root role";
    /// The user is there already.
    user_exists = FailedPrecondition, "user name already exists";
    /// No such user.
    user_not_found = FailedPrecondition, "user name not found";
    /// A role is to have no name.
    role_empty = InvalidArgument, "role name is empty";
    /// The role is there already.
    role_exists = FailedPrecondition, "role name already exists";
    /// No such role.
    role_not_found = FailedPrecondition, "role name not found";
    /// The user has not got the role.
    role_not_granted = FailedPrecondition, "role is not granted to the user";
    /// The role has not got the permission.
    permission_not_granted = FailedPrecondition, "permission is not granted to the role";
    /// A grant without a permission in it.
    permission_not_given = InvalidArgument, "permission not given";
    /// A permission on no key, or `root` would lose its power.
    invalid_auth_management = InvalidArgument, "invalid auth management";
    /// A transaction reads more than `ANSWER_BYTES`.
    response_too_large = ResourceExhausted, "the transaction reads more than 256 MiB";
    /// The same where something has been changed, or deleted pairs that were asked for.
    applied_but_too_large = ResourceExhausted, "the request was applied, but its response exceeds 256 MiB";
    /// The client ended the watch.
    watch_canceled = Canceled, "watch canceled";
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
            // etcd would not survive it.
            Refusal::LastVoter => not_enough_started(),
            Refusal::Corrupt => corrupt(),
            Refusal::NoSpace => no_space(),
            Refusal::Auth(refusal) => refusal.into(),
            Refusal::AnswerTooLarge => response_too_large(),
            Refusal::StaleTerm => Status::internal("the lease expiry was proposed in another term"),
        }
    }
}

/// This member knows that it has missed an auth change. Clients retry on `Unavailable`, at another member if they can.
pub(crate) fn auth_state_outdated() -> Status {
    Status::new(
        Code::Unavailable,
        "etcdserver: this member has not applied the latest auth changes",
    )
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
            Failure::TooLarge => request_too_large(),
            Failure::NoSpace => no_space(),
            Failure::NotLeader => not_leader(),
            Failure::BadTransferee => bad_transferee(),
            // Whoever changes members tries again; others do not meet it.
            Failure::Busy => timed_out(),
            Failure::TimedOut => timed_out(),
            Failure::LeaderFailed => timed_out_leader_failed(),
            Failure::ConnectionLost => timed_out_connection_lost(),
            Failure::Blocked => Status::deadline_exceeded(),
            Failure::Stopped => stopped(),
            Failure::Damaged(_) => corrupt(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_begin_as_clients_expect() {
        assert_eq!(
            lease_not_found().message,
            "etcdserver: requested lease not found"
        );
        assert_eq!(Status::from(Refusal::DuplicateKey), duplicate_key());
    }

    /// Clients decide by the code whether to try again.
    #[test]
    fn codes_match_what_etcd_sends_rather_than_its_table() {
        let status = Status::from(Failure::TooManyRequests);
        assert_eq!(status.code, Code::Unknown);
        assert_eq!(status.message, "etcdserver: too many requests");
        assert_eq!(Status::from(Refusal::LastVoter).code, Code::Unknown);
    }
}
