//! The gRPC methods that the proxy supports, and how it forwards each.

use reeve_api::etcdserverpb::{
    auth_methods as auth, cluster_methods as cluster, kv_methods as kv, lease_methods as lease,
    maintenance_methods as maintenance, watch_methods as watch,
};
use reeve_api::health::health_methods as health;
use reeve_api::v3electionpb::election_methods as election;
use reeve_api::v3lockpb::lock_methods as lock;

/// How a method is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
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

use Kind::{KeepAlive, NonRetryable, Retryable, ServerStream, Watch};

/// All methods, the most frequent first.
pub(super) const METHODS: [(&str, Kind); 52] = [
    (kv::RANGE, Retryable),
    (kv::PUT, NonRetryable),
    (kv::TXN, NonRetryable),
    (kv::DELETE_RANGE, NonRetryable),
    (kv::RANGE_STREAM, ServerStream),
    (kv::COMPACT, NonRetryable),
    (watch::WATCH, Watch),
    (lease::LEASE_KEEP_ALIVE, KeepAlive),
    (lease::LEASE_GRANT, Retryable),
    (lease::LEASE_REVOKE, Retryable),
    (lease::LEASE_TIME_TO_LIVE, Retryable),
    (lease::LEASE_LEASES, Retryable),
    (cluster::MEMBER_ADD, NonRetryable),
    (cluster::MEMBER_REMOVE, NonRetryable),
    (cluster::MEMBER_UPDATE, NonRetryable),
    (cluster::MEMBER_LIST, Retryable),
    (cluster::MEMBER_PROMOTE, NonRetryable),
    (maintenance::ALARM, Retryable),
    (maintenance::STATUS, Retryable),
    (maintenance::DEFRAGMENT, NonRetryable),
    (maintenance::HASH, Retryable),
    (maintenance::HASH_KV, Retryable),
    (maintenance::SNAPSHOT, ServerStream),
    (maintenance::MOVE_LEADER, NonRetryable),
    (maintenance::DOWNGRADE, NonRetryable),
    (auth::AUTH_ENABLE, NonRetryable),
    (auth::AUTH_DISABLE, NonRetryable),
    (auth::AUTH_STATUS, Retryable),
    (auth::AUTHENTICATE, Retryable),
    (auth::USER_ADD, NonRetryable),
    (auth::USER_GET, Retryable),
    (auth::USER_LIST, Retryable),
    (auth::USER_DELETE, NonRetryable),
    (auth::USER_CHANGE_PASSWORD, NonRetryable),
    (auth::USER_GRANT_ROLE, NonRetryable),
    (auth::USER_REVOKE_ROLE, NonRetryable),
    (auth::ROLE_ADD, NonRetryable),
    (auth::ROLE_GET, Retryable),
    (auth::ROLE_LIST, Retryable),
    (auth::ROLE_DELETE, NonRetryable),
    (auth::ROLE_GRANT_PERMISSION, NonRetryable),
    (auth::ROLE_REVOKE_PERMISSION, NonRetryable),
    (election::CAMPAIGN, NonRetryable),
    (election::PROCLAIM, NonRetryable),
    (election::LEADER, Retryable),
    (election::OBSERVE, ServerStream),
    (election::RESIGN, NonRetryable),
    (lock::LOCK, NonRetryable),
    (lock::UNLOCK, NonRetryable),
    (health::CHECK, Retryable),
    (health::LIST, Retryable),
    (health::WATCH, ServerStream),
];

/// An entry of [`METHODS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Method {
    /// Its index in the table.
    pub(super) index: usize,
    pub(super) path: &'static str,
    pub(super) kind: Kind,
}

impl Method {
    pub(super) fn from_path(path: &str) -> Option<Self> {
        let index = METHODS.iter().position(|(known, _)| *known == path)?;
        let (path, kind) = METHODS.get(index)?;
        Some(Method {
            index,
            path,
            kind: *kind,
        })
    }
}
