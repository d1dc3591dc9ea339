//! Tests the state that reactors share under many thread interleavings: no mailbox wakeup may be lost, and a new watcher may miss
//! no event.
//!
//! The production modules are compiled again with shuttle's atomics and locks, and run under a seeded scheduler, one thread at a
//! time. A lost wakeup is a deadlock, which shuttle reports. The queues and wakers inside a mailbox are not instrumented, so each
//! of their operations is a single step.
#![allow(clippy::unwrap_used, clippy::expect_used)]

#[path = "../../src/sequencer/event_ring.rs"]
#[allow(dead_code)]
mod event_ring;
#[path = "../../src/reactor/mailbox.rs"]
#[allow(dead_code, unreachable_pub)]
mod mailbox;
mod sync;

use event_ring::{EventBatch, EventRing};
use mailbox::{Capacity, Full, Priority, mailbox};
use reeve_engine::mvcc::Events;
use shuttle::scheduler::{PctScheduler, RandomScheduler};
use shuttle::sync::atomic::{AtomicI64, Ordering};
use shuttle::{Config, Runner, future, thread};
use std::sync::Arc;

/// The number of runs per scheduler.
const RUNS: usize = 2000;

fn explore(run: fn()) {
    let config = || {
        let mut config = Config::new();
        config.silence_warnings = true;
        config
    };
    Runner::new(RandomScheduler::new_from_seed(1, RUNS), config()).run(run);
    Runner::new(PctScheduler::new_from_seed(2, 3, RUNS), config()).run(run);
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

/// The sequencer publishes roots and keeps events only if there is a watcher. A watcher starts concurrently.
fn publish_and_watch() {
    const LAST: i64 = 5;
    let (ring, root) = (Arc::new(EventRing::default()), Arc::new(AtomicI64::new(1)));
    let watcher = {
        let (ring, root) = (Arc::clone(&ring), Arc::clone(&root));
        thread::spawn(move || {
            ring.add_watcher();
            let cursor = ring.next();
            (cursor, root.load(Ordering::SeqCst))
        })
    };
    for revision in 2..=LAST {
        root.store(revision, Ordering::SeqCst);
        if ring.is_watched() {
            ring.append(EventBatch {
                after_revision: revision - 1,
                revision,
                events: Some(Events::new()),
            });
        }
    }
    let (cursor, mut seen) = watcher.join().unwrap();
    let (first, batches) = ring.read(cursor, usize::MAX);
    assert_eq!(first, cursor);
    for batch in batches {
        if batch.revision > seen {
            assert_eq!(batch.after_revision, seen, "an event is missing");
            seen = batch.revision;
        }
    }
    assert_eq!(seen, LAST, "the last events are missing");
}

#[test]
fn a_new_watcher_misses_no_event() {
    explore(publish_and_watch);
}
