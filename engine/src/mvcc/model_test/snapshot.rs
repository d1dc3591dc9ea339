//! Checks that a store built from a snapshot has the same contents as its source.

use std::path::{Path, PathBuf};

use super::member::Member;
use super::paged::{blocking_read, load_pages};
use crate::btree::{Store, StoreOptions};
use crate::disk::Disk;
use crate::mvcc::{CompactTask, HashKvTask, HashTask, State, SweepMode};
use crate::pages::{PAGE_BYTES, PageAccessError, PageSource};
use crate::quota::QuotaTable;
use crate::rows::{Budget, Step};
use crate::simulated_disk::{SimulatedDevice, SimulatedSource};
use crate::snapshot::{BuildStatus, BuilderOptions, SnapshotBuilder, SnapshotReader};

/// The results of Hash and HashKV for a store.
fn hashes(store: &Store) -> (u32, u32) {
    let (mut all, mut history) = (HashTask::new(), HashKvTask::new(0));
    let budget = &mut Budget::unlimited();
    let done = blocking_read(store.space(), || all.step(store, budget));
    let Step::Done((hash, _)) = done else {
        panic!("{done:?}");
    };
    let budget = &mut Budget::unlimited();
    let done = blocking_read(store.space(), || history.step(store, budget));
    let Step::Done(kv) = done else {
        panic!("{done:?}");
    };
    (hash, kv.hash)
}

impl Member {
    /// Copies the store through a snapshot, compares the copy, and runs physical compaction on it.
    pub(super) fn transfer_snapshot(&mut self) {
        let state = self.state();
        let expected = hashes(&self.store);
        self.store.unpin();
        let mut copy = self.copied(state);
        let quotas = blocking_read(copy.space(), || QuotaTable::load(&copy));
        assert_eq!(quotas.all(), self.quotas().all());
        assert_eq!(hashes(&copy), expected);
        let is_due = blocking_read(self.store.space(), || CompactTask::is_due(&self.store));
        let is_due_in_copy = blocking_read(copy.space(), || CompactTask::is_due(&copy));
        assert_eq!(
            is_due_in_copy, is_due,
            "a finished compaction must not be repeated"
        );
        self.store.unpin();
        copy.unpin();
        let mut compaction = CompactTask::new();
        loop {
            let (all, budget) = (SweepMode::Everything, &mut Budget::unlimited());
            match compaction.step(&mut copy, state.compacted, all, budget) {
                Ok(Step::Done(_)) => break,
                Ok(_) => {}
                Err(PageAccessError::NeedPages(faults)) => {
                    copy.unpin();
                    load_pages(copy.space(), &faults);
                }
                Err(error) => panic!("{error}"),
            }
        }
        copy.publish();
        assert_eq!(hashes(&copy), expected);
        copy.unpin();
    }

    fn copied(&self, state: State) -> Store {
        let device = SimulatedDevice::new();
        let mut disk = device.attach();
        let options = BuilderOptions {
            store: StoreOptions {
                reserve_bytes: 1 << 20,
                cache_bytes: 40 * PAGE_BYTES as u64,
            },
            identity: [1, 3],
            dirty_bytes: 30 * PAGE_BYTES as u64,
            slice_bytes: 10 * PAGE_BYTES as u64,
            sync_bytes: 20 * PAGE_BYTES as u64,
            input_bytes: 5000,
            // The copy may have either layout, whichever the source has.
            format: [1, crate::btree::DENSE_LAYOUT_FORMAT][state.applied_index as usize % 2],
        };
        let mut builder = SnapshotBuilder::new(PathBuf::from("/copy"), 7, options);
        let mut source = |path: &Path| -> std::io::Result<Box<dyn PageSource>> {
            Ok(Box::new(SimulatedSource::new(
                &device,
                path.into(),
                1 << 30,
            )?))
        };
        let reader = self.store.reader();
        let pin = reader.pin();
        let (mut walk, mut is_complete) = (SnapshotReader::new(), false);
        loop {
            match builder.step(&mut disk, &mut source).unwrap() {
                BuildStatus::Hungry if is_complete => {
                    let applied = (state.applied_index, state.applied_term);
                    builder.finish(walk.summary(), applied);
                }
                BuildStatus::Hungry => {
                    let mut bytes = Vec::new();
                    while !is_complete && bytes.len() < 3000 {
                        let view = reader.view_pinned(&pin).unwrap();
                        match walk.step(&view, 3000, &mut bytes) {
                            Ok(end) => is_complete = end,
                            Err(PageAccessError::NeedPages(faults)) => {
                                drop(view);
                                load_pages(reader.space(), &faults);
                            }
                            Err(error) => panic!("{error}"),
                        }
                    }
                    builder.feed(&bytes);
                }
                BuildStatus::Waiting => {
                    let mut completions = Vec::new();
                    disk.wait(&mut completions);
                    completions
                        .into_iter()
                        .for_each(|completion| builder.on_completion(completion));
                }
                BuildStatus::Durable => break,
                BuildStatus::Busy => {}
                BuildStatus::Gone => panic!("the builder gave up unexpectedly"),
            }
        }
        let (store, _) = builder.into_store().unwrap();
        store.verify().unwrap();
        store
    }
}
