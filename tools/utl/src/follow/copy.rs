//! The new member's store while it replicates etcd.

use crate::initial_cluster::InitialCluster;
use crate::new_store::NewStore;
use crate::snapshot_file::SnapshotFile;
use reeve_api::mvccpb::{Event, event::EventType};
use reeve_datadir::failure::Failure;
use reeve_engine::auth::{AuthState, role_names, user_names};
use reeve_engine::btree::TreeId;
use reeve_engine::disk::FileDisk;
use reeve_engine::lease::{LeaseRow, save_lease};
use reeve_engine::mvcc::{Budget, EtcdRecord, HistoryImport, KeyValue, KvHash, Revision, State};
use reeve_import::contents::{import_auth, import_database};
use std::path::Path;

/// A store that contains etcd's history up to some revision.
#[derive(Debug)]
pub(super) struct CopiedStore<'a> {
    store: NewStore<'a>,
    history: HistoryImport,
    /// The last complete revision.
    revision: i64,
    compacted: i64,
    /// The main and sub revision of the last applied change, while more changes of the same revision may follow.
    open: Option<Revision>,
    /// The last change received from the current watch.
    last_received: Revision,
    /// The last revision that is durable.
    saved: i64,
}

impl<'a> CopiedStore<'a> {
    /// Creates the store from a snapshot.
    pub(super) fn import(
        disk: &'a mut FileDisk,
        pages: &Path,
        file: &SnapshotFile,
        initial_cluster: &InitialCluster,
    ) -> Result<Self, Failure> {
        // Remove the file of an interrupted attempt.
        let _ = std::fs::remove_file(pages);
        let mut store = NewStore::create(disk, pages, initial_cluster.identity())?;
        import_database(file, &mut store, initial_cluster.members(), 0, &mut |_| {})?;
        store.checkpoint()?;
        Self::of(store)
    }

    /// Whether an import into this file has finished. The import writes the applied index last. The check is needed because a store
    /// with a corrupt file may fall back to its previous checkpoint, which can be from the middle of the import.
    pub(super) fn is_imported(disk: &mut FileDisk, pages: &Path) -> Result<bool, Failure> {
        let mut store = NewStore::open(disk, pages)?;
        let state = store.read(State::load)?;
        store.close()?;
        Ok(state.applied_index > 0)
    }

    /// Reopens the store as of the last [`CopiedStore::save`].
    pub(super) fn resume(disk: &'a mut FileDisk, pages: &Path) -> Result<Self, Failure> {
        Self::of(NewStore::open(disk, pages)?)
    }

    fn of(mut store: NewStore<'a>) -> Result<Self, Failure> {
        let state = store.read(State::load)?;
        // Only explicit checkpoints are written, so that a partial revision never becomes durable.
        store.keep_checkpoints();
        Ok(CopiedStore {
            store,
            history: HistoryImport::from_state(&state),
            revision: state.revision,
            compacted: state.compacted,
            open: None,
            last_received: Revision::default(),
            saved: state.revision,
        })
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// The last durable revision.
    pub(super) fn saved(&self) -> i64 {
        self.saved
    }

    /// Prepares for a new watch, which starts after the last complete revision.
    pub(super) fn begin_watch(&mut self) {
        self.last_received = Revision::default();
    }

    pub(super) fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Applies the next event. Returns false without applying it if the event skips a revision. Every etcd revision has at least
    /// one event, so a gap means that events were missed.
    pub(super) fn apply(&mut self, event: &Event) -> Result<bool, Failure> {
        let pair = event.kv.clone().unwrap_or_default();
        let main = pair.mod_revision;
        let is_first = self.last_received.main != main;
        let sub = if is_first {
            0
        } else {
            self.last_received.sub + 1
        };
        let revision = Revision::new(main, sub);
        self.last_received = revision;
        match self.open {
            // An earlier watch delivered this event before it was interrupted.
            Some(open) if revision <= open => return Ok(true),
            Some(open) if main == open.main => {}
            _ => {
                self.close()?;
                if main != self.revision + 1 {
                    return Ok(false);
                }
            }
        }
        let record = EtcdRecord {
            revision,
            is_tombstone: event.r#type() == EventType::Delete,
            pair: KeyValue {
                key: &pair.key,
                create_revision: pair.create_revision,
                mod_revision: main,
                version: pair.version,
                lease: pair.lease,
                value: &pair.value,
                value_length: pair.value.len() as u64,
            },
        };
        let history = &mut self.history;
        self.store.change(|store| history.add(store, &record))?;
        self.open = Some(revision);
        Ok(true)
    }

    /// Whether the last revision may be incomplete.
    pub(super) fn has_partial_revision(&self) -> bool {
        self.open.is_some()
    }

    /// Marks the last revision as complete.
    pub(super) fn close(&mut self) -> Result<(), Failure> {
        let Some(last) = self.open.take() else {
            return Ok(());
        };
        self.revision = last.main;
        self.advance()
    }

    fn advance(&mut self) -> Result<(), Failure> {
        let (history, revision, compacted) = (&mut self.history, self.revision, self.compacted);
        self.store
            .change(|store| history.advance(store, revision, compacted))
    }

    /// Compacts the store to etcd's compaction revision.
    pub(super) fn compact(&mut self, compacted: i64) -> Result<(), Failure> {
        if compacted <= self.compacted {
            return Ok(());
        }
        self.compacted = compacted;
        self.advance()?;
        self.store.compact(compacted)
    }

    /// Ends a batch of changes.
    pub(super) fn publish(&mut self) {
        self.store.publish();
    }

    /// Makes all revisions so far durable, unless the last one is incomplete.
    pub(super) fn save(&mut self) -> Result<(), Failure> {
        if self.open.is_some() {
            return Ok(());
        }
        self.store.checkpoint()?;
        self.saved = self.revision;
        Ok(())
    }

    pub(super) fn hash(&mut self) -> Result<KvHash, Failure> {
        self.store.hash(self.revision)
    }

    pub(super) fn replace_leases(&mut self, leases: &[(i64, LeaseRow)]) -> Result<(), Failure> {
        self.store.clear(TreeId::Leases)?;
        for (id, row) in leases {
            self.store.change(|store| save_lease(store, *id, *row))?;
        }
        Ok(())
    }

    pub(super) fn auth_state(&mut self) -> Result<AuthState, Failure> {
        self.store.read(AuthState::load)
    }

    pub(super) fn has_users_or_roles(&mut self) -> Result<bool, Failure> {
        self.store.read(|store| {
            let (mut users, mut roles) = (Vec::new(), Vec::new());
            // One entry is enough to decide.
            user_names(store, &mut users, &mut Budget::new(1))?;
            role_names(store, &mut roles, &mut Budget::new(1))?;
            Ok(!users.is_empty() || !roles.is_empty())
        })
    }

    pub(super) fn replace_auth(&mut self, file: &SnapshotFile) -> Result<(), Failure> {
        self.store.clear(TreeId::Auth)?;
        import_auth(file, &mut self.store)
    }

    /// Closes the file without saving further changes.
    pub(super) fn discard_unsaved(self) -> Result<(), Failure> {
        self.store.close()
    }

    /// Finalizes the store so that a server can start from it.
    pub(super) fn finish(self, initial_cluster: &InitialCluster) -> Result<(), Failure> {
        self.store.finish(initial_cluster.members().applied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member_files::disk;
    use reeve_engine::wal::Identity;

    #[test]
    fn a_partial_import_is_not_reported_as_imported() {
        let directory = tempfile::tempdir().unwrap();
        let pages = directory.path().join("pages");
        let mut disk = disk().unwrap();
        let identity = Identity {
            cluster_id: 1,
            member_id: 2,
        };
        for applied_index in [0, 1] {
            let _ = std::fs::remove_file(&pages);
            let mut store = NewStore::create(&mut disk, &pages, identity).unwrap();
            let state = State {
                applied_index,
                ..State::default()
            };
            store.change(|store| state.save(store)).unwrap();
            store.checkpoint().unwrap();
            store.close().unwrap();
            let is_imported = CopiedStore::is_imported(&mut disk, &pages).unwrap();
            assert_eq!(is_imported, applied_index > 0);
        }
    }
}
