//! Applies archived changes to a store, with their original revisions.
//!
//! The archive's reader has checked each change against the cluster's hash, which covers the key's version and create revision.
//! Here each change must also be the next version of its key in this store, so the store cannot differ from the cluster unnoticed.

use super::archive_failure;
use crate::initial_cluster::InitialCluster;
use crate::member_flags::Membership;
use crate::new_store::NewStore;
use crate::snapshot_file::SnapshotFile;
use reeve_api::journalpb::AuthChanged;
use reeve_api::journalpb::auth_changed::Action;
use reeve_api::journalpb::entry::Effect;
use reeve_backup::archive::{ArchiveError, Change};
use reeve_datadir::failure::Failure;
use reeve_engine::apply::Applier;
use reeve_engine::btree::TreeId;
use reeve_engine::command::{Access, AuthCommand, Body, Encoder, Header, Permission, Secret};
use reeve_engine::disk::FileDisk;
use reeve_engine::lease::{LeaseRow, lease_row_key, load_lease, save_lease};
use reeve_engine::lineage::Lineage;
use reeve_engine::mvcc::{EtcdRecord, HistoryImport, KeyValue, Revision, State};
use reeve_engine::settings::StoredSettings;
use reeve_import::contents::import_database;
use reeve_import::{lineage, settings};
use std::path::Path;

pub(super) struct Replay<'a> {
    store: NewStore<'a>,
    history: HistoryImport,
    /// Applies the changes of users and roles. Its own revision and index are never saved.
    applier: Applier,
    state: State,
}

impl<'a> Replay<'a> {
    pub(super) fn new(
        disk: &'a mut FileDisk,
        pages: &Path,
        snapshot: &SnapshotFile,
        identity: u64,
    ) -> Result<Self, Failure> {
        // The result is exported as a snapshot, whose members no restore uses.
        let cluster = InitialCluster::new(&Membership::default())?;
        let mut store = NewStore::create(disk, pages, cluster.identity())?;
        settings::write(&mut store, &settings::read(snapshot)?)?;
        import_database(snapshot, &mut store, cluster.members(), 0, &mut |_| {})?;
        // A snapshot of release 0.3.0 does not have the identity.
        let source = Lineage {
            identity,
            ..lineage::read(snapshot)?
        };
        lineage::inherit(&mut store, snapshot, source)?;
        let state = store.read(State::load)?;
        Ok(Replay {
            history: HistoryImport::from_state(&state),
            applier: store.read(Applier::open)?,
            store,
            state,
        })
    }

    pub(super) fn apply(&mut self, changes: &[Change]) -> Result<(), Failure> {
        for change in changes {
            if !(self.apply_keys(change)? && self.apply_effect(change)?) {
                let (revision, time_ms) = (change.entry.revision, change.entry.time_ms);
                return Err(archive_failure(ArchiveError::Inconsistent {
                    revision,
                    time_ms,
                }));
            }
        }
        self.store.publish();
        Ok(())
    }

    /// Returns false if the change does not follow from the store's state.
    fn apply_keys(&mut self, change: &Change) -> Result<bool, Failure> {
        let main = self.state.revision + i64::from(!change.events.is_empty());
        for (sub, kv) in (0..).zip(change.events.iter().filter_map(|event| event.kv.as_ref())) {
            let record = EtcdRecord {
                revision: Revision::new(main, sub),
                is_tombstone: kv.version == 0,
                pair: KeyValue {
                    key: &kv.key,
                    create_revision: kv.create_revision,
                    mod_revision: main,
                    version: kv.version,
                    lease: kv.lease,
                    value: &kv.value,
                    value_length: kv.value.len() as u64,
                },
            };
            if !self
                .store
                .read(|store| HistoryImport::is_next_version(store, &record))?
            {
                return Ok(false);
            }
            self.store
                .change(|store| self.history.add(store, &record))?;
        }
        self.state.revision = main;
        Ok(main == change.entry.revision)
    }

    /// Returns false if the change does not follow from the store's state.
    fn apply_effect(&mut self, change: &Change) -> Result<bool, Failure> {
        match &change.entry.effect {
            None => Ok(true),
            Some(Effect::LeaseGranted(lease)) => {
                let is_new = self
                    .store
                    .read(|store| load_lease(store, lease.id))?
                    .is_none();
                let row = LeaseRow {
                    ttl: lease.ttl,
                    remaining: 0,
                };
                self.store
                    .change(|store| save_lease(store, lease.id, row))?;
                Ok(is_new)
            }
            Some(Effect::LeaseRevoked(lease)) => {
                let exists = self
                    .store
                    .read(|store| load_lease(store, lease.id))?
                    .is_some();
                self.store
                    .change(|store| store.remove(TreeId::Leases, &lease_row_key(lease.id)))?;
                Ok(exists)
            }
            Some(Effect::Compacted(revision)) if *revision > self.state.revision => Ok(false),
            Some(Effect::Compacted(revision)) => {
                self.state.compacted = self.state.compacted.max(*revision);
                self.save_revisions()?;
                self.store.compact(self.state.compacted)?;
                Ok(true)
            }
            Some(Effect::Settings(encoded)) => {
                let settings = StoredSettings::new(encoded);
                self.store.change(|store| settings.save(store))?;
                Ok(true)
            }
            Some(Effect::AuthChanged(change)) if revokes_dropped_permission(change) => Ok(true),
            Some(Effect::AuthChanged(change)) => {
                auth_command(change).map_or(Ok(false), |command| self.apply_auth(command))
            }
        }
    }

    fn apply_auth(&mut self, command: AuthCommand<'_>) -> Result<bool, Failure> {
        let header = Header {
            user: b"root",
            auth_revision: self.applier.auth().revision,
            ..Header::default()
        };
        let command = Encoder::new().encode(&header, &Body::Auth(command));
        let command = command.map_err(|error| self.store.failed(&error))?;
        let entry = (
            self.applier.state().applied_index + 1,
            self.state.applied_term,
        );
        Ok(self
            .store
            .apply(&mut self.applier, entry, &command)?
            .is_none())
    }

    fn save_revisions(&mut self) -> Result<(), Failure> {
        let State {
            revision,
            compacted,
            ..
        } = self.state;
        self.store
            .change(|store| self.history.advance(store, revision, compacted))
    }

    pub(super) fn finish(mut self) -> Result<(), Failure> {
        self.save_revisions()?;
        self.store
            .finish((self.state.applied_index, self.state.applied_term))
    }
}

/// A store that release 0.2.0 imported can have a permission with an empty key, which the import of the snapshot has dropped.
fn revokes_dropped_permission(change: &AuthChanged) -> bool {
    let permission = change.permission.as_ref();
    change.action() == Action::RoleRevokePermission
        && permission.is_some_and(|permission| permission.key.is_empty())
}

fn auth_command(change: &AuthChanged) -> Option<AuthCommand<'_>> {
    let (user, role, password) = (
        &change.user[..],
        &change.role[..],
        Secret(&change.password_hash[..]),
    );
    let permission = || {
        let permission = change.permission.as_ref()?;
        Some(Permission {
            access: Access::from_number(u8::try_from(permission.perm_type).ok()?)?,
            key: &permission.key[..],
            range_end: &permission.range_end[..],
        })
    };
    Some(match change.action() {
        Action::Unknown => return None,
        Action::AuthEnable => AuthCommand::Enable,
        Action::AuthDisable => AuthCommand::Disable,
        Action::UserAdd => AuthCommand::UserAdd {
            user,
            password,
            no_password: change.no_password,
        },
        Action::UserDelete => AuthCommand::UserDelete { user },
        Action::UserChangePassword => AuthCommand::UserChangePassword { user, password },
        Action::UserGrantRole => AuthCommand::UserGrantRole { user, role },
        Action::UserRevokeRole => AuthCommand::UserRevokeRole { user, role },
        Action::RoleAdd => AuthCommand::RoleAdd { role },
        Action::RoleDelete => AuthCommand::RoleDelete { role },
        Action::RoleGrantPermission => AuthCommand::RoleGrantPermission {
            role,
            permission: permission()?,
        },
        Action::RoleRevokePermission => {
            let Permission { key, range_end, .. } = permission()?;
            AuthCommand::RoleRevokePermission {
                role,
                key,
                range_end,
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_api::authpb;

    #[test]
    fn only_the_revocation_of_an_empty_key_is_skipped() {
        let is_skipped = |action: Action, key: &[u8]| {
            revokes_dropped_permission(&AuthChanged {
                action: action.into(),
                permission: Some(authpb::Permission {
                    key: key.to_vec().into(),
                    ..authpb::Permission::default()
                }),
                ..AuthChanged::default()
            })
        };
        assert!(is_skipped(Action::RoleRevokePermission, b""));
        assert!(!is_skipped(Action::RoleRevokePermission, b"a"));
        assert!(!is_skipped(Action::RoleGrantPermission, b""));
    }
}
