//! Tests of mailboxes across executors.

use super::*;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Wake, Waker};

const SMALL: Capacity = Capacity {
    system: 2,
    client: 4,
};

#[test]
fn a_full_client_queue_rejects_items_but_does_not_block_the_system_queue() {
    let (sender, mut receiver) = mailbox(SMALL);
    for item in 0..4 {
        sender.push(Priority::Client, item).unwrap();
    }
    assert_eq!(sender.push(Priority::Client, 4), Err(Full(4)));
    sender.push(Priority::System, 100).unwrap();
    let mut order = Vec::new();
    assert_eq!(receiver.drain(3, |_, item| order.push(item)), 3);
    assert_eq!(order, [100, 0, 1]);
    assert_eq!(receiver.drain(usize::MAX, |_, item| order.push(item)), 2);
    assert!(sender.is_empty());
}

#[derive(Default)]
struct WakeCount(AtomicU64);

impl Wake for WakeCount {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// How often a waiting receiver is woken by `lazy` lazily sent items, and then `eager` others.
fn wakeups(returns_soon: bool, lazy: usize, eager: usize) -> u64 {
    let (sender, mut receiver) = mailbox(Capacity {
        system: 1,
        client: 100,
    });
    let count = Arc::<WakeCount>::default();
    let waker = Waker::from(Arc::clone(&count));
    receiver.set_returns_soon(returns_soon);
    let polled = receiver.poll_ready(&mut Context::from_waker(&waker));
    assert!(polled.is_pending());

    (0..lazy).for_each(|item| sender.send_lazily(item, 1).unwrap());
    (0..eager).for_each(|item| sender.send(Priority::Client, item).unwrap());
    assert_eq!(receiver.drain(usize::MAX, |_, _| {}), lazy + eager);
    count.0.load(Ordering::Relaxed)
}

#[test]
fn a_few_lazily_sent_items_do_not_wake_a_receiver_that_returns_soon() {
    assert_eq!(wakeups(true, 10, 0), 0);
    assert_eq!(wakeups(false, 1, 0), 1);
    assert_eq!(wakeups(true, 10, 1), 1);
    assert_eq!(wakeups(true, 100, 0), 1);
}

#[test]
fn every_item_arrives_and_no_wake_is_lost() {
    const ITEMS: u64 = 50_000;
    let sum = Arc::new(AtomicU64::new(0));
    let (sender, receiver) = mailbox(Capacity {
        system: 1,
        client: 64,
    });
    let ends = Arc::new(std::sync::Mutex::new((Some(sender), Some(receiver))));
    let total = Arc::clone(&sum);
    let reactors = Reactors::start(2, move |index| {
        let ends = Arc::clone(&ends);
        let total = Arc::clone(&total);
        async move {
            if index == 0 {
                let receiver = ends.lock().unwrap().1.take();
                receive(receiver.unwrap(), ITEMS, &total).await;
            } else {
                let sender = ends.lock().unwrap().0.take();
                produce(&sender.unwrap(), ITEMS).await;
            }
        }
    })
    .unwrap();
    reactors.join().unwrap();
    assert_eq!(sum.load(Ordering::Relaxed), ITEMS * (ITEMS - 1) / 2);
}

async fn receive(mut receiver: MailboxReceiver<u64>, items: u64, total: &AtomicU64) {
    let mut received = 0;
    while received < items {
        receiver.ready().await;
        receiver.drain(16, |_, item| {
            total.fetch_add(item, Ordering::Relaxed);
            received += 1;
        });
        yield_if_needed().await;
    }
}

async fn produce(sender: &MailboxSender<u64>, items: u64) {
    for item in 0..items {
        while sender.send(Priority::Client, item).is_err() {
            yield_now().await;
        }
    }
}

#[test]
fn the_sequencer_gets_its_own_reactor_when_there_are_enough_cores() {
    assert_eq!(client_reactors(1), 0..1);
    assert_eq!(client_reactors(3), 0..3);
    assert_eq!(client_reactors(4), 1..4);
}

#[test]
fn a_panic_of_a_reactor_is_reported() {
    assert!(available_cores() >= 1);
    assert!(reeve_platform::process::raise_open_file_limit() > 0);
    let body = |index| async move { assert!(index > 5, "on purpose") };
    let ended = Reactors::start(1, body).unwrap().join();
    let reason = ended.unwrap_err().to_string();
    assert!(reason.contains("on purpose"), "{reason}");
}

/// The environment variable that tells the child process of [`a_panic_of_one_reactor_ends_the_process`] where to panic.
const PANICS: &str = "REEVE_TEST_PANICS";

#[test]
fn a_panic_of_one_reactor_ends_the_process() {
    if let Some(place) = std::env::var_os(PANICS) {
        end_with_reactors();
        let is_elsewhere = place == "elsewhere";
        let reactors = Reactors::start(2, move |index| async move {
            if is_elsewhere && index == 1 {
                spawn_blocking(|| assert!(std::hint::black_box(false), "on purpose")).await;
            }
            assert!(index != 1, "on purpose");
            std::future::pending().await
        });
        reactors.unwrap().join().unwrap();
        return;
    }
    let name = "runtime::reactor::reactor_test::a_panic_of_one_reactor_ends_the_process";
    for place in ["here", "elsewhere"] {
        let ended = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", name, "--nocapture"])
            .env(PANICS, place)
            .output()
            .unwrap();
        let output = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(ended.status.signal(), Some(6), "{output}");
        assert!(output.contains("a reactor has panicked"), "{output}");
        assert!(output.contains("on purpose"), "{output}");
    }
}
