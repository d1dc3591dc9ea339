//! Watchers of a store whose previous values are not in memory, while the disk stands still.

use super::catch_up::catch_up;
use super::hub::{Hub, Scratch};
use super::index::WatchedKeys;
use super::internal::Inbox;
use super::outbox::Sink;
use super::watcher::WatchOptions;
use super::{cold_store, test_handle};
use crate::replica::events::EventBatch;
use crate::replica::pager::Pager;
use crate::runtime::reactor;
use futures_lite::future;
use prost::Message as _;
use reeve_api::etcdserverpb::WatchResponse;
use reeve_engine::apply::{Applier, ApplyTask};
use reeve_engine::btree::{Store, StoreOptions};
use reeve_engine::command::{Body, Compact, DeleteRange, Encoder, Header, Put};
use reeve_engine::disk::FileDisk;
use reeve_engine::mvcc::{Budget, Events, ResponseMode};
use reeve_engine::pages::{MappedSource, WritePlan, blocking};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const COLD_KEYS: usize = 200;
const VALUE: [u8; 500] = [7; 500];

fn apply(store: &mut Store, body: &Body<'_>) -> EventBatch {
    let space = Arc::clone(store.space());
    let mut applier = space.with_pages(|| Applier::open(store)).unwrap();
    let before = applier.state();
    let command = Encoder::new().encode(&Header::default(), body).unwrap();
    let index = before.applied_index + 1;
    let mut task = ApplyTask::new(index, 1, &command, ResponseMode::Unwanted).unwrap();

    let (mut events, budget) = (Events::new(), &mut Budget::unlimited());
    let step = || task.step(&mut applier, store, budget, &mut events);
    space.with_pages(step).unwrap();
    space.with_pages(|| applier.save(store)).unwrap();
    store.publish();
    EventBatch {
        after_revision: before.revision,
        revision: applier.state().revision,
        events: Some(events),
    }
}

fn put(key: &str) -> Body<'_> {
    Body::Put(Put {
        key: key.as_bytes(),
        value: &VALUE,
        ..Put::default()
    })
}

/// A store with keys under `cold/`, of which no page is loaded.
fn store_with_cold_keys(disk: &mut FileDisk, path: &Path) -> Store {
    drop(cold_store(disk, path));
    let open = |disk: &mut FileDisk| {
        let source = Box::new(MappedSource::open(path, 64 << 20).unwrap());
        Store::open(disk, path, source, &StoreOptions::default(), |_| true).unwrap()
    };

    let mut opened = open(disk);
    for number in 0..COLD_KEYS {
        apply(&mut opened.store, &put(&format!("cold/{number}")));
    }
    let plan = WritePlan {
        file: opened.file,
        token: 1,
        sync_bytes: 1 << 20,
    };
    let mut job = opened.store.begin_checkpoint((2, 1), plan).unwrap();
    blocking::run_job(disk, &mut job);
    opened.store.finish_write_out(job).unwrap();
    drop(opened);
    open(disk).store
}

struct Stream {
    number: u64,
    inbox: Rc<Inbox>,
}

impl Stream {
    async fn open(hub: &Hub, prefix: &str, prev_kv: bool, start: i64) -> Stream {
        let inbox = Rc::<Inbox>::default();
        let number = hub.open_stream(Sink::Service(Rc::clone(&inbox)));
        let stream = Stream { number, inbox };
        stream.watch(hub, prefix, prev_kv, start).await;
        stream
    }

    async fn watch(&self, hub: &Hub, prefix: &str, prev_kv: bool, start: i64) {
        let keys = WatchedKeys::Range(format!("{prefix}/").into(), format!("{prefix}0").into());
        let options = WatchOptions {
            prev_kv,
            ..WatchOptions::default()
        };
        hub.create(self.number, 0, &keys, options, start).unwrap();
        assert!(self.next().await.created);
    }

    /// The revision of the next response, which must respond to a progress request.
    async fn next_progress(&self) -> i64 {
        let response = self.next().await;
        assert_eq!(response.watch_id, -1, "{response:?}");
        response.header.unwrap().revision
    }

    async fn next(&self) -> WatchResponse {
        let timeout = async {
            reactor::sleep(Duration::from_secs(60)).await;
            panic!("no response");
        };
        let pieces = future::or(self.inbox.next(), timeout).await;
        WatchResponse::decode(&pieces.concat()[..]).unwrap()
    }

    /// The keys of the events in the next response.
    async fn next_keys(&self) -> Vec<bytes::Bytes> {
        let events = self.next().await.events.into_iter();
        events.map(|event| event.kv.unwrap().key).collect()
    }
}

#[test]
fn a_watcher_that_waits_for_the_disk_delays_only_its_own_events_and_progress() {
    let folder = tempfile::tempdir().unwrap();
    let mut disk = FileDisk::for_this_host().unwrap();
    let mut store = store_with_cold_keys(&mut disk, &folder.path().join("pages"));
    apply(&mut store, &put("warm/key"));
    let start = apply(&mut store, &put("warm/key")).revision + 1;

    reactor::run_here(async move {
        let hub = Hub::new(Rc::new(test_handle(&store)), Duration::from_secs(600), true);
        let _delivery = reactor::spawn(super::run(Rc::clone(&hub)));
        let mut write = |body: &Body<'_>| {
            let batch = apply(&mut store, body);
            hub.handle().events.publish(batch, &mut Default::default());
            hub.wakeup().raise();
        };
        let cold = Stream::open(&hub, "cold", true, 0).await;
        let same_keys = Stream::open(&hub, "cold", false, 0).await;
        let other_keys = Stream::open(&hub, "warm", true, 0).await;

        Pager::stall_loads(true);
        write(&Body::DeleteRange(DeleteRange {
            key: b"cold/",
            range_end: b"cold0",
            prev_kv: false,
        }));
        write(&put("warm/key"));
        // This one shares a scan with the cold watcher, or starts while that scan waits.
        let resumed = Stream::open(&hub, "warm", true, start).await;
        assert_eq!(same_keys.next_keys().await.len(), COLD_KEYS);
        assert_eq!(other_keys.next_keys().await, ["warm/key"]);
        assert_eq!(resumed.next_keys().await, ["warm/key"]);

        write(&put("cold/new"));
        assert_eq!(same_keys.next_keys().await, ["cold/new"]);
        hub.request_progress(cold.number).await;
        assert_eq!(cold.inbox.bytes(), 0);

        Pager::stall_loads(false);
        let mut events = Vec::new();
        while events.len() <= COLD_KEYS {
            let response = cold.next().await;
            assert!(!response.events.is_empty(), "{response:?}");
            events.extend(response.events);
        }
        let previous = events.iter().filter_map(|event| event.prev_kv.as_ref());
        assert_eq!(
            previous.filter(|pair| pair.value == VALUE[..]).count(),
            COLD_KEYS
        );
        assert_eq!(events.len(), COLD_KEYS + 1);

        assert_eq!(cold.next_progress().await, start + 2);
    });
}

/// The test takes the place of the delivery task, so that a write follows every scan and the cold watchers stay behind the hub.
#[test]
fn a_watcher_that_stays_behind_reports_progress_unless_its_stream_has_had_newer_events() {
    let folder = tempfile::tempdir().unwrap();
    let mut disk = FileDisk::for_this_host().unwrap();
    let mut store = store_with_cold_keys(&mut disk, &folder.path().join("pages"));
    apply(&mut store, &put("warm/key"));

    reactor::run_here(async move {
        let hub = Hub::new(Rc::new(test_handle(&store)), Duration::from_secs(600), true);
        let mut write = |body: &Body<'_>| {
            let batch = apply(&mut store, body);
            let revision = batch.revision;
            hub.handle().events.publish(batch, &mut Default::default());
            revision
        };
        let deliver = async || hub.deliver_live(&mut Scratch::default()).await;
        let scan = async || catch_up(&hub, &mut Scratch::default()).await;
        let request = async |stream: &Stream| {
            future::zip(hub.request_progress(stream.number), deliver()).await;
        };
        let with_quiet = Stream::open(&hub, "cold", true, 0).await;
        with_quiet.watch(&hub, "quiet", false, 0).await;
        let with_busy = Stream::open(&hub, "cold", true, 0).await;
        with_busy.watch(&hub, "warm", false, 0).await;

        Pager::stall_loads(true);
        let deleted = write(&Body::DeleteRange(DeleteRange {
            key: b"cold/",
            range_end: b"cold0",
            prev_kv: false,
        }));
        request(&with_quiet).await;
        request(&with_busy).await;
        assert!(scan().await);
        let newest = write(&put("warm/key"));
        request(&with_quiet).await;
        assert_eq!(with_busy.next_keys().await, ["warm/key"]);
        assert_eq!(with_quiet.inbox.bytes(), 0);

        // The scan ends at the revision of the first requests.
        Pager::stall_loads(false);
        assert_eq!(with_quiet.next_keys().await.len(), COLD_KEYS);
        assert_eq!(with_busy.next_keys().await.len(), COLD_KEYS);
        deliver().await;
        assert!(hub.has_lagging());
        assert_eq!(with_quiet.next_progress().await, deleted);
        assert_eq!(with_busy.inbox.bytes(), 0);

        while with_busy.inbox.bytes() == 0 {
            scan().await;
            deliver().await;
            reactor::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(with_quiet.next_progress().await, newest);
        assert_eq!(with_busy.next_progress().await, newest);
        assert_eq!(with_quiet.inbox.bytes() + with_busy.inbox.bytes(), 0);
    });
}

#[test]
fn a_compaction_does_not_cancel_a_watcher_that_waits_for_its_previous_values() {
    let folder = tempfile::tempdir().unwrap();
    let mut disk = FileDisk::for_this_host().unwrap();
    let mut store = store_with_cold_keys(&mut disk, &folder.path().join("pages"));
    apply(&mut store, &put("warm/key"));

    reactor::run_here(async move {
        let hub = Hub::new(Rc::new(test_handle(&store)), Duration::from_secs(600), true);
        let mut write = |body: &Body<'_>| {
            let batch = apply(&mut store, body);
            let revision = batch.revision;
            hub.handle().events.publish(batch, &mut Default::default());
            hub.wakeup().raise();
            revision
        };
        let cold = Stream::open(&hub, "cold", true, 0).await;

        Pager::stall_loads(true);
        let deleted = write(&Body::DeleteRange(DeleteRange {
            key: b"cold/",
            range_end: b"cold0",
            prev_kv: false,
        }));
        hub.deliver_live(&mut Scratch::default()).await;
        assert!(hub.has_lagging());

        write(&put("cold/new"));
        write(&put("warm/key"));
        let revision = write(&put("cold/last"));
        write(&Body::Compact(Compact {
            revision,
            physical: false,
        }));
        Pager::stall_loads(false);
        let from_history = Stream::open(&hub, "cold", true, deleted).await;
        let _delivery = reactor::spawn(super::run(Rc::clone(&hub)));

        let mut keys = Vec::new();
        while keys.len() < COLD_KEYS + 2 {
            let more = cold.next_keys().await;
            assert!(!more.is_empty(), "cancelled after {} events", keys.len());
            keys.extend(more);
        }
        assert_eq!(keys[COLD_KEYS..], ["cold/new", "cold/last"]);
        assert_eq!(from_history.next().await.compact_revision, revision);

        write(&put("cold/last"));
        let live = cold.next().await;
        assert_eq!(live.events[0].prev_kv.as_ref().unwrap().value, VALUE[..]);
    });
}
