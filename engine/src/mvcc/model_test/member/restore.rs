//! Replaces a member's store as a restore from a backup does.

use super::Member;
use crate::btree::{Store, StoreOptions};
use crate::lease::{LeaseRow, save_lease};
use crate::mvcc::model_test::model::Model;
use crate::mvcc::{EtcdRecord, HistoryImport, ImportedState, KeyValue, Revision};

impl Member {
    /// Imports the model's history and leases into a new store. The member must not have a file.
    pub(in super::super) fn restore(&mut self, model: &Model) {
        let mut store = Store::in_memory(StoreOptions::default());
        let mut import = HistoryImport::new(model.compacted);
        for change in model.base.iter().chain(&model.history) {
            let tombstone = KeyValue {
                key: &change.key,
                ..KeyValue::default()
            };
            let record = EtcdRecord {
                revision: Revision::new(change.main, change.sub),
                is_tombstone: change.pair.is_none(),
                pair: change.pair.as_deref().map_or(tombstone, super::key_value),
            };
            import.add(&mut store, &record).unwrap();
        }
        for &id in &model.leases {
            let row = LeaseRow {
                ttl: 1,
                remaining: 0,
            };
            save_lease(&mut store, id, row).unwrap();
        }
        let state = ImportedState {
            revision: model.revision,
            compacted: model.compacted,
            applied: (self.index, 1),
        };
        import.finish(&mut store, &state).unwrap();

        store.publish();
        self.reader = store.reader();
        self.store = store;
        self.reopen();
    }
}
