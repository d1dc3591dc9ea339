//! Who may do what, in the plainest words: sets of keys are looked at key by key.
//!
//! It shares no code with the engine but the types of requests. All keys and ends of the test begin in [`LETTERS`], so a
//! few [`landmarks`] tell whether an interval lies within others.

use reeve_engine::auth::{Access, AuthRefusal, Permission};
use reeve_engine::command::{Body, Operation, Put, Txn};
use std::collections::{BTreeMap, BTreeSet};

/// The first letters of all keys.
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

/// Who asks, with credentials of this revision.
#[derive(Clone, Debug)]
pub(crate) struct Principal {
    pub name: Key,
    pub revision: u64,
}

/// What is asked of the server besides commands.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reading {
    /// Range or Watch.
    Keys,
    /// The keys of a lease.
    LeaseKeys(i64),
    /// A lease is kept alive.
    KeepAlive(i64),
}

/// Between two of these that follow each other, no interval of the test begins or ends.
fn landmarks() -> Vec<Key> {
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

fn holds(key: &[u8], end: &[u8], one: &[u8]) -> bool {
    match end {
        b"" => one == key,
        b"\0" => one >= key,
        end => key <= one && one < end,
    }
}

impl Oracle {
    /// What speaks against this, if anything.
    fn access(&self, who: &Principal, writes: bool, key: &[u8], end: &[u8]) -> Option<AuthRefusal> {
        if who.revision == 0 {
            return Some(AuthRefusal::UserEmpty);
        }
        if who.revision < self.revision {
            return Some(AuthRefusal::OldRevision);
        }
        let Some(roles) = self.users.get(&who.name) else {
            return Some(AuthRefusal::Denied);
        };
        if roles.contains(&b"root"[..]) {
            return None;
        }
        let granted = |one: &[u8]| {
            let mut all = roles
                .iter()
                .filter_map(|role| self.roles.get(role))
                .flatten();
            all.any(|permission| {
                let fits = match permission.access {
                    Access::Read => !writes,
                    Access::Write => writes,
                    Access::ReadWrite => true,
                };
                fits && holds(&permission.key, &permission.range_end, one)
            })
        };
        let inside = landmarks().into_iter().filter(|one| holds(key, end, one));
        let may = granted(key) && inside.into_iter().all(|one| granted(&one));
        (!may).then_some(AuthRefusal::Denied)
    }

    fn lease(&self, who: &Principal, writes: bool, id: i64) -> Option<AuthRefusal> {
        let is_root = |roles: &BTreeSet<Key>| roles.contains(&b"root"[..]);
        if self.users.get(&who.name).is_some_and(is_root) {
            return None;
        }
        let mut keys = self.attached.get(&id).into_iter().flatten();
        keys.find_map(|key| self.access(who, writes, key, b""))
    }

    fn put(&self, who: &Principal, put: &Put<'_>) -> Option<AuthRefusal> {
        let reads = || {
            put.prev_kv
                .then(|| self.access(who, false, put.key, b""))
                .flatten()
        };
        let lease = || self.lease(who, true, put.lease);
        self.access(who, true, put.key, b"")
            .or_else(lease)
            .or_else(reads)
    }

    fn txn(&self, who: &Principal, txn: &Txn<'_>) -> Option<AuthRefusal> {
        let mut compares = txn.compares.iter();
        let refused =
            compares.find_map(|compare| self.access(who, false, compare.key, compare.range_end));
        let operations = || {
            let mut all = txn.success.iter().chain(&txn.failure);
            all.find_map(|operation| match operation {
                Operation::Range(permission) => {
                    self.access(who, false, permission.key, permission.range_end)
                }
                Operation::Put(put) => self.put(who, put),
                Operation::DeleteRange(permission) => self.delete(
                    who,
                    permission.key,
                    permission.range_end,
                    permission.prev_kv,
                ),
                Operation::Txn(nested) => self.txn(who, nested),
                Operation::Unset => None,
            })
        };
        refused.or_else(operations)
    }

    fn delete(&self, who: &Principal, key: &[u8], end: &[u8], reads: bool) -> Option<AuthRefusal> {
        let reading = || reads.then(|| self.access(who, false, key, end)).flatten();
        self.access(who, true, key, end).or_else(reading)
    }

    /// What speaks against a command.
    pub(crate) fn authorize(&self, who: &Principal, body: &Body<'_>) -> Option<AuthRefusal> {
        match body {
            Body::Put(put) => self.put(who, put),
            Body::DeleteRange(permission) => self.delete(
                who,
                permission.key,
                permission.range_end,
                permission.prev_kv,
            ),
            Body::Txn(txn) => self.txn(who, txn),
            Body::LeaseRevoke(revoke) => self.lease(who, true, revoke.id),
            Body::Auth(_) if who.name.is_empty() => Some(AuthRefusal::UserEmpty),
            Body::Auth(_) => match self.users.get(&who.name) {
                None => Some(AuthRefusal::UserNotFound),
                Some(roles) if roles.contains(&b"root"[..]) => None,
                Some(_) => Some(AuthRefusal::Denied),
            },
            _ => None,
        }
    }

    /// What speaks against a request that does not pass through the log.
    pub(crate) fn authorize_read(
        &self,
        who: &Principal,
        reading: Reading,
        key: &[u8],
        end: &[u8],
    ) -> Option<AuthRefusal> {
        match reading {
            Reading::Keys => self.access(who, false, key, end),
            Reading::LeaseKeys(id) => self.lease(who, false, id),
            Reading::KeepAlive(id) => self.lease(who, true, id),
        }
    }
}
