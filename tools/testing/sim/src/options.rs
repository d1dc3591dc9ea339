//! Derives the cluster configuration and fault mix from a seed. Each seed enables only some kinds of fault, so that common faults
//! do not mask rare combinations (Groce et al., "Swarm Testing", ISSTA 2012).

use super::random::Random;
use reeve_node::{CheckpointOptions, Planted, SnapshotOptions};
use reeve_raft::MemberId;

/// One microsecond, in nanoseconds.
pub(crate) const MICROSECOND: u64 = 1000;
/// One millisecond, in nanoseconds.
pub(crate) const MILLISECOND: u64 = 1000 * MICROSECOND;
/// One second, in nanoseconds.
pub(crate) const SECOND: u64 = 1000 * MILLISECOND;
/// The tick interval of a member with an accurate clock.
pub(crate) const TICK: u64 = 100 * MILLISECOND;
/// Length of the phase with faults.
const FAULT_PHASE: u64 = 60 * SECOND;
/// Length of the final phase without faults, in which the cluster must recover.
pub(crate) const RECOVERY_PHASE: u64 = 40 * SECOND;

/// Everything that a run depends on. Times are in nanoseconds.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed from which all other options and all random events derive.
    pub seed: u64,
    /// The planted bug to enable.
    pub planted: Planted,
    /// The name of the planted bug.
    pub planted_name: Option<String>,
    pub(crate) voters: u64,
    /// Whether authentication is enabled, with an administrator changing users and roles.
    pub(crate) users: bool,
    /// Whether the members have random leader ranks.
    pub(crate) has_ranks: bool,
    /// Whether most members write lease checkpoints, and the leases are long enough to get some.
    pub(crate) has_lease_checkpoints: bool,
    pub(crate) fault_phase: u64,
    pub(crate) traffic: Traffic,
    pub(crate) network: Network,
    pub(crate) faults: Faults,
    /// Maximum latency of a write or fsync.
    pub(crate) max_fsync_latency: u64,
    /// Upper bounds on the downtime of a crashed member; one of them is chosen per crash.
    pub(crate) downtime: [u64; 3],
    /// Whether the disk is fast while a member starts.
    pub(crate) is_quick_to_start: bool,
    /// Latency multipliers for WAL writes; one is chosen per member.
    pub(crate) wal_latency_factors: [u64; 3],
    /// Maximum latency of a write or fsync of a snapshot that is being received, if it is above that of other files.
    pub(crate) snapshot_latency: u64,
    /// Maximum clock rate error.
    pub(crate) skew_permille: u64,
    /// Ticks without a leader before an election.
    pub(crate) election_ticks: u32,
    pub(crate) pre_vote: bool,
    /// Maximum bytes of entries in one message.
    pub(crate) append_bytes: u64,
    pub(crate) segment_bytes: u64,
    pub(crate) log_cache_bytes: usize,
    /// Bytes of committed entries that may wait to be applied.
    pub(crate) apply_bytes: u64,
    /// Bytes of entries that are loaded into memory at startup.
    pub(crate) recovered_bytes: u64,
    pub(crate) checkpoints: CheckpointOptions,
    pub(crate) snapshots: SnapshotOptions,
}

/// The client workload.
#[derive(Clone, Debug)]
pub(crate) struct Traffic {
    pub(crate) clients: u64,
    pub(crate) keys: u64,
    /// Maximum pause between two requests of a client.
    pub(crate) max_think_time: u64,
    pub(crate) watchers: u64,
    /// Number of changes that a watcher's catch-up scan examines per step.
    pub(crate) scan: u32,
    /// Number of clients that keep a lease alive.
    pub(crate) holders: u64,
}

/// Network faults.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub(crate) loss_permille: u64,
    pub(crate) duplicate_permille: u64,
    /// Maximum normal delay of a message.
    pub(crate) delay: u64,
    /// Share of messages that take up to 100 times longer.
    pub(crate) late_permille: u64,
}

/// Average time between faults of each kind; 0 turns the kind off.
#[derive(Clone, Debug, Default)]
pub(crate) struct Faults {
    pub(crate) crash: u64,
    pub(crate) crash_during_io: u64,
    pub(crate) partition: u64,
    pub(crate) bridge: u64,
    pub(crate) pause: u64,
    pub(crate) transfer: u64,
    pub(crate) membership: u64,
    pub(crate) slow_disk: u64,
    pub(crate) full_disk: u64,
    pub(crate) failing_disk: u64,
    pub(crate) corrupt_disk: u64,
    pub(crate) defragmentation: u64,
    pub(crate) link_reset: u64,
    /// Probability that a new leader is immediately crashed or isolated.
    pub(crate) depose_permille: u64,
    /// Probability that a member crashes right after granting a vote.
    pub(crate) vote_crash_permille: u64,
    /// Probability that two membership changes are proposed at once.
    pub(crate) double_change_permille: u64,
    /// Probability that a leader is isolated with the newest members right after applying a membership change.
    pub(crate) split_permille: u64,
    /// Probability that a new leader fails when its first append responses arrive.
    pub(crate) fail_early_permille: u64,
    /// Probability that a member crashes while installing a snapshot.
    pub(crate) snapshot_install_crash_permille: u64,
}

fn every(r: &mut Random, permille: u64, average: u64) -> u64 {
    if r.chance(permille) {
        r.between(average / 3, average * 2)
    } else {
        0
    }
}

impl Faults {
    /// Chooses the faults for one run, enabling about half of them.
    fn of(r: &mut Random) -> Self {
        Faults {
            crash: every(r, 700, 5 * SECOND),
            crash_during_io: every(r, 700, 5 * SECOND),
            partition: every(r, 600, 5 * SECOND),
            bridge: every(r, 300, 5 * SECOND),
            pause: every(r, 400, 6 * SECOND),
            transfer: every(r, 400, 5 * SECOND),
            membership: every(r, 650, 4 * SECOND),
            slow_disk: every(r, 300, 8 * SECOND),
            full_disk: every(r, 300, 12 * SECOND),
            failing_disk: every(r, 300, 8 * SECOND),
            corrupt_disk: every(r, 300, 8 * SECOND),
            defragmentation: 0,
            link_reset: 0,
            depose_permille: r.pick(&[0, 0, 300, 700]),
            vote_crash_permille: 0,
            double_change_permille: r.pick(&[300, 700, 900]),
            split_permille: r.pick(&[0, 900, 900]),
            fail_early_permille: 0,
            snapshot_install_crash_permille: r.pick(&[0, 300, 700]),
        }
    }
}

impl Options {
    /// The options for this seed.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let r = &mut random;
        let base = Self {
            seed,
            planted: Planted::default(),
            planted_name: None,
            voters: r.pick(&[3, 3, 5]),
            users: false,
            has_ranks: seed % 5 == 3,
            has_lease_checkpoints: matches!(seed % 15, 9 | 14),
            fault_phase: FAULT_PHASE,
            traffic: Traffic {
                clients: r.pick(&[4, 6, 8]),
                keys: r.pick(&[2, 5, 10]),
                max_think_time: r.pick(&[50, 150]) * MILLISECOND,
                watchers: r.pick(&[1, 2, 4]),
                scan: r.pick(&[1, 3, 100]),
                holders: r.pick(&[1, 2, 4]),
            },
            network: Network {
                loss_permille: r.pick(&[0, 0, 10, 100, 200]),
                duplicate_permille: r.pick(&[0, 10, 100, 500]),
                delay: r.pick(&[1, 5, 20, 60]) * MILLISECOND,
                late_permille: r.pick(&[0, 5, 50]),
            },
            faults: Faults::of(r),
            max_fsync_latency: r.pick(&[1, 5, 30, 150]) * MILLISECOND,
            downtime: [20 * MILLISECOND, SECOND, 5 * SECOND],
            is_quick_to_start: false,
            wal_latency_factors: r.pick(&[[1, 1, 1], [1, 1, 30]]),
            snapshot_latency: 0,
            skew_permille: r.pick(&[20, 50, 200]),
            election_ticks: 10,
            pre_vote: r.chance(700),
            append_bytes: r.pick(&[1 << 20, 1 << 20, 100]),
            segment_bytes: r.pick(&[64, 256]) << 10,
            log_cache_bytes: r.pick(&[0, 2_000, 1 << 20]),
            apply_bytes: 64 << 20,
            recovered_bytes: 64 << 20,
            checkpoints: CheckpointOptions {
                dirty_bytes: r.pick(&[64, 256, 1024]) << 10,
                log_bytes: r.pick(&[128, 1024]) << 10,
                log_limit: 512 << 10,
                padding_bytes: 0,
                settled_bytes: 32 << 10,
                entries: r.pick(&[1, 20, 1000]),
                entries_limit: u64::MAX,
                quiet_ms: r.pick(&[20, 500]),
                dirty_limit: 4 << 20,
                slice_bytes: 16 << 10,
                sync_bytes: r.pick(&[16, 64]) << 10,
                pace: 0,
                keep_entries: 1 << 40,
                keep_bytes: 1 << 40,
            },
            snapshots: SnapshotOptions::default(),
        };
        let mut base = base.with_short_log(&mut Random::new(seed ^ 0x5eed));
        base.faults.defragmentation = every(&mut Random::new(seed ^ 0x10c4), 500, 6 * SECOND);
        base.faults.link_reset = every(&mut Random::new(seed ^ 0x2e5e), 500, 3 * SECOND);
        if base.has_lease_checkpoints {
            base.favor_lease_checkpoints();
        }
        match seed % 4 {
            0 => base.with_frequent_elections(r).with_only_elections(r),
            2 => base.with_frequent_elections(r),
            _ if seed % 8 == 7 => base.with_slow_receivers(r),
            _ => base,
        }
    }

    /// Checkpoints need many leases, and terms that last for seconds.
    fn favor_lease_checkpoints(&mut self) {
        self.traffic.holders = 16;
        self.faults.depose_permille = 0;
        self.faults.crash_during_io *= 4;
        self.faults.crash *= 4;
        self.faults.partition *= 4;
    }

    /// A cluster without random faults, with the server's default timers and up to 1 ms for a message or an fsync.
    pub(crate) fn healthy(seed: u64, voters: u64) -> Self {
        Self {
            voters,
            has_ranks: false,
            has_lease_checkpoints: false,
            fault_phase: 45 * SECOND,
            traffic: Traffic {
                clients: 3,
                keys: 5,
                max_think_time: 200 * MILLISECOND,
                watchers: 1,
                scan: 100,
                holders: 1,
            },
            network: Network {
                loss_permille: 0,
                duplicate_permille: 0,
                delay: MILLISECOND,
                late_permille: 0,
            },
            faults: Faults::default(),
            max_fsync_latency: MILLISECOND,
            wal_latency_factors: [1, 1, 1],
            is_quick_to_start: true,
            skew_permille: 20,
            election_ticks: 10,
            pre_vote: true,
            ..Self::of_seed(seed)
        }
    }

    /// For many seeds, retains few Raft entries so that lagging members need snapshots, and keeps few entries in memory.
    fn with_short_log(mut self, r: &mut Random) -> Self {
        self.checkpoints.keep_entries = r.pick(&[0, 0, 10, 100, 1 << 40]);
        self.apply_bytes = r.pick(&[1, 500, 5000, 64 << 20]);
        self.recovered_bytes = r.pick(&[0, 0, 500, 64 << 20]);
        self.snapshots = SnapshotOptions {
            part_bytes: r.pick(&[200, 2000, 20_000]),
            window_bytes: r.pick(&[1000, 50_000]),
            bytes_per_tick: r.pick(&[5_000, 1 << 20]),
            resend_ticks: r.pick(&[1, 5]),
            patience_ticks: r.pick(&[30, 100]),
            pause_ticks: r.pick(&[2, 20]),
            // Short enough for a retry within the recovery phase.
            longest_pause_ticks: 40,
            ..SnapshotOptions::default()
        };
        self
    }

    /// Makes snapshots frequent and slow to store, and scales their limits down so that transfers reach them.
    fn with_slow_receivers(mut self, r: &mut Random) -> Self {
        self.snapshot_latency = r.pick(&[400, 800, 1500]) * MILLISECOND;
        self.faults.membership = 4 * SECOND;
        // Once the disks are fast again, a transfer must end within the limits.
        self.network.delay = MILLISECOND;
        self.checkpoints.keep_entries = 0;
        self.checkpoints.keep_bytes = 0;
        self.checkpoints.log_bytes = 128 << 10;
        self.snapshots = SnapshotOptions {
            window_bytes: 50_000,
            bytes_per_tick: u64::MAX,
            patience_ticks: 10,
            age_ticks: r.pick(&[15, 100]),
            log_bytes: 192 << 10,
            pinned_bytes: 0,
            ..self.snapshots
        };
        self
    }

    /// Uses short election timeouts, fails leaders right after their election and crashes members right after they vote. This
    /// reaches rare interleavings of elections and entries from old terms.
    fn with_frequent_elections(self, r: &mut Random) -> Self {
        Self {
            network: Network {
                loss_permille: r.pick(&[0, 0, 50]),
                late_permille: r.pick(&[0, 50, 300]),
                delay: r.pick(&[1, 5, 20]) * MILLISECOND,
                ..self.network
            },
            faults: Faults {
                crash: 0,
                pause: 0,
                bridge: every(r, 500, 2 * SECOND),
                depose_permille: r.pick(&[300, 700]),
                vote_crash_permille: r.pick(&[0, 200, 500]),
                fail_early_permille: r.pick(&[0, 500, 900]),
                ..self.faults
            },
            max_fsync_latency: r.pick(&[1, 20, 100]) * MILLISECOND,
            downtime: [MILLISECOND, 5 * MILLISECOND, 20 * MILLISECOND],
            is_quick_to_start: true,
            skew_permille: r.pick(&[20, 50]),
            // With a shorter election timeout, clock skew alone would cause elections, and each election renews all leases.
            election_ticks: r.pick(&[3, 4]),
            pre_vote: r.chance(300),
            append_bytes: r.pick(&[1 << 20, 100]),
            ..self
        }
    }

    /// Disables the faults that would slow down the succession of leaders.
    fn with_only_elections(self, r: &mut Random) -> Self {
        Self {
            network: Network {
                loss_permille: 0,
                late_permille: 0,
                delay: r.pick(&[2, 5, 20]) * MILLISECOND,
                ..self.network
            },
            faults: Faults {
                partition: 0,
                bridge: 0,
                transfer: 0,
                membership: 0,
                slow_disk: 0,
                full_disk: 0,
                failing_disk: 0,
                corrupt_disk: 0,
                depose_permille: 700,
                fail_early_permille: 900,
                ..self.faults
            },
            max_fsync_latency: r.pick(&[1, 5]) * MILLISECOND,
            wal_latency_factors: [1, 1, 1],
            pre_vote: false,
            append_bytes: 100,
            ..self
        }
    }

    /// Enables authentication.
    #[must_use]
    pub fn with_users(self) -> Self {
        Self {
            users: true,
            ..self
        }
    }

    /// Enables a planted bug. Returns `None` if this build has no bug of that name.
    #[must_use]
    pub fn planting(self, name: &str) -> Option<Self> {
        let planted = Planted::named(name)?;
        let planted_name = Some(name.to_owned());
        Some(Self {
            planted,
            planted_name,
            ..self
        })
    }

    /// A member's leader rank.
    pub(crate) fn rank_of(&self, id: MemberId) -> u32 {
        let rank = Random::new(self.seed ^ id << 32).pick(&[0, 1, 2]);
        if self.has_ranks { rank } else { 0 }
    }

    /// The initial members.
    pub(crate) fn initial_members(&self) -> Vec<MemberId> {
        (1..=self.voters).collect()
    }
}
