//! Tests of tasks that wait for pages.

use super::{Pager, PagerError, PagerLane};
use crate::replica::store_reader::StoreReader;
use crate::runtime::reactor;
use futures_lite::future::{block_on, poll_once};
use reeve_engine::btree::{Store, StoreOptions, TreeId, View};
use reeve_engine::pages::{PageAccessError, WritePlan, blocking, create_page_file};
use reeve_simulated_disk::{SimulatedDevice, SimulatedSource};
use std::cell::Cell;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A generous timeout that only detects a hang; it is not a performance limit.
const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn a_loader_panic_fails_the_request() {
    let (device, path) = (SimulatedDevice::new(), Path::new("/pages"));
    let mut disk = device.attach();
    create_page_file(&mut disk, path, [1, 2]).unwrap();
    let source = SimulatedSource::new(&device, path.to_path_buf(), 64 << 20).unwrap();
    let options = StoreOptions::default();
    let opened = Store::open(&mut disk, path, Box::new(source), &options, |_| true).unwrap();
    let mut store = opened.store;
    store.space_granted(store.space_wanted().unwrap());
    store.insert(TreeId::Keys, b"key", b"", None, true).unwrap();
    store.publish();
    let plan = WritePlan {
        file: opened.file,
        token: 1,
        sync_bytes: 1 << 20,
    };
    let mut job = store.begin_checkpoint((1, 1), plan).unwrap();
    blocking::run_job(&mut disk, &mut job);
    store.finish_write_out(job).unwrap();
    let Err(PageAccessError::NeedPages(faults)) =
        store.reader().view().get(TreeId::Keys, b"key").map(drop)
    else {
        panic!("expected a page fault, but the page is in memory");
    };
    // A simulated file panics when it is used from another thread.
    let pager = Pager::start(store.space(), 1).unwrap();
    for _ in 0..3 {
        let mut wait = pin!(pager.load_in(PagerLane::Read, faults.clone()));
        let mut polls = 0;
        let outcome = loop {
            if let Some(outcome) = block_on(poll_once(&mut wait)) {
                break outcome;
            }
            polls += 1;
            assert!(polls < 1000, "the request never completed");
            std::thread::sleep(Duration::from_millis(10));
        };
        assert!(matches!(outcome, Err(PagerError::Panicked)), "{outcome:?}");
    }
}

#[test]
fn a_read_of_cached_pages_yields_to_other_tasks() {
    let store = Store::in_memory(StoreOptions::default());
    let reader_with_pager =
        StoreReader::new(store.reader(), Pager::start(store.space(), 1).unwrap());
    reactor::run_here(async move {
        let is_finished = Rc::new(Cell::new(false));
        let other = Rc::clone(&is_finished);
        reactor::spawn(async move { other.set(true) }).detach();
        let begin = Instant::now();
        while !is_finished.get() {
            let nothing_is_missing = PageAccessError::NeedPages(Vec::new());
            reader_with_pager.resolve(nothing_is_missing).await.unwrap();
            assert!(
                begin.elapsed() < TIMEOUT,
                "timed out: no other task has run"
            );
        }
    });
}
