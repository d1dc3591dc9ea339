//! Tests of a single executor. Those with several reactors are in `reactor_test`.

use super::*;
use futures_lite::FutureExt;
use futures_lite::future::{or, poll_once};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::panic::AssertUnwindSafe;
use std::sync::mpsc;

const DELAY: Duration = Duration::from_millis(2);

fn run<T: 'static>(future: impl Future<Output = T> + 'static) -> T {
    Executor::new(2).unwrap().run(future)
}

fn sockets() -> (UnixStream, Watched<UnixStream>) {
    let (near, far) = UnixStream::pair().unwrap();
    far.set_nonblocking(true).unwrap();
    (near, Watched::new(far))
}

fn read(from: &Watched<UnixStream>) -> Option<u8> {
    let mut byte = [0];
    let count = from.get_ref().read(&mut byte).unwrap();
    (count == 1).then_some(byte[0])
}

#[test]
fn unread_data_is_reported_again() {
    run(async {
        let (mut near, far) = sockets();
        assert!(poll_once(far.readable()).await.is_none());
        near.write_all(b"ab").unwrap();
        for expected in *b"ab" {
            far.readable().await.unwrap();
            // During this sleep, epoll reports the event while no task waits for it.
            sleep(DELAY).await;
            assert_eq!(read(&far), Some(expected));
        }
        let nothing = or(async { far.readable().await.is_ok() }, async {
            sleep(DELAY).await;
            false
        });
        assert!(!nothing.await);
        far.writable().await.unwrap();
        drop(near);
        far.readable().await.unwrap();
        assert_eq!(read(&far), None);
        far.readable().await.unwrap();
    });
}

#[test]
fn a_descriptor_without_waiters_leaves_epoll() {
    run(async {
        let known = || current().descriptors.registered_count();
        let (mut near, far) = sockets();
        let (broken, other) = sockets();
        assert_eq!(known(), 0);
        assert!(poll_once(far.readable()).await.is_none());
        assert!(poll_once(other.readable()).await.is_none());
        assert_eq!(known(), 2);
        near.write_all(b"a").unwrap();
        drop(broken);
        // The first `epoll_wait` wakes the wakers of the dropped futures. The next one finds no waiter and deregisters the
        // descriptors.
        for _ in 0..3 {
            sleep(DELAY).await;
        }
        assert_eq!(known(), 0);
        far.readable().await.unwrap();
        drop(far);
        assert_eq!(known(), 0);
    });
}

#[test]
fn timers_fire_in_deadline_order() {
    run(async {
        let ended = Rc::new(RefCell::new(Vec::new()));
        let started_at = Instant::now();
        let waits = [3, 1, 2].map(|length| {
            let ended = Rc::clone(&ended);
            let wait = async move {
                sleep(DELAY * length).await;
                ended.borrow_mut().push(length);
            };
            spawn(wait)
        });
        yield_now().await;
        // Each deadline counts from the timer's first poll, so a preemption between those polls can change their order.
        let is_order_known = started_at.elapsed() < DELAY;
        // A cancelled timer wakes no task.
        assert!(poll_once(sleep(DELAY)).await.is_none());
        for wait in waits {
            wait.await;
        }
        assert!(!is_order_known || *ended.borrow() == [1, 2, 3], "{ended:?}");
        assert!(current().timers.max_sleep().is_none());
    });
}

#[test]
fn tasks_end_with_their_executor() {
    let held = Rc::new(());
    let (wakers, woken) = mpsc::channel::<Waker>();
    let guard = Rc::clone(&held);
    run(async move {
        let (near, far) = sockets();
        let [first, second, third] = [(); 3].map(|()| Rc::clone(&guard));
        spawn(async move { (sleep(DELAY * 10_000).await, first).0 }).detach();
        let reads = async move { (far.readable().await, second, near).0.unwrap() };
        spawn(reads).detach();
        let never = poll_fn(move |context| {
            wakers.send(context.waker().clone()).unwrap();
            Poll::<()>::Pending
        });
        spawn(async move { (never.await, third).0 }).detach();
        sleep(DELAY).await;
    });
    assert_eq!(
        Rc::strong_count(&held),
        2,
        "only the task with an outstanding waker may survive"
    );
    // The remaining task is leaked, because only its executor may drop it and that has stopped. Waking the task from another thread
    // must be harmless.
    let wakers: Vec<Waker> = woken.try_iter().collect();
    let elsewhere = std::thread::spawn(move || wakers.into_iter().for_each(Waker::wake));
    elsewhere.join().unwrap();
}

#[test]
fn background_tasks_get_their_share() {
    const TURN: Duration = Duration::from_micros(20);
    let started_at = Instant::now();
    let (others, background) = run(async {
        let turns = Rc::new([Cell::new(0), Cell::new(0)]);
        let queues = [QueueId::FOREGROUND, Background::new(100).0];
        let busy = queues.map(|queue| {
            let turns = Rc::clone(&turns);
            let work = async move {
                loop {
                    let started_at = Instant::now();
                    while started_at.elapsed() < TURN {}
                    let count = &turns[usize::from(queue != QueueId::FOREGROUND)];
                    count.set(count.get() + 1);
                    yield_now().await;
                }
            };
            spawn_in::<()>(work, queue)
        });
        while turns[0].get() < 2000 {
            yield_now().await;
        }
        for task in busy {
            task.cancel().await;
        }
        (turns[0].get(), turns[1].get())
    });
    // The share is a fraction of the elapsed time, which includes any time for which the thread was preempted.
    let is_limited = TURN * background < started_at.elapsed() / 3;
    assert!(
        background > 0 && is_limited,
        "{background} turns, {others} others"
    );
}

#[test]
fn long_work_does_not_starve_io() {
    run(async {
        let arrivals = Rc::new(Cell::new(0));
        let seen = Rc::clone(&arrivals);
        let other = spawn(async move {
            loop {
                sleep(Duration::from_micros(1)).await;
                seen.set(seen.get() + 1);
            }
        });
        for _ in 0..20 {
            let started_at = Instant::now();
            while started_at.elapsed() < TIME_SLICE {}
            yield_if_needed().await;
        }
        Task::<()>::cancel(other).await;
        assert!(
            arrivals.get() > 5,
            "the timer fired only {} times in 20 time slices",
            arrivals.get()
        );
    });
}

#[test]
fn blocking_work_runs_on_another_thread() {
    run(async {
        let current = std::thread::current().id();
        let thread_ids = [(); 5].map(|()| spawn_blocking(|| std::thread::current().id()));
        for thread_ids in thread_ids {
            assert_ne!(thread_ids.await, current);
        }
        let failed = spawn_blocking(|| assert!(std::hint::black_box(false), "on purpose"));
        assert!(AssertUnwindSafe(failed).catch_unwind().await.is_err());
    });
}
