//! Runs the scheduler against a model of the log in virtual time, with random hardware, write sizes, stalls and connection counts.
//! All times are in microseconds.

use super::backlog::OVERDUE_AFTER;
use super::scheduler_test::{LARGE, LOSS_TIMEOUT, SMALL, write};
use super::*;
use reeve_testing::random::Random;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

const SECOND: u64 = 1_000_000;
const TICK: u64 = SECOND / 10;

/// A connection. It keeps `depth` writes pending or, if `depth` is 0, writes at random intervals with a mean of `interval`.
#[derive(Clone, Copy, Debug)]
struct Load {
    user: u32,
    cost: u32,
    depth: u32,
    interval: u64,
    /// When it begins to write.
    start: u64,
}

const fn closed_loop(cost: u32, depth: u32) -> Load {
    Load {
        user: 0,
        cost,
        depth,
        interval: 0,
        start: 0,
    }
}

const fn open_loop(cost: u32, interval: u64) -> Load {
    Load {
        interval,
        ..closed_loop(cost, 0)
    }
}

const BYSTANDER: Load = closed_loop(SMALL, 1);

/// A cluster with group commit, followed by the network and an apply stage.
#[derive(Clone, Copy, Debug)]
struct Hardware {
    fsync: u64,
    written_per_microsecond: u64,
    applied_per_microsecond: u64,
    round_trip: u64,
    /// One fsync takes this much longer, about every two seconds.
    stall: u64,
}

const fn hardware(fsync: u64, written: u64, applied: u64) -> Hardware {
    Hardware {
        fsync,
        written_per_microsecond: written,
        applied_per_microsecond: applied,
        round_trip: 0,
        stall: 0,
    }
}

const HARDWARE: [Hardware; 3] = [
    hardware(100, 1000, 200),
    hardware(2000, 150, 200),
    hardware(20_000, 1000, 30),
];

impl Hardware {
    fn random(random: &mut Random) -> Self {
        Hardware {
            fsync: 100 << random.below(8),
            written_per_microsecond: 100 + random.below(900),
            applied_per_microsecond: 30 + random.below(170),
            round_trip: [0, 1000, 20_000, 80_000][random.below(4) as usize],
            stall: random.below(2) * random.below(SECOND / 10),
        }
    }

    /// The cost per microsecond at saturation.
    fn capacity(self) -> u64 {
        self.written_per_microsecond
            .min(self.applied_per_microsecond)
    }

    /// The latency of a lone write.
    fn latency(self, cost: u32) -> u64 {
        self.fsync + self.round_trip + 2 * u64::from(cost) / self.capacity()
    }
}

/// A write's connection and cost.
type Command = (usize, u64);

struct Log {
    hardware: Hardware,
    unwritten: Vec<Write<Command>>,
    group: Vec<Write<Command>>,
    written_at: u64,
    applying: VecDeque<(u64, Write<Command>)>,
    applied_at: u64,
    next_stall: u64,
}

impl Log {
    fn advance(&mut self, time: u64, random: &mut Random) {
        if time < self.written_at {
            return;
        }
        let hardware = self.hardware;
        for write in std::mem::replace(&mut self.group, std::mem::take(&mut self.unwritten)) {
            self.applied_at = self.applied_at.max(time + hardware.round_trip)
                + write.command.1 / hardware.applied_per_microsecond;
            self.applying.push_back((self.applied_at, write));
        }
        if !self.group.is_empty() {
            let cost: u64 = self.group.iter().map(|write| write.command.1).sum();
            let fsync = hardware.fsync / 2 + random.below(hardware.fsync);
            self.written_at = time + fsync + cost / hardware.written_per_microsecond;
            if time >= self.next_stall {
                self.written_at += hardware.stall;
                self.next_stall = time + SECOND + random.below(2 * SECOND);
            }
        }
    }
}

struct Outcome {
    /// The cost that was applied for each connection.
    served: Vec<u64>,
    /// The median latency of the last connection, from the start of the first.
    median: u64,
    /// The writes that did not enter the log on arrival, and the longest wait, including that of writes that still wait.
    queued: u64,
    longest_wait: u64,
}

impl Outcome {
    fn total(&self) -> u64 {
        self.served.iter().sum()
    }
}

/// With `is_scheduled` false, writes enter the log as they arrive.
fn simulate(hardware: Hardware, loads: &[Load], duration: u64, is_scheduled: bool) -> Outcome {
    let (start, mut random) = (Instant::now(), Random::new(duration));
    let mut scheduler = Scheduler::new(Duration::MAX, LOSS_TIMEOUT, start);
    let mut log = Log {
        hardware,
        unwritten: Vec::new(),
        group: Vec::new(),
        written_at: 0,
        applying: VecDeque::new(),
        applied_at: 0,
        next_stall: SECOND,
    };
    let mut arrivals = BinaryHeap::new();
    for (index, load) in loads.iter().enumerate() {
        let first = Reverse((load.start + random.below(load.interval + 1), index));
        arrivals.extend(std::iter::repeat_n(first, load.depth.max(1) as usize));
    }
    let (mut pending, mut served) = (vec![0_u32; loads.len()], vec![0; loads.len()]);
    let (mut sequence, mut queued, mut longest_wait, mut latencies) = (0, 0, 0, Vec::new());
    let age = |write: &Write<Command>, now: Instant| (now - write.arrived_at).as_micros() as u64;
    let step = hardware.fsync / 10 + 40;
    for time in (0..duration).step_by(step as usize) {
        let now = start + Duration::from_micros(time);
        log.advance(time, &mut random);
        while log.applying.front().is_some_and(|(at, _)| *at <= time) {
            let (_, write) = log.applying.pop_front().unwrap();
            let (index, cost) = write.command;
            scheduler.complete(write.sequence, now);
            (pending[index], served[index]) = (pending[index] - 1, served[index] + cost);
            let is_measured = index == loads.len() - 1 && time >= loads[0].start;
            latencies.extend(is_measured.then(|| age(&write, now)));
            arrivals.extend((loads[index].depth > 0).then_some(Reverse((time, index))));
        }
        if time % TICK < step {
            scheduler.expire(now);
        }
        scheduler.begin_batch(now);
        while let Some(&Reverse((at, index))) = arrivals.peek().filter(|next| next.0.0 <= time) {
            let load = loads[index];
            arrivals.pop();
            let next = Reverse((at + 1 + random.below(2 * load.interval + 1), index));
            arrivals.extend((load.depth == 0).then_some(next));
            (pending[index], sequence) = (pending[index] + 1, sequence + 1);
            let origin = Origin {
                user: load.user,
                connection: index as u32,
                cost: load.cost,
                pending_cost: pending[index].saturating_mul(load.cost),
            };
            let mut admitted = Some(write(sequence, now, (index, load.cost.into())));
            if is_scheduled {
                admitted = admitted.and_then(|write| scheduler.submit(origin, write));
            }
            queued += u64::from(admitted.is_none());
            log.unwritten.extend(admitted);
        }
        while let Some(write) = scheduler.next(now) {
            longest_wait = longest_wait.max(age(&write, now));
            log.unwritten.push(write);
        }
    }
    let end = start + Duration::from_micros(duration);
    let waiting = std::iter::from_fn(|| scheduler.take(end));
    latencies.sort_unstable();
    let median = latencies.get(latencies.len() / 2).copied();
    Outcome {
        served,
        median: median.unwrap_or(u64::MAX),
        queued,
        longest_wait: waiting.fold(longest_wait, |wait, write| wait.max(age(&write, end))),
    }
}

fn run(hardware: Hardware, loads: &[Load]) -> Outcome {
    simulate(hardware, loads, duration(hardware), true)
}

/// Long enough for the first rounds of a flood, which fill the long log, to be a minority.
fn duration(hardware: Hardware) -> u64 {
    SECOND + (40 << 20) / hardware.capacity() + 100 * (hardware.fsync + hardware.round_trip / 2)
}

#[test]
fn a_flood_alone_keeps_its_throughput() {
    for hardware in HARDWARE {
        for flood in [[closed_loop(SMALL, 200); 20], [closed_loop(LARGE, 5); 20]] {
            let scheduled = run(hardware, &flood).total();
            let unscheduled = simulate(hardware, &flood, duration(hardware), false).total();
            assert!(
                scheduled * 10 >= unscheduled * 9,
                "{hardware:?}: {scheduled} of {unscheduled}"
            );
        }
    }
}

#[test]
fn a_bystander_waits_for_a_few_commits_instead_of_the_flood() {
    reeve_testing::tier::require!(Ci);
    let mut random = Random::new(1);
    let drawn = [(); 4].map(|()| Hardware::random(&mut random));
    let ssd = hardware(700, 500, 160);
    for hardware in HARDWARE.into_iter().chain(drawn).chain([ssd]) {
        for flood in [
            vec![closed_loop(SMALL, 1000); 20],
            vec![closed_loop(LARGE, 1); 200],
        ] {
            let one_write = run(hardware, &[closed_loop(flood[0].cost, 1)]).median;
            let outcome = run(hardware, &[&flood[..], &[BYSTANDER]].concat());
            assert!(
                outcome.median <= 15_000.max(6 * one_write + 4000),
                "{hardware:?}: {} us, and {one_write} us for one write of the flood",
                outcome.median
            );
            let (shared, alone) = (outcome.total(), run(hardware, &flood).total());
            // Smaller batches cost more on a slow disk.
            let tenths = if hardware.latency(SMALL) < 1000 { 8 } else { 5 };
            assert!(
                shared * 10 >= alone * tenths,
                "{hardware:?}: {shared} of {alone}"
            );
        }
    }
}

/// Without the scheduler, these floods delay a write by about five fsyncs, which is only twice the latency target.
#[test]
fn a_mild_flood_on_a_slow_disk_is_shortened_too() {
    let flood = Load {
        start: 2 * SECOND,
        ..closed_loop(4 * SMALL, 50)
    };
    let loads = [&[flood; 20][..], &[BYSTANDER]].concat();
    for (fsync, written) in [(4000, 1000), (6000, 250), (8000, 250)] {
        let hardware = hardware(fsync, written, 240);
        let [scheduled, unscheduled] =
            [true, false].map(|is_on| simulate(hardware, &loads, 8 * SECOND, is_on).median);
        assert!(
            scheduled * 10 <= unscheduled * 8,
            "{hardware:?}: {scheduled} us, and {unscheduled} us without the scheduler"
        );
    }
}

/// The only sample of the base latency is longer than the flood's rounds.
#[test]
fn a_slow_first_write_does_not_hide_a_flood() {
    let hardware = Hardware {
        stall: 50_000,
        ..HARDWARE[0]
    };
    let starting_at = |start, load| Load { start, ..load };
    let flood = [starting_at(SECOND + 1000, closed_loop(SMALL, 200)); 20];
    let loads = [&flood[..], &[starting_at(SECOND, BYSTANDER)]].concat();
    let median = simulate(hardware, &loads, 3 * SECOND, true).median;
    assert!(median <= 15_000, "{median} us");
}

#[test]
fn a_user_gains_nothing_from_more_connections() {
    let other = Load {
        user: 1,
        ..closed_loop(SMALL, 2000)
    };
    let loads = [&[closed_loop(SMALL, 100); 20][..], &[other]].concat();
    let served = run(HARDWARE[0], &loads).served;
    let (many, one) = (served[..20].iter().sum::<u64>(), served[20]);
    assert!(one * 10 >= many * 8, "{one} and {many}");
}

/// The loads use up to a quarter of the capacity, and a light client of another user would gain from a short log.
#[test]
fn a_member_below_saturation_queues_no_write() {
    let light = Load {
        user: 1,
        ..open_loop(SMALL, SECOND / 20)
    };
    let distant = Hardware {
        round_trip: 160_000,
        ..HARDWARE[1]
    };
    let mut cases = vec![(distant, vec![open_loop(11_000, SECOND / 100), light])];
    for seed in 0..60 {
        let mut random = Random::new(seed);
        let hardware = Hardware::random(&mut random);
        let (connections, cost) = (1 << random.below(10), SMALL << random.below(6));
        let interval = connections * u64::from(cost) * (4 << random.below(6)) / hardware.capacity();
        // A heavy load is held back until the member has measured its base latency.
        let load = Load {
            start: 2 * SECOND,
            ..open_loop(cost, interval)
        };
        let mut loads = vec![load; connections as usize];
        loads.push(light);
        cases.push((hardware, loads));
    }
    for (hardware, loads) in cases {
        let outcome = simulate(hardware, &loads, 10 * SECOND, true);
        let (count, load) = (loads.len(), loads[0]);
        assert_eq!(outcome.queued, 0, "{hardware:?}, {count} of {load:?}");
    }
}

/// A write of 1 MB competes with up to thousands of connections, and a light client keeps the log short.
#[test]
fn every_write_is_admitted_within_a_bounded_time() {
    let transactions = vec![closed_loop(8 * SMALL, 2); 2000];
    let mut cases = vec![(HARDWARE[0], transactions)];
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let hardware = Hardware::random(&mut random);
        let (connections, mut flood) = (1 << random.below(12), Vec::new());
        let cost_per_connection = hardware.capacity() * SECOND / 2 / connections;
        for _ in 0..connections {
            let cost = (u64::from(SMALL) << (2 + random.below(8))).min(cost_per_connection);
            flood.push(Load {
                user: random.below(1 + seed % 3) as u32,
                ..closed_loop(
                    cost as u32,
                    1 + random.below(cost_per_connection / cost) as u32,
                )
            });
        }
        cases.push((hardware, flood));
    }
    for (hardware, mut loads) in cases {
        loads.extend([closed_loop(1 << 20, 1), BYSTANDER]);
        let backlog: u64 = loads
            .iter()
            .map(|load| u64::from(load.cost * load.depth))
            .sum();
        // A short log keeps half of the throughput, and measuring the base latency takes a few rounds.
        let bound = OVERDUE_AFTER.as_micros() as u64
            + 4 * backlog / hardware.capacity()
            + 8 * hardware.latency(1 << 20)
            + 2 * hardware.stall;
        let wait = simulate(hardware, &loads, 2 * bound, true).longest_wait;
        let count = loads.len();
        assert!(
            wait <= bound,
            "{hardware:?}, {count} connections: {wait} us, limit {bound}"
        );
    }
}
