//! The gateway's table of HTTP paths and gRPC methods.

use reeve_api::{
    etcdserverpb::{
        auth_methods as auth, cluster_methods as cluster, kv_methods as kv, lease_methods as lease,
        maintenance_methods as maintenance, watch_methods as watch,
    },
    v3electionpb::election_methods as election,
    v3lockpb::lock_methods as lock,
};

/// The paths under `/v3/`, with the methods that they call.
pub const ROUTES: &[(&str, &str)] = &[
    ("kv/range", kv::RANGE),
    ("kv/put", kv::PUT),
    ("kv/deleterange", kv::DELETE_RANGE),
    ("kv/txn", kv::TXN),
    ("kv/compaction", kv::COMPACT),
    ("kv/lease/revoke", lease::LEASE_REVOKE),
    ("kv/lease/timetolive", lease::LEASE_TIME_TO_LIVE),
    ("kv/lease/leases", lease::LEASE_LEASES),
    ("watch", watch::WATCH),
    ("lease/grant", lease::LEASE_GRANT),
    ("lease/revoke", lease::LEASE_REVOKE),
    ("lease/keepalive", lease::LEASE_KEEP_ALIVE),
    ("lease/timetolive", lease::LEASE_TIME_TO_LIVE),
    ("lease/leases", lease::LEASE_LEASES),
    ("cluster/member/add", cluster::MEMBER_ADD),
    ("cluster/member/remove", cluster::MEMBER_REMOVE),
    ("cluster/member/update", cluster::MEMBER_UPDATE),
    ("cluster/member/list", cluster::MEMBER_LIST),
    ("cluster/member/promote", cluster::MEMBER_PROMOTE),
    ("maintenance/alarm", maintenance::ALARM),
    ("maintenance/status", maintenance::STATUS),
    ("maintenance/defragment", maintenance::DEFRAGMENT),
    ("maintenance/hash", maintenance::HASH),
    ("maintenance/hashkv", maintenance::HASH_KV),
    ("maintenance/snapshot", maintenance::SNAPSHOT),
    ("maintenance/transfer-leadership", maintenance::MOVE_LEADER),
    ("maintenance/downgrade", maintenance::DOWNGRADE),
    ("auth/enable", auth::AUTH_ENABLE),
    ("auth/disable", auth::AUTH_DISABLE),
    ("auth/status", auth::AUTH_STATUS),
    ("auth/authenticate", auth::AUTHENTICATE),
    ("auth/user/add", auth::USER_ADD),
    ("auth/user/get", auth::USER_GET),
    ("auth/user/list", auth::USER_LIST),
    ("auth/user/delete", auth::USER_DELETE),
    ("auth/user/changepw", auth::USER_CHANGE_PASSWORD),
    ("auth/user/grant", auth::USER_GRANT_ROLE),
    ("auth/user/revoke", auth::USER_REVOKE_ROLE),
    ("auth/role/add", auth::ROLE_ADD),
    ("auth/role/get", auth::ROLE_GET),
    ("auth/role/list", auth::ROLE_LIST),
    ("auth/role/delete", auth::ROLE_DELETE),
    ("auth/role/grant", auth::ROLE_GRANT_PERMISSION),
    ("auth/role/revoke", auth::ROLE_REVOKE_PERMISSION),
    ("election/campaign", election::CAMPAIGN),
    ("election/proclaim", election::PROCLAIM),
    ("election/leader", election::LEADER),
    ("election/observe", election::OBSERVE),
    ("election/resign", election::RESIGN),
    ("lock/lock", lock::LOCK),
    ("lock/unlock", lock::UNLOCK),
];

/// The gRPC method for a full HTTP path.
pub(super) fn method_of(path: &str) -> Option<&'static str> {
    let tail = path.strip_prefix("/v3/")?;
    let mut routes = ROUTES.iter();
    routes
        .find(|(route, _)| *route == tail)
        .map(|(_, method)| *method)
}
