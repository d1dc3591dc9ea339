//! Properties of the scheduler, checked with random queues and against a model of the log in virtual time.

use super::*;
use reeve_random::SplitMix64;
use std::collections::BTreeMap;

const SMALL: u32 = OPERATION_COST + 300;
const LARGE: u32 = OPERATION_COST + 200_000;
const TIMEOUT: Duration = Duration::from_secs(7);
const LOSS_TIMEOUT: Duration = Duration::from_secs(1);

struct Random(SplitMix64);

impl Random {
    fn new(seed: u64) -> Self {
        Random(SplitMix64::new(seed))
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.0.draw() % limit
    }
}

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
            } else if let Some((_, (user, connection, number))) = queue.pop() {
                let next = expected.get_mut(&(user, connection)).unwrap().pop_front();
                assert_eq!(next, Some(number), "seed {seed}");
            }
        }
        assert!(queue.is_empty() && expected.values().all(VecDeque::is_empty));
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

/// A connection that keeps `depth` writes pending.
#[derive(Clone, Copy)]
struct Load {
    user: u32,
    cost: u32,
    depth: u32,
}

const BYSTANDER: Load = load(SMALL, 1);

const fn load(cost: u32, depth: u32) -> Load {
    let user = 0;
    Load { user, cost, depth }
}

/// A member with group commit, followed by an apply stage. All times are in microseconds.
#[derive(Clone, Copy, Debug)]
struct Hardware {
    fsync: u64,
    written_per_microsecond: u64,
    applied_per_microsecond: u64,
}

const fn hardware(fsync: u64, written: u64, applied: u64) -> Hardware {
    Hardware {
        fsync,
        written_per_microsecond: written,
        applied_per_microsecond: applied,
    }
}

const HARDWARE: [Hardware; 3] = [
    hardware(100, 1000, 200),
    hardware(2000, 150, 200),
    hardware(20_000, 1000, 30),
];

struct Outcome {
    /// The cost that was applied for each connection.
    served: Vec<u64>,
    /// The median latency of the last connection.
    median: u64,
}

/// Runs closed-loop connections for a while. With `is_scheduled` false, writes enter the log as they arrive.
fn simulate(hardware: Hardware, loads: &[Load], is_scheduled: bool) -> Outcome {
    let (start, end) = (Instant::now(), 1_200_000 + 300 * hardware.fsync);
    let mut scheduler = Scheduler::new(Duration::MAX, Duration::MAX, start);
    let (mut pending, mut served) = (vec![0; loads.len()], vec![0; loads.len()]);
    let (mut unwritten, mut group) = (Vec::<Write<usize>>::new(), Vec::new());
    let mut applying = VecDeque::<(u64, Write<usize>)>::new();
    let (mut written_at, mut applied_at, mut sequence, mut latencies) = (0, 0, 0, Vec::new());
    let mut random = Random::new(1);
    for time in (0..end).step_by(hardware.fsync as usize / 10 + 40) {
        let now = start + Duration::from_micros(time);
        if time >= written_at {
            for write in std::mem::replace(&mut group, std::mem::take(&mut unwritten)) {
                let cost = u64::from(loads[write.command].cost);
                applied_at = applied_at.max(time) + cost / hardware.applied_per_microsecond;
                applying.push_back((applied_at, write));
            }
            let costs = group
                .iter()
                .map(|write| u64::from(loads[write.command].cost));
            let fsync = hardware.fsync / 2 + random.below(hardware.fsync);
            let took = fsync + costs.sum::<u64>() / hardware.written_per_microsecond;
            written_at = if group.is_empty() { time } else { time + took };
        }
        while applying.front().is_some_and(|(at, _)| *at <= time) {
            let (_, write) = applying.pop_front().unwrap();
            scheduler.complete(write.sequence, now);
            pending[write.command] -= 1;
            served[write.command] += u64::from(loads[write.command].cost);
            if write.command == loads.len() - 1 {
                latencies.push((now - write.arrived_at).as_micros() as u64);
            }
        }
        scheduler.begin_batch(now, time / 1000);
        for (index, load) in loads.iter().enumerate() {
            while pending[index] < load.depth {
                (pending[index], sequence) = (pending[index] + 1, sequence + 1);
                let origin = Origin {
                    user: load.user,
                    connection: index as u32,
                    cost: load.cost,
                    pending_cost: pending[index] * load.cost,
                };
                let write = write(sequence, now, index);
                if is_scheduled {
                    unwritten.extend(scheduler.submit(origin, write));
                } else {
                    unwritten.push(write);
                }
            }
        }
        unwritten.extend(std::iter::from_fn(|| scheduler.next(now)));
    }
    latencies.sort_unstable();
    let median = latencies[latencies.len() / 2];
    Outcome { served, median }
}

fn write<T>(sequence: u64, arrived_at: Instant, command: T) -> Write<T> {
    Write {
        sequence,
        arrived_at,
        command,
    }
}

#[test]
fn a_flood_alone_keeps_its_throughput() {
    for hardware in HARDWARE {
        for flood in [[load(SMALL, 200); 20], [load(LARGE, 5); 20]] {
            let total = |is_scheduled| -> u64 {
                let outcome = simulate(hardware, &flood, is_scheduled);
                outcome.served.iter().sum()
            };
            let (scheduled, unscheduled) = (total(true), total(false));
            assert!(
                scheduled * 10 >= unscheduled * 9,
                "{hardware:?}: {scheduled} of {unscheduled}"
            );
        }
    }
}

#[test]
fn a_bystander_waits_for_a_few_commits_instead_of_the_flood() {
    for hardware in HARDWARE {
        for flood in [vec![load(SMALL, 1000); 20], vec![load(LARGE, 1); 200]] {
            let one_write = simulate(hardware, &[load(flood[0].cost, 1)], true).median;
            let outcome = simulate(hardware, &[&flood[..], &[BYSTANDER]].concat(), true);
            assert!(
                outcome.median <= 6 * one_write + 4000,
                "{hardware:?}: {} us, and {one_write} us for one write of the flood",
                outcome.median
            );
            let total = |served: Vec<u64>| served.into_iter().sum::<u64>();
            let shared = total(outcome.served);
            let alone = total(simulate(hardware, &flood, true).served);
            assert!(shared * 2 >= alone, "{hardware:?}: {shared} of {alone}");
        }
    }
}

#[test]
fn a_user_gains_nothing_from_more_connections() {
    let other = Load {
        user: 1,
        ..load(SMALL, 2000)
    };
    let loads = [&[load(SMALL, 100); 20][..], &[other]].concat();
    let served = simulate(HARDWARE[0], &loads, true).served;
    let (many, one) = (served[..20].iter().sum::<u64>(), served[20]);
    assert!(one * 10 >= many * 8, "{one} and {many}");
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
        scheduler.begin_batch(now, 0);
        while scheduler.next(now).is_some() {}
    }
    scheduler.begin_batch(now, 0);
    assert!(scheduler.next(now).is_none());
    scheduler
}

#[test]
fn lost_writes_do_not_hold_the_window() {
    let now = Instant::now();
    let mut scheduler = congested(now);
    scheduler.begin_batch(now + LOSS_TIMEOUT, 0);
    assert!(scheduler.next(now + LOSS_TIMEOUT).is_some());
    assert_eq!(scheduler.complete(0, now + LOSS_TIMEOUT), None);

    let mut scheduler = congested(now);
    scheduler.abandon_all();
    assert!(scheduler.next(now).is_some());
}

#[test]
fn a_write_that_timed_out_in_the_queue_never_enters_the_log() {
    let now = Instant::now();
    let mut scheduler = congested(now);
    scheduler.begin_batch(now + TIMEOUT, 0);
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
fn another_members_light_client_shortens_the_log_and_its_flood_does_not() {
    use super::window::Goal;
    for (foreign_entries, goal) in [
        (0, Goal::Throughput),
        (3, Goal::Latency),
        (50_000, Goal::Throughput),
    ] {
        let now = Instant::now();
        let mut scheduler = congested(now);
        scheduler.begin_batch(now + LOSS_TIMEOUT / 2, 0);
        scheduler.record_foreign_entries(foreign_entries);
        scheduler.begin_batch(now + LOSS_TIMEOUT, 0);
        assert_eq!(scheduler.contention.goal(now + LOSS_TIMEOUT), goal);
        assert_eq!(scheduler.contention.goal(now + TIMEOUT), Goal::Throughput);
    }
}

#[test]
fn a_slow_round_at_the_start_of_a_probe_does_not_raise_the_target() {
    let (mut window, mut now) = (Window::new(), Instant::now());
    let mut run_round = |window: &mut Window, in_flight, milliseconds| {
        window.record_admission(in_flight, SMALL.into(), now);
        now += Duration::from_millis(milliseconds);
        window.end_round(window::Goal::Latency, now);
    };
    for milliseconds in [10, 1, 1] {
        run_round(&mut window, 0, milliseconds);
    }
    let before = window.limit();
    run_round(&mut window, before, 20);
    assert_eq!(window.limit(), before / 2);
}

#[test]
fn a_short_stall_does_not_raise_the_target_but_a_slower_disk_does() {
    for (slow_rounds, is_raised) in [(20, false), (100, true)] {
        let (mut window, mut now) = (Window::new(), Instant::now());
        let mut run_round = |window: &mut Window, in_flight, milliseconds| {
            window.record_admission(in_flight, SMALL.into(), now);
            window.record_backlog();
            now += Duration::from_millis(milliseconds);
            window.end_round(window::Goal::Latency, now);
        };
        (0..2000).for_each(|_| run_round(&mut window, 0, 1));
        (0..slow_rounds).for_each(|_| run_round(&mut window, 0, 20));
        // The first round leaves the window below its maximum, so that the second can change it in either direction.
        run_round(&mut window, 1 << 20, 1000);
        let before = window.limit();
        run_round(&mut window, before, 20);
        assert_eq!(window.limit() > before, is_raised, "{slow_rounds} rounds");
    }
}

#[test]
fn the_start_of_a_flood_does_not_shorten_the_log_but_a_light_client_during_it_does() {
    use super::window::Goal;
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
        contention.goal(now)
    };
    // The second connection has only begun, and the entry of another member may precede the flood.
    assert_eq!(run_period([200, 1], SMALL.into()), Goal::Throughput);
    assert_eq!(run_period([200, 200], 0), Goal::Throughput);
    assert_eq!(run_period([200, 200], SMALL.into()), Goal::Latency);
}
