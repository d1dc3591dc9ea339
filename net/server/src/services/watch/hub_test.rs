//! Tests of a watch's start revision.

use super::*;
use crate::replica::events::EventRing;
use crate::replica::pager::Pager;
use crate::replica::published::Published;
use crate::replica::sequencer::{RequestSettings, ServerIdentity};
use crate::replica::store_reader::{StoreReader, StoreReplacements};
use crate::runtime::reactor::{Capacity, mailbox};
use reeve_engine::btree::{Store, StoreOptions};
use reeve_engine::disk::FileDisk;
use reeve_engine::pages::{MappedSource, WritePlan, blocking, create_page_file};
use std::path::Path;
use std::sync::Arc;

const REVISION: i64 = 1234;

/// A store at [`REVISION`] with none of its pages in memory.
pub(in crate::services) fn cold_store(disk: &mut FileDisk, path: &Path) -> Store {
    create_page_file(disk, path, [1, 2]).unwrap();
    let source = MappedSource::open(path, 64 << 20).unwrap();
    let options = StoreOptions {
        cache_bytes: 0,
        ..StoreOptions::default()
    };
    let opened = Store::open(disk, path, Box::new(source), &options, |_| true).unwrap();
    let mut store = opened.store;
    let request = store.space_wanted().unwrap();
    let allocate = reeve_engine::disk::Operation::Allocate {
        file: opened.file,
        offset: request.offset,
        length: request.length,
    };
    blocking::perform(disk, allocate).unwrap();
    store.space_granted(request);
    let state = State {
        revision: REVISION,
        ..State::default()
    };
    state.save(&mut store).unwrap();
    store.publish();
    let plan = WritePlan {
        file: opened.file,
        token: 1,
        sync_bytes: 1 << 20,
    };
    let mut job = store.begin_checkpoint((1, 1), plan).unwrap();
    blocking::run_job(disk, &mut job);
    store.finish_write_out(job).unwrap();
    store
}

pub(in crate::services) fn handle(store: &Store) -> SequencerHandle {
    let identity = ServerIdentity {
        cluster: 1,
        member: 2,
        request_nonce: 3,
    };
    let settings = RequestSettings {
        txn_operations: 128,
        request_bytes: 1 << 20,
        compress_values: true,
        timeout: Duration::from_secs(7),
        election: Duration::from_secs(1),
        minimum_lease_ttl: 2,
        slow_request: Duration::from_secs(1),
        slow_apply: Duration::from_secs(1),
    };
    let capacity = Capacity {
        system: 1,
        client: 1,
    };
    SequencerHandle::new(
        0,
        identity,
        settings,
        Arc::new(Published::new(0)),
        Arc::new(EventRing::default()),
        StoreReader::new(store.reader(), Pager::start(store.space(), 1).unwrap()),
        Arc::new(StoreReplacements::default()),
        mailbox(capacity).0,
        crate::replica::auth::Authentication::for_tests(),
    )
}

fn hub(store: &Store) -> Rc<Hub> {
    Hub::new(Rc::new(handle(store)), Duration::from_secs(1), true)
}

/// After a checkpoint, the page with the current revision may not be in memory. A watch for future events must then wait for that
/// page, instead of starting at an older revision.
#[test]
fn a_new_watch_waits_for_the_page_with_the_current_revision() {
    let folder = tempfile::tempdir().unwrap();
    let mut disk = FileDisk::for_this_host().unwrap();
    let store = cold_store(&mut disk, &folder.path().join("pages"));
    let hub = hub(&store);
    let watched = WatchedKeys::Key("key".into());
    let mut state = hub.state.borrow_mut();
    let Err(PageAccessError::NeedPages(faults)) = hub.register_watcher(&mut state, &watched) else {
        panic!("the page must not be in memory");
    };
    assert!(
        !hub.handle.events.is_watched(),
        "no watcher may be registered yet"
    );
    store.space().load_pages(&faults).unwrap();
    assert_eq!(
        hub.register_watcher(&mut state, &watched).unwrap(),
        REVISION
    );
    assert_eq!(state.revision, REVISION);
    assert!(hub.handle.events.is_watched());
}
