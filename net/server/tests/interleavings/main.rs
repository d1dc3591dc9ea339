//! Tests the state that reactors share under many thread interleavings: no mailbox wakeup may be lost, and a new watcher may miss
//! no event.
//!
//! The production modules are compiled again with shuttle's atomics and locks, and run under a seeded scheduler, one thread at a
//! time. A lost wakeup is a deadlock, which shuttle reports. The queues and wakers inside a mailbox are not instrumented, so each
//! of their operations is a single step.
#![allow(clippy::unwrap_used, clippy::expect_used)]

#[path = "../../src/replica/events/event_ring.rs"]
#[allow(dead_code)]
mod event_ring;
#[path = "../../src/runtime/reactor/mailbox.rs"]
#[allow(dead_code, unreachable_pub)]
mod mailbox;
mod sync;
#[path = "../../src/replica/events/watch_filter.rs"]
#[allow(dead_code)]
mod watch_filter;

/// The path at which the production modules look for `sync`.
mod runtime {
    pub(crate) mod sync {
        pub(crate) use crate::sync::*;
    }
}

use event_ring::{EventBatch, EventRing};
use mailbox::{Capacity, Full, Priority, mailbox};
use reeve_engine::mvcc::Events;
use shuttle::scheduler::{PctScheduler, RandomScheduler};
use shuttle::sync::atomic::{AtomicI64, Ordering};
use shuttle::{Config, Runner, future, thread};
use std::sync::Arc;
use watch_filter::{KeyPattern, ReactorSet, Subscriptions};

/// Instrumented atomics are slow to create, so the watch filter is small here.
const FILTER_SLOT_BITS: u32 = 5;

fn explore(run: fn()) {
    let config = || {
        let mut config = Config::new();
        config.silence_warnings = true;
        config
    };
    let seed = reeve_testing::tier::seed(1);
    let runs = reeve_testing::tier::size(500, 2000, 8000);
    Runner::new(RandomScheduler::new_from_seed(seed, runs), config()).run(run);
    Runner::new(PctScheduler::new_from_seed(seed + 1, 3, runs), config()).run(run);
}

/// Two threads send, and the receiver sleeps whenever the mailbox is empty.
fn send_and_receive() {
    const ITEMS: u32 = 4;
    let (sender, mut receiver) = mailbox(Capacity {
        system: 1,
        client: 2,
    });
    for first in [0, 100] {
        let sender = sender.clone();
        thread::spawn(move || {
            for number in first..first + ITEMS {
                let lane = if number % 2 == 0 {
                    Priority::System
                } else {
                    Priority::Client
                };
                let mut item = number;
                while let Err(Full(back)) = sender.send(lane, item) {
                    item = back;
                    thread::yield_now();
                }
            }
        });
    }
    let mut received = Vec::new();
    future::block_on(async {
        while received.len() < 2 * ITEMS as usize {
            receiver.ready().await;
            receiver.drain(3, |_, item| received.push(item));
        }
    });
    received.sort_unstable();
    assert_eq!(received, [0, 1, 2, 3, 100, 101, 102, 103]);
}

#[test]
fn no_mailbox_wakeup_is_lost() {
    explore(send_and_receive);
}

/// Each item that the receiver finds starts an fsync, after which it returns without a wakeup. It sleeps if it then finds none.
fn send_lazily_during_fsyncs() {
    const ITEMS: usize = 3;
    let (sender, mut receiver) = mailbox(Capacity {
        system: 1,
        client: 2 * ITEMS,
    });
    for sender in [sender.clone(), sender] {
        thread::spawn(move || (0..ITEMS).for_each(|item| sender.send_lazily(item, 1).unwrap()));
    }

    let mut received = 0;
    while received < 2 * ITEMS {
        let count = receiver.drain(usize::MAX, |_, _| {});
        received += count;
        receiver.set_returns_soon(count > 0);
        if count > 0 {
            thread::yield_now();
        } else {
            future::block_on(receiver.ready());
        }
    }
}

#[test]
fn no_lazily_sent_item_is_left_behind() {
    explore(send_lazily_during_fsyncs);
}

/// The sequencer publishes roots and keeps events only if there is a watcher. A watcher starts concurrently, and its reactor reads
/// the ring while batches arrive, and afterwards only if it was woken.
fn publish_and_watch() {
    const LAST: i64 = 5;
    let (ring, root) = (Arc::new(EventRing::default()), Arc::new(AtomicI64::new(1)));
    let deliver = |ring: &EventRing, mut seen: i64| loop {
        let unread = ring.read(0, 1, None);
        assert!(unread.skipped_to <= seen, "an event is skipped");
        let Some(batch) = unread.batches.first() else {
            return seen;
        };
        assert!(batch.after_revision <= seen, "an event is missing");
        seen = seen.max(batch.revision);
    };
    let woken = Arc::new(AtomicI64::new(0));
    let watcher = {
        let (ring, root, woken) = (Arc::clone(&ring), Arc::clone(&root), Arc::clone(&woken));
        thread::spawn(move || {
            Subscriptions::new(0).add(&ring.filter, KeyPattern::key(b"key"));
            let created = root.load(Ordering::SeqCst);
            woken.store(0, Ordering::SeqCst);
            deliver(&ring, created)
        })
    };
    for revision in 2..=LAST {
        root.store(revision, Ordering::SeqCst);
        let batch = EventBatch {
            after_revision: revision - 1,
            revision,
            events: None,
        };
        let mut to_wake = ReactorSet::default();
        ring.publish(batch, &mut to_wake);
        woken.fetch_add(to_wake.iter().count() as i64, Ordering::SeqCst);
    }
    let mut seen = watcher.join().unwrap();
    if woken.load(Ordering::SeqCst) > 0 {
        seen = deliver(&ring, seen);
    }
    assert_eq!(seen, LAST, "the last events are missing");
}

#[test]
fn a_new_watcher_misses_no_event() {
    explore(publish_and_watch);
}

/// The sequencer publishes a root and looks up its key. A reactor that has other watchers adds one of that key concurrently.
fn match_and_subscribe() {
    let (ring, root) = (Arc::new(EventRing::default()), Arc::new(AtomicI64::new(1)));
    let mut subscriptions = Subscriptions::new(0);
    subscriptions.add(&ring.filter, KeyPattern::key(b"other"));
    let watcher = {
        let (ring, root) = (Arc::clone(&ring), Arc::clone(&root));
        thread::spawn(move || {
            subscriptions.add(&ring.filter, KeyPattern::range(b"a/", b"a0"));
            subscriptions.remove(&ring.filter, KeyPattern::key(b"other"));
            root.load(Ordering::SeqCst)
        })
    };
    root.store(2, Ordering::SeqCst);
    let matching = ring.filter.matching(|| [&b"a/key"[..]].into_iter());
    let created = watcher.join().unwrap();
    assert!(created == 2 || !matching.is_empty(), "an event is missing");
}

#[test]
fn a_revision_after_a_watchers_creation_matches_its_keys() {
    explore(match_and_subscribe);
}

/// A reader sees a root in the store and waits for the ring to reach it, although the batch matches none of its reactor's keys.
fn publish_and_await() {
    let ring = Arc::new(EventRing::default());
    Subscriptions::new(0).add(&ring.filter, KeyPattern::key(b"other"));
    let reader = {
        let ring = Arc::clone(&ring);
        thread::spawn(move || ring.read(0, 1, Some(2)).skipped_to)
    };
    let batch = EventBatch {
        after_revision: 1,
        revision: 2,
        events: Some(Events::new()),
    };
    let mut to_wake = ReactorSet::default();
    ring.publish(batch, &mut to_wake);
    assert_eq!(reader.join().unwrap() == 2, to_wake.is_empty());
}

#[test]
fn a_reactor_reaches_an_awaited_revision_or_is_woken() {
    explore(publish_and_await);
}
