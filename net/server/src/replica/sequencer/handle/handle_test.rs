//! Tests of the handle's periodic housekeeping and its batches of writes.

use super::*;
use crate::replica::auth::{Authentication, Proposer};
use crate::replica::pager::Pager;
use crate::replica::sequencer::Outcome;
use crate::runtime::reactor::{Capacity, MailboxReceiver, Priority, mailbox};
use reeve_engine::btree::{Store, StoreOptions};
use reeve_engine::command::{Body, Put};
use reeve_engine::disk::FileDisk;
use reeve_engine::pages::{MappedSource, create_page_file};
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(7);

fn store(path: &Path) -> Store {
    let mut disk = FileDisk::for_this_host().unwrap();
    create_page_file(&mut disk, path, [1, 2]).unwrap();
    let source = MappedSource::open(path, 64 << 20).unwrap();
    let options = StoreOptions::default();
    let opened = Store::open(&mut disk, path, Box::new(source), &options, |_| true);
    opened.unwrap().store
}

fn store_reader(store: &Store) -> StoreReader {
    StoreReader::new(store.reader(), Pager::start(store.space(), 1).unwrap())
}

fn handle(
    store: &Store,
    replacements: &Arc<StoreReplacements>,
) -> (SequencerHandle, MailboxReceiver<Submission>) {
    let identity = ServerIdentity {
        cluster: 1,
        member: 2,
        request_nonce: 3,
    };
    let settings = RequestSettings {
        txn_operations: 128,
        request_bytes: 1 << 20,
        compress_values: true,
        timeout: TIMEOUT,
        election: Duration::from_secs(1),
        minimum_lease_ttl: 2,
        slow_request: Duration::from_secs(1),
        slow_apply: Duration::from_secs(1),
    };
    let capacity = Capacity {
        system: 10,
        client: 10,
    };
    let (sender, receiver) = mailbox(capacity);
    let handle = SequencerHandle::new(
        0,
        identity,
        settings,
        Arc::new(Published::new(0)),
        Arc::new(EventRing::default()),
        store_reader(store),
        Arc::clone(replacements),
        sender,
        Authentication::for_tests(),
    );
    (handle, receiver)
}

/// Proposes a put and returns the cell that receives its outcome.
fn propose(handle: &SequencerHandle) -> Rc<RefCell<Option<Outcome>>> {
    let result = Rc::new(RefCell::new(None));
    let put = Body::Put(Put {
        key: b"key",
        ..Put::default()
    });
    let target = Rc::clone(&result);
    handle.propose_with(Proposer::Member, &put, Priority::Client, move |outcome| {
        *target.borrow_mut() = Some(outcome);
    });
    result
}

#[test]
fn pending_requests_fail_on_timeout_and_when_the_sequencer_stops() {
    let folder = tempfile::tempdir().unwrap();
    let store = store(&folder.path().join("pages"));
    let (handle, _submissions) = handle(&store, &Arc::default());
    let begin = Instant::now();
    let late = propose(&handle);
    handle.housekeep(begin);
    assert!(late.borrow().is_none());
    handle.housekeep(Instant::now() + TIMEOUT);
    let failure = late.borrow_mut().take();
    assert!(
        matches!(failure, Some(Err(Failure::Blocked))),
        "{failure:?}"
    );
    let waiting = propose(&handle);
    handle.published.fail("the disk is gone".to_owned());
    handle.housekeep(Instant::now());
    assert_eq!(waiting.borrow_mut().take(), Some(Err(Failure::Stopped)));
    assert_eq!(
        propose(&handle).borrow_mut().take(),
        Some(Err(Failure::Stopped))
    );
}

/// Empties the mailbox. Returns the slots of the writes in each item.
fn received(submissions: &mut MailboxReceiver<Submission>) -> Vec<Vec<u64>> {
    let slot = |write: &Submission| match write {
        Submission::Propose { request, .. } => request.sequence,
        other => panic!("{other:?}"),
    };
    let mut items = Vec::new();
    submissions.drain(usize::MAX, |_, item| match item {
        Submission::Batch(writes) => items.push(writes.iter().map(slot).collect()),
        write => items.push(vec![slot(&write)]),
    });
    items
}

#[test]
fn only_a_busy_reactor_batches_its_writes_and_it_keeps_their_order() {
    let folder = tempfile::tempdir().unwrap();
    let store = store(&folder.path().join("pages"));
    let (handle, mut submissions) = handle(&store, &Arc::default());
    propose(&handle);
    assert_eq!(received(&mut submissions), [[0]]);

    handle.pending_writes.count.set(1000);
    (0..33).for_each(|_| drop(propose(&handle)));
    assert_eq!(received(&mut submissions), [Vec::from_iter(1..=32)]);

    // The reactor is no longer busy, but this write must not overtake the one that waits.
    handle.pending_writes.count.set(0);
    propose(&handle);
    assert!(received(&mut submissions).is_empty());
    handle.send_batch();
    assert_eq!(received(&mut submissions), [[33, 34]]);
}

#[test]
fn a_full_mailbox_fails_every_write_of_a_batch() {
    let folder = tempfile::tempdir().unwrap();
    let store = store(&folder.path().join("pages"));
    let (handle, _submissions) = handle(&store, &Arc::default());
    let sent = [(); 10].map(|()| propose(&handle));

    handle.pending_writes.count.set(1000);
    let batched = [(); 3].map(|()| propose(&handle));
    handle.send_batch();
    assert!(sent.iter().all(|outcome| outcome.borrow().is_none()));
    for outcome in batched {
        assert_eq!(outcome.take(), Some(Err(Failure::TooManyRequests)));
    }
}

#[test]
fn a_replaced_store_is_released_without_a_request() {
    let folder = tempfile::tempdir().unwrap();
    let old = store(&folder.path().join("old"));
    let new = store(&folder.path().join("new"));
    let replacements = Arc::default();
    let (handle, _submissions) = handle(&old, &replacements);
    let pages = Arc::downgrade(old.space());
    drop(old);
    handle.housekeep(Instant::now());
    assert!(
        pages.upgrade().is_some(),
        "the store must stay open until it is replaced"
    );
    replacements.replace(vec![store_reader(&new)]);
    handle.housekeep(Instant::now());
    assert!(pages.upgrade().is_none());
}
