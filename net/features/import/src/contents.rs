//! Imports the history, leases, users and roles of an etcd database. Its members and alarms are not imported.

use crate::history::{Compactions, current_revision};
use crate::lineage;
use crate::new_store::NewStore;
use crate::packed_history::{PackedChange, each_packed_group};
use crate::snapshot_file::SnapshotFile;
use prost::Message;
use reeve_api::{authpb, leasepb};
use reeve_bbolt::schema;
use reeve_datadir::failure::Failure;
use reeve_engine::auth::{
    Access, AuthState, Permission, RoleRecord, Secret, UserRecord, import_role, import_state,
    import_user,
};
use reeve_engine::lease::{LeaseRow, save_lease};
use reeve_engine::mvcc::{EtcdRecord, HistoryImport, ImportedState, Revision, save_bump};
use reeve_node::RestoredMembers;

/// A summary of an import.
#[derive(Clone, Copy, Debug, Default)]
pub struct ImportSummary {
    /// The current revision.
    pub revision: i64,
    /// The number of puts and deletes in the history.
    pub changes: u64,
}

/// Imports the etcd database `file` into an empty store, and raises the store's revision by `bump`. `progress` is called with the
/// size of each record.
pub fn import_database(
    file: &SnapshotFile,
    store: &mut NewStore<'_>,
    members: &RestoredMembers,
    bump: i64,
    progress: &mut dyn FnMut(u64),
) -> Result<ImportSummary, Failure> {
    let bump = Bump::Add(bump);
    import(file, store, members, bump, progress)
}

/// As [`import_database`], for a restore in which the revision jump replaces a bump. The result is the same whether or not `etcdutl`
/// has bumped `file`, so the hosts of one restore may use either tool.
///
/// A bump that stayed would put a recent backup ahead of the clock, from where two restores jump to the same revision.
pub fn import_without_bump(
    file: &SnapshotFile,
    store: &mut NewStore<'_>,
    members: &RestoredMembers,
    progress: &mut dyn FnMut(u64),
) -> Result<ImportSummary, Failure> {
    import(file, store, members, Bump::Remove, progress)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bump {
    Add(i64),
    Remove,
}

fn import(
    file: &SnapshotFile,
    store: &mut NewStore<'_>,
    members: &RestoredMembers,
    bump: Bump,
    progress: &mut dyn FnMut(u64),
) -> Result<ImportSummary, Failure> {
    file.storage_version()?;
    let mut compactions = Compactions::read(file)?;
    let mut removed_bump = None;
    if bump == Bump::Remove {
        removed_bump = bump_of_restore(file)?;
        // A bump overwrites the scheduled compaction. The jump compacts more than that anyway.
        compactions.scheduled = compactions.finished;
    }

    let mut summary = ImportSummary {
        revision: compactions.scheduled.max(1),
        changes: 0,
    };
    let mut last_record = 0;
    let mut history = HistoryImport::new(compactions.finished);
    let mut add = |store: &mut NewStore<'_>, change: &PackedChange<'_>| {
        let revision = change.revision;
        if Some(revision.main) == removed_bump {
            return Ok(());
        }
        summary.revision = summary.revision.max(revision.main);
        last_record = revision.main;
        if change.bytes == 0 {
            let bump_revision = Revision::new(revision.main, revision.sub);
            return store.change(|store| save_bump(store, bump_revision));
        }
        progress(change.bytes as u64);
        summary.changes += 1;
        let record = EtcdRecord {
            revision: Revision::new(revision.main, revision.sub),
            is_tombstone: revision.is_tombstone,
            pair: change.pair,
        };
        store.change(|store| history.add_packed(store, &record, change.packed))
    };
    each_packed_group(file, |group| {
        let keys: Vec<_> = group.iter().map(|change| change.pair.key).collect();
        store.read(|store| {
            HistoryImport::prepare(store, &keys);
            Ok(())
        })?;
        group.iter().try_for_each(|change| add(store, change))
    })?;

    import_leases(file, store)?;
    import_auth(file, store)?;
    let mut compacted = compactions.scheduled;
    if let Bump::Add(bump @ 1..) = bump {
        // etcdutl counts from the last record, which an empty or fully compacted store lacks. Both tools must give the same data.
        let new_revision = last_record
            .checked_add(bump)
            .map(|bumped| bumped.max(summary.revision));
        let new_revision = new_revision.filter(|revision| *revision <= schema::HIGHEST_REVISION);
        summary.revision = new_revision.ok_or_else(|| {
            Failure::Arguments(
                "--bump-revision-exactly leaves no revision for later writes".to_owned(),
            )
        })?;
        compacted = summary.revision;
        store.change(|store| save_bump(store, Revision::new(compacted, 0)))?;
    }
    let state = ImportedState {
        revision: summary.revision,
        compacted,
        applied: members.applied(),
    };
    store.change(|store| members.write(store))?;
    store.change(|store| history.finish(store, &state))?;
    store.record_origin()?;
    Ok(summary)
}

/// The revision that `etcdutl` has added for `--bump-revision`. It appends an empty record and schedules a compaction there, which no
/// server has finished yet. A snapshot that Reeve took right after a jump can look the same, but records that revision.
pub(crate) fn bump_of_restore(file: &SnapshotFile) -> Result<Option<i64>, Failure> {
    let (compactions, revision) = (Compactions::read(file)?, current_revision(file)?);
    let saved_revision = file.meta_number(lineage::SNAPSHOT_REVISION)?.cast_signed();
    if compactions.scheduled != revision || compactions.finished.max(saved_revision) >= revision {
        return Ok(None);
    }

    let key = schema::RevisionKey {
        main: revision,
        sub: 0,
        is_tombstone: false,
    };
    let last_record = file.value(schema::KEY, &key.encode())?;
    Ok(last_record
        .filter(|record| record.is_empty())
        .map(|_| revision))
}

fn import_leases(file: &SnapshotFile, store: &mut NewStore<'_>) -> Result<(), Failure> {
    file.each(schema::LEASE, |_, value| {
        let lease = leasepb::Lease::decode(value).map_err(|_| file.unreadable("a lease"))?;
        let row = LeaseRow {
            ttl: lease.ttl,
            // Unused, but part of the store's hash, which must not depend on the release that restored the snapshot.
            remaining: lease.remaining_ttl.max(0),
        };
        store.change(|store| save_lease(store, lease.id, row))
    })
}

/// Imports the users, the roles and whether authentication is enabled. The store must have no users or roles yet.
pub fn import_auth(file: &SnapshotFile, store: &mut NewStore<'_>) -> Result<(), Failure> {
    let enabled = file.value(schema::AUTH, schema::AUTH_ENABLED)?;
    let revision = file.value(schema::AUTH, schema::AUTH_REVISION)?;
    let revision = revision.and_then(|bytes| Some(u64::from_be_bytes(bytes.try_into().ok()?)));
    let state = AuthState {
        enabled: enabled.as_deref() == Some(&[1]),
        revision: revision.unwrap_or(0).max(1),
    };
    store.change(|store| import_state(store, state))?;
    file.each(schema::AUTH_USERS, |name, value| {
        let user = authpb::User::decode(value).map_err(|_| file.unreadable("a user"))?;
        let user = user_record(user);
        store.change(|store| import_user(store, name, &user))
    })?;
    file.each(schema::AUTH_ROLES, |name, value| {
        let role = authpb::Role::decode(value).map_err(|_| file.unreadable("a role"))?;
        let role = role_record(role).map_err(|what| Failure::at(&file.path, what))?;
        store.change(|store| import_role(store, name, &role))
    })
}

fn user_record(user: authpb::User) -> UserRecord {
    let mut roles: Vec<Vec<u8>> = user.roles.into_iter().map(String::into_bytes).collect();
    roles.sort();
    UserRecord {
        password: Secret(user.password.to_vec()),
        no_password: user.options.is_some_and(|options| options.no_password),
        roles,
    }
}

/// The error is a message for the operator.
fn role_record(role: authpb::Role) -> Result<RoleRecord, String> {
    let mut permissions = Vec::new();
    for permission in role.key_permission {
        // Older etcd releases store a permission with an empty key. It grants nothing there, but would start at the first key here.
        if permission.key.is_empty() {
            continue;
        }
        let number = u8::try_from(permission.perm_type).ok();
        let Some(access) = number.and_then(Access::from_number) else {
            return Err(format!(
                "role {:?} has a permission of the unknown type {} for the key {:?}. Revoke it in etcd with `etcdctl role \
                 revoke-permission`",
                String::from_utf8_lossy(&role.name),
                permission.perm_type,
                String::from_utf8_lossy(&permission.key)
            ));
        };
        permissions.push(Permission {
            access,
            key: permission.key.to_vec(),
            range_end: permission.range_end.to_vec(),
        });
    }
    permissions.sort_by(|a, b| (&a.key, &a.range_end).cmp(&(&b.key, &b.range_end)));
    Ok(RoleRecord { permissions })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_with_an_empty_key_is_dropped() {
        let permission = |key: &[u8]| authpb::Permission {
            perm_type: 2,
            key: key.to_vec().into(),
            range_end: vec![0_u8].into(),
        };
        let role = authpb::Role {
            name: b"role".to_vec().into(),
            key_permission: vec![permission(b""), permission(b"a")],
        };
        let permissions = role_record(role).unwrap().permissions;
        assert_eq!(permissions.len(), 1);
        assert_eq!(permissions[0].key, b"a");
    }

    #[test]
    fn the_error_for_an_unknown_permission_type_names_the_role() {
        let role = authpb::Role {
            name: b"app".to_vec().into(),
            key_permission: vec![authpb::Permission {
                perm_type: 7,
                key: b"a".to_vec().into(),
                ..authpb::Permission::default()
            }],
        };
        let error = role_record(role).err().unwrap();
        let expected = r#"role "app" has a permission of the unknown type 7 for the key "a""#;
        assert!(error.contains(expected), "{error}");
    }
}
