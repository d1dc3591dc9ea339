//! The liveness mode: a random majority is healed, and the other members get faults that do not end.
//!
//! The majority must then serve writes, linearizable reads, watches and lease renewals within [`MAX_PAUSE`], and keep its leader.
//! The method is that of TigerBeetle's "Simulation Testing For Liveness". Afterwards the faults are repaired, so that the rest of
//! the scenario checks that the faulty members return by themselves.

mod faults;

pub use faults::permanent_fault_names;

use crate::checks::User;
use crate::clients::probe::{self, Service};
use crate::clients::{Client, operator};
use crate::platform::{Hang, Machine};
use crate::random::{self, between, chance};
use crate::report::{self, fail};
use crate::scheduler::{self, MILLISECOND, SECOND, now, sleep, spawn};
use crate::world::World;
use async_task::Task;
use faults::Fault;
use std::rc::Rc;

/// The longest time without service that each faulty member may cause.
const MAX_PAUSE: u64 = 5 * SECOND;
/// The time that the healed members get to restart, reconnect and catch up.
const HEALING_TIME: u64 = 5 * SECOND;
/// The longest time that a temporary fault outlasts the start of the permanent ones.
const TEMPORARY_FAULT_TIME: u64 = 8 * SECOND;
/// How long the majority is observed beyond the longest allowed pause. A hung file stops a member only after some writes.
const OBSERVATION_TIME: u64 = 8 * SECOND;
/// How late a probe may notice that a member serves again, because it first waits for a request to time out.
const PROBE_DELAY: u64 = 1500 * MILLISECOND;
const CHECK_INTERVAL: u64 = 100 * MILLISECOND;

/// What happens to the majority while the permanent faults begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prelude {
    Nothing,
    /// The temporary faults of an ordinary run.
    TemporaryFaults,
    /// The disks of all members hang for a while.
    SharedStall,
    /// A member restarts at a new address, while its name still resolves to the old one.
    StaleName,
}

/// Runs the liveness check. `temporary` are the faults that are still being repaired.
pub(crate) async fn run(world: &Rc<World>, temporary: Vec<Task<()>>) {
    let (healthy, faulty) = choose_majority(world).await;
    let prelude = match between(0, 9) {
        _ if !temporary.is_empty() => Prelude::TemporaryFaults,
        0 | 1 => Prelude::SharedStall,
        2 => Prelude::StaleName,
        _ => Prelude::Nothing,
    };
    let max_pause = MAX_PAUSE * faulty.len() as u64;
    let (prelude_time, healing_time) = match prelude {
        Prelude::Nothing => (0, 0),
        Prelude::TemporaryFaults => (TEMPORARY_FAULT_TIME, HEALING_TIME),
        Prelude::SharedStall => (between(2 * SECOND, 8 * SECOND), 0),
        Prelude::StaleName => (0, HEALING_TIME),
    };
    let until = now() + prelude_time + healing_time + max_pause + OBSERVATION_TIME;
    report::log(format_args!("the liveness check begins with {prelude:?}"));

    let faults = choose_faults(world, &faulty);
    let is_connected = faults.iter().all(|(fault, _)| !fault.affects_network());
    let holder = (prelude == Prelude::Nothing
        && faulty.len() == 1
        && faults.iter().all(|(fault, _)| fault.affects_only_disk()))
    .then(|| {
        let endpoints = [&faulty[..], &healthy[..]].concat();
        spawn(probe::keep_lease(Rc::clone(world), endpoints, until))
    });
    sleep(CHECK_INTERVAL).await;
    let inject = |(fault, machine): (Fault, _)| spawn(fault.hold(Rc::clone(world), machine, until));
    let mut tasks: Vec<_> = faults.into_iter().map(inject).collect();
    tasks.extend(holder);
    let services: Vec<Rc<Service>> = healthy.iter().map(|_| Rc::default()).collect();
    for (machine, service) in healthy.iter().zip(&services) {
        let client = Client::new(world, User::Root).on(machine);
        tasks.push(spawn(probe::run(client, Rc::clone(service), until)));
    }

    match prelude {
        Prelude::Nothing => {}
        Prelude::TemporaryFaults => scheduler::join(temporary).await,
        Prelude::SharedStall => stall_disks(world, prelude_time).await,
        Prelude::StaleName => move_address(world, &random::pick(&healthy), until),
    }
    sleep(healing_time).await;
    let observer = Observer {
        healthy,
        services,
        is_connected,
        max_pause,
        outranked: outranked_members(world),
    };
    observer.run(until).await;
    scheduler::join(tasks).await;
    report::count("liveness checks");
}

/// The members that hand over to a better rank even if they are healthy.
fn outranked_members(world: &World) -> Vec<u64> {
    let rank = |machine: &Rc<Machine>| world.options.rank_of(machine.number);
    let mut machines = world.machines();
    let best = machines.iter().map(rank).min();
    machines.retain(|machine| Some(rank(machine)) > best);
    machines.iter().map(|machine| machine.id.get()).collect()
}

/// Returns the healthy and the faulty machines. The leader is usually faulty.
async fn choose_majority(world: &Rc<World>) -> (Vec<Rc<Machine>>, Vec<Rc<Machine>>) {
    let mut healthy = world.machines();
    let leader = operator::find_leader(world).await.filter(|_| chance(80));
    let mut position = leader.map(|leader| leader.number - 1);
    let mut faulty = Vec::new();
    for _ in 0..between(1, (healthy.len() as u64 - 1) / 2) {
        let index = position.take();
        faulty.push(healthy.remove(index.unwrap_or_else(|| random::index(healthy.len()))));
    }
    (healthy, faulty)
}

/// One or two faults for each faulty machine.
fn choose_faults(world: &World, faulty: &[Rc<Machine>]) -> Vec<(Fault, Rc<Machine>)> {
    let (mut first, mut faults) = (Some(world.options.permanent_fault), Vec::new());
    for machine in faulty {
        for _ in 0..1 + u8::from(chance(25)) {
            let fault = Fault::select(first.take().unwrap_or_else(random::next));
            faults.push((fault, Rc::clone(machine)));
        }
    }
    faults
}

/// Hangs all disks for `duration`. A permanent hang outlasts this one.
async fn stall_disks(world: &World, duration: u64) {
    report::count("shared stalls");
    let stalled = world.machines();
    stalled.iter().for_each(|machine| machine.hang(Hang::All));
    sleep(duration).await;
    stalled.iter().for_each(|machine| machine.resume(Hang::All));
}

/// Restarts a member, and keeps its peers from dialing it. It can still dial them.
fn move_address(world: &World, machine: &Rc<Machine>, until: u64) {
    report::count("stale names");
    let peers = world.machines().into_iter().map(|peer| peer.number);
    let directions: Vec<_> = peers.map(|peer| (peer, machine.number)).collect();
    machine.kill();
    world.network.block_dialing(&directions, until);
    machine.start_in(between(0, 500 * MILLISECOND));
}

/// Checks the service that the probes report.
struct Observer {
    healthy: Vec<Rc<Machine>>,
    /// The service through each healthy member.
    services: Vec<Rc<Service>>,
    /// No link is faulty. Otherwise a faulty leader may serve through only those members that it reaches.
    is_connected: bool,
    max_pause: u64,
    /// The members that need not keep the leadership.
    outranked: Vec<u64>,
}

impl Observer {
    async fn run(&self, until: u64) {
        let healed_at = now();
        // The term of the first healthy leader, and when it was seen.
        let mut settled: Option<(u64, u64)> = None;
        while now() < until {
            sleep(CHECK_INTERVAL).await;
            let rounds = || self.services.iter().map(|service| service.get());
            let newest = rounds().max_by_key(|round| round.at).unwrap_or_default();
            let oldest = rounds().map(|round| round.at).min().unwrap_or_default();
            let served_at = match settled {
                _ if self.is_connected => oldest,
                Some((_, since)) => oldest.max(since),
                None => newest.at,
            };
            let pause = now() - served_at.max(healed_at);
            report::peak("longest pause in ms", pause / MILLISECOND);
            if pause > self.max_pause + PROBE_DELAY {
                let members = self.healthy.iter().map(|machine| machine.number);
                let times = rounds().map(|round| round.at / MILLISECOND);
                let served: Vec<_> = members.zip(times).collect();
                return fail!(
                    Liveness,
                    "a healthy majority does not serve; last service by machine, in ms: {served:?}"
                );
            }
            let is_leader = |machine: &Rc<Machine>| machine.id.get() == newest.leader;
            // An election that began before the majority was healed may still depose its leader.
            let is_late = newest.at > healed_at + self.max_pause / 2;
            let must_stay =
                self.healthy.iter().any(is_leader) && !self.outranked.contains(&newest.leader);
            match settled {
                None if is_late && must_stay => {
                    settled = Some((newest.term, newest.at));
                }
                Some((term, _)) if newest.term > term => {
                    return fail!(Liveness, "the healthy leader of term {term} was deposed");
                }
                _ => {}
            }
        }
    }
}
