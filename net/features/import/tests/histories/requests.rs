//! Random client requests. They use few names, so that they interact, and etcd rejects many of them when it applies them.

use bytes::Bytes;
use prost::Message;
use reeve_api::authpb::{Permission, UserAddOptions};
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::*;
use reeve_testing::random::Random;

use crate::session::{PASSWORDS, Session};

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const USERS: [&str; 2] = ["ann", "bob"];
const ROLES: [&str; 2] = ["red", "green"];
pub const LEASES: i64 = 3;
/// No lease expires during a test, even after a checkpoint has halved its TTL.
pub const MIN_TTL: i64 = 10_000;

pub struct Requests<'a> {
    pub random: &'a mut Random,
    pub session: Session,
    pub steps: &'a mut Vec<String>,
}

impl Requests<'_> {
    fn send(&mut self, path: &str, request: &(impl Message + std::fmt::Debug)) {
        let error = self.session.send(path, request).err();
        let error = error.as_ref().map(tonic::Status::message);
        self.steps.push(format!("{path} {request:?}: {error:?}"));
    }

    fn become_user(&mut self, name: &str) {
        let password = self.session.become_user(name);
        self.steps.push(format!("as {name}: {password:?}"));
    }

    /// Sends one request, or a few related ones.
    pub fn send_any(&mut self) {
        match self.random.below(100) {
            0..55 => self.write(),
            55..62 => self.compact(),
            62..70 => {
                let name = *self.random.pick(&["root", "ann", "bob"]);
                self.become_user(name);
            }
            70..74 => self.create_user_with_role(),
            74..94 => self.change_auth(),
            _ => self.write_during_alarms(),
        }
    }

    fn write(&mut self) {
        let id = self.random.between(1, LEASES);
        match self.random.below(20) {
            0..8 => {
                let request = self.put();
                self.send(kv_methods::PUT, &request);
            }
            8..10 => {
                let request = self.delete();
                self.send(kv_methods::DELETE_RANGE, &request);
            }
            10..15 => {
                let request = self.txn(1);
                self.send(kv_methods::TXN, &request);
            }
            15..19 => {
                let ttl = self.random.between(MIN_TTL, 2 * MIN_TTL);
                self.send(lease_methods::LEASE_GRANT, &LeaseGrantRequest { ttl, id });
            }
            _ => self.send(lease_methods::LEASE_REVOKE, &LeaseRevokeRequest { id }),
        }
    }

    fn compact(&mut self) {
        let current = self.session.keys(0).ok().and_then(|keys| keys.header);
        let current = current.map_or(2, |header| header.revision);
        let request = CompactionRequest {
            revision: self.random.between(1, current + 1),
            physical: self.random.chance(50, 100),
        };
        self.send(kv_methods::COMPACT, &request);
    }

    /// The import refuses a CORRUPT alarm, so only NOSPACE can stay active.
    fn write_during_alarms(&mut self) {
        let mut changes = vec![(AlarmType::Nospace, self.random.chance(70, 100))];
        if self.random.chance(40, 100) {
            let position = self.random.below(2) as usize;
            changes.insert(position, (AlarmType::Corrupt, true));
            changes.push((AlarmType::Corrupt, false));
        }
        changes.push((AlarmType::Nospace, self.random.chance(20, 100)));
        for (kind, is_active) in changes {
            self.become_user("root");
            let result = self.session.set_alarm(kind, is_active);
            self.steps.push(format!("{kind:?} {is_active}: {result:?}"));
            if self.random.chance(30, 100) {
                self.become_user("ann");
            }
            for _ in 0..self.random.below(5) {
                self.write();
            }
        }
    }

    fn key(&mut self) -> Bytes {
        (*self.random.pick(&KEYS)).into()
    }

    /// A single key, or a range that can be empty or unbounded.
    fn key_range(&mut self) -> (Bytes, Bytes) {
        let end = match self.random.below(10) {
            0..5 => Bytes::new(),
            5..9 => self.key(),
            _ => "\0".into(),
        };
        (self.key(), end)
    }

    fn put(&mut self) -> PutRequest {
        let mut put = PutRequest {
            key: self.key(),
            prev_kv: self.random.chance(10, 100),
            ignore_value: self.random.chance(10, 100),
            ignore_lease: self.random.chance(10, 100),
            ..PutRequest::default()
        };
        if !put.ignore_value {
            put.value = self.random.below(100).to_string().into();
        }
        if !put.ignore_lease && self.random.chance(30, 100) {
            put.lease = self.random.between(1, LEASES);
        }
        put
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        let (key, range_end) = self.key_range();
        DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.random.chance(20, 100),
        }
    }

    /// There are no ranges. If one fails, older etcd releases reject the transaction only on the member that received it, and
    /// apply it on the other members and after a restart.
    fn txn(&mut self, depth: u32) -> TxnRequest {
        let compare = (0..self.random.below(2)).map(|_| Compare {
            result: self.random.below(4) as i32,
            key: self.key(),
            target_union: Some(compare::TargetUnion::Version(self.random.between(0, 2))),
            ..Compare::default()
        });
        TxnRequest {
            compare: compare.collect(),
            success: self.operations(depth),
            failure: self.operations(depth),
        }
    }

    fn operations(&mut self, depth: u32) -> Vec<RequestOp> {
        let operations = (0..self.random.below(3)).map(|_| RequestOp {
            request: Some(match self.random.below(4) {
                0 if depth > 0 => Request::RequestTxn(self.txn(depth - 1)),
                1 => {
                    // etcd overlooks that an unbounded delete overlaps a put. It can then crash, or miscount the key's versions.
                    let mut delete = self.delete();
                    if delete.range_end == "\0" {
                        delete.range_end = "z".into();
                    }
                    Request::RequestDeleteRange(delete)
                }
                _ => Request::RequestPut(self.put()),
            }),
        });
        operations.collect()
    }

    fn create_user_with_role(&mut self) {
        self.become_user("root");
        let (user, role) = (*self.random.pick(&USERS), *self.random.pick(&ROLES));
        for kind in [0, 1, 2, 3, 3, 4] {
            self.send_auth(kind, user, role);
        }
        self.become_user(user);
    }

    fn change_auth(&mut self) {
        if self.random.chance(80, 100) {
            self.become_user("root");
        }
        let (user, role) = (*self.random.pick(&USERS), *self.random.pick(&ROLES));
        let kind = self.random.below(11);
        self.send_auth(kind, user, role);
    }

    fn send_auth(&mut self, kind: u64, user: &str, role: &str) {
        use auth_methods::*;
        let (name, role) = (user.to_owned(), role.to_owned());
        let password = (*self.random.pick(&PASSWORDS)).to_owned();
        let (key, range_end) = self.key_range();
        match kind {
            0 => {
                let no_password = self.random.chance(15, 100);
                let request = AuthUserAddRequest {
                    name,
                    password: if no_password { String::new() } else { password },
                    options: Some(UserAddOptions { no_password }),
                    ..AuthUserAddRequest::default()
                };
                self.send(USER_ADD, &request);
            }
            1 => self.send(ROLE_ADD, &AuthRoleAddRequest { name: role }),
            2 => self.send(
                USER_GRANT_ROLE,
                &AuthUserGrantRoleRequest { user: name, role },
            ),
            3 => {
                let is_empty = range_end > "\0" && range_end <= key;
                let range_end = if is_empty && self.random.chance(80, 100) {
                    "z".into()
                } else {
                    range_end
                };
                let perm = Some(Permission {
                    perm_type: self.random.below(3) as i32,
                    key,
                    range_end,
                });
                let request = AuthRoleGrantPermissionRequest { name: role, perm };
                self.send(ROLE_GRANT_PERMISSION, &request);
            }
            4 => self.send(AUTH_ENABLE, &()),
            5 => self.send(AUTH_DISABLE, &()),
            6 => self.send(USER_DELETE, &AuthUserDeleteRequest { name }),
            7 => self.send(ROLE_DELETE, &AuthRoleDeleteRequest { role }),
            8 => self.send(USER_REVOKE_ROLE, &AuthUserRevokeRoleRequest { name, role }),
            9 => {
                let request = AuthUserChangePasswordRequest {
                    name,
                    password,
                    ..AuthUserChangePasswordRequest::default()
                };
                self.send(USER_CHANGE_PASSWORD, &request);
            }
            _ => {
                let request = AuthRoleRevokePermissionRequest {
                    role,
                    key,
                    range_end,
                };
                self.send(ROLE_REVOKE_PERMISSION, &request);
            }
        }
    }
}
