//! How the server, the JSON gateway and the gRPC proxy treat each method.
//!
//! The build fails unless every method of the `.proto` files has exactly one row in [`POLICIES`], and no column has a default.

use crate::clientspb::clients_methods as clients;
use crate::etcdserverpb::{
    auth_methods as auth, cluster_methods as cluster, kv_methods as kv, lease_methods as lease,
    maintenance_methods as maintenance, watch_methods as watch,
};
use crate::health::health_methods as health;
use crate::journalpb::{journal_methods as journal, lineage_methods as lineage};
use crate::schema::METHODS;
use crate::settingspb::{quotas_methods as quotas, settings_methods as settings};
use crate::spacepb::space_methods as space;
use crate::v3electionpb::election_methods as election;
use crate::v3lockpb::lock_methods as lock;
use Forwarding::{KeepAlive, NonRetryable, Retryable, ServerStream, Watch};
use Freshness::{Confirmed, InHandler, NotOutdated, WithRequest};
use Members::{Any, Voters};
use Rule::{Public, Request, Root, User};

/// The properties of one method.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The gRPC path, such as `/etcdserverpb.KV/Put`.
    pub path: &'static str,
    /// Who may call the method.
    pub rule: Rule,
    /// How up to date the auth state must be.
    pub freshness: Freshness,
    /// Which members serve the method.
    pub members: Members,
    /// `None` if the gRPC proxy rejects the method as unknown.
    pub forwarding: Option<Forwarding>,
    /// The `type` label in `etcd_server_request_duration_seconds`; `None` if that histogram omits the method.
    pub latency_label: Option<&'static str>,
    /// The JSON gateway's paths for the method, relative to `/v3/`.
    pub json_routes: &'static [&'static str],
}

/// Who may call a method while authentication is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Any client, authenticated or not.
    Public,
    /// Any authenticated user. The handler may require further permissions, depending on the request.
    User,
    /// There is no method-level check. The permissions that the request needs are checked when it is served, or when its command is
    /// applied.
    Request,
    /// Users with the role `root`.
    Root,
}

/// How up to date a member's auth state must be before the router checks a method's [`Rule`].
///
/// A member that is partitioned or has stopped applying entries may not know that a user was deleted or that auth was enabled. Its
/// local auth state is sufficient only for a request that neither reveals nor changes anything newer than that state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// No extra check. The request is authorized when it is applied, or against the same version of the store that it reads.
    WithRequest,
    /// No check in the router. The handler confirms the auth state itself, or has the leader check it together with the request.
    InHandler,
    /// The router confirms with a quorum that the auth state is current, even if auth is disabled on this member.
    Confirmed,
    /// The router tries to confirm the auth state, and rejects the request only if the leader reports a newer one. Used for
    /// administrative requests that affect only this member and must work while the cluster has no quorum.
    NotOutdated,
}

/// Which members serve a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Members {
    /// Learners reject the method.
    Voters,
    /// Learners serve it too.
    Any,
}

/// How the gRPC proxy forwards a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarding {
    /// A unary request that is not retried if a member may have executed it.
    NonRetryable,
    /// A unary request that may be retried on another member.
    Retryable,
    /// A server-streaming request.
    ServerStream,
    /// The lease keep-alive stream.
    KeepAlive,
    /// The watch stream.
    Watch,
}

/// All methods. Lookups are linear, so the most frequent methods come first.
#[rustfmt::skip]
pub const POLICIES: &[Policy] = &[
    //  path                          rule     freshness    members forwarding          latency label, JSON routes
    // The handler rejects linearizable reads on a learner.
    row(kv::RANGE,                    Request, WithRequest, Any,    Some(Retryable),    Some("Range"), &["kv/range"]),
    row(kv::PUT,                      Request, WithRequest, Voters, Some(NonRetryable), Some("Put"), &["kv/put"]),
    row(kv::DELETE_RANGE,             Request, WithRequest, Voters, Some(NonRetryable), Some("DeleteRange"), &["kv/deleterange"]),
    row(kv::TXN,                      Request, WithRequest, Voters, Some(NonRetryable), Some("Txn"), &["kv/txn"]),
    row(kv::RANGE_STREAM,             Request, WithRequest, Voters, Some(ServerStream), None, &[]),
    row(kv::COMPACT,                  Root,    InHandler,   Voters, Some(NonRetryable), Some("Compaction"), &["kv/compaction"]),

    // Each watcher is authorized when it is created.
    row(watch::WATCH,                 Request, InHandler,   Voters, Some(Watch),        None, &["watch"]),

    // Each lease is authorized when a keepalive names it.
    row(lease::LEASE_KEEP_ALIVE,      Request, InHandler,   Voters, Some(KeepAlive),    None, &["lease/keepalive"]),
    row(lease::LEASE_GRANT,           User,    InHandler,   Voters, Some(Retryable),    Some("LeaseGrant"), &["lease/grant"]),
    row(lease::LEASE_REVOKE,          User,    InHandler,   Voters, Some(Retryable),    Some("LeaseRevoke"), &["kv/lease/revoke", "lease/revoke"]),
    row(lease::LEASE_TIME_TO_LIVE,    User,    InHandler,   Voters, Some(Retryable),    None, &["kv/lease/timetolive", "lease/timetolive"]),
    row(lease::LEASE_LEASES,          User,    WithRequest, Voters, Some(Retryable),    None, &["kv/lease/leases", "lease/leases"]),

    // The handler validates the URLs before it checks for the root role.
    row(cluster::MEMBER_ADD,          Request, InHandler,   Voters, Some(NonRetryable), None, &["cluster/member/add"]),
    row(cluster::MEMBER_REMOVE,       Root,    InHandler,   Voters, Some(NonRetryable), None, &["cluster/member/remove"]),
    row(cluster::MEMBER_UPDATE,       Root,    InHandler,   Voters, Some(NonRetryable), None, &["cluster/member/update"]),
    row(cluster::MEMBER_LIST,         User,    InHandler,   Voters, Some(Retryable),    None, &["cluster/member/list"]),
    row(cluster::MEMBER_PROMOTE,      Root,    InHandler,   Voters, Some(NonRetryable), None, &["cluster/member/promote"]),

    // Any user may list alarms. The handler authorizes requests that change them.
    row(maintenance::ALARM,           User,    Confirmed,   Voters, Some(Retryable),    Some("Alarm"), &["maintenance/alarm"]),
    row(maintenance::STATUS,          User,    WithRequest, Any,    Some(Retryable),    None, &["maintenance/status"]),
    row(maintenance::DEFRAGMENT,      Root,    NotOutdated, Voters, Some(NonRetryable), None, &["maintenance/defragment"]),
    row(maintenance::HASH,            Root,    NotOutdated, Voters, Some(Retryable),    None, &["maintenance/hash"]),
    row(maintenance::HASH_KV,         Root,    NotOutdated, Voters, Some(Retryable),    None, &["maintenance/hashkv"]),
    row(maintenance::SNAPSHOT,        Root,    NotOutdated, Any,    Some(ServerStream), None, &["maintenance/snapshot"]),
    row(maintenance::MOVE_LEADER,     Root,    NotOutdated, Voters, Some(NonRetryable), None, &["maintenance/transfer-leadership"]),
    row(maintenance::DOWNGRADE,       Root,    Confirmed,   Voters, Some(NonRetryable), None, &["maintenance/downgrade"]),

    row(auth::AUTH_ENABLE,            Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthEnable"), &["auth/enable"]),
    row(auth::AUTH_DISABLE,           Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthDisable"), &["auth/disable"]),
    row(auth::AUTH_STATUS,            Public,  WithRequest, Voters, Some(Retryable),    Some("AuthStatus"), &["auth/status"]),
    row(auth::AUTHENTICATE,           Public,  WithRequest, Voters, Some(Retryable),    Some("Authenticate"), &["auth/authenticate"]),
    row(auth::USER_ADD,               Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthUserAdd"), &["auth/user/add"]),
    // Users may read their own record.
    row(auth::USER_GET,               Request, WithRequest, Voters, Some(Retryable),    Some("AuthUserGet"), &["auth/user/get"]),
    row(auth::USER_LIST,              Root,    WithRequest, Voters, Some(Retryable),    Some("AuthUserList"), &["auth/user/list"]),
    row(auth::USER_DELETE,            Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthUserDelete"), &["auth/user/delete"]),
    row(auth::USER_CHANGE_PASSWORD,   Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthUserChangePassword"), &["auth/user/changepw"]),
    row(auth::USER_GRANT_ROLE,        Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthUserGrantRole"), &["auth/user/grant"]),
    row(auth::USER_REVOKE_ROLE,       Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthUserRevokeRole"), &["auth/user/revoke"]),
    row(auth::ROLE_ADD,               Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthRoleAdd"), &["auth/role/add"]),
    // Users may read their own roles.
    row(auth::ROLE_GET,               Request, WithRequest, Voters, Some(Retryable),    Some("AuthRoleGet"), &["auth/role/get"]),
    row(auth::ROLE_LIST,              Root,    WithRequest, Voters, Some(Retryable),    Some("AuthRoleList"), &["auth/role/list"]),
    row(auth::ROLE_DELETE,            Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthRoleDelete"), &["auth/role/delete"]),
    row(auth::ROLE_GRANT_PERMISSION,  Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthRoleGrantPermission"), &["auth/role/grant"]),
    row(auth::ROLE_REVOKE_PERMISSION, Root,    Confirmed,   Voters, Some(NonRetryable), Some("AuthRoleRevokePermission"), &["auth/role/revoke"]),

    // Elections and locks are implemented as KV requests, each of which is authorized separately.
    row(election::CAMPAIGN,           Request, WithRequest, Voters, Some(NonRetryable), None, &["election/campaign"]),
    row(election::PROCLAIM,           Request, WithRequest, Voters, Some(NonRetryable), None, &["election/proclaim"]),
    row(election::LEADER,             Request, WithRequest, Voters, Some(Retryable),    None, &["election/leader"]),
    row(election::OBSERVE,            Request, WithRequest, Voters, Some(ServerStream), None, &["election/observe"]),
    row(election::RESIGN,             Request, WithRequest, Voters, Some(NonRetryable), None, &["election/resign"]),

    row(lock::LOCK,                   Request, WithRequest, Voters, Some(NonRetryable), None, &["lock/lock"]),
    row(lock::UNLOCK,                 Request, WithRequest, Voters, Some(NonRetryable), None, &["lock/unlock"]),

    row(health::CHECK,                Public,  WithRequest, Voters, Some(Retryable),    None, &[]),
    row(health::LIST,                 Public,  WithRequest, Voters, Some(Retryable),    None, &[]),
    row(health::WATCH,                Public,  WithRequest, Voters, Some(ServerStream), None, &[]),

    row(clients::SAMPLE,              Root,    NotOutdated, Any,    None,               None, &[]),
    row(clients::LIST,                Root,    NotOutdated, Any,    None,               None, &[]),
    row(clients::CLOSE,               Root,    NotOutdated, Any,    None,               None, &[]),
    row(clients::SET_LIMIT,           Root,    NotOutdated, Any,    None,               None, &[]),
    row(clients::LIFT_LIMIT,          Root,    NotOutdated, Any,    None,               None, &[]),
    row(clients::LIMITS,              Root,    NotOutdated, Any,    None,               None, &[]),
    row(clients::SET_LOG,             Root,    NotOutdated, Any,    None,               None, &[]),

    row(space::SCAN,                  Request, WithRequest, Any,    None,               None, &[]),
    row(space::OVERTAKEN,             Root,    NotOutdated, Any,    None,               None, &[]),
    row(space::METRICS,               Root,    NotOutdated, Any,    None,               None, &[]),

    // Entries contain password hashes.
    row(journal::READ,                Root,    Confirmed,   Voters, None,               None, &[]),
    row(journal::REVISION_AT,         User,    Confirmed,   Voters, None,               None, &[]),
    row(journal::REVISION_TIMES,      User,    Confirmed,   Voters, None,               None, &[]),
    // A snapshot client uses this linearizable read to confirm that a learner is current.
    row(lineage::GET,                 User,    Confirmed,   Any,    None,               None, &[]),

    row(settings::GET,                Root,    NotOutdated, Any,    None,               None, &[]),
    row(settings::CHANGE,             Root,    Confirmed,   Voters, None,               None, &[]),
    // The handler omits the prefixes to which the caller has no access.
    row(quotas::USAGE,                User,    WithRequest, Voters, None,               None, &[]),
];

const fn row(
    path: &'static str,
    rule: Rule,
    freshness: Freshness,
    members: Members,
    forwarding: Option<Forwarding>,
    latency_label: Option<&'static str>,
    json_routes: &'static [&'static str],
) -> Policy {
    Policy {
        path,
        rule,
        freshness,
        members,
        forwarding,
        latency_label,
        json_routes,
    }
}

/// The policy of the method with this path; `None` for an unknown method.
#[must_use]
pub fn policy(path: &str) -> Option<&'static Policy> {
    POLICIES.iter().find(|policy| policy.path == path)
}

// If this fails, the error message is the path of a method that has no row in `POLICIES`.
const _: () = {
    let mut index = 0;
    while index < METHODS.len() {
        let path = METHODS[index].path;
        assert!(has_row(path), "{}", path);
        index += 1;
    }
    assert!(
        POLICIES.len() == METHODS.len(),
        "POLICIES has a duplicate row or a row for an unknown method"
    );
};

/// Like `policy(path).is_some()`, which cannot be evaluated at compile time.
const fn has_row(path: &str) -> bool {
    let mut index = 0;
    while index < POLICIES.len() {
        let (mut known, mut wanted) = (POLICIES[index].path.as_bytes(), path.as_bytes());
        while let ([left, known_rest @ ..], [right, wanted_rest @ ..]) = (known, wanted)
            && *left == *right
        {
            (known, wanted) = (known_rest, wanted_rest);
        }
        if known.is_empty() && wanted.is_empty() {
            return true;
        }
        index += 1;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn only_the_exact_path_of_a_method_has_a_policy() {
        for (path, rule) in [
            ("/etcdserverpb.KV/Range", Some(Request)),
            ("/etcdserverpb.KV/Compact", Some(Root)),
            ("", None),
            ("etcdserverpb.KV/Range", None),
            ("/etcdserverpb.KV/", None),
            ("/etcdserverpb.KV/Ranges", None),
            ("/grpc.reflection.v1.ServerReflection/Info", None),
        ] {
            assert_eq!(policy(path).map(|policy| policy.rule), rule, "{path}");
            assert_eq!(has_row(path), rule.is_some(), "{path}");
        }
    }

    #[test]
    fn no_two_methods_share_a_json_route() {
        let mut seen = BTreeSet::new();
        for route in POLICIES.iter().flat_map(|policy| policy.json_routes) {
            assert!(seen.insert(route), "{route}");
        }
    }
}
