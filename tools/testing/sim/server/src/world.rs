//! The state that the clients, the operator and the fault injector of one run share.

use crate::checks::History;
use crate::options::Options;
use crate::platform::{Environment, Machine, Network, peer_url};
use crate::random;
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_net::bootstrap::Bootstrap;
use reeve_node::MemberRecord;
use reeve_simulated_disk::SimulatedDevice;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

const CLUSTER_ID: u64 = 1;

/// The phases of a run, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The clients run, and faults are injected.
    Faults,
    /// The clients run while the cluster recovers.
    Recovery,
    /// The clients finish, and their leases expire.
    Stopping,
    /// The watchers receive the remaining events and finish.
    Draining,
}

pub(crate) struct World {
    pub(crate) options: Rc<Options>,
    pub(crate) network: Rc<Network>,
    pub(crate) history: RefCell<History>,
    pub(crate) phase: Cell<Phase>,
    /// The highest Raft term in any response.
    pub(crate) term: Cell<u64>,
    /// Auth may be enabled, so clients log in before their requests.
    pub(crate) needs_login: Cell<bool>,
    /// A disk has been full, which explains NOSPACE errors.
    pub(crate) had_full_disk: Cell<bool>,
    /// All machines, including retired ones, in the order of their numbers.
    machines: RefCell<Vec<Rc<Machine>>>,
    next_id: Cell<i64>,
}

impl World {
    pub(crate) fn new(options: Options) -> Rc<Self> {
        Rc::new(World {
            network: Network::new(&options.hardware),
            options: Rc::new(options),
            history: RefCell::default(),
            phase: Cell::new(Phase::Faults),
            term: Cell::default(),
            needs_login: Cell::default(),
            had_full_disk: Cell::default(),
            machines: RefCell::default(),
            next_id: Cell::new(1),
        })
    }

    /// Creates and starts the initial members.
    pub(crate) fn bootstrap_cluster(&self, format: u64) {
        let record = |number| MemberRecord {
            format,
            ..initial_member(number)
        };
        let founders: Vec<MemberRecord> = (1..=self.options.voters).map(record).collect();
        for founder in &founders {
            let bootstrap = Bootstrap {
                founders: founders.clone(),
                ..joining(founder.id, founders.clone())
            };
            self.add_machine(bootstrap, SimulatedDevice::new(), format)
                .start();
        }
    }

    /// The number that the next machine will have.
    pub(crate) fn next_machine(&self) -> usize {
        self.machines.borrow().len() + 1
    }

    /// Adds a machine without starting it.
    pub(crate) fn add_machine(
        &self,
        bootstrap: Bootstrap,
        disk: SimulatedDevice,
        format: u64,
    ) -> Rc<Machine> {
        let environment = Environment {
            options: Rc::clone(&self.options),
            network: Rc::clone(&self.network),
            ledger: Rc::clone(&self.history.borrow().ledger),
        };
        let machine = Machine::new(&environment, self.next_machine(), bootstrap, disk, format);
        self.machines.borrow_mut().push(Rc::clone(&machine));
        machine
    }

    /// The machines that are not retired.
    pub(crate) fn machines(&self) -> Vec<Rc<Machine>> {
        let machines = self.machines.borrow();
        let current = machines.iter().filter(|machine| !machine.is_retired.get());
        current.cloned().collect()
    }

    pub(crate) fn random_machine(&self) -> Rc<Machine> {
        random::pick(&self.machines())
    }

    /// Whether any disk has been corrupt.
    pub(crate) fn had_corruption(&self) -> bool {
        let machines = self.machines.borrow();
        let mut faults = machines.iter().map(|machine| &machine.drive.faults);
        faults.any(|faults| faults.is_corrupt.get())
    }

    /// Schedules the reactors whose tasks the network has woken.
    pub(crate) fn schedule_woken(&self) {
        let mut woken = self.network.take_woken() >> 1;
        while woken != 0 {
            self.machines.borrow()[woken.trailing_zeros() as usize].schedule_ready();
            woken &= woken - 1;
        }
    }

    /// Whether the clients should continue with their workload.
    pub(crate) fn is_active(&self) -> bool {
        self.phase.get() < Phase::Stopping
    }

    /// The highest revision that any member has applied.
    pub(crate) fn revision(&self) -> i64 {
        self.history.borrow().ledger.borrow().revision()
    }

    pub(crate) fn record_term(&self, header: Option<ResponseHeader>) {
        let term = header.map_or(0, |header| header.raft_term);
        self.term.set(self.term.get().max(term));
    }

    /// A positive number that no other call returns, for values and for the IDs of leases and watchers.
    pub(crate) fn unique_id(&self) -> i64 {
        self.next_id.replace(self.next_id.get() + 1)
    }
}

/// The record of the machine with this number in a cluster that is bootstrapped or restored.
pub(crate) fn initial_member(number: usize) -> MemberRecord {
    MemberRecord {
        name: format!("m{number}"),
        peer_urls: vec![peer_url(number)],
        ..MemberRecord::bare(number as u64)
    }
}

/// The bootstrap record of a member that joins `peers`.
pub(crate) fn joining(member: u64, peers: Vec<MemberRecord>) -> Bootstrap {
    Bootstrap {
        cluster: CLUSTER_ID,
        member,
        founders: Vec::new(),
        peers,
        rebuilt: None,
        begun: true,
    }
}
