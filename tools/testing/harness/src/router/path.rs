//! One direction of a link: decides whether and when each packet arrives.

use std::time::{Duration, Instant};

use reeve_tier::Random;

/// A link with a rate limit drops the packets that would wait longer than this.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(100);

/// The properties of a link. The default is a perfect one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    pub round_trip: Duration,
    /// The rate of IP packets in each direction.
    pub bits_per_second: Option<u64>,
    /// How many of 1,000 packets are dropped at random.
    pub loss_permille: u64,
}

/// The counters of one direction.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// The bytes of all IP packets, including those that were dropped.
    pub bytes: u64,
    /// The length of the longest chain of packets that has ended here, in which each was sent after the previous one had arrived from
    /// the other direction. A round trip adds two. Unlike a time, it does not grow while a busy host delays its response.
    pub flights: u64,
}

pub(super) struct Path {
    pub(super) link: Link,
    pub(super) down_until: Instant,
    pub(super) traffic: Traffic,
    /// When the packets so far have passed the rate limit.
    busy_until: Instant,
    random: Random,
}

impl Path {
    pub(super) fn new(seed: u64) -> Path {
        let now = Instant::now();
        Path {
            link: Link::default(),
            down_until: now,
            traffic: Traffic::default(),
            busy_until: now,
            random: Random::new(seed),
        }
    }

    /// Returns when a packet arrives, or `None` if it is dropped.
    pub(super) fn admit(&mut self, bytes: usize, now: Instant) -> Option<Instant> {
        self.traffic.bytes += bytes as u64;
        let is_lost = self.random.chance(self.link.loss_permille, 1000);
        if is_lost || now < self.down_until || self.busy_until > now + MAX_QUEUE_DELAY {
            return None;
        }

        let nanoseconds = |rate| bytes as u64 * 8 * 1_000_000_000 / rate;
        let transmission = Duration::from_nanos(self.link.bits_per_second.map_or(0, nanoseconds));
        self.busy_until = self.busy_until.max(now) + transmission;
        Some(self.busy_until + self.link.round_trip / 2)
    }
}
