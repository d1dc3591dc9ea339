//! Random users, grants and requests. All are built from a few keys, so that their key ranges often overlap.

use super::oracle::{LETTERS, Principal, Reading};
use reeve_engine::auth::{Access, Permission, Secret};
use reeve_engine::command::{
    AuthCommand, Body, Compare, CompareTarget, DeleteRange, LeaseRevoke, Operation, Put,
    RangeRequest, Relation, Txn,
};
use reeve_tier::Random;

/// The number of leases that exist.
pub(crate) const LEASES: i64 = 3;

pub(crate) const USERS: [&[u8]; 6] = [b"root", b"ann", b"bob", b"cid", b"dan", b"eve"];
pub(crate) const ROLES: [&[u8]; 5] = [b"root", b"r1", b"r2", b"r3", b"r4"];

/// A pool of keys and range ends.
pub(crate) struct Keys(Vec<Vec<u8>>);

impl Default for Keys {
    fn default() -> Self {
        let one = LETTERS.iter().map(|letter| vec![*letter]);
        let two = LETTERS
            .iter()
            .flat_map(|one| LETTERS.iter().map(|two| vec![*one, *two]));
        Keys(one.chain(two).collect())
    }
}

/// A command or a read request.
pub(crate) enum Request<'a> {
    Command(Body<'a>),
    Reading(Reading, &'a [u8], &'a [u8]),
}

impl Keys {
    fn key(&self, random: &mut Random) -> &[u8] {
        if random.chance(1, 12) {
            b"\0"
        } else {
            &self.0[random.index(self.0.len())]
        }
    }

    fn end(&self, random: &mut Random) -> &[u8] {
        match random.index(6) {
            0 | 1 => b"",
            2 => b"\0",
            _ => &self.0[random.index(self.0.len())],
        }
    }

    fn put(&self, random: &mut Random) -> Put<'_> {
        Put {
            key: self.key(random),
            value: b"v",
            lease: if random.chance(1, 3) {
                1 + random.index(LEASES as usize) as i64
            } else {
                0
            },
            prev_kv: random.chance(1, 3),
            ..Put::default()
        }
    }

    fn delete(&self, random: &mut Random) -> DeleteRange<'_> {
        DeleteRange {
            key: self.key(random),
            range_end: self.end(random),
            prev_kv: random.chance(1, 3),
        }
    }

    fn txn(&self, random: &mut Random, depth: usize) -> Txn<'_> {
        let compare = |random: &mut Random| Compare {
            key: self.key(random),
            range_end: self.end(random),
            target: CompareTarget::Version(0),
            relation: Relation::Greater,
        };
        Txn {
            compares: (0..random.index(2)).map(|_| compare(random)).collect(),
            success: self.operations(random, depth),
            failure: self.operations(random, depth),
        }
    }

    fn operations(&self, random: &mut Random, depth: usize) -> Vec<Operation<'_>> {
        let operation = |random: &mut Random| match random.index(8) {
            0..=2 => Operation::Range(RangeRequest {
                key: self.key(random),
                range_end: self.end(random),
                ..RangeRequest::default()
            }),
            3..=5 => Operation::Put(self.put(random)),
            6 => Operation::DeleteRange(self.delete(random)),
            _ if depth == 0 => Operation::Put(self.put(random)),
            _ => Operation::Txn(self.txn(random, depth - 1)),
        };
        (0..random.index(3)).map(|_| operation(random)).collect()
    }

    pub(crate) fn request(&self, random: &mut Random) -> Request<'_> {
        let lease = 1 + random.index(LEASES as usize) as i64;
        Request::Command(match random.index(16) {
            0..=3 => Body::Put(self.put(random)),
            4..=5 => Body::DeleteRange(self.delete(random)),
            6..=8 => Body::Txn(self.txn(random, 3)),
            9 => Body::LeaseRevoke(LeaseRevoke {
                id: lease,
                expired_in_term: 0,
            }),
            10 => Body::Auth(AuthCommand::UserDelete { user: b"nobody" }),
            11 => return Request::Reading(Reading::LeaseKeys(lease), b"", b""),
            12 => return Request::Reading(Reading::KeepAlive(lease), b"", b""),
            _ => return Request::Reading(Reading::Keys, self.key(random), self.end(random)),
        })
    }

    /// A random change to users, roles or permissions.
    pub(crate) fn change(&self, random: &mut Random) -> AuthCommand<'_> {
        let (user, role) = (*random.pick(&USERS), *random.pick(&ROLES));
        match random.index(12) {
            0 | 1 => AuthCommand::UserAdd {
                user,
                password: Secret(b"hash"),
                no_password: random.chance(1, 2),
            },
            2 => AuthCommand::UserDelete { user },
            3 => AuthCommand::UserRevokeRole { user, role },
            4 | 5 => AuthCommand::UserGrantRole { user, role },
            6 => AuthCommand::RoleAdd { role },
            7 if random.chance(1, 3) => AuthCommand::RoleDelete { role },
            8 => AuthCommand::RoleRevokePermission {
                role,
                key: self.key(random),
                range_end: self.end(random),
            },
            _ => AuthCommand::RoleGrantPermission {
                role,
                permission: Permission {
                    access: *random.pick(&[Access::Read, Access::Write, Access::ReadWrite]),
                    key: self.key(random),
                    range_end: self.end(random),
                },
            },
        }
    }
}

/// A random caller: an existing user, an unknown user or an anonymous client. Its credentials usually have the current auth
/// revision.
pub(crate) fn principal(random: &mut Random, revision: u64) -> Principal {
    if random.chance(1, 20) {
        return Principal {
            name: Vec::new(),
            revision: 0,
        };
    }
    let name = if random.chance(1, 20) {
        b"stranger".to_vec()
    } else {
        random.pick(&USERS).to_vec()
    };
    let age = u64::from(random.chance(1, 20) && revision > 1);
    Principal {
        name,
        revision: revision - age,
    }
}
