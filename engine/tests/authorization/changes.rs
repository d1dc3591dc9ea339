//! Tests of etcd's rules for users, roles and permissions, and regression tests for etcd's authorization CVEs.

use super::Server;
use super::oracle::Principal;
use reeve_engine::apply::{Applied, Applier};
use reeve_engine::auth::{
    Access, AuthRefusal, Permission, Secret, TokenChange, load_role, load_user,
};
use reeve_engine::command::{
    AuthCommand, Body, DeleteRange, LeaseGrant, LeaseRevoke, Operation, Put, RangeRequest, Refusal,
    Txn,
};

const PASSWORD: Secret<&[u8]> = Secret(b"hash");

fn add(user: &[u8]) -> AuthCommand<'_> {
    AuthCommand::UserAdd {
        user,
        password: PASSWORD,
        no_password: false,
    }
}

fn grant<'a>(
    role: &'a [u8],
    access: Access,
    key: &'a [u8],
    range_end: &'a [u8],
) -> AuthCommand<'a> {
    AuthCommand::RoleGrantPermission {
        role,
        permission: Permission {
            access,
            key,
            range_end,
        },
    }
}

/// A server with authentication enabled and a user `ann` who has these permissions.
fn server_with_ann(permissions: &[(Access, &[u8], &[u8])]) -> Server {
    let mut server = Server::new();
    server.enable();
    let (user, role) = (&b"ann"[..], &b"r"[..]);
    let mut commands = vec![
        add(user),
        AuthCommand::RoleAdd { role },
        AuthCommand::UserGrantRole { user, role },
    ];
    let permissions = permissions.iter();
    commands.extend(permissions.map(|(access, key, end)| grant(role, *access, key, end)));
    for command in commands {
        let root = server.root();
        server.change(&root, command).unwrap();
    }
    server
}

fn ann(server: &Server) -> Principal {
    Principal {
        name: b"ann".to_vec(),
        ..server.root()
    }
}

const DENIED: Refusal = Refusal::Auth(AuthRefusal::Denied);

#[test]
#[allow(clippy::too_many_lines, reason = "a table with one row per command")]
fn only_changes_increment_the_auth_revision() {
    let mut server = Server::new();
    let root = server.root();
    let mut expected = 1;
    let steps: [(AuthCommand<'_>, Result<(), AuthRefusal>, u64); 25] = [
        (AuthCommand::Disable, Ok(()), 0),
        (AuthCommand::Enable, Err(AuthRefusal::NoRootUser), 0),
        (add(b"root"), Ok(()), 1),
        (add(b"root"), Err(AuthRefusal::UserExists), 0),
        (add(b""), Err(AuthRefusal::UserEmpty), 0),
        (AuthCommand::Enable, Err(AuthRefusal::NoRootRole), 0),
        // The root role can be granted without being created first.
        (
            AuthCommand::UserGrantRole {
                user: b"root",
                role: b"root",
            },
            Ok(()),
            1,
        ),
        (
            AuthCommand::UserGrantRole {
                user: b"root",
                role: b"root",
            },
            Ok(()),
            0,
        ),
        (
            AuthCommand::UserGrantRole {
                user: b"root",
                role: b"r",
            },
            Err(AuthRefusal::RoleNotFound),
            0,
        ),
        (
            AuthCommand::UserGrantRole {
                user: b"bob",
                role: b"r",
            },
            Err(AuthRefusal::UserNotFound),
            0,
        ),
        (
            AuthCommand::RoleAdd { role: b"" },
            Err(AuthRefusal::RoleEmpty),
            0,
        ),
        (AuthCommand::RoleAdd { role: b"r" }, Ok(()), 1),
        (
            AuthCommand::RoleAdd { role: b"r" },
            Err(AuthRefusal::RoleExists),
            0,
        ),
        (grant(b"r", Access::Read, b"a", b"b"), Ok(()), 1),
        (
            grant(b"r", Access::Read, b"b", b"a"),
            Err(AuthRefusal::InvalidManagement),
            0,
        ),
        (
            grant(b"r", Access::Read, b"", b"\0"),
            Err(AuthRefusal::InvalidManagement),
            0,
        ),
        (
            grant(b"s", Access::Read, b"a", b"b"),
            Err(AuthRefusal::RoleNotFound),
            0,
        ),
        (
            AuthCommand::RoleRevokePermission {
                role: b"r",
                key: b"a",
                range_end: b"",
            },
            Err(AuthRefusal::PermissionNotGranted),
            0,
        ),
        (AuthCommand::Enable, Ok(()), 0),
        (AuthCommand::Enable, Ok(()), 0),
        (
            AuthCommand::UserDelete { user: b"root" },
            Err(AuthRefusal::InvalidManagement),
            0,
        ),
        (
            AuthCommand::RoleDelete { role: b"root" },
            Err(AuthRefusal::InvalidManagement),
            0,
        ),
        (
            AuthCommand::UserRevokeRole {
                user: b"root",
                role: b"root",
            },
            Err(AuthRefusal::InvalidManagement),
            0,
        ),
        (
            AuthCommand::UserRevokeRole {
                user: b"root",
                role: b"r",
            },
            Err(AuthRefusal::RoleNotGranted),
            0,
        ),
        (AuthCommand::Disable, Ok(()), 1),
    ];
    for (command, outcome, increment) in steps {
        assert_eq!(server.change(&root, command), outcome, "{command:?}");
        expected += increment;
        assert_eq!(server.state().revision, expected, "{command:?}");
    }
}

#[test]
fn granting_a_permission_again_changes_its_access_type() {
    let mut server = server_with_ann(&[
        (Access::ReadWrite, b"a", b"b"),
        (Access::ReadWrite, b"a", b"c"),
        (Access::Read, b"a", b"c"),
    ]);
    let role = load_role(&server.store, b"r").unwrap().unwrap();
    let stored: Vec<_> = role
        .permissions
        .iter()
        .map(|permission| (permission.access, permission.range_end.as_slice()))
        .collect();
    assert_eq!(
        stored,
        [(Access::ReadWrite, &b"b"[..]), (Access::Read, b"c")]
    );
    let ann = ann(&server);
    let mut put = |key| {
        let body = Body::Put(Put {
            key,
            ..Put::default()
        });
        server.apply(&ann, &body).map(|_| ())
    };
    assert_eq!((put(b"ab"), put(b"b")), (Ok(()), Err(DENIED)));
}

#[test]
fn a_deleted_role_is_revoked_from_all_users() {
    let mut server = server_with_ann(&[(Access::ReadWrite, b"a", b"b")]);
    let root = server.root();
    for number in 0..50 {
        let name = format!("u{number}");
        let user = name.as_bytes();
        server.change(&root, add(user)).unwrap();
        let role = b"r";
        server
            .change(&root, AuthCommand::UserGrantRole { user, role })
            .unwrap();
    }
    server
        .change(&root, AuthCommand::RoleDelete { role: b"r" })
        .unwrap();
    for user in [&b"ann"[..], b"u0", b"u49"] {
        let record = load_user(&server.store, user).unwrap().unwrap();
        assert!(record.roles.is_empty());
    }
    assert_eq!(load_role(&server.store, b"r").unwrap(), None);
    // A recreated role is not granted to any user.
    server
        .change(&root, AuthCommand::RoleAdd { role: b"r" })
        .unwrap();
    let put = Body::Put(Put {
        key: b"a",
        ..Put::default()
    });
    let ann = ann(&server);
    assert_eq!(server.apply(&ann, &put), Err(DENIED));
}

#[test]
fn tokens_are_issued_on_login_and_revoked_on_auth_changes() {
    let mut server = server_with_ann(&[]);
    let anonymous = Principal {
        name: Vec::new(),
        ..server.root()
    };
    let outdated = Principal {
        name: Vec::new(),
        revision: anonymous.revision - 1,
    };
    let mut tokens = |caller: &Principal, command| match server.apply(caller, &Body::Auth(command))
    {
        Ok(Applied::Auth { tokens, .. }) => Ok(tokens),
        Ok(other) => panic!("{other:?}"),
        Err(refusal) => Err(refusal),
    };
    let log_in = |user| AuthCommand::Authenticate {
        user,
        token: Secret(b"abcdefgh"),
    };
    // A login with an old auth revision is refused, because the password may have changed since it was checked.
    let refused = tokens(&outdated, log_in(b"ann"));
    assert_eq!(refused, Err(Refusal::Auth(AuthRefusal::OldRevision)));
    let issued = tokens(&anonymous, log_in(b"ann")).unwrap();
    let Some(TokenChange::Issued { user, token }) = issued else {
        panic!("{issued:?}");
    };
    assert_eq!(user, b"ann");
    assert!(token.0.starts_with("abcdefgh."));
    let again = tokens(&anonymous, log_in(b"ann")).unwrap();
    assert_ne!(
        again,
        Some(TokenChange::Issued { user, token }),
        "tokens must be unique"
    );
    let refused = tokens(&anonymous, log_in(b"bob"));
    assert_eq!(refused, Err(Refusal::Auth(AuthRefusal::Failed)));
    let root = Principal {
        name: b"root".to_vec(),
        revision: 1,
    };
    let password = AuthCommand::UserChangePassword {
        user: b"ann",
        password: PASSWORD,
    };
    for command in [password, AuthCommand::UserDelete { user: b"ann" }] {
        let revoked = Some(TokenChange::RevokedOf(b"ann".to_vec()));
        assert_eq!(tokens(&root, command), Ok(revoked));
    }
    assert_eq!(
        tokens(&root, AuthCommand::Disable),
        Ok(Some(TokenChange::AllRevoked))
    );
    let refused = tokens(&anonymous, log_in(b"root"));
    assert_eq!(refused, Err(Refusal::Auth(AuthRefusal::NotEnabled)));
}

#[test]
fn permissions_survive_a_restart_and_affect_the_digest() {
    let permissions = [(Access::ReadWrite, &b"a"[..], &b"b"[..])];
    let mut server = server_with_ann(&permissions);
    server.applier.save(&mut server.store).unwrap();
    let digest = server.applier.state().digest;
    server.applier = Applier::open(&server.store).unwrap();
    let (ann, key) = (ann(&server), b"b");
    let put = Body::Put(Put {
        key,
        ..Put::default()
    });
    assert_eq!(server.apply(&ann, &put), Err(DENIED));
    let digest_of = |permissions: &[_]| server_with_ann(permissions).applier.state().digest;
    assert_eq!(digest_of(&permissions), digest);
    assert_ne!(digest_of(&[(Access::Read, &b"a"[..], &b"b"[..])]), digest);
}

#[test]
fn the_size_of_a_role_record_is_limited() {
    let mut server = server_with_ann(&[]);
    let root = server.root();
    let mut key = vec![b'k'; 3 << 20];
    let mut outcome = Vec::new();
    for letter in b"abcd" {
        key[0] = *letter;
        outcome.push(server.change(&root, grant(b"r", Access::Read, &key, b"")));
    }
    let too_large = Err(AuthRefusal::TooLarge);
    assert_eq!(outcome, [Ok(()), Ok(()), too_large, too_large]);
}

fn txn(success: Vec<Operation<'_>>) -> Txn<'_> {
    Txn {
        success,
        ..Txn::default()
    }
}

#[test]
fn cve_2026_33343_ranges_in_nested_transactions_need_permission() {
    let mut server = server_with_ann(&[(Access::ReadWrite, b"a", b"b")]);
    let ann = ann(&server);
    let range = |key| {
        Operation::Range(RangeRequest {
            key,
            ..RangeRequest::default()
        })
    };
    let put = || {
        Operation::Put(Put {
            key: b"a",
            ..Put::default()
        })
    };
    for (key, outcome) in [(b"a", None), (b"x", Some(DENIED))] {
        let mut nested = txn(vec![put(), range(key)]);
        for _ in 0..100 {
            nested = txn(vec![Operation::Txn(nested)]);
        }
        // Permissions are also required for the branch that does not run.
        let other = Txn {
            failure: vec![Operation::Txn(nested.clone())],
            ..Txn::default()
        };
        for body in [Body::Txn(nested), Body::Txn(other)] {
            assert_eq!(server.apply(&ann, &body).err(), outcome);
        }
    }
}

#[test]
fn cve_2026_44283_prev_kv_and_leases_in_transactions_need_permission() {
    let mut server = server_with_ann(&[(Access::Write, b"a", b"b")]);
    let (root, ann) = (server.root(), ann(&server));
    for id in [1, 2] {
        server
            .apply(&root, &Body::LeaseGrant(LeaseGrant { id, ttl: 60 }))
            .unwrap();
    }
    let put = |key, lease, prev_kv| Put {
        key,
        lease,
        prev_kv,
        ..Put::default()
    };
    server
        .apply(&root, &Body::Put(put(b"x", 1, false)))
        .unwrap();
    let cases = [
        (put(b"a", 0, false), None),
        (put(b"a", 0, true), Some(DENIED)),
        (put(b"a", 1, false), Some(DENIED)),
        (put(b"a", 2, false), None),
    ];
    for (put, outcome) in cases {
        let nested = txn(vec![Operation::Txn(txn(vec![Operation::Put(put)]))]);
        for body in [Body::Put(put), Body::Txn(nested)] {
            assert_eq!(server.apply(&ann, &body).err(), outcome, "{body:?}");
        }
    }
    let delete = DeleteRange {
        key: b"a",
        prev_kv: true,
        ..DeleteRange::default()
    };
    let nested = txn(vec![Operation::DeleteRange(delete)]);
    for body in [Body::DeleteRange(delete), Body::Txn(nested)] {
        assert_eq!(server.apply(&ann, &body).err(), Some(DENIED));
    }
}

#[test]
fn cve_2026_33413_revoking_a_lease_needs_permission_on_its_keys() {
    let mut server = server_with_ann(&[(Access::Write, b"a", b"b")]);
    let (root, ann) = (server.root(), ann(&server));
    for (id, key) in [(1, b"a"), (2, b"x")] {
        server
            .apply(&root, &Body::LeaseGrant(LeaseGrant { id, ttl: 60 }))
            .unwrap();
        let put = Put {
            key,
            lease: id,
            ..Put::default()
        };
        server.apply(&root, &Body::Put(put)).unwrap();
    }
    let revoke = |id, expired_in_term| {
        Body::LeaseRevoke(LeaseRevoke {
            id,
            expired_in_term,
        })
    };
    assert_eq!(server.apply(&ann, &revoke(1, 0)).err(), None);
    assert_eq!(server.apply(&ann, &revoke(2, 0)), Err(DENIED));
    // An expired lease is revoked regardless of permissions on its keys.
    let anonymous = Principal {
        name: Vec::new(),
        revision: 0,
    };
    assert_eq!(server.apply(&anonymous, &revoke(2, 1)).err(), None);
}
