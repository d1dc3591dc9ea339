//! The cluster, workload and faults of one run. All are drawn from the seed.
//!
//! Each run enables a random subset of the faults and clients (swarm testing), because one fault can mask the effects of another.

use crate::random::{between, chance, pick};
use crate::scheduler::{MICROSECOND, MILLISECOND, SECOND};
use reeve_node::Planted;
use reeve_random::SplitMix64;

/// Declares the kinds of fault and their names in the summary.
macro_rules! faults {
    ($($(#[$doc:meta])* $fault:ident = $name:literal,)*) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Fault {
            $($(#[$doc])* $fault,)*
        }

        const FAULTS: &[Fault] = &[$(Fault::$fault,)*];

        /// The names under which the [`Summary`](crate::Summary) counts each kind of fault.
        pub const FAULT_NAMES: &[&str] = &[$($name,)*];
    };
}

faults! {
    /// SIGKILL, then a restart.
    Kill = "kills",
    /// SIGTERM, then a restart.
    Terminate = "graceful restarts",
    /// A machine loses power, and with it any of its unsynced writes.
    PowerLoss = "power losses",
    /// All machines lose power at once.
    Blackout = "blackouts",
    /// SIGSTOP, then SIGCONT.
    Pause = "pauses",
    /// One reactor of a process is not scheduled for some time.
    ReactorStall = "reactor stalls",
    /// Two members, or one member and all others, cannot reach each other.
    Partition = "partitions",
    /// Like a partition, in one direction only.
    OneWayPartition = "one-way partitions",
    /// The connections between a member and one or all of its peers are reset.
    LinkReset = "link resets",
    /// The latency of one member's links rises.
    SlowLinks = "slow links",
    /// The latency of one member's disk rises.
    SlowDisk = "slow disks",
    /// One member's disk has no free space for some time.
    FullDisk = "full disks",
    /// A write or fsync fails with EIO.
    FailedWrite = "failed writes",
    /// A write to the page file is acknowledged but not performed.
    LostWrite = "lost writes",
    /// A write to the page file lands at another offset.
    MisdirectedWrite = "misdirected writes",
    /// A machine is lost with its disk, and the member is replaced.
    DiskLoss = "lost disks",
    /// An operator moves the leadership.
    LeaderTransfer = "leader transfers",
    /// An operator defragments a member.
    Defragmentation = "defragmentations",
    /// A member that reads only the previous command format restarts with the current one.
    Upgrade = "upgrades",
    /// Bits flip in the page file or in an old segment of the WAL.
    BitFlip = "bit flips",
    /// A healthy member is replaced.
    Replacement = "replacements",
    /// A member crashes during one of its next writes.
    CrashInWrite = "crashes in a write",
    /// A member crashes just after it has granted a vote.
    CrashAfterVote = "crashes after a vote",
    /// A member crashes while it installs a snapshot.
    CrashInInstallation = "crashes in an installation",
    /// Several leaders in a row crash or are isolated just after their election.
    DeposedLeaders = "leaders deposed",
}

/// The faults from this one on occur only [in some runs](Options::with_rare_faults).
const FIRST_RARE_FAULT: usize = Fault::BitFlip as usize;

impl Fault {
    pub(crate) fn name(self) -> &'static str {
        FAULT_NAMES[self as usize]
    }
}

/// The settings of the machines and the network between them.
#[derive(Clone, Debug)]
pub(crate) struct Hardware {
    pub(crate) reactors: usize,
    /// The memory limit of each process, from which it sizes its memory budget.
    pub(crate) memory_bytes: u64,
    /// How often a task loses the CPU for a whole time slice, in thousandths of its yield points.
    pub(crate) preemption_permille: u64,
    /// The maximum one-way latency between members.
    pub(crate) peer_latency: u64,
    /// The bytes that a connection can hold in each direction.
    pub(crate) socket_bytes: usize,
    /// The maximum latency of a write or fsync.
    pub(crate) disk_latency: u64,
    /// Whether latencies are random. Otherwise those of links and fsyncs have their maximum, and clients have none.
    pub(crate) has_jitter: bool,
}

/// The storage settings. They are far below the server's defaults, so that a short run has checkpoints, evictions and snapshots.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    pub(crate) segment_bytes: u64,
    pub(crate) cache_bytes: u64,
    pub(crate) dirty_bytes: u64,
    pub(crate) snapshot_count: u64,
    pub(crate) catchup_entries: u64,
    pub(crate) large_store_keys: u64,
    pub(crate) has_auto_compaction: bool,
    /// Whether the members have the [`SMALL_QUOTA`] and compact by space, while clients keep overwriting keys.
    pub(crate) compacts_by_space: bool,
    /// The limit on the Raft entries in each of a member's caches and queues.
    pub(crate) entry_bytes: u64,
}

/// The clients of a run.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    pub(crate) writers: usize,
    /// The number of keys in each of the three key zones. All of them exist before the clients start.
    pub(crate) keys_per_zone: u64,
    pub(crate) max_value_bytes: usize,
    pub(crate) watch_streams: usize,
    /// The number of leases on one keepalive stream.
    pub(crate) leases: usize,
    pub(crate) lockers: usize,
    pub(crate) has_slow_readers: bool,
    pub(crate) has_compactions: bool,
    pub(crate) has_auth: bool,
    /// The number of watchers of a client that disconnects without cancelling them.
    pub(crate) abandoned_watchers: usize,
}

/// The members' use of lease checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseCheckpoints {
    /// The feature gate is turned off.
    Off,
    /// The server's default, under which the simulated leases are too short for checkpoints.
    Default,
    /// The default with a precision of one second, so that all leases get checkpoints.
    Scaled,
}

#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) voters: usize,
    /// Whether the cluster starts with one member, whose flags list only itself.
    pub(crate) is_grown: bool,
    /// Flags of all members.
    pub(crate) flags: Vec<String>,
    /// Whether a [script](crate::Script) injects the faults and expects the exits.
    pub(crate) is_scripted: bool,
    pub(crate) hardware: Hardware,
    pub(crate) storage: Storage,
    pub(crate) workload: Workload,
    /// The kinds of fault that may be injected.
    pub(crate) faults: Vec<Fault>,
    /// How long the clients run and faults are injected.
    pub(crate) duration: u64,
    pub(crate) lease_checkpoints: LeaseCheckpoints,
    /// Determines the leader ranks, if the members have any.
    pub(crate) rank_seed: Option<u64>,
    /// Whether the run ends with [forced clusters](crate::recovery::forced) on copies of a disk.
    pub(crate) forces_clusters: bool,
    /// Whether the run may instead end with [restores](crate::recovery::restored) of a snapshot file.
    pub(crate) restores: bool,
    /// Whether the run may instead end with an [outage that empties a minority](crate::lost_disks).
    pub(crate) loses_disks: bool,
    /// Whether the run may instead end with [one member that starts on an empty disk](crate::lost_disks::wipe_one).
    pub(crate) wipes_member: bool,
    /// Whether the temporary faults are followed by a [liveness check](crate::liveness).
    pub(crate) checks_liveness: bool,
    /// Selects the first permanent fault of that check. It is the seed, so that consecutive seeds cover every kind.
    pub(crate) permanent_fault: u64,
    /// A planted bug in the node, Raft or the engine.
    pub(crate) planted: Planted,
}

/// A property of a seed's options. A search for a planted bug can skip the seeds that lack what the bug needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeedProperty {
    /// More than one member, and at least 5 ms between members.
    Latency,
    /// No faults.
    NoFaults,
    /// No faults but link resets.
    OnlyLinkResets,
    /// Processes are killed, or lose power.
    Crashes,
    /// The run ends with an outage, after which a minority starts on empty disks.
    EmptiedMembers,
    /// The run ends with the first member of a grown cluster on an empty disk.
    WipedFounder,
    /// The run ends with clusters that are forced from a copy of one disk of several.
    ForcedJumps,
    /// The run ends with restores of a snapshot file.
    Restores,
    /// Checkpoints are rare, so a restart replays many entries.
    LongReplays,
    /// Members can fall behind far enough to need a snapshot.
    Snapshots,
    /// Auth is enabled.
    Auth,
    /// Clients compact the history.
    Compactions,
    /// Clients hold leases.
    Leases,
    /// One stream renews hundreds of leases.
    ManyLeases,
    /// Clients compete for a lock.
    Locks,
    /// Thousands of keys.
    ManyKeys,
    /// Values of 1 MiB.
    LargeValues,
    /// Clients read their ranges and watches slowly.
    SlowReaders,
    /// Clients watch keys.
    Watches,
    /// A client disconnects with thousands of watchers.
    ManyWatchers,
}

/// The size of the largest values.
pub(crate) const LARGE_VALUE_BYTES: usize = 1 << 20;

/// The quota of a run that is short of space.
pub const SMALL_QUOTA: u64 = 1 << 20;

impl Options {
    /// Draws the options from this thread's random numbers.
    pub(crate) fn draw(planted: Planted) -> Self {
        let faults = match pick(&[0, 0, 1, 2, 2, 2, 2, 2, 2, 2, 2, 2]) {
            0 => Vec::new(),
            1 => vec![Fault::LinkReset],
            _ => {
                let mut faults: Vec<Fault> = FAULTS[..FIRST_RARE_FAULT].to_vec();
                faults.retain(|_| chance(30));
                faults.push(pick(&[Fault::Kill, Fault::Partition, Fault::PowerLoss]));
                faults
            }
        };
        let workload = Workload::draw(faults.is_empty());
        let has_large_values = workload.max_value_bytes == LARGE_VALUE_BYTES;
        let is_link_test = faults == [Fault::LinkReset];
        Options {
            voters: pick(&[1, 3, 3, 3, 3, 3, 3, 5][usize::from(is_link_test)..]),
            is_grown: false,
            flags: Vec::new(),
            is_scripted: false,
            hardware: Hardware {
                reactors: pick(&[1, 2, 2, 3, 4]),
                memory_bytes: pick(&[32, 32, 64]) << 20,
                preemption_permille: pick(&[0, 2, 20]),
                peer_latency: pick(&[200, 2000, 10_000, 25_000]) * MICROSECOND,
                socket_bytes: pick(&[64, 256, 1024]) << 10,
                disk_latency: pick(&[200, 2000, 10_000]) * MICROSECOND,
                has_jitter: true,
            },
            storage: Storage {
                segment_bytes: if has_large_values { 4 << 20 } else { 512 << 10 },
                // The cache must hold the pages of several concurrent steps, or they evict each other's pages indefinitely. The
                // server's minimum is 32 MiB.
                cache_bytes: pick(&[1 << 20, 4 << 20]) + if has_large_values { 6 << 20 } else { 0 },
                dirty_bytes: pick(&[256 << 10, 2 << 20]),
                snapshot_count: pick(&[10, 20, 20, 10_000]),
                catchup_entries: pick(&[0, 10, 100_000]),
                large_store_keys: pick(&[10, u64::MAX]),
                has_auto_compaction: chance(15),
                compacts_by_space: false,
                entry_bytes: 4 << 20,
            },
            workload,
            faults,
            duration: pick(&[5000, 6000, 9000]) * MILLISECOND,
            lease_checkpoints: LeaseCheckpoints::Default,
            rank_seed: None,
            forces_clusters: chance(15),
            restores: false,
            loses_disks: false,
            wipes_member: false,
            checks_liveness: false,
            permanent_fault: 0,
            planted,
        }
    }

    /// Adds corruption, membership changes and timed crashes, and varies the settings of Raft.
    pub(crate) fn with_rare_faults(mut self) -> Self {
        let rare = FAULTS[FIRST_RARE_FAULT..].iter();
        self.faults.extend(rare.filter(|_| chance(50)));
        self.storage.entry_bytes = pick(&[5000, self.storage.entry_bytes]);
        let flags = ["--pre-vote=false", "--follower-commit=always"].into_iter();
        (self.flags).extend(flags.filter(|_| chance(30)).map(str::to_owned));
        self
    }

    /// Replaces the drawn options with those of a small cluster without faults. Its latencies are at most these.
    pub(crate) fn plain(self, voters: usize, peer_latency: u64, disk_latency: u64) -> Self {
        Options {
            voters,
            hardware: Hardware {
                reactors: 2,
                memory_bytes: 64 << 20,
                preemption_permille: 0,
                peer_latency,
                socket_bytes: 1 << 20,
                disk_latency,
                has_jitter: true,
            },
            storage: Storage {
                segment_bytes: 4 << 20,
                cache_bytes: 4 << 20,
                dirty_bytes: 2 << 20,
                snapshot_count: 10_000,
                catchup_entries: 100_000,
                large_store_keys: u64::MAX,
                has_auto_compaction: false,
                compacts_by_space: false,
                entry_bytes: 4 << 20,
            },
            faults: Vec::new(),
            rank_seed: None,
            ..self
        }
    }

    /// Adapts the options to the liveness mode, which needs a fixed set of at least three members. Its runs are long, so their
    /// workload is light.
    pub(crate) fn for_liveness(mut self, seed: u64) -> Self {
        let replace_member = [Fault::LostWrite, Fault::MisdirectedWrite, Fault::DiskLoss];
        let has_temporary_faults = chance(40);
        (self.faults).retain(|fault| has_temporary_faults && !replace_member.contains(fault));
        Options {
            voters: self.voters.max(3),
            workload: Workload {
                writers: 1,
                keys_per_zone: self.workload.keys_per_zone.min(100),
                max_value_bytes: 100,
                watch_streams: self.workload.watch_streams.min(1),
                leases: self.workload.leases.min(2),
                lockers: 0,
                has_slow_readers: false,
                has_auth: false,
                abandoned_watchers: 0,
                ..self.workload
            },
            duration: between(0, if has_temporary_faults { 4 } else { 1 } * SECOND),
            forces_clusters: false,
            restores: false,
            loses_disks: false,
            wipes_member: false,
            // A renewal that resets a checkpoint needs working disks.
            lease_checkpoints: match self.lease_checkpoints {
                LeaseCheckpoints::Scaled => LeaseCheckpoints::Default,
                other => other,
            },
            checks_liveness: true,
            permanent_fault: seed,
            ..self
        }
    }

    /// Adapts the options to a run in which history fills the quota many times, while leaders change and followers are slow.
    pub(crate) fn short_of_space(mut self) -> Self {
        self.voters = self.voters.max(3);
        self.faults = vec![
            Fault::Kill,
            Fault::LeaderTransfer,
            Fault::SlowDisk,
            Fault::Partition,
        ];
        (self.forces_clusters, self.restores, self.loses_disks) = (false, false, false);
        self.storage.compacts_by_space = true;
        self.workload.keys_per_zone = self.workload.keys_per_zone.min(10);
        self.workload.max_value_bytes = 100;
        self
    }

    /// The leader rank of the machine with this number.
    pub(crate) fn rank_of(&self, number: usize) -> u64 {
        let draw = |seed: u64| SplitMix64::new(seed ^ (number as u64) << 32).draw() % 3;
        self.rank_seed.map_or(0, draw)
    }

    pub(crate) fn has(&self, wanted: SeedProperty) -> bool {
        let workload = &self.workload;
        match wanted {
            SeedProperty::Latency => {
                self.voters > 1 && self.hardware.peer_latency >= 10 * MILLISECOND
            }
            SeedProperty::NoFaults => self.is_fault_free(),
            SeedProperty::OnlyLinkResets => {
                self.faults == [Fault::LinkReset] && !self.checks_liveness
            }
            SeedProperty::Snapshots => {
                self.voters > 1
                    && self.faults.len() > 1
                    && self.storage.snapshot_count <= 20
                    && self.storage.catchup_entries <= 10
            }
            SeedProperty::Crashes => {
                self.faults.contains(&Fault::Kill) || self.faults.contains(&Fault::PowerLoss)
            }
            SeedProperty::EmptiedMembers => {
                self.loses_disks
                    && !self.forces_clusters
                    && self.voters > 1
                    && self.faults.len() > 1
            }
            SeedProperty::WipedFounder => self.is_grown && self.ends_with_wipe(),
            SeedProperty::ForcedJumps => self.forces_clusters && self.voters > 1,
            SeedProperty::Restores => {
                self.restores && !self.forces_clusters && self.faults.len() > 1
            }
            SeedProperty::LongReplays => self.storage.snapshot_count >= 10_000,
            SeedProperty::Auth => workload.has_auth,
            SeedProperty::Compactions => workload.has_compactions,
            SeedProperty::Leases => workload.leases > 0,
            SeedProperty::ManyLeases => workload.leases >= 100,
            SeedProperty::Locks => workload.lockers > 0,
            SeedProperty::ManyKeys => workload.keys_per_zone >= 500,
            SeedProperty::LargeValues => workload.max_value_bytes == LARGE_VALUE_BYTES,
            SeedProperty::SlowReaders => workload.has_slow_readers,
            SeedProperty::Watches => workload.watch_streams > 0,
            SeedProperty::ManyWatchers => workload.abandoned_watchers >= 1000,
        }
    }

    pub(crate) fn ends_with_wipe(&self) -> bool {
        self.wipes_member && !self.forces_clusters && self.voters > 1 && self.faults.len() > 1
    }

    /// Whether no faults are injected, so that every request must succeed.
    pub(crate) fn is_fault_free(&self) -> bool {
        self.faults.is_empty() && !self.checks_liveness && !self.is_scripted
    }
}

impl Workload {
    fn draw(is_fault_free: bool) -> Self {
        let has_many_leases = chance(if is_fault_free { 40 } else { 3 });
        Workload {
            writers: pick(&[2, 3, 4]),
            keys_per_zone: pick(&[2, 2, 10, 10, 100, 700]),
            max_value_bytes: match pick(&[0, 0, 0, 0, 0, 1, 1, 1, 1, 2]) {
                0 => 100,
                1 => 20_000,
                _ => LARGE_VALUE_BYTES,
            },
            watch_streams: pick(&[0, 1, 2, 3]),
            leases: if has_many_leases {
                200
            } else {
                pick(&[0, 2, 6])
            },
            lockers: pick(&[0, 0, 0, 3]),
            has_slow_readers: chance(35),
            has_compactions: chance(60),
            has_auth: chance(40),
            abandoned_watchers: match pick(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 2]) {
                0 => 0,
                1 => 200,
                _ => 6000,
            },
        }
    }
}

/// `--auth-token-ttl`.
pub(crate) const TOKEN_TTL: u64 = 2 * SECOND;
