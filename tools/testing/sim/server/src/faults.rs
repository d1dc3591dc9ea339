//! Injects faults at random times. Each fault is a task that ends when the fault has been repaired.

use crate::clients::operator;
use crate::options::Fault;
use crate::platform::{Machine, WriteFault};
use crate::random::{self, between, chance, pick};
use crate::scheduler::{self, MILLISECOND, SECOND, now, sleep};
use crate::world::World;
use crate::{report, timed_faults};
use async_task::Task;
use reeve_engine::command::COMMAND_FORMAT;
use std::cell::Cell;
use std::rc::Rc;

struct Injector {
    world: Rc<World>,
    /// A member is about to be replaced. A cluster survives only one lost disk at a time.
    is_replacing: Cell<bool>,
    /// No further faults are injected after this time.
    until: u64,
}

/// Injects faults for the duration of the run. Returns the tasks that are still repairing them.
pub(crate) async fn inject(world: &Rc<World>) -> Vec<Task<()>> {
    let injector = Rc::new(Injector {
        world: Rc::clone(world),
        is_replacing: Cell::new(false),
        until: now() + world.options.duration,
    });
    let (kinds, max_pause) = (&world.options.faults, pick(&[800, 2000]) * MILLISECOND);
    let mut faults = Vec::new();
    loop {
        sleep(between(100 * MILLISECOND, max_pause)).await;
        if now() >= injector.until {
            return faults;
        }
        if !kinds.is_empty() {
            faults.push(scheduler::spawn(Rc::clone(&injector).inject(pick(kinds))));
        }
    }
}

/// How long a fault lasts: far less than the election timeout, about as long, or long enough for an election and a snapshot.
fn duration() -> u64 {
    between(MILLISECOND, pick(&[100, 1500, 4000]) * MILLISECOND)
}

impl Injector {
    async fn inject(self: Rc<Self>, fault: Fault) {
        let world = &self.world;
        let leader = if fault == Fault::LeaderTransfer || chance(50) {
            operator::find_leader(world).await
        } else {
            None
        };
        let machine = leader.unwrap_or_else(|| world.random_machine());
        report::log(format_args!("{fault:?} on machine {}", machine.number));
        let has_fired = match fault {
            Fault::Kill
            | Fault::Terminate
            | Fault::PowerLoss
            | Fault::Blackout
            | Fault::Upgrade => self.stop_process(fault, &machine).await,
            Fault::Pause | Fault::ReactorStall => {
                let reactor = random::index(world.options.hardware.reactors);
                let length = duration();
                machine.block((fault == Fault::ReactorStall).then_some(reactor), length);
                sleep(length).await;
                true
            }
            Fault::Partition | Fault::OneWayPartition | Fault::LinkReset | Fault::SlowLinks => {
                self.inject_network_fault(fault, &machine).await
            }
            Fault::SlowDisk | Fault::FullDisk => self.slow_or_fill_disk(fault, &machine).await,
            Fault::FailedWrite
            | Fault::LostWrite
            | Fault::MisdirectedWrite
            | Fault::BitFlip
            | Fault::DiskLoss => {
                // These faults are counted when they take effect.
                return self.break_disk(fault, &machine).await;
            }
            Fault::Replacement => self.replace(&machine).await,
            Fault::CrashInWrite => timed_faults::crash_in_write(&machine).await,
            Fault::CrashAfterVote => timed_faults::crash_after_vote(world).await,
            Fault::CrashInInstallation => timed_faults::crash_in_installation(&machine).await,
            Fault::DeposedLeaders => timed_faults::depose_leaders(world).await,
            Fault::LeaderTransfer => operator::move_leader(world, &machine).await,
            Fault::Defragmentation => operator::defragment(world, &machine).await,
        };
        report::count_many(fault.name(), u64::from(has_fired));
    }

    async fn stop_process(&self, fault: Fault, machine: &Rc<Machine>) -> bool {
        let is_current = machine.format.get() == COMMAND_FORMAT;
        if !machine.is_running() || (fault == Fault::Upgrade && is_current) {
            return false;
        }
        let stopped = match fault {
            Fault::Blackout => self.world.machines(),
            _ => vec![Rc::clone(machine)],
        };
        let length = duration();
        for machine in stopped {
            match fault {
                Fault::Terminate => machine.terminate(),
                Fault::PowerLoss | Fault::Blackout => machine.lose_power(),
                _ => machine.kill(),
            }
            machine.start_in(between(length / 2, length));
        }
        if fault == Fault::Upgrade {
            machine.format.set(COMMAND_FORMAT);
        }
        sleep(length).await;
        true
    }

    async fn inject_network_fault(&self, fault: Fault, machine: &Machine) -> bool {
        let (network, own) = (&self.world.network, machine.number);
        let machines = self.world.machines().into_iter();
        let mut peers: Vec<usize> = machines.map(|machine| machine.number).collect();
        peers.retain(|peer| *peer != own);
        if peers.is_empty() {
            return false;
        }
        if chance(35) {
            peers = vec![pick(&peers)];
        }
        match fault {
            Fault::LinkReset => peers.iter().for_each(|peer| network.reset(own, *peer)),
            Fault::SlowLinks => {
                network
                    .slow_links
                    .set((own, pick(&[50, 300]) * MILLISECOND));
                sleep(duration()).await;
                network.slow_links.take();
            }
            _ => {
                let outgoing = peers.iter().map(|peer| (own, *peer));
                let incoming = peers.iter().map(|peer| (*peer, own));
                let cuts: Vec<(usize, usize)> = match fault {
                    Fault::Partition => outgoing.chain(incoming).collect(),
                    _ if chance(50) => outgoing.collect(),
                    _ => incoming.collect(),
                };
                cuts.iter().for_each(|cut| network.cut(*cut));
                // The longest partitions outlast the read timeout of the peer links.
                sleep(pick(&[duration(), between(2 * SECOND, 7 * SECOND)])).await;
                // Sometimes the connections do not survive, so the delayed messages are lost and the member may need a snapshot.
                if chance(60) {
                    cuts.iter().for_each(|(from, to)| network.reset(*from, *to));
                }
                cuts.iter().for_each(|cut| network.heal(*cut));
            }
        }
        true
    }

    async fn slow_or_fill_disk(&self, fault: Fault, machine: &Machine) -> bool {
        let (drive, faults) = (&machine.drive, &machine.drive.faults);
        if fault == Fault::SlowDisk {
            faults.latency.set(pick(&[100, 700]) * MILLISECOND);
            sleep(duration()).await;
            faults.latency.set(self.world.options.hardware.disk_latency);
        } else {
            self.world.had_full_disk.set(true);
            drive.fill(drive.device.used() + pick(&[0, 64 << 10]));
            sleep(duration()).await;
            drive.make_space();
        }
        true
    }

    async fn break_disk(&self, fault: Fault, machine: &Rc<Machine>) {
        let faults = &machine.drive.faults;
        let write_fault = match fault {
            Fault::FailedWrite => Some(WriteFault::Failed),
            _ if self.world.options.voters < 3 || self.is_replacing.replace(true) => return,
            Fault::LostWrite => Some(WriteFault::Lost),
            Fault::MisdirectedWrite => Some(WriteFault::Misdirected),
            _ => None,
        };
        if write_fault.is_some() {
            faults.pending.set(write_fault);
            while faults.pending.get().is_some() && now() < self.until {
                sleep(100 * MILLISECOND).await;
            }
            faults.pending.set(None);
            // Leave the member time to run into the corruption.
            sleep(between(0, 2 * SECOND)).await;
        }
        if fault == Fault::FailedWrite {
            return;
        }
        if fault == Fault::BitFlip {
            machine.drive.flip_bits();
            // A restart reads what a running member has in memory.
            if chance(50) {
                machine.kill();
                machine.start();
            }
            sleep(between(0, 2 * SECOND)).await;
        }
        if fault == Fault::DiskLoss || faults.is_corrupt.get() {
            report::count_many(fault.name(), u64::from(fault == Fault::DiskLoss));
            machine.is_retired.set(true);
            machine.lose_power();
            operator::remove_member(&self.world, machine.id.get()).await;
            operator::add_member(&self.world, COMMAND_FORMAT).await;
        }
        self.is_replacing.set(false);
    }

    /// Adds a member, and then removes one that is running.
    async fn replace(&self, machine: &Rc<Machine>) -> bool {
        if self.world.options.voters < 3 || self.is_replacing.replace(true) {
            return false;
        }
        operator::add_member(&self.world, COMMAND_FORMAT).await;
        machine.is_leaving.set(true);
        operator::remove_member(&self.world, machine.id.get()).await;
        sleep(between(0, 2 * SECOND)).await;
        machine.retire();
        self.is_replacing.set(false);
        true
    }
}
