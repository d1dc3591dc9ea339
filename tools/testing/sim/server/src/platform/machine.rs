//! A machine that runs one member: it schedules the reactors of the server process, and checks its work and memory.

use super::directory::{Directory, Files};
use super::disk::{Drive, Hang};
use super::network::Network;
use super::process::{Exit, Requests};
use crate::options::Options;
use crate::random;
use crate::report::{self, fail};
use crate::scheduler::{self, MICROSECOND, MILLISECOND, SECOND, now};
use reeve_engine::btree::Reader;
use reeve_engine::mvcc::{Budget, HashTask, State};
use reeve_engine::rows::run_to_end;
use reeve_net::start::{PoolUsage, SimulatedProcess};
use reeve_sim_checks::{Consensus, Ledger};
use reeve_sim_interpose::{live_bytes, outside, set_time, take_allocator_calls};
use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

pub(crate) const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
/// The most allocations and deallocations that a task may make between two yield points. The check counts them because CPU time
/// would differ between runs of the same seed.
const WORK_BUDGET: u64 = 20_000;
/// The heap memory that a process may use above its limit. The limits are scaled down, but its mailboxes and peer queues are not.
const FIXED_MEMORY_BYTES: u64 = 32 << 20;
/// About the CPU time of an iteration of the event loop, besides the time that passes at its yield points.
const TURN_TIME: u64 = 50 * MICROSECOND;
const NEVER: u64 = u64::MAX;
/// 2027-01-01T00:00:00Z. The target of a revision jump depends on the date.
const FIRST_DAY: u64 = 1_798_761_600 * SECOND;

/// The address of a machine, in a range that is reserved for documentation (RFC 5737).
pub(super) fn address_of(machine: usize) -> IpAddr {
    IpAddr::from([192, 0, 2, machine as u8])
}

/// The inverse of [`address_of`].
pub(super) fn machine_at(address: SocketAddr) -> usize {
    match address.ip() {
        IpAddr::V4(address) => usize::from(address.octets()[3]),
        IpAddr::V6(_) => unreachable!("machines must have IPv4 addresses"),
    }
}

pub(crate) fn peer_url(machine: usize) -> String {
    format!("http://{}:{PEER_PORT}", address_of(machine))
}

/// The parts of the simulation that all machines share.
#[derive(Clone)]
pub(crate) struct Environment {
    pub(crate) options: Rc<Options>,
    pub(crate) network: Rc<Network>,
    pub(crate) ledger: Rc<RefCell<Ledger>>,
    /// The real directory that holds all data directories.
    pub(crate) root: PathBuf,
}

/// The scheduling state of one reactor.
struct Reactor {
    /// The time of its next scheduled turn, and of the next scheduled wakeup for a timer.
    turn_at: Cell<u64>,
    timer_at: Cell<u64>,
    /// The reactor does not run before this time.
    blocked_until: Cell<u64>,
}

pub(crate) struct Machine {
    /// The machine's number in the network, from 1.
    pub(crate) number: usize,
    /// The member ID of its last node; 0 before the first.
    pub(crate) id: Cell<u64>,
    pub(crate) drive: Rc<Drive>,
    /// The command format that the next process supports.
    pub(crate) format: Cell<u64>,
    /// The flags that follow those of all machines.
    pub(crate) flags: RefCell<Vec<String>>,
    /// The checks that it shares with the members whose Raft logs must agree with its own.
    pub(crate) consensus: RefCell<Rc<RefCell<Consensus>>>,
    /// The log lines of the last process.
    pub(crate) log: RefCell<Vec<String>>,
    /// An exit that the script has yet to expect.
    pub(crate) exit: RefCell<Option<Exit>>,
    /// The number of times that the process has started.
    pub(crate) starts: Cell<u64>,
    /// The process never starts again.
    pub(crate) is_retired: Cell<bool>,
    /// The disk has been emptied, so the member may refuse to run.
    pub(super) is_emptied: Cell<bool>,
    /// An operator is removing the member.
    pub(crate) is_leaving: Cell<bool>,
    /// The last revision that the process has applied.
    pub(crate) revision: Cell<i64>,
    /// The factor by which the CPU is slower.
    pub(crate) slowdown: Cell<Option<u64>>,
    pub(super) reader: RefCell<Option<Reader>>,
    pub(super) signal: Cell<Option<i32>>,
    pub(super) signal_waiter: RefCell<Option<Waker>>,
    pub(super) directory: Directory,
    pub(super) requests: RefCell<Requests>,
    environment: Environment,
    pub(super) process: RefCell<Option<SimulatedProcess>>,
    reactors: Vec<Reactor>,
    /// The time of the next scheduled disk completion.
    disk_at: Cell<u64>,
    /// The clock runs fast by a fraction of 1 / `drift`.
    drift: u64,
    /// The most work that a task has done between two yield points, and the most heap memory that a process has used.
    peak_work: Cell<u64>,
    peak_memory: Cell<u64>,
}

impl Machine {
    pub(crate) fn new(environment: &Environment, number: usize, format: u64) -> Rc<Self> {
        let hardware = &environment.options.hardware;
        let reactor = |_| Reactor {
            turn_at: Cell::new(NEVER),
            timer_at: Cell::new(NEVER),
            blocked_until: Cell::new(0),
        };
        Rc::new(Machine {
            number,
            id: Cell::default(),
            drive: Drive::new(number, hardware),
            format: Cell::new(format),
            flags: RefCell::default(),
            consensus: RefCell::default(),
            log: RefCell::default(),
            exit: RefCell::default(),
            is_leaving: Cell::default(),
            directory: Directory::new(environment.root.join(format!("m{number}"))),
            requests: RefCell::default(),
            starts: Cell::default(),
            is_retired: Cell::default(),
            is_emptied: Cell::default(),
            revision: Cell::default(),
            slowdown: Cell::default(),
            reader: RefCell::default(),
            signal: Cell::default(),
            signal_waiter: RefCell::default(),
            process: RefCell::default(),
            reactors: (0..hardware.reactors).map(reactor).collect(),
            disk_at: Cell::new(NEVER),
            drift: random::pick(&[200, 10_000, u64::MAX]),
            peak_work: Cell::default(),
            peak_memory: Cell::default(),
            environment: environment.clone(),
        })
    }

    pub(super) fn options(&self) -> &Options {
        &self.environment.options
    }

    pub(super) fn network(&self) -> &Rc<Network> {
        &self.environment.network
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.borrow().is_some() || self.is_asking_peers()
    }

    pub(crate) fn is_asking_peers(&self) -> bool {
        self.requests.borrow().pending.is_some()
    }

    /// The usage of the process's memory budget.
    pub(crate) fn pools(&self) -> Vec<PoolUsage> {
        let process = self.process.borrow();
        process.iter().flat_map(SimulatedProcess::pools).collect()
    }

    /// Sets this thread's clock to the machine's time. Machine N starts at N o'clock, so that no two clocks agree.
    pub(super) fn set_clock(&self) {
        let start = FIRST_DAY + self.number as u64 * 3600 * SECOND;
        set_time(start + now() + now() / self.drift);
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&self) {
        self.network().close_all(self.number);
        self.drop_process();
        self.drive.drain();
    }

    pub(crate) fn lose_power(&self) {
        self.network().power_off(self.number);
        self.drive.catch_up();
        self.drop_process();
        self.drive.device.lose_power_randomly(random::next());
        self.drive.drain();
    }

    /// Deletes all files of a stopped machine.
    pub(crate) fn lose_disk(&self) {
        self.replace_files(&Files::default());
        self.is_emptied.set(true);
    }

    pub(crate) fn copy_files(&self) -> Files {
        let failed = |error| fail!(Crash, "the temporary directory is unusable: {error}");
        Files {
            device: self.drive.device.copy(),
            others: self.directory.copy().map_err(failed).unwrap_or_default(),
        }
    }

    /// Replaces all files of a stopped machine. Its log may then differ from what it has told its peers.
    pub(crate) fn replace_files(&self, files: &Files) {
        self.consensus.take();
        self.drive.replace_files(&files.device);
        if let Err(error) = self.directory.replace(&files.others) {
            fail!(Crash, "the temporary directory is unusable: {error}");
        }
    }

    /// Checks this machine's Raft log and store against those of `other` and its peers.
    pub(crate) fn check_with(&self, other: &Machine) {
        let shared = Rc::clone(&other.consensus.borrow());
        self.consensus.replace(shared);
    }

    fn drop_process(&self) {
        self.set_clock();
        let request = self.requests.borrow_mut().pending.take();
        drop((self.process.take(), self.reader.take(), request));
        self.signal_waiter.take();
        for reactor in &self.reactors {
            reactor.turn_at.set(NEVER);
            reactor.timer_at.set(NEVER);
            reactor.blocked_until.set(0);
        }
        report::peak("peak work", self.peak_work.get());
        let limit = self.options().hardware.memory_bytes;
        let excess = self.peak_memory.get().saturating_sub(limit);
        report::peak("peak MiB above the limit", excess >> 20);
    }

    /// Keeps one reactor, or all of them, from running for `duration`.
    pub(crate) fn block(&self, only: Option<usize>, duration: u64) {
        for (index, reactor) in self.reactors.iter().enumerate() {
            if only.is_none_or(|only| only == index) {
                let until = reactor.blocked_until.get().max(now() + duration);
                reactor.blocked_until.set(until);
            }
        }
    }

    /// Holds the disk operations of a kind until [`Machine::resume`].
    pub(crate) fn hang(&self, hang: Hang) {
        self.drive.faults.hangs.borrow_mut().push(hang);
    }

    /// Ends a hang. The held operations complete once the disk has no other hang.
    pub(crate) fn resume(self: &Rc<Self>, hang: Hang) {
        let mut hangs = self.drive.faults.hangs.borrow_mut();
        if let Some(index) = hangs.iter().position(|other| *other == hang) {
            hangs.remove(index);
        }
        if hangs.is_empty() {
            self.drive.device.release();
            self.schedule_disk();
        }
    }

    /// Schedules a turn for each reactor that has a ready task.
    pub(crate) fn schedule_ready(self: &Rc<Self>) {
        let process = self.process.borrow();
        let Some(process) = process.as_ref() else {
            return;
        };
        for (index, reactor) in self.reactors.iter().enumerate() {
            if reactor.turn_at.get() == NEVER && process.is_ready(index) {
                self.schedule_turn(index, now() + random::between(0, 50 * MICROSECOND));
            }
        }
    }

    fn schedule_turn(self: &Rc<Self>, index: usize, time: u64) {
        self.reactors[index].turn_at.set(time);
        let machine = Rc::clone(self);
        scheduler::at(time, move || {
            if machine.reactors[index].turn_at.get() == time {
                machine.turn(index);
            }
        });
    }

    fn schedule_timer(self: &Rc<Self>, index: usize, wait: Duration) {
        // Like epoll_wait, sleep for whole milliseconds.
        let wait = u64::try_from(wait.as_nanos()).unwrap_or(NEVER);
        let time = now() + wait.clamp(1, 3600 * SECOND).next_multiple_of(MILLISECOND);
        let timer_at = &self.reactors[index].timer_at;
        if time + MILLISECOND <= timer_at.get() {
            timer_at.set(time);
            let machine = Rc::clone(self);
            scheduler::at(time, move || {
                if machine.reactors[index].timer_at.get() == time {
                    machine.reactors[index].timer_at.set(NEVER);
                    machine.turn(index);
                }
            });
        }
    }

    fn schedule_disk(self: &Rc<Self>) {
        let due = self.drive.device.next_due().unwrap_or(NEVER);
        if due < self.disk_at.get() {
            self.disk_at.set(due);
            let machine = Rc::clone(self);
            scheduler::at(due, move || {
                if machine.disk_at.get() == due {
                    machine.disk_at.set(NEVER);
                    machine.drive.catch_up();
                    machine.schedule_disk();
                    machine.schedule_ready();
                }
            });
        }
    }

    /// Runs one iteration of a reactor's event loop.
    fn turn(self: &Rc<Self>, index: usize) {
        let reactor = &self.reactors[index];
        if reactor.blocked_until.get() > now() {
            return self.schedule_turn(index, reactor.blocked_until.get());
        }
        reactor.turn_at.set(NEVER);
        let started_at = now();
        let _ = take_allocator_calls();
        let turned = self.enter(|| {
            let process = self.process.borrow();
            let process = process.as_ref()?;
            process.turn(index);
            Some(outside(|| (process.next_timer(index), process.exit())))
        });
        let (timer, exit) = match turned {
            Ok(Some(next)) => next,
            Ok(None) => return,
            Err(blocked) => return self.send_request(*blocked),
        };
        self.check_work();
        self.check_memory();
        if let Some(factor) = self.slowdown.get() {
            self.block(Some(index), factor * (now() - started_at + TURN_TIME));
        }
        if index == reeve_net::reactor::SEQUENCER {
            // The disk's clock is ahead if the reactor has waited for I/O, as it does at startup.
            let until = reactor.blocked_until.get().max(self.drive.device.now());
            reactor.blocked_until.set(until);
            self.schedule_disk();
            self.update_ledger();
        }
        if let Some(exit) = exit {
            return self.exited(exit);
        }
        if let Some(wait) = timer {
            self.schedule_timer(index, wait);
        }
        self.schedule_ready();
    }

    /// Records the revisions that this member is the first to apply.
    fn update_ledger(&self) {
        let update_result = match self.reader.borrow().as_ref() {
            Some(reader) => self
                .environment
                .ledger
                .borrow_mut()
                .follow(reader, crate::scheduler::now()),
            None => return,
        };
        match update_result {
            Ok(revision) => self.revision.set(revision),
            // Stop the member before it sends a response that the ledger could not verify.
            Err(_) if self.drive.faults.is_corrupt.get() => self.retire(),
            Err(reason) => fail!(Crash, "machine {}: unreadable store: {reason}", self.number),
        }
    }

    /// Compares the whole store with those that other members have had at the same applied index.
    pub(crate) fn compare_store(&self) {
        let Some(reader) = &*self.reader.borrow() else {
            return;
        };
        let (space, mut task) = (reader.space(), HashTask::new());
        let state = space.with_pages(|| State::load(&reader.view()));
        let hash = run_to_end(space, || {
            task.step(&reader.view(), &mut Budget::unlimited())
        });
        let (Ok(state), Ok(Ok((hash, _)))) = (state, hash) else {
            return fail!(Crash, "machine {}: unreadable store", self.number);
        };

        let consensus = self.consensus.borrow();
        let compared = (consensus.borrow_mut()).hash(self.id.get(), state.applied_index, hash);
        if report::unless_violated(compared) == Some(true) {
            report::count("stores compared");
        }
    }

    /// Stops the machine permanently.
    pub(crate) fn retire(&self) {
        self.is_retired.set(true);
        self.kill();
    }

    /// Checks the work that the running task has done since its last yield point.
    pub(super) fn check_work(&self) {
        let calls = take_allocator_calls();
        // Recovery blocks the sequencer's reactor, but nothing is served yet.
        if calls > self.peak_work.get() && self.revision.get() > 0 {
            self.peak_work.set(calls);
            if calls > WORK_BUDGET {
                let number = self.number;
                outside(|| {
                    fail!(
                        Work,
                        "machine {number}: {calls} allocator calls without a yield"
                    )
                });
            }
        }
    }

    fn check_memory(&self) {
        let bytes = live_bytes(self.number);
        self.peak_memory.set(self.peak_memory.get().max(bytes));
        let limit = self.options().hardware.memory_bytes;
        if bytes > limit + FIXED_MEMORY_BYTES {
            let (number, used, limit) = (self.number, bytes >> 20, limit >> 20);
            let pools = self.pools();
            fail!(
                Memory,
                "machine {number} uses {used} MiB with a limit of {limit} MiB: {pools:?}"
            );
        }
    }
}
