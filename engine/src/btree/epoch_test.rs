//! Tests that an idle writer does not block memory reclamation between publications and write-outs.

use std::path::Path;

use super::{Reader, Store, StoreOptions, TreeId};
use crate::pages::{PAGE_BYTES, PageAccessError, WritePlan, blocking, create_page_file};
use crate::simulated_disk::{SimulatedDevice, SimulatedDisk, SimulatedSource};

/// Whether memory that is retired now would be reclaimed, which requires that no thread stays in the current epoch.
fn is_reclaimed(store: &Store) -> bool {
    let participant = store.space().participant();
    // Each call advances the global epoch by one.
    for _ in 0..8 {
        participant.start_grace_period(1);
    }
    participant.expired_ticket() == 1
}

fn open() -> (SimulatedDisk, Store, WritePlan) {
    let (device, path) = (SimulatedDevice::new(), Path::new("/pages"));
    let mut disk = device.attach();
    create_page_file(&mut disk, path, [1, 2]).unwrap();
    let source = SimulatedSource::new(&device, path.to_path_buf(), 64 << 20).unwrap();
    let options = StoreOptions::default();
    let opened = Store::open(&mut disk, path, Box::new(source), &options, |_| true).unwrap();
    let plan = WritePlan {
        file: opened.file,
        token: 1,
        sync_bytes: 1 << 20,
    };
    let mut store = opened.store;
    store.space_granted(store.space_wanted().unwrap());
    (disk, store, plan)
}

#[test]
fn an_idle_writer_does_not_block_reclamation() {
    let (mut disk, mut store, plan) = open();
    let reader: Reader = store.reader();
    for round in 0..20_u64 {
        for key in 0..50_u64 {
            let key = (key * round).to_be_bytes();
            let insert =
                |store: &mut Store| store.insert(TreeId::Keys, &key, &[7; 100], None, true);
            while let Err(error) = insert(&mut store) {
                let PageAccessError::NeedPages(faults) = error else {
                    panic!("{error}")
                };
                store.unpin();
                store.space().load_pages(&faults).unwrap();
            }
        }
        store.publish();
        assert!(is_reclaimed(&store), "blocked after publication {round}");
        let mut job = match round % 3 {
            0 => store.begin_checkpoint((round, 1), plan),
            1 => store.begin_spill(plan),
            _ => continue,
        }
        .unwrap();
        assert!(is_reclaimed(&store), "blocked during a write-out");
        blocking::run_job(&mut disk, &mut job);
        let view = reader.view();
        store.finish_write_out(job).unwrap();
        drop(view);
        assert!(is_reclaimed(&store), "blocked after a write-out");
    }
}

#[test]
fn replaced_pages_are_reclaimed_at_once_unless_a_reader_is_active() {
    let mut store = Store::in_memory(StoreOptions::default());
    let reader = store.reader();
    let mut kept_after_write = || {
        store.insert(TreeId::Keys, b"key", &[], None, true).unwrap();
        store.publish();
        store.kept_bytes() / PAGE_BYTES as u64
    };
    assert_eq!([(); 3].map(|()| kept_after_write()), [0; 3]);
    let view = reader.view();
    assert_eq!([(); 3].map(|()| kept_after_write()), [1, 2, 3]);
    drop(view);
    assert_eq!(kept_after_write(), 0);
}
