//! The authorization rule of each method, which applies while authentication is enabled.
//!
//! The matches are exhaustive, so a new method of these services does not compile without a rule. Methods of any other service
//! require the root role.

use reeve_api::clientspb::clients_methods;
use reeve_api::etcdserverpb::{
    auth_methods, cluster_methods, kv_methods, lease_methods, maintenance_methods, watch_methods,
};
use reeve_api::health::health_methods;
use reeve_api::journalpb::journal_methods;
use reeve_api::v3electionpb::election_methods;
use reeve_api::v3lockpb::lock_methods;

/// Who may call a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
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

/// The rule of the method with this path; `None` for an unknown method.
pub(crate) fn rule(path: &str) -> Option<Rule> {
    let kv = || kv_methods::Method::from_path(path).map(of_kv);
    let watch = || watch_methods::Method::from_path(path).map(of_watch);
    let lease = || lease_methods::Method::from_path(path).map(of_lease);
    let cluster = || cluster_methods::Method::from_path(path).map(of_cluster);
    let maintenance = || maintenance_methods::Method::from_path(path).map(of_maintenance);
    let clients = || clients_methods::Method::from_path(path).map(of_clients);
    let auth = || auth_methods::Method::from_path(path).map(of_auth);
    let health = || health_methods::Method::from_path(path).map(of_health);
    let journal = || journal_methods::Method::from_path(path).map(of_journal);
    let election = || election_methods::Method::from_path(path).map(of_election);
    let lock = || lock_methods::Method::from_path(path).map(of_lock);
    kv().or_else(watch)
        .or_else(lease)
        .or_else(cluster)
        .or_else(maintenance)
        .or_else(clients)
        .or_else(auth)
        .or_else(health)
        .or_else(journal)
        .or_else(election)
        .or_else(lock)
}

fn of_kv(method: kv_methods::Method) -> Rule {
    use kv_methods::Method;
    match method {
        Method::Range | Method::RangeStream | Method::Put | Method::DeleteRange | Method::Txn => {
            Rule::Request
        }
        Method::Compact => Rule::Root,
    }
}

fn of_watch(method: watch_methods::Method) -> Rule {
    match method {
        // Each watcher is authorized when it is created.
        watch_methods::Method::Watch => Rule::Request,
    }
}

fn of_lease(method: lease_methods::Method) -> Rule {
    use lease_methods::Method;
    match method {
        Method::LeaseGrant | Method::LeaseRevoke | Method::LeaseTimeToLive => Rule::User,
        // Each lease is authorized when a keepalive names it.
        Method::LeaseKeepAlive => Rule::Request,
        Method::LeaseLeases => Rule::User,
    }
}

fn of_cluster(method: cluster_methods::Method) -> Rule {
    use cluster_methods::Method;
    match method {
        Method::MemberList => Rule::User,
        // The handler validates the URLs before it checks for the root role.
        Method::MemberAdd => Rule::Request,
        Method::MemberRemove | Method::MemberUpdate | Method::MemberPromote => Rule::Root,
    }
}

fn of_maintenance(method: maintenance_methods::Method) -> Rule {
    use maintenance_methods::Method;
    match method {
        // Any user may list alarms. The handler authorizes requests that change them.
        Method::Status | Method::Alarm => Rule::User,
        Method::Defragment
        | Method::Hash
        | Method::HashKV
        | Method::Snapshot
        | Method::MoveLeader
        | Method::Downgrade => Rule::Root,
    }
}

fn of_clients(method: clients_methods::Method) -> Rule {
    match method {
        clients_methods::Method::Sample => Rule::Root,
    }
}

fn of_auth(method: auth_methods::Method) -> Rule {
    use auth_methods::Method;
    match method {
        Method::Authenticate | Method::AuthStatus => Rule::Public,
        // Users may read their own record and their own roles.
        Method::UserGet | Method::RoleGet => Rule::Request,
        Method::AuthEnable
        | Method::AuthDisable
        | Method::UserAdd
        | Method::UserList
        | Method::UserDelete
        | Method::UserChangePassword
        | Method::UserGrantRole
        | Method::UserRevokeRole
        | Method::RoleAdd
        | Method::RoleList
        | Method::RoleDelete
        | Method::RoleGrantPermission
        | Method::RoleRevokePermission => Rule::Root,
    }
}

fn of_health(method: health_methods::Method) -> Rule {
    match method {
        health_methods::Method::Check
        | health_methods::Method::List
        | health_methods::Method::Watch => Rule::Public,
    }
}

fn of_journal(method: journal_methods::Method) -> Rule {
    match method {
        // Entries contain password hashes.
        journal_methods::Method::Read => Rule::Root,
        journal_methods::Method::RevisionAt | journal_methods::Method::RevisionTimes => Rule::User,
    }
}

fn of_election(method: election_methods::Method) -> Rule {
    use election_methods::Method;
    match method {
        // These methods are implemented as KV requests, each of which is authorized separately.
        Method::Campaign | Method::Proclaim | Method::Leader | Method::Observe | Method::Resign => {
            Rule::Request
        }
    }
}

fn of_lock(method: lock_methods::Method) -> Rule {
    match method {
        lock_methods::Method::Lock | lock_methods::Method::Unlock => Rule::Request,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_api::schema::METHODS;

    #[test]
    fn unknown_methods_have_no_rule() {
        assert_eq!(rule("/etcdserverpb.KV/Range"), Some(Rule::Request));
        assert_eq!(rule("/etcdserverpb.KV/Compact"), Some(Rule::Root));
        for path in [
            "",
            "etcdserverpb.KV/Range",
            "/etcdserverpb.KV/",
            "/grpc.reflection.v1.ServerReflection/Info",
        ] {
            assert_eq!(rule(path), None, "{path}");
        }
    }

    #[test]
    fn every_method_has_a_rule() {
        let without = METHODS.iter().filter(|method| rule(method.path).is_none());
        let without: Vec<&str> = without.map(|method| method.path).collect();
        assert!(without.is_empty(), "{without:?}");
    }
}
