//! `verify` must notice any difference between the replayed changes and the next snapshot.

use super::snapshot::Snapshot;
use super::state::State;
use super::*;
use aws_lc_rs::digest::{SHA256, digest};
use prost::Message as _;
use reeve_api::journalpb::auth_changed::Action;
use reeve_api::journalpb::entry::Effect;
use reeve_api::journalpb::{AuthChanged, Entry, LeaseGranted};
use reeve_api::{authpb, leasepb};
use reeve_bbolt::FileWriter;
use reeve_bbolt::schema::{self, RevisionKey};
use std::io::Write as _;

/// A record of a snapshot: its bucket, key and value.
type Row = (&'static str, Vec<u8>, Vec<u8>);

fn state_of(rows: &[Row]) -> State {
    let write = |writer: &mut FileWriter| {
        let auth = [schema::AUTH, schema::AUTH_ROLES, schema::AUTH_USERS];
        for bucket in auth
            .into_iter()
            .chain([schema::KEY, schema::LEASE, schema::META])
        {
            writer.bucket(bucket).unwrap();
            for (_, key, value) in rows.iter().filter(|row| row.0 == bucket) {
                writer.put(key, value).unwrap();
            }
        }
        writer.finish().unwrap()
    };
    let mut writer = FileWriter::writing(write(&mut FileWriter::measuring()));
    write(&mut writer);
    let (bytes, mut file) = (writer.take(), tempfile::tempfile().unwrap());
    file.write_all(&[&bytes, digest(&SHA256, &bytes).as_ref()].concat())
        .unwrap();
    State::of(&Snapshot::open(&file).unwrap()).unwrap()
}

fn change(effect: Effect) -> Change {
    let entry = Entry {
        revision: 5,
        effect: Some(effect),
        ..Entry::default()
    };
    let events = Vec::new();
    Change { entry, events }
}

fn permission() -> authpb::Permission {
    authpb::Permission {
        perm_type: 1,
        key: "a".into(),
        range_end: "b".into(),
    }
}

/// A change of the user `root` or the role `root`.
fn auth(action: Action) -> Change {
    change(Effect::AuthChanged(AuthChanged {
        action: action.into(),
        user: "root".into(),
        role: "root".into(),
        password_hash: format!("{action:?}").into(),
        permission: Some(permission()),
        no_password: false,
    }))
}

#[test]
fn each_missing_change_is_noticed() {
    let user = authpb::User {
        name: "root".into(),
        password: "UserChangePassword".into(),
        roles: vec!["root".to_owned()],
        options: None,
    };
    let role = authpb::Role {
        name: "root".into(),
        key_permission: vec![permission()],
    };
    let lease = leasepb::Lease {
        id: 1,
        ttl: 60,
        remaining_ttl: 0,
    };
    let compacted = RevisionKey {
        main: 3,
        ..RevisionKey::default()
    };
    let snapshot = state_of(&[
        (schema::AUTH, schema::AUTH_ENABLED.to_vec(), vec![1]),
        (schema::AUTH_ROLES, b"root".to_vec(), role.encode_to_vec()),
        (schema::AUTH_USERS, b"root".to_vec(), user.encode_to_vec()),
        (schema::LEASE, vec![1], lease.encode_to_vec()),
        (
            schema::META,
            schema::SCHEDULED_COMPACTION.to_vec(),
            compacted.encode(),
        ),
    ]);
    let changes = [
        (auth(Action::UserChangePassword), "users"),
        (auth(Action::RoleGrantPermission), "roles"),
        (auth(Action::AuthEnable), "authentication status"),
        (
            change(Effect::LeaseGranted(LeaseGranted { id: 1, ttl: 60 })),
            "leases",
        ),
        (change(Effect::Compacted(3)), "compacted revision"),
    ];
    for (_, missing) in &changes {
        let mut state = state_of(&[]);
        for action in [Action::UserAdd, Action::RoleAdd, Action::UserGrantRole] {
            assert!(state.apply(&auth(action)));
        }
        for (change, _) in changes.iter().filter(|(_, part)| part != missing) {
            assert!(state.apply(change));
        }
        assert_eq!(state.differences(&snapshot), [*missing]);
    }
}

#[test]
fn a_change_that_the_cluster_would_refuse_is_noticed() {
    for action in [
        Action::AuthEnable,
        Action::UserDelete,
        Action::UserChangePassword,
        Action::UserGrantRole,
        Action::UserRevokeRole,
        Action::RoleDelete,
        Action::RoleGrantPermission,
        Action::RoleRevokePermission,
    ] {
        assert!(!State::default().apply(&auth(action)), "{action:?}");
    }
    for action in [Action::UserAdd, Action::RoleAdd] {
        let mut state = State::default();
        assert!(state.apply(&auth(action)) && !state.apply(&auth(action)));
    }
}
