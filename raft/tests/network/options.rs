//! Derives the cluster and the faults from a seed. Each seed enables a different subset of faults, so that rare combinations get
//! tested (swarm testing).

use reeve_raft::{Config, FollowerCommit, MemberId};

use super::random::Random;

/// Simulated time is in microseconds.
pub(crate) const MILLISECOND: u64 = 1000;
pub(crate) const SECOND: u64 = 1000 * MILLISECOND;
/// The tick interval of a member without clock drift.
pub(crate) const TICK: u64 = 10 * MILLISECOND;

#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) seed: u64,
    pub(crate) voters: u64,
    pub(crate) spares: u64,
    /// Length of the phase with faults.
    pub(crate) fault_duration: u64,
    pub(crate) loss_permille: u64,
    pub(crate) repeat_permille: u64,
    /// The maximum message delay, except for late messages.
    pub(crate) delay: u64,
    /// The share of late messages, whose delay is up to a hundred times longer.
    pub(crate) late_permille: u64,
    /// The maximum fsync latency.
    pub(crate) flush: u64,
    /// Average time between faults of each kind; 0 turns the kind off.
    pub(crate) crash: u64,
    pub(crate) partition: u64,
    pub(crate) pause: u64,
    pub(crate) change: u64,
    pub(crate) transfer: u64,
    pub(crate) compact: u64,
    pub(crate) control_call: u64,
    /// How often a new leader is immediately crashed or partitioned.
    pub(crate) depose_permille: u64,
    /// How often a member crashes during an fsync.
    pub(crate) fsync_crash_permille: u64,
    /// How often a follower restarts after it has committed on an offer, before it has acknowledged those entries.
    pub(crate) offer_crash_permille: u64,
    /// Average time between requests of clients.
    pub(crate) propose: u64,
    pub(crate) read: u64,
    pub(crate) config: Config,
}

impl Options {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let r = &mut random;
        let mut config = Config::new(1);
        config.pre_vote = r.chance(700);
        config.max_append_bytes = r.pick(&[1, 1, 100, 1000, 1 << 20]);
        config.inflight_bytes = r.pick(&[1, 200, 5000, 1 << 24]);
        config.apply_bytes = r.pick(&[1, 300, 1 << 20]);
        config.memory_bytes = r.pick(&[0, 200, 2000, 1 << 20]);
        config.max_uncommitted_bytes = r.pick(&[200, 5000, 1 << 20]);
        config.heartbeat_ticks = r.pick(&[1, 2, 3]);
        let every = |r: &mut Random, permille, average| {
            if r.chance(permille) {
                r.between(average / 3, average * 2)
            } else {
                0
            }
        };
        let calm = Self {
            seed,
            voters: r.pick(&[1, 2, 3, 3, 3, 4, 5, 5]),
            spares: r.pick(&[0, 1, 2, 3]),
            fault_duration: r.between(5, 20) * SECOND,
            loss_permille: r.pick(&[0, 0, 10, 100, 300]),
            repeat_permille: r.pick(&[0, 10, 100, 500]),
            delay: r.pick(&[1, 5, 20, 60]) * MILLISECOND,
            late_permille: r.pick(&[0, 5, 50]),
            flush: r.pick(&[1, 5, 30, 150]) * MILLISECOND,
            crash: every(r, 700, SECOND),
            partition: every(r, 600, SECOND),
            pause: every(r, 300, 2 * SECOND),
            change: every(r, 600, SECOND / 2),
            transfer: every(r, 400, SECOND),
            compact: every(r, 700, SECOND / 2),
            control_call: every(r, 300, SECOND),
            depose_permille: r.pick(&[0, 0, 300, 700]),
            fsync_crash_permille: r.pick(&[0, 0, 5, 50]),
            offer_crash_permille: 0,
            propose: every(r, 1000, 20 * MILLISECOND),
            read: every(r, 1000, 40 * MILLISECOND),
            config,
        };
        if seed.is_multiple_of(2) {
            calm.leader_churn(r)
        } else if seed % 10 == 5 {
            calm.busy_readers()
        } else if seed % 16 == 7 {
            calm.forgetful_followers()
        } else {
            calm
        }
    }

    /// A fast cluster of five with many reads, whose main fault is partitions. The majority then commits while a deposed leader is
    /// still asked for reads.
    fn busy_readers(self) -> Self {
        Self {
            voters: 5,
            spares: 0,
            fault_duration: 20 * SECOND,
            loss_permille: 0,
            delay: MILLISECOND,
            flush: MILLISECOND,
            crash: 0,
            partition: SECOND,
            change: 0,
            depose_permille: 0,
            fsync_crash_permille: 0,
            read: 5 * MILLISECOND,
            ..self
        }
    }

    /// Three voters with slow disks and many reads, whose followers often restart right after they have committed on an offer.
    fn forgetful_followers(self) -> Self {
        Self {
            voters: 3,
            flush: 50 * MILLISECOND,
            offer_crash_permille: 300,
            ..self.busy_readers()
        }
    }

    /// A small, fast cluster whose leaders fail right after their election. This reaches the rare interleavings of elections, old
    /// entries and configuration changes.
    fn leader_churn(self, r: &mut Random) -> Self {
        let mut config = self.config;
        config.max_append_bytes = r.pick(&[1, 1, 100]);
        config.inflight_bytes = r.pick(&[1, 5000]);
        config.max_uncommitted_bytes = 1 << 20;
        config.pre_vote = r.chance(300);
        Self {
            voters: r.pick(&[3, 3, 3, 5]),
            loss_permille: r.pick(&[0, 0, 50]),
            delay: r.pick(&[1, 5, 20]) * MILLISECOND,
            flush: r.pick(&[1, 20, 100]) * MILLISECOND,
            crash: r.pick(&[0, 300]) * MILLISECOND,
            partition: r.pick(&[0, 300]) * MILLISECOND,
            change: r.pick(&[0, 100, 300]) * MILLISECOND,
            depose_permille: r.pick(&[300, 700]),
            fsync_crash_permille: r.pick(&[0, 50, 200, 400]),
            propose: 20 * MILLISECOND,
            read: 15 * MILLISECOND,
            config,
            ..self
        }
    }

    /// Half of the seeds make offers everywhere, and a quarter mix all modes.
    pub(crate) fn follower_commit(&self, id: MemberId) -> FollowerCommit {
        use FollowerCommit::{Accept, Off, Offer};
        match self.seed / 2 % 4 {
            0 => Off,
            1 => [Offer, Off, Offer, Accept][((self.seed / 8 + id) % 4) as usize],
            _ => Offer,
        }
    }

    pub(crate) fn initial_voters(&self) -> Vec<MemberId> {
        (1..=self.voters).collect()
    }

    pub(crate) fn all(&self) -> Vec<MemberId> {
        (1..=self.voters + self.spares).collect()
    }
}
