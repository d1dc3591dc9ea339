//! Restores to random points of a random workload with faults.

use crate::cluster::{LONG_TTL, State, Store, three_members};
use crate::tools::{
    Archive, Archiver, assert_contains, directory, has_programs, now, succeeds, wait_until,
};
use reeve_api::authpb::Permission;
use reeve_api::etcdserverpb::{self as pb, auth_methods, kv_methods, request_op::Request};
use reeve_testing::random::Random;
use reeve_testing::server::Server;

const OPERATIONS_PER_POINT: u64 = 25;

struct Workload {
    random: Random,
    leases: Vec<i64>,
}

impl Workload {
    fn key(&mut self) -> String {
        format!("{}/{}", self.random.below(8), self.random.below(8))
    }

    fn put(&mut self) -> pb::PutRequest {
        let (length, repeats) = (
            self.random.below(40) as usize,
            *self.random.pick(&[1, 1, 1, 100]),
        );
        let has_lease = !self.leases.is_empty() && self.random.chance(40, 100);
        let ignore_value = self.random.chance(10, 100);
        pb::PutRequest {
            key: self.key().into(),
            value: self
                .random
                .bytes(if ignore_value { 0 } else { length })
                .repeat(repeats)
                .into(),
            lease: if has_lease {
                *self.random.pick(&self.leases)
            } else {
                0
            },
            ignore_value,
            ..Default::default()
        }
    }

    /// Many requests are rejected, such as a put with an expired lease. They must leave no trace in the archive.
    fn run(&mut self, store: &Store) {
        let _: Result<(), _> = match self.random.below(24) {
            0 | 1 => {
                self.leases
                    .push(store.grant(*self.random.pick(&[1, 1, LONG_TTL])));
                self.leases.drain(..self.leases.len().saturating_sub(4));
                Ok(())
            }
            2 if !self.leases.is_empty() => {
                let id = *self.random.pick(&self.leases);
                store.try_call(
                    pb::lease_methods::LEASE_REVOKE,
                    &pb::LeaseRevokeRequest { id },
                )
            }
            3 => {
                store.delete_prefix(&self.key()[..2]);
                Ok(())
            }
            4..=6 => {
                let delete = pb::DeleteRangeRequest {
                    key: self.key().into(),
                    ..Default::default()
                };
                let requests = [
                    Request::RequestPut(self.put()),
                    Request::RequestDeleteRange(delete),
                    Request::RequestPut(self.put()),
                ];
                let success = requests
                    .map(|request| pb::RequestOp {
                        request: Some(request),
                    })
                    .into();
                store.try_call(
                    kv_methods::TXN,
                    &pb::TxnRequest {
                        success,
                        ..Default::default()
                    },
                )
            }
            7..=11 => self.change_access(store),
            _ => store.try_call(kv_methods::PUT, &self.put()),
        };
    }

    fn change_access(&mut self, store: &Store) -> Result<(), tonic::Status> {
        let (user, role) = (
            format!("user{}", self.random.below(3)),
            format!("role{}", self.random.below(3)),
        );
        match self.random.below(5) {
            0 => store.try_call(
                auth_methods::USER_ADD,
                &pb::AuthUserAddRequest {
                    name: user,
                    password: "p".into(),
                    ..Default::default()
                },
            ),
            1 => store.try_call(
                auth_methods::ROLE_ADD,
                &pb::AuthRoleAddRequest { name: role },
            ),
            2 => store.try_call(
                auth_methods::USER_GRANT_ROLE,
                &pb::AuthUserGrantRoleRequest { user, role },
            ),
            3 => {
                let (perm_type, key) = (
                    self.random.below(3) as i32,
                    self.key()[..1].to_owned().into(),
                );
                let perm = Some(Permission {
                    perm_type,
                    key,
                    ..Default::default()
                });
                store.try_call(
                    auth_methods::ROLE_GRANT_PERMISSION,
                    &pb::AuthRoleGrantPermissionRequest { name: role, perm },
                )
            }
            _ => self.remove_access(store, user, role),
        }
    }

    fn remove_access(
        &mut self,
        store: &Store,
        name: String,
        role: String,
    ) -> Result<(), tonic::Status> {
        match self.random.below(7) {
            0 => store.try_call(
                auth_methods::USER_DELETE,
                &pb::AuthUserDeleteRequest { name },
            ),
            1 => store.try_call(
                auth_methods::ROLE_DELETE,
                &pb::AuthRoleDeleteRequest { role },
            ),
            2 => store.try_call(
                auth_methods::USER_REVOKE_ROLE,
                &pb::AuthUserRevokeRoleRequest { name, role },
            ),
            3 => {
                let request = pb::AuthRoleRevokePermissionRequest {
                    role,
                    key: self.key()[..1].to_owned().into(),
                    ..Default::default()
                };
                store.try_call(auth_methods::ROLE_REVOKE_PERMISSION, &request)
            }
            4 => {
                let request = pb::AuthUserChangePasswordRequest {
                    name,
                    password: "q".into(),
                    ..Default::default()
                };
                store.try_call(auth_methods::USER_CHANGE_PASSWORD, &request)
            }
            5 => store.try_call(auth_methods::AUTH_DISABLE, &()),
            _ => store.try_call(auth_methods::AUTH_ENABLE, &()),
        }
    }
}

fn enable_auth(store: &Store) {
    let root = || "root".to_owned();
    store.call::<()>(
        auth_methods::USER_ADD,
        &pb::AuthUserAddRequest {
            name: root(),
            password: "secret".into(),
            ..Default::default()
        },
    );
    store.call::<()>(
        auth_methods::USER_GRANT_ROLE,
        &pb::AuthUserGrantRoleRequest {
            user: root(),
            role: root(),
        },
    );
    store.call::<()>(auth_methods::AUTH_ENABLE, &());
}

/// A state, and a time at which every member was in it.
fn observe(stores: &[Store]) -> (State, String) {
    loop {
        let state = stores[0].state();
        stores.iter().for_each(|store| drop(store.range(0)));
        let time = now();
        if stores[0].range(0).header.unwrap().revision == state.revision {
            return (state, time);
        }
    }
}

fn check_restore(archive: &Archive, (state, time): &(State, String), is_by_time: bool) {
    let flag = if is_by_time {
        format!("--to-time={time}")
    } else {
        format!("--to-revision={}", state.revision)
    };
    let (server, output) = archive.restore(&[&flag]);
    assert_contains(
        &output,
        &[&format!("restored revision {} ", state.revision)],
    );
    // Short leases go on expiring on the restored server.
    let store = Store::new(&server);
    assert_eq!(store.range(state.revision).kvs, state.keys, "{flag}");
    if is_by_time {
        let restored = State {
            revision: state.revision,
            keys: state.keys.clone(),
            ..store.state()
        };
        assert_eq!(restored, *state, "{flag}");
    }
}

#[test]
fn restores_to_random_points_equal_the_cluster() {
    if !has_programs() {
        return;
    }
    let count = reeve_testing::tier::size(4, 6, 30);
    let mut workload = Workload {
        random: Random::with_logged_seed("random_points"),
        leases: Vec::new(),
    };
    let (place, mut servers) = (directory(), three_members());
    let archive = Archive::at(place.path());
    let connect = |servers: &[Server]| servers.iter().map(Store::new).collect::<Vec<_>>();
    enable_auth(&Store::new(&servers[0]));
    let start = |servers: &[Server]| Archiver::start(servers, &archive, &["--every=3s"]);
    let mut archiver = start(&servers);
    archiver.wait_for_output("Snapshot stored");
    let (mut stores, mut points) = (connect(&servers), Vec::new());
    for number in 0..count {
        for _ in 0..OPERATIONS_PER_POINT {
            let member = workload.random.below(3) as usize;
            workload.run(&stores[member]);
        }
        points.push(observe(&stores));
        // The short run has each fault once.
        match if number < 3 {
            number
        } else {
            workload.random.below(12)
        } {
            0 => {
                drop(archiver);
                workload.run(&stores[0]);
                archiver = start(&servers);
            }
            1 => {
                let leader = stores.iter().position(Store::is_leader).unwrap_or(0);
                servers[leader].kill();
                stores[(leader + 1) % 3].put("after", "the leader was killed");
                servers[leader].restart();
                stores = connect(&servers);
            }
            2 => {
                // Compacting revisions that are not archived yet may leave a gap, which another test covers.
                let (revision, _) = archive.end().unwrap();
                let _ = stores[0].try_call::<()>(
                    kv_methods::COMPACT,
                    &pb::CompactionRequest {
                        revision,
                        physical: false,
                    },
                );
            }
            _ => {}
        }
    }
    let end = now();
    stores[0].put("end", "");
    wait_until("the archive", || {
        archive.end().is_some_and(|(_, time)| time > end)
    });
    archiver.stop();
    drop(servers);
    assert_eq!(archive.histories().len(), 1);
    succeeds(archive.ctl(&["backup", "verify"], &[]));
    for (number, point) in points.iter().enumerate() {
        check_restore(&archive, point, number % 3 != 0);
    }
}
