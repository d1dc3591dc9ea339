//! Tests of pages that the kernel has evicted from the page cache.
//!
//! Goal: no reader accesses such a page through the memory mapping. That would block the reader's thread, and all clients that the
//! thread serves, on disk I/O.
#![allow(clippy::unwrap_used, unsafe_code)]

use reeve_engine::btree::{Store, StoreOptions, TreeId, View};
use reeve_engine::disk::{FileDisk, Operation};
use reeve_engine::pages::{
    CorruptionKind, MappedSource, PageAccessError, PageNumber, PageSource, WritePlan, blocking,
    create_page_file,
};
use std::collections::BTreeSet;
use std::path::Path;
use std::ptr::NonNull;
use std::sync::{Arc, Mutex};

const KEYS: u32 = 2000;

/// The pages that the test's page source reports as evicted.
type Dropped = Arc<Mutex<BTreeSet<u32>>>;

#[derive(Debug)]
struct Dropping(MappedSource, Dropped);

// SAFETY: the memory belongs to the wrapped source.
unsafe impl PageSource for Dropping {
    fn base(&self) -> NonNull<u8> {
        self.0.base()
    }

    fn pages(&self) -> u32 {
        self.0.pages()
    }

    fn populate(&self, first: PageNumber, count: u32) -> Result<(), CorruptionKind> {
        let pages = first.0..first.0 + count;
        self.1.lock().unwrap().retain(|page| !pages.contains(page));
        self.0.populate(first, count)
    }

    fn is_cached(&self, first: PageNumber, count: u32) -> bool {
        let dropped = self.1.lock().unwrap();
        dropped.range(first.0..first.0 + count).next().is_none()
    }

    fn evict(&self, first: PageNumber, count: u32) {
        self.0.evict(first, count);
    }

    fn sees_writes(&self) -> bool {
        true
    }
}

/// A store that has written all its pages itself, and so has never had to load one from disk.
fn new_store(path: &Path, dropped: &Dropped) -> Store {
    let mut disk = FileDisk::for_this_host().unwrap();
    create_page_file(&mut disk, path, [1, 2]).unwrap();
    let source = MappedSource::open(path, 64 << 20).unwrap();
    let source = Box::new(Dropping(source, Arc::clone(dropped)));
    let opened = Store::open(&mut disk, path, source, &StoreOptions::default(), |_| true).unwrap();
    let (mut store, file) = (opened.store, opened.file);
    let request = store.space_wanted().unwrap();
    let allocate = Operation::Allocate {
        file,
        offset: request.offset,
        length: request.length,
    };
    blocking::perform(&mut disk, allocate).unwrap();
    store.space_granted(request);
    for key in (0..KEYS).map(u32::to_be_bytes) {
        let inserted = store.insert(TreeId::Keys, &key, &[7; 200], None, true);
        inserted.unwrap();
    }
    store.publish();
    let plan = WritePlan {
        file,
        token: 1,
        sync_bytes: 1 << 20,
    };
    let mut job = store.begin_checkpoint((1, 1), plan).unwrap();
    blocking::run_job(&mut disk, &mut job);
    store.finish_write_out(job).unwrap();
    store
}

#[test]
fn a_scan_batches_faults_for_evicted_pages_without_an_earlier_miss() {
    let (directory, dropped) = (tempfile::tempdir().unwrap(), Dropped::default());
    let store = new_store(&directory.path().join("pages"), &dropped);
    let walk = || {
        let mut cursor = store.cursor(TreeId::Keys).for_full_scan();
        let mut rows = 0;
        while cursor.next()?.is_some() {
            rows += 1;
        }
        Ok::<u32, PageAccessError>(rows)
    };
    assert_eq!(walk().unwrap(), KEYS);

    dropped.lock().unwrap().extend(0..8192);
    store.space().expire_verifications();
    let mut batch_sizes = Vec::new();
    while let Err(error) = walk() {
        let PageAccessError::NeedPages(faults) = error else {
            panic!("{error}")
        };
        batch_sizes.push(faults.len());
        store.space().load_pages(&faults).unwrap();
    }
    assert!(
        batch_sizes.iter().sum::<usize>() > 50,
        "batches too small: {batch_sizes:?}"
    );
    assert!(batch_sizes.len() < 5, "too many batches: {batch_sizes:?}");
}
