//! The cluster and the disturbances that a seed selects.

use reeve_testing::random::Random;

/// The durations avoid the request timeouts (7 s and 10 s) and the lease TTL (10 s), near which a loss is a matter of chance.
const SECONDS: [u64; 12] = [1, 1, 2, 5, 5, 5, 15, 15, 15, 25, 40, 120];

/// A fault of the first member, unless its name says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    StalledDisk,
    SlowDisk,
    /// All packets between the clients and the members are lost.
    LostClientLink,
    /// The clients stop reading from their sockets.
    PausedClients,
    Pause,
    CpuQuota,
    /// A graceful shutdown, after which the member stays down for the duration.
    Restart,
    Defragmentation,
    AllDisksStalled,
    AllDisksSlow,
    LostPeerLinks,
}

const OF_ANY_CLUSTER: [Fault; 8] = [
    Fault::StalledDisk,
    Fault::SlowDisk,
    Fault::LostClientLink,
    Fault::PausedClients,
    Fault::Pause,
    Fault::CpuQuota,
    Fault::Restart,
    Fault::Defragmentation,
];
const OF_SEVERAL_MEMBERS: [Fault; 3] = [
    Fault::AllDisksStalled,
    Fault::AllDisksSlow,
    Fault::LostPeerLinks,
];

impl Fault {
    pub fn all() -> Vec<Fault> {
        [OF_ANY_CLUSTER.as_slice(), &OF_SEVERAL_MEMBERS].concat()
    }

    /// Whether the fault affects the disk of this member.
    pub fn affects_disk_of(self, member: usize) -> bool {
        match self {
            Fault::StalledDisk | Fault::SlowDisk => member == 0,
            Fault::AllDisksStalled | Fault::AllDisksSlow => true,
            _ => false,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Disturbance {
    pub fault: Fault,
    pub seconds: u64,
    /// Whether the first member leads when the disturbance begins.
    pub hits_leader: bool,
}

#[derive(Debug)]
pub struct Scenario {
    pub members: usize,
    pub has_authentication: bool,
    pub has_tls: bool,
    pub disturbances: Vec<Disturbance>,
}

impl Scenario {
    /// Whether this fault occurs, and outlasts the election timeout by enough to have an effect.
    pub fn covers(&self, fault: Fault) -> bool {
        self.disturbances
            .iter()
            .any(|disturbance| disturbance.fault == fault && disturbance.seconds >= 5)
    }

    pub fn from_seed(seed: u64) -> Scenario {
        let mut random = Random::new(seed);
        let members = *random.pick(&[1, 1, 3, 3, 3, 5]);
        let mut faults = OF_ANY_CLUSTER.to_vec();
        if members > 1 {
            faults.extend(OF_SEVERAL_MEMBERS);
        }
        Scenario {
            members,
            has_authentication: random.chance(50, 100),
            has_tls: random.chance(50, 100),
            disturbances: (0..random.between(2, 3))
                .map(|_| Disturbance {
                    fault: *random.pick(&faults),
                    seconds: *random.pick(&SECONDS),
                    hits_leader: random.chance(50, 100) || members == 1,
                })
                .collect(),
        }
    }
}
