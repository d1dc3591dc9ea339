//! Sizes the window: the total cost of the writes that this member has in the Raft log and has not applied yet.
//!
//! No fixed size suits both an NVMe disk and a cluster that spans regions, so the window follows a latency target, as in
//! delay-based congestion control. A *round* lasts from the admission of one write to its result. The window grows while rounds are
//! shorter than the target, and shrinks while they are longer.
//!
//! The target depends on the *base latency*, the duration of a round that stays within the smallest window. If the estimate is too
//! low, the window shrinks to that size, and the next rounds correct it.

use std::time::{Duration, Instant};

const MIN_WINDOW: u64 = 256 << 10;
const MAX_WINDOW: u64 = 64 << 20;

/// The smallest window while no light client gains from a short log. Large batches amortize fsyncs best.
const LONG_WINDOW: u64 = 8 << 20;

/// A shorter target would cost a flood much of its throughput.
const MIN_TARGET: Duration = Duration::from_millis(12);

/// The target in base latencies. With group commit, a write waits for two fsyncs however small the window is, so it must exceed 2.
const TARGET_FACTOR: f64 = 2.5;

/// The window shrinks only after this many rounds have missed the target. Fewer may be a stall.
const SLOW_ROUNDS: u32 = 3;

/// The base latency is the median of this many recent samples. The mean would follow a stall, and the minimum would be an
/// unreachable target on a disk with jitter.
const BASE_SAMPLES: usize = 5;

/// Samples are at least this far apart, so that the slow rounds of one stall do not replace them all.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// The window is at least the cost that other members have in the log, divided by this. Another member may fill the log regardless
/// of the target, and yielding to it without limit would starve this member's clients. The divisor exceeds the number of other
/// members, or their windows would keep each other open.
const FOREIGN_COST_DIVISOR: u64 = 8;

/// Recent samples of the base latency, newest first. They start at zero, so that a slow first write does not hide a flood.
#[derive(Debug, Default)]
struct BaseLatency {
    samples: [Duration; BASE_SAMPLES],
    sampled_at: Option<Instant>,
}

impl BaseLatency {
    fn get(&self) -> Duration {
        let mut sorted = self.samples;
        sorted.sort_unstable();
        sorted[BASE_SAMPLES / 2]
    }

    fn observe(&mut self, round: &Round, took: Duration) {
        // Any round is an upper bound, apart from jitter. This corrects samples from a stall, from large writes or from another
        // member's flood.
        for sample in &mut self.samples {
            *sample = (*sample).min(2 * took);
        }
        // Selecting by the end of the round would favor long rounds, which are more likely to span the due time.
        let is_due = (self.sampled_at).is_none_or(|at| round.started_at >= at + SAMPLE_INTERVAL);
        if is_due && !round.is_loaded {
            self.samples.rotate_right(1);
            (self.samples[0], self.sampled_at) = (took, Some(round.started_at));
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

#[derive(Debug)]
pub(super) struct Window {
    size: u64,
    has_light_client: bool,
    round: Option<Round>,
    base_latency: BaseLatency,
    /// The rounds that have missed the target since one met it without holding writes back.
    slow_rounds: u32,
}

impl Window {
    pub(super) fn new() -> Self {
        Window {
            size: LONG_WINDOW,
            has_light_client: false,
            round: None,
            base_latency: BaseLatency::default(),
            slow_rounds: 0,
        }
    }

    /// Writes are admitted while the cost in flight is below this.
    pub(super) fn limit(&self) -> u64 {
        if self.has_light_client {
            self.size
        } else {
            self.size.max(LONG_WINDOW)
        }
    }

    pub(super) fn set_has_light_client(&mut self, has_light_client: bool) {
        self.has_light_client = has_light_client;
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
    pub(super) fn end_round(&mut self, now: Instant) {
        let Some(round) = self.round.take() else {
            return;
        };
        let took = now.saturating_duration_since(round.started_at);
        self.base_latency.observe(&round, took);
        let target = MIN_TARGET.max(self.base_latency.get().mul_f64(TARGET_FACTOR));
        let factor = target.div_duration_f64(took).clamp(0.5, 2.0);
        let scaled = |size: u64| (size as f64 * factor) as u64;
        let mut size = self.limit();
        if took <= target {
            if !round.is_limited {
                self.slow_rounds = 0;
            }
            // A long window grows before it limits a rising load.
            if size < LONG_WINDOW || round.peak > size / 2 {
                size = scaled(size);
            }
        } else if round.is_loaded {
            self.slow_rounds = self.slow_rounds.saturating_add(1);
            if self.slow_rounds >= SLOW_ROUNDS {
                size = scaled(size.min(round.peak));
            }
        }
        let floor = (round.foreign_cost / FOREIGN_COST_DIVISOR).max(MIN_WINDOW);
        self.size = size.max(floor).min(MAX_WINDOW);
    }

    /// Ends the round without a measurement, because its write may be lost.
    pub(super) fn abandon_round(&mut self) {
        self.round = None;
    }
}
