//! Defines, for each method, how up to date this member's auth state must be before a request is authorized.
//!
//! A member that is partitioned or has stopped applying entries may not know that a user was deleted or that auth was enabled. Its
//! local auth state is sufficient only for a request that neither reveals nor changes anything newer than that state.

use reeve_api::clientspb::clients_methods;
use reeve_api::etcdserverpb::{
    auth_methods, cluster_methods, kv_methods, lease_methods, maintenance_methods, watch_methods,
};
use reeve_api::health::health_methods;
use reeve_api::v3electionpb::election_methods;
use reeve_api::v3lockpb::lock_methods;

/// What the router does before it checks a method's [`Rule`](super::Rule).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// No extra check. The request is authorized when it is applied, or against the same version of the store that it reads.
    WithRequest,
    /// No check in the router. The handler confirms the auth state itself, either after the checks that need no quorum or once per
    /// batch.
    InHandler,
    /// The router confirms with a quorum that the auth state is current, even if auth is disabled on this member.
    Confirmed,
    /// The router tries to confirm the auth state, and rejects the request only if the leader reports a newer one. Used for
    /// administrative requests that affect only this member and must work while the cluster has no quorum.
    NotOutdated,
}

/// The freshness requirement of a method. Unlisted methods get the strictest requirement.
pub(crate) fn freshness(path: &str) -> Freshness {
    match path {
        kv_methods::RANGE
        | kv_methods::RANGE_STREAM
        | kv_methods::PUT
        | kv_methods::DELETE_RANGE
        | kv_methods::TXN
        | lease_methods::LEASE_LEASES
        | maintenance_methods::STATUS
        | auth_methods::AUTHENTICATE
        | auth_methods::AUTH_STATUS
        | auth_methods::USER_GET
        | auth_methods::USER_LIST
        | auth_methods::ROLE_GET
        | auth_methods::ROLE_LIST
        | health_methods::CHECK
        | health_methods::LIST
        | health_methods::WATCH
        | lock_methods::LOCK
        | lock_methods::UNLOCK
        | election_methods::CAMPAIGN
        | election_methods::PROCLAIM
        | election_methods::LEADER
        | election_methods::OBSERVE
        | election_methods::RESIGN => Freshness::WithRequest,
        watch_methods::WATCH
        | lease_methods::LEASE_GRANT
        | lease_methods::LEASE_REVOKE
        | lease_methods::LEASE_KEEP_ALIVE
        | lease_methods::LEASE_TIME_TO_LIVE
        | cluster_methods::MEMBER_LIST
        | cluster_methods::MEMBER_ADD
        | cluster_methods::MEMBER_REMOVE
        | cluster_methods::MEMBER_UPDATE
        | cluster_methods::MEMBER_PROMOTE => Freshness::InHandler,
        maintenance_methods::DEFRAGMENT
        | clients_methods::SAMPLE
        | maintenance_methods::HASH
        | maintenance_methods::HASH_KV
        | maintenance_methods::SNAPSHOT
        | maintenance_methods::MOVE_LEADER => Freshness::NotOutdated,
        _ => Freshness::Confirmed,
    }
}
