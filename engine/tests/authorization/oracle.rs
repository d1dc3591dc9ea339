//! A reference implementation of authorization, which checks key ranges one key at a time.
//!
//! It shares only the request types with the engine. All keys and range ends in the test are built from [`LETTERS`], so checking a
//! few [`sample_keys`] is enough to decide whether permissions cover a range.

use reeve_engine::auth::{Access, AuthRefusal, Permission};
use reeve_engine::command::{Body, Operation, Put, Txn};
use std::collections::{BTreeMap, BTreeSet};

/// The letters from which keys are built.
pub(crate) const LETTERS: &[u8] = b"abcd";

type Key = Vec<u8>;

/// Users, roles, and which keys are attached to which lease.
#[derive(Clone, Debug, Default)]
pub(crate) struct Oracle {
    pub users: BTreeMap<Key, BTreeSet<Key>>,
    pub roles: BTreeMap<Key, Vec<Permission<Key>>>,
    pub attached: BTreeMap<i64, Vec<Key>>,
    pub revision: u64,
}

/// A caller, and the auth revision of its credentials.
#[derive(Clone, Debug)]
pub(crate) struct Principal {
    pub name: Key,
    pub revision: u64,
}

/// A request that does not go through the Raft log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reading {
    /// Range or Watch.
    Keys,
    /// A request for the keys of a lease.
    LeaseKeys(i64),
    /// A lease keepalive.
    KeepAlive(i64),
}

/// Sample keys, chosen so that no range of the test starts or ends between two consecutive ones.
fn sample_keys() -> Vec<Key> {
    let mut all = vec![vec![0], vec![0, 0]];
    for &first in LETTERS {
        all.push(vec![first]);
        all.push(vec![first, 0]);
        for &second in LETTERS {
            all.push(vec![first, second]);
            all.push(vec![first, second, 0]);
        }
    }
    all
}

fn range_contains(key: &[u8], end: &[u8], candidate: &[u8]) -> bool {
    match end {
        b"" => candidate == key,
        b"\0" => candidate >= key,
        end => key <= candidate && candidate < end,
    }
}

impl Oracle {
    /// The reason to deny this access, if any.
    fn access(
        &self,
        principal: &Principal,
        writes: bool,
        key: &[u8],
        end: &[u8],
    ) -> Option<AuthRefusal> {
        if principal.revision == 0 {
            return Some(AuthRefusal::UserEmpty);
        }
        if principal.revision < self.revision {
            return Some(AuthRefusal::OldRevision);
        }
        let Some(roles) = self.users.get(&principal.name) else {
            return Some(AuthRefusal::Denied);
        };
        if roles.contains(&b"root"[..]) {
            return None;
        }
        let granted = |candidate: &[u8]| {
            let mut all = roles
                .iter()
                .filter_map(|role| self.roles.get(role))
                .flatten();
            all.any(|permission| {
                let has_access = match permission.access {
                    Access::Read => !writes,
                    Access::Write => writes,
                    Access::ReadWrite => true,
                };
                has_access && range_contains(&permission.key, &permission.range_end, candidate)
            })
        };
        let inside = sample_keys()
            .into_iter()
            .filter(|candidate| range_contains(key, end, candidate));
        let is_allowed = granted(key) && inside.into_iter().all(|candidate| granted(&candidate));
        (!is_allowed).then_some(AuthRefusal::Denied)
    }

    fn lease(&self, principal: &Principal, writes: bool, id: i64) -> Option<AuthRefusal> {
        let is_root = |roles: &BTreeSet<Key>| roles.contains(&b"root"[..]);
        if self.users.get(&principal.name).is_some_and(is_root) {
            return None;
        }
        let mut keys = self.attached.get(&id).into_iter().flatten();
        keys.find_map(|key| self.access(principal, writes, key, b""))
    }

    fn put(&self, principal: &Principal, put: &Put<'_>) -> Option<AuthRefusal> {
        let reads = || {
            put.prev_kv
                .then(|| self.access(principal, false, put.key, b""))
                .flatten()
        };
        let lease = || self.lease(principal, true, put.lease);
        self.access(principal, true, put.key, b"")
            .or_else(lease)
            .or_else(reads)
    }

    fn txn(&self, principal: &Principal, txn: &Txn<'_>) -> Option<AuthRefusal> {
        let mut compares = txn.compares.iter();
        let refused = compares
            .find_map(|compare| self.access(principal, false, compare.key, compare.range_end));
        let operations = || {
            let mut all = txn.success.iter().chain(&txn.failure);
            all.find_map(|operation| match operation {
                Operation::Range(permission) => {
                    self.access(principal, false, permission.key, permission.range_end)
                }
                Operation::Put(put) => self.put(principal, put),
                Operation::DeleteRange(permission) => self.delete(
                    principal,
                    permission.key,
                    permission.range_end,
                    permission.prev_kv,
                ),
                Operation::Txn(nested) => self.txn(principal, nested),
                Operation::Unset => None,
            })
        };
        refused.or_else(operations)
    }

    fn delete(
        &self,
        principal: &Principal,
        key: &[u8],
        end: &[u8],
        reads: bool,
    ) -> Option<AuthRefusal> {
        let reading = || {
            reads
                .then(|| self.access(principal, false, key, end))
                .flatten()
        };
        self.access(principal, true, key, end).or_else(reading)
    }

    /// The reason to deny a command, if any.
    pub(crate) fn authorize(&self, principal: &Principal, body: &Body<'_>) -> Option<AuthRefusal> {
        match body {
            Body::Put(put) => self.put(principal, put),
            Body::DeleteRange(permission) => self.delete(
                principal,
                permission.key,
                permission.range_end,
                permission.prev_kv,
            ),
            Body::Txn(txn) => self.txn(principal, txn),
            Body::LeaseRevoke(revoke) => self.lease(principal, true, revoke.id),
            Body::Auth(_) if principal.name.is_empty() => Some(AuthRefusal::UserEmpty),
            Body::Auth(_) => match self.users.get(&principal.name) {
                None => Some(AuthRefusal::UserNotFound),
                Some(roles) if roles.contains(&b"root"[..]) => None,
                Some(_) => Some(AuthRefusal::Denied),
            },
            _ => None,
        }
    }

    /// The reason to deny a request that bypasses the Raft log, if any.
    pub(crate) fn authorize_read(
        &self,
        principal: &Principal,
        reading: Reading,
        key: &[u8],
        end: &[u8],
    ) -> Option<AuthRefusal> {
        match reading {
            Reading::Keys => self.access(principal, false, key, end),
            Reading::LeaseKeys(id) => self.lease(principal, false, id),
            Reading::KeepAlive(id) => self.lease(principal, true, id),
        }
    }
}
