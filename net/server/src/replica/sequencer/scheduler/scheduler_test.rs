//! Properties of the scheduler, checked with random queues and single rounds. `model_test` runs it against a model of the log.

use super::fair_queue::{FairQueue, Flow as _, MAX_TURN_COST};
use super::*;
use reeve_testing::random::Random;
use std::collections::{BTreeMap, VecDeque};

pub(super) const SMALL: u32 = OPERATION_COST + 300;
pub(super) const LARGE: u32 = OPERATION_COST + 200_000;
pub(super) const TIMEOUT: Duration = Duration::from_secs(7);
pub(super) const LOSS_TIMEOUT: Duration = Duration::from_secs(1);

type Queue = FairQueue<FairQueue<VecDeque<(u64, (u32, u32, u64))>>>;

fn push(queue: &mut Queue, (user, connection): (u32, u32), cost: u64, number: u64) {
    queue.push(user, |connections| {
        let item = (cost, (user, connection, number));
        connections.push(connection, |writes| writes.push_back(item));
    });
}

#[test]
fn every_item_is_served_once_and_each_connection_keeps_its_order() {
    for seed in 0..50 {
        let mut random = Random::new(seed);
        let (mut queue, mut expected) = (Queue::default(), BTreeMap::<_, VecDeque<u64>>::new());
        for number in 0..4000 {
            if number < 2000 && random.below(3) > 0 {
                let flow = (random.below(3) as u32, random.below(6) as u32);
                push(&mut queue, flow, 1 << random.below(20), number);
                expected.entry(flow).or_default().push_back(number);
                continue;
            }
            let path = [random.below(12) as u32, random.below(6) as u32];
            if let Some((_, (user, connection, number))) =
                queue.pop_from(&path).or_else(|| queue.pop())
            {
                let next = expected.get_mut(&(user, connection)).unwrap().pop_front();
                assert_eq!(next, Some(number), "seed {seed}");
            }
        }
        assert!(queue.pop().is_none() && expected.values().all(VecDeque::is_empty));
    }
}

#[test]
fn users_and_their_connections_get_equal_cost() {
    const MAX_COST: u64 = 10_000;
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let mut queue = Queue::default();
        let flows = [(0, 0), (1, 1), (1, 2), (1, 3), (2, 4), (2, 5)];
        let sizes = flows.map(|_| 100 + random.below(MAX_COST - 100));
        for (flow, size) in flows.into_iter().zip(sizes) {
            push(&mut queue, flow, size, 0);
            push(&mut queue, flow, size, 0);
        }
        let (mut users, mut connections) = ([0_u64; 3], [0_u64; 6]);
        for _ in 0..3000 {
            let (cost, (user, connection, _)) = queue.pop().unwrap();
            push(&mut queue, (user, connection), cost, 0);
            users[user as usize] += cost;
            connections[connection as usize] += cost;
            for served in [&users[..], &connections[1..4], &connections[4..]] {
                let spread = served.iter().max().unwrap() - served.iter().min().unwrap();
                assert!(spread <= 2 * MAX_COST, "seed {seed}: {served:?}");
            }
        }
    }
}

#[test]
fn a_cheap_item_overtakes_many_flows_but_a_stream_of_them_starves_none() {
    let mut queue = Queue::default();
    for connection in 0..500 {
        push(&mut queue, (0, connection), 200_000, 0);
    }
    queue.pop();
    push(&mut queue, (0, 1000), 1000, 0);
    assert_eq!(queue.pop().unwrap().1.1, 1000);

    let mut queue = Queue::default();
    push(&mut queue, (0, 0), 200_000, 0);
    let is_served = (1..1000).any(|connection| {
        push(&mut queue, (0, connection), 1000, 0);
        queue.pop().unwrap().1.1 == 0
    });
    assert!(is_served);
}

#[test]
fn a_busy_connection_is_served_in_turns_that_a_light_one_interrupts() {
    let (mut queue, cost) = (Queue::default(), u64::from(SMALL));
    for number in 0..20 * 200 {
        push(&mut queue, (0, number % 20), cost, 0);
    }
    let mut order = Vec::new();
    for number in 0..2000 {
        order.push(queue.pop().unwrap().1.1);
        if number % 70 == 69 {
            push(&mut queue, (0, 20), cost, 0);
            let is_light = |_: u32| {
                let connection = queue.pop().unwrap().1.1;
                order.extend((connection != 20).then_some(connection));
                connection == 20
            };
            assert!((0..=20).any(is_light), "after {number} writes");
        }
    }
    // The first turns have one write each, because that was all that their connections had queued.
    let turns: Vec<_> = order[20..]
        .chunk_by(PartialEq::eq)
        .map(<[_]>::len)
        .collect();
    assert_eq!(turns[..30], [(MAX_TURN_COST / cost) as usize; 30]);
}

pub(super) fn write<T>(sequence: u64, arrived_at: Instant, command: T) -> Write<T> {
    Write {
        sequence,
        arrived_at,
        command,
    }
}

/// A scheduler whose window is full, and which has more writes queued.
fn congested(now: Instant) -> Scheduler<()> {
    let mut scheduler = Scheduler::new(TIMEOUT, LOSS_TIMEOUT, now);
    let origin = Origin {
        cost: LARGE,
        pending_cost: u32::MAX,
        ..Origin::default()
    };
    for sequence in 0..100 {
        scheduler.submit(origin, write(sequence, now, ()));
    }
    while scheduler.is_ready() {
        scheduler.begin_batch(now);
        while scheduler.next(now).is_some() {}
    }
    scheduler.begin_batch(now);
    assert!(scheduler.next(now).is_none());
    scheduler
}

#[test]
fn lost_writes_do_not_hold_the_window() {
    let now = Instant::now();
    let mut scheduler = congested(now);
    scheduler.expire(now + LOSS_TIMEOUT);
    assert!(scheduler.next(now + LOSS_TIMEOUT).is_some());
    assert_eq!(scheduler.complete(0, now + LOSS_TIMEOUT), None);

    let mut scheduler = congested(now);
    scheduler.abandon_all();
    assert!(scheduler.next(now).is_some());
}

#[test]
fn results_in_any_order_free_their_cost_once() {
    let now = Instant::now();
    let mut scheduler = congested(now);
    let cost = scheduler.window_cost;
    for (sequence, is_in_flight) in [(0, true), (5, true), (2, true), (2, false), (6, true)] {
        assert_eq!(scheduler.complete(sequence, now).is_some(), is_in_flight);
    }
    assert_eq!(scheduler.window_cost, cost - 4 * u64::from(LARGE));
    scheduler.expire(now + LOSS_TIMEOUT);
    assert_eq!(scheduler.window_cost, 0);
}

#[test]
fn a_write_that_timed_out_in_the_queue_never_enters_the_log() {
    let now = Instant::now();
    let mut scheduler = congested(now);
    scheduler.abandon_all();
    assert!(scheduler.next(now + TIMEOUT).is_none() && !scheduler.is_ready());
    assert!(congested(now).take(now + TIMEOUT).is_none());
}

#[test]
fn a_retry_does_not_wait_for_the_turns_of_writes_that_timed_out() {
    let (now, later) = (Instant::now(), Instant::now() + TIMEOUT + LOSS_TIMEOUT);
    let mut scheduler = congested(now);
    for (connection, sequences) in [(1, 100..200), (0, 200..201)] {
        let origin = Origin {
            connection,
            cost: LARGE,
            pending_cost: u32::MAX,
            ..Origin::default()
        };
        for sequence in sequences {
            assert!(
                scheduler
                    .submit(origin, write(sequence, later, ()))
                    .is_none()
            );
        }
    }
    scheduler.expire(later);
    let order: Vec<u64> = std::iter::from_fn(|| Some(scheduler.take(later)?.sequence)).collect();
    assert_eq!(order.len(), 101);
    assert!(order[..3].contains(&200), "{order:?}");
}

#[test]
fn another_members_light_client_contends_and_its_flood_does_not() {
    for (count, bytes, is_contended) in [
        (0, 0, false),
        (3, 900, true),
        (50_000, 0, false),
        (30, 30 << 20, false),
    ] {
        let now = Instant::now();
        let mut scheduler = congested(now);
        scheduler.begin_batch(now + LOSS_TIMEOUT / 2);
        scheduler.record_foreign_entries(count, bytes);
        scheduler.begin_batch(now + LOSS_TIMEOUT);
        let contention = &scheduler.contention;
        assert_eq!(contention.is_contended(now + LOSS_TIMEOUT), is_contended);
        assert!(!contention.is_contended(now + TIMEOUT));
    }
}

/// A window next to a light client.
struct Rounds {
    window: Window,
    now: Instant,
}

impl Rounds {
    /// A window with a base latency of 1 ms.
    fn new() -> Self {
        let mut rounds = Rounds {
            window: Window::new(),
            now: Instant::now(),
        };
        rounds.window.set_has_light_client(true);
        rounds.run(2000, 0, 1);
        rounds
    }

    /// Runs rounds whose writes are admitted behind `in_flight`, while others wait if that fills the window. Returns the limit afterwards.
    fn run(&mut self, count: u32, in_flight: u64, milliseconds: u64) -> u64 {
        for _ in 0..count {
            let window = &mut self.window;
            window.record_admission(in_flight, SMALL.into(), self.now);
            if in_flight >= window.limit() {
                window.record_backlog();
            }
            self.now += Duration::from_millis(milliseconds);
            window.end_round(self.now);
        }
        self.window.limit()
    }
}

#[test]
fn only_sustained_delay_shortens_the_log_and_only_for_a_light_client() {
    let mut rounds = Rounds::new();
    for _ in 0..10 {
        assert!(rounds.run(2, 1 << 20, 500) >= 8 << 20);
        assert!(rounds.run(1, 1 << 20, 2) >= 8 << 20);
    }
    assert_eq!(rounds.run(10, 1 << 20, 20), 256 << 10);
    rounds.window.set_has_light_client(false);
    assert_eq!(rounds.window.limit(), 8 << 20);
    rounds.window.set_has_light_client(true);
    assert_eq!(rounds.run(10, 0, 1), 8 << 20);
}

#[test]
fn a_short_stall_does_not_raise_the_target_but_a_slower_disk_does() {
    for (slow_rounds, is_raised) in [(20, false), (100, true)] {
        let mut rounds = Rounds::new();
        rounds.run(slow_rounds, 0, 20);
        let limit = rounds.run(5, 1 << 20, 20);
        assert_eq!(limit > 1 << 20, is_raised, "{slow_rounds} rounds");
    }
}

#[test]
fn slow_samples_do_not_hide_saturation() {
    let mut rounds = Rounds::new();
    rounds.run(100, 0, 50);
    rounds.run(1, 1 << 20, 1);
    assert!(rounds.run(5, 1 << 20, 20) < 1 << 20);
}

#[test]
fn the_start_of_a_flood_does_not_shorten_the_log_but_a_light_client_during_it_does() {
    let origin = |connection, depth: u32| Origin {
        connection,
        cost: SMALL,
        pending_cost: depth * SMALL,
        ..Origin::default()
    };
    let mut now = Instant::now();
    let mut contention = Contention::new(now);
    let mut run_period = |depths: [u32; 2], foreign_cost| {
        for (connection, depth) in (0..).zip(depths) {
            (1..=depth).for_each(|depth| contention.record_write(origin(connection, depth)));
        }
        contention.record_foreign(foreign_cost);
        now += Duration::from_millis(100);
        contention.advance(now);
        contention.is_contended(now)
    };
    // The second connection has only begun, and the entry of another member may precede the flood.
    assert!(!run_period([200, 1], SMALL.into()));
    assert!(!run_period([200, 200], 0));
    assert!(run_period([200, 200], SMALL.into()));
}
