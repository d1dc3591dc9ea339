//! The state that the clients, the operator and the fault injector of one run share.

use crate::checks::History;
use crate::options::Options;
use crate::platform::{Environment, Machine, Network, peer_url};
use crate::random;
use reeve_api::etcdserverpb::ResponseHeader;
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;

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
    root: PathBuf,
}

impl World {
    /// `root` is an empty directory for the data directories.
    pub(crate) fn new(options: Options, root: PathBuf) -> Rc<Self> {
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
            root,
        })
    }

    /// Adds the machines of a new cluster without starting them.
    pub(crate) fn add_founders(&self, count: usize, format: u64) -> Vec<Rc<Machine>> {
        let founders = Vec::from_iter((0..count).map(|_| self.add_machine(format)));
        let listed = initial_cluster(founders.iter().map(|founder| founder.number));
        for founder in &founders {
            founder.flags.replace(vec![listed.clone()]);
            founder.check_with(&founders[0]);
        }
        founders
    }

    /// The number that the next machine will have.
    pub(crate) fn next_machine(&self) -> usize {
        self.machines.borrow().len() + 1
    }

    /// Adds a machine without starting it.
    pub(crate) fn add_machine(&self, format: u64) -> Rc<Machine> {
        let environment = Environment {
            options: Rc::clone(&self.options),
            network: Rc::clone(&self.network),
            ledger: Rc::clone(&self.history.borrow().ledger),
            root: self.root.clone(),
        };
        let machine = Machine::new(&environment, self.next_machine(), format);
        self.machines.borrow_mut().push(Rc::clone(&machine));
        machine
    }

    /// The machines that are not retired.
    pub(crate) fn machines(&self) -> Vec<Rc<Machine>> {
        let machines = self.machines.borrow();
        let current = machines.iter().filter(|machine| !machine.is_retired.get());
        current.cloned().collect()
    }

    pub(crate) fn machine(&self, number: usize) -> Rc<Machine> {
        Rc::clone(&self.machines.borrow()[number - 1])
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

/// The flag that lists the machines with these numbers.
pub(crate) fn initial_cluster(numbers: impl Iterator<Item = usize>) -> String {
    let pairs = numbers.map(|number| format!("m{number}={}", peer_url(number)));
    format!("--initial-cluster={}", Vec::from_iter(pairs).join(","))
}
