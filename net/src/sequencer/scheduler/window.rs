//! Sizes the window: the total cost of the writes that this member has in the Raft log and has not applied yet.
//!
//! No fixed size suits both an NVMe disk and a cluster that spans regions, so the window follows a latency target, as in
//! delay-based congestion control. A *round* lasts from the admission of one write to its result. The *base latency* is the
//! duration of a round with almost nothing else in flight. The window grows while rounds are shorter than the target, which is a
//! multiple of the base latency, and shrinks while they are longer.
//!
//! Under constant load no round shows the base latency, so a periodic *probe* holds the window at its minimum for a few rounds.
//! Probes follow the wall clock, so that members do not measure each other's queues. Clock skew can only make the window too
//! large.

use std::time::{Duration, Instant};

const MIN_WINDOW: u64 = 64 << 10;
const MAX_WINDOW: u64 = 64 << 20;

/// The base latency is the median of this many recent samples. The mean would follow a stall, and the minimum would be an
/// unreachable target on a disk with jitter.
const BASE_SAMPLES: usize = 5;

/// Outside probes, samples are at least this far apart. A stall shrinks the window to its minimum, so its slow rounds would otherwise
/// replace all samples, and the log would stay long for several probes.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// A probe's sample is the shortest of this many rounds. The first ones are slow, because the clients of the drained window all send
/// their next writes at once.
const PROBE_ROUNDS: u32 = 3;

/// While the log is kept short, probes are this many base latencies apart, within the limits below.
const BASE_LATENCIES_PER_PROBE: u64 = 64;
const MIN_PROBE_INTERVAL_MS: u64 = 1024;
const MAX_PROBE_INTERVAL_MS: u64 = 8192;

/// What the window is sized for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// All clients cause a similar load, so a short log would help none of them. Large batches amortize fsyncs best.
    Throughput,
    /// A light client shares the log with a heavy one.
    Latency,
}

impl Goal {
    /// While no client gains from a short log, a stall must not shrink the batches.
    fn min_window(self) -> u64 {
        match self {
            Goal::Throughput => 8 << 20,
            Goal::Latency => MIN_WINDOW,
        }
    }

    /// The target duration of a round. With group commit, a write waits for two fsyncs however small the window is, so the factor
    /// must exceed 2.
    fn target(self, base: Duration) -> Duration {
        match self {
            Goal::Throughput => 16 * base + Duration::from_millis(30),
            Goal::Latency => 5 * base / 2 + Duration::from_micros(500),
        }
    }
}

#[derive(Debug)]
struct Round {
    started_at: Instant,
    /// The highest cost in flight.
    peak: u64,
    /// Whether a write was admitted that the minimum window would have held back.
    is_loaded: bool,
    /// Whether writes had to wait for the window.
    is_limited: bool,
    /// The entries of other members that were applied in this round.
    foreign_cost: u64,
}

#[derive(Clone, Copy, Debug)]
struct Probe {
    rounds: u32,
    shortest: Duration,
}

const NEW_PROBE: Probe = Probe {
    rounds: 0,
    shortest: Duration::MAX,
};

#[derive(Debug)]
pub(super) struct Window {
    size: u64,
    round: Option<Round>,
    /// Recent samples of the base latency, newest first.
    samples: [Option<Duration>; BASE_SAMPLES],
    sampled_at: Option<Instant>,
    base_latency: Duration,
    probe: Option<Probe>,
    last_unix_ms: u64,
}

impl Window {
    pub(super) fn new() -> Self {
        Window {
            size: Goal::Throughput.min_window(),
            round: None,
            samples: [None; BASE_SAMPLES],
            sampled_at: None,
            base_latency: Duration::ZERO,
            // The target is unknown until the base latency has been measured.
            probe: Some(NEW_PROBE),
            last_unix_ms: 0,
        }
    }

    /// Writes are admitted while the cost in flight is below this.
    pub(super) fn limit(&self) -> u64 {
        if self.probe.is_some() {
            MIN_WINDOW
        } else {
            self.size
        }
    }

    fn add_sample(&mut self, took: Duration) {
        self.samples.rotate_right(1);
        self.samples[0] = Some(took);
        let mut sorted = self.samples;
        sorted.sort_unstable();
        let count = sorted.iter().flatten().count();
        self.base_latency = sorted.into_iter().flatten().nth(count / 2).unwrap_or(took);
    }

    /// Starts a probe if one is due.
    pub(super) fn set_wall_clock(&mut self, unix_ms: u64, goal: Goal) {
        let interval = match goal {
            Goal::Throughput => MAX_PROBE_INTERVAL_MS,
            Goal::Latency => (self.base_latency.as_millis() as u64 * BASE_LATENCIES_PER_PROBE)
                .clamp(MIN_PROBE_INTERVAL_MS, MAX_PROBE_INTERVAL_MS)
                .next_power_of_two(),
        };
        let previous = std::mem::replace(&mut self.last_unix_ms, unix_ms);
        let is_loaded = self.round.as_ref().is_some_and(|round| round.is_loaded);
        if previous / interval != unix_ms / interval && is_loaded {
            self.probe.get_or_insert(NEW_PROBE);
        }
    }

    /// Records the admission of a write behind a cost of `in_flight`. Returns true if the write starts a round.
    pub(super) fn record_admission(&mut self, in_flight: u64, cost: u64, now: Instant) -> bool {
        let starts_round = self.round.is_none();
        let round = self.round.get_or_insert(Round {
            started_at: now,
            peak: 0,
            is_loaded: false,
            is_limited: false,
            foreign_cost: 0,
        });
        round.peak = round.peak.max(in_flight + cost);
        round.is_loaded |= in_flight >= MIN_WINDOW;
        starts_round
    }

    /// Records that writes are waiting for the window.
    pub(super) fn record_backlog(&mut self) {
        if let Some(round) = &mut self.round {
            round.is_limited = true;
        }
    }

    /// Records the cost of applied entries that other members proposed.
    pub(super) fn record_foreign(&mut self, cost: u64) {
        if let Some(round) = &mut self.round {
            round.foreign_cost += cost;
        }
    }

    /// Ends the round because its write was applied, and resizes the window.
    pub(super) fn end_round(&mut self, goal: Goal, now: Instant) {
        let Some(round) = self.round.take() else {
            return;
        };
        let took = now.saturating_duration_since(round.started_at);
        if let Some(probe) = &mut self.probe {
            if !round.is_loaded {
                probe.rounds += 1;
                probe.shortest = probe.shortest.min(took);
            }
            if let Some(probe) = self.probe.take_if(|probe| probe.rounds == PROBE_ROUNDS) {
                self.add_sample(probe.shortest);
            }
            return;
        }
        // Selecting by the end of the round would favor long rounds, which are more likely to span the due time.
        let is_due = |sampled_at| round.started_at >= sampled_at + SAMPLE_INTERVAL;
        let is_sample_due = self.sampled_at.is_none_or(is_due);
        if !round.is_loaded && is_sample_due {
            self.sampled_at = Some(now);
            self.add_sample(took);
        }
        let target = goal.target(self.base_latency);
        let factor = (target.as_secs_f64() / took.as_secs_f64()).clamp(0.5, 2.0);
        let size = if factor < 1.0 && round.is_loaded {
            self.size.min(round.peak) as f64 * factor
        } else if factor > 1.0 && round.is_limited {
            self.size as f64 * factor
        } else {
            self.size as f64
        };
        // Another member may fill the log regardless of the target, as older releases do. Yielding to it without limit would starve
        // this member's clients.
        let floor = (round.foreign_cost / 4).max(goal.min_window());
        self.size = (size as u64).max(floor).min(MAX_WINDOW);
    }

    /// Ends the round without a measurement, because its write may be lost.
    pub(super) fn abandon_round(&mut self) {
        self.round = None;
        self.probe = None;
    }
}
