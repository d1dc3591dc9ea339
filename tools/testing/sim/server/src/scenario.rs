//! The phases of one run: start the cluster, run the clients under faults, let the cluster recover, and check the final state.

use crate::checks::User;
use crate::clients::kv::{read_every_member, use_every_member};
use crate::clients::{Client, auth, bulk, demanding, flood, kv, leases, operator, watches};
use crate::options::{Fault, SeedProperty};
use crate::platform::Machine;
use crate::random::{chance, pick};
use crate::recovery::forced::Backup;
use crate::report::{self, Check, fail};
use crate::scheduler::{self, MILLISECOND, SECOND, now, sleep, spawn, timeout};
use crate::world::{Phase, World};
use crate::{faults, liveness, lost_disks, recovery};
use async_task::Task;
use reeve_engine::command::{COMMAND_FORMAT, LEASE_CHECKPOINT_FORMAT};
use std::rc::Rc;

/// The time for the remaining faults to end, for a lost member to be replaced, and for all members to serve again.
const RECOVERY_TIMEOUT: u64 = 30 * SECOND;
/// The time for a step that needs no recovery. It exceeds the server's request timeout.
const STEP_TIMEOUT: u64 = 10 * SECOND;
/// How long a lease may outlive its TTL: the election timeout by which a new leader extends it, plus one second.
const EXPIRY_SLACK: u64 = 2 * SECOND;
/// Longer than any backoff that the faults of a run can cause.
const RANK_TIMEOUT: u64 = 60 * SECOND;
const POLL_INTERVAL: u64 = 200 * MILLISECOND;

/// Runs a step, and fails `check` if it does not finish within `limit`.
pub(crate) async fn require(check: Check, limit: u64, what: &str, step: impl Future<Output = ()>) {
    if timeout(limit, step).await.is_none() {
        let seconds = limit / SECOND;
        report::record(check, format!("waited {seconds} s for {what}"));
        // Let the run end before any later step reports a consequence.
        std::future::pending::<()>().await;
    }
}

pub(crate) async fn run(world: Rc<World>) {
    let (options, available) = (Rc::clone(&world.options), Check::Availability);
    require(
        available,
        RECOVERY_TIMEOUT,
        "the cluster to start",
        start(&world),
    )
    .await;
    let first_term = world.term.get();
    let (clients, watchers) = (start_clients(&world), start_watchers(&world));
    let backup = options
        .forces_clusters
        .then(|| spawn(recovery::forced::take_backup(Rc::clone(&world))));
    let faults = inject_faults(&world).await;
    let injected = faults.len() as u64;

    world.phase.set(Phase::Recovery);
    let recovery = async {
        scheduler::join(faults).await;
        use_every_member(&world).await;
    };
    // The leader retries a snapshot that did not fit after up to a minute.
    let was_full_for_long = world.options.checks_liveness && world.had_full_disk.get();
    require(
        available,
        RECOVERY_TIMEOUT + u64::from(was_full_for_long) * 60 * SECOND,
        "the cluster to recover",
        recovery,
    )
    .await;
    check_elections(&world, world.term.get() - first_term, injected);
    if options.rank_seed.is_some() {
        let settled = settle_ranks(&world);
        require(available, RANK_TIMEOUT, "the best rank to lead", settled).await;
    }

    stop_and_drain(&world, clients, watchers).await;

    let ending = end_with_loss(&world, backup);
    require(
        available,
        2 * RECOVERY_TIMEOUT,
        "the loss of data to end",
        ending,
    )
    .await;
}

/// Ends some runs with the loss of disks, or of the whole cluster.
async fn end_with_loss(world: &Rc<World>, backup: Option<Task<Option<Backup>>>) {
    let options = &world.options;
    if let Some(backup) = backup
        && let Some(backup) = backup.await
    {
        recovery::forced::run(world, backup).await;
    } else if options.has(SeedProperty::Restores) {
        recovery::restored::run(world).await;
    } else if options.has(SeedProperty::EmptiedMembers) && !world.had_corruption() {
        lost_disks::run(world).await;
    } else if options.ends_with_wipe() {
        lost_disks::wipe_one(world).await;
    }
}

/// Ends the workload, and waits until the watchers have all events and the members have released their memory.
pub(crate) async fn stop_and_drain(
    world: &Rc<World>,
    clients: Vec<Task<()>>,
    watchers: Vec<Task<()>>,
) {
    let available = Check::Availability;
    world.phase.set(Phase::Stopping);
    require(
        available,
        3 * STEP_TIMEOUT,
        "the clients to finish",
        scheduler::join(clients),
    )
    .await;
    // A script has leases of its own.
    if !world.options.is_scripted {
        require(
            available,
            RECOVERY_TIMEOUT,
            "a stable leader",
            await_expiry(world),
        )
        .await;
    }

    world.phase.set(Phase::Draining);
    let watchers = scheduler::join(watchers);
    require(
        Check::Watch,
        3 * STEP_TIMEOUT,
        "the watchers to get all events",
        watchers,
    )
    .await;
    require(
        available,
        STEP_TIMEOUT,
        "a final read",
        read_every_member(world),
    )
    .await;
    check_final_state(world).await;
}

/// The checks that need all clients to have left.
pub(crate) async fn check_final_state(world: &Rc<World>) {
    world.history.borrow_mut().explain_revisions();
    (world.machines().iter()).for_each(|machine| machine.compare_store());
    await_release_of_memory(world).await;
}

/// Returns the faults that are still being repaired.
async fn inject_faults(world: &Rc<World>) -> Vec<Task<()>> {
    let mut faults = faults::inject(world).await;
    if world.options.checks_liveness {
        liveness::run(world, std::mem::take(&mut faults)).await;
    }
    faults
}

async fn start(world: &Rc<World>) {
    let options = &world.options;
    let upgrades = options.faults.contains(&Fault::Upgrade);
    // An upgrade starts below the last format that a cluster enters by itself.
    let format = if upgrades {
        LEASE_CHECKPOINT_FORMAT - 1
    } else {
        COMMAND_FORMAT
    };
    let founders = if options.is_grown { 1 } else { options.voters };
    (world.add_founders(founders, format).iter()).for_each(Machine::start);
    for _ in founders..options.voters {
        operator::add_member(world, format).await;
    }

    if options.storage.has_auto_compaction || options.storage.compacts_by_space {
        world.history.borrow_mut().compaction_requested = i64::MAX;
    }
    use_every_member(world).await;
    kv::preload(world).await;
    if options.workload.has_auth {
        auth::create_users(world).await;
    }
}

fn random_user(world: &World) -> User {
    if world.options.workload.has_auth {
        pick(&[User::Root, User::Alice, User::Bob])
    } else {
        User::Root
    }
}

fn start_clients(world: &Rc<World>) -> Vec<Task<()>> {
    let (workload, shared) = (&world.options.workload, || Rc::clone(world));
    let writer = |_| spawn(kv::run(Client::new(world, random_user(world))));
    let mut clients: Vec<Task<()>> = (0..workload.writers).map(writer).collect();
    clients.extend((0..workload.lockers).map(|_| spawn(leases::lock_repeatedly(shared()))));
    if workload.leases > 0 {
        clients.push(spawn(leases::hold(shared())));
    }
    if workload.has_compactions {
        clients.push(spawn(operator::compact_repeatedly(shared())));
    }
    if workload.has_auth {
        clients.push(spawn(auth::administer(shared())));
    }
    if workload.has_slow_readers {
        clients.push(spawn(demanding::read_slowly(shared())));
    }
    if workload.max_value_bytes > 100 && chance(50) {
        clients.push(spawn(demanding::leave_unread(shared())));
    }
    if workload.max_value_bytes > 100 && chance(25) {
        clients.push(spawn(demanding::send_burst(shared())));
    }
    if world.options.storage.compacts_by_space {
        let writer = |_| spawn(kv::overwrite(Client::new(world, User::Root)));
        clients.extend((0..8).map(writer));
        return clients;
    }
    if world.options.checks_liveness {
        return clients;
    }
    if chance(if world.options.is_fault_free() { 60 } else { 5 }) {
        clients.push(spawn(demanding::hoard_request_memory(shared())));
    }
    if chance(60) {
        clients.push(spawn(bulk::run(shared())));
    }
    if flood::is_measurable(world) {
        clients.push(spawn(flood::run(shared())));
    }
    if workload.abandoned_watchers > 0 {
        clients.push(spawn(demanding::abandon_watchers(shared())));
    }
    clients
}

pub(crate) fn start_watchers(world: &Rc<World>) -> Vec<Task<()>> {
    let workload = &world.options.workload;
    let watch = |_| spawn(watches::run(Client::new(world, random_user(world))));
    let mut watchers: Vec<Task<()>> = (0..workload.watch_streams).map(watch).collect();
    if workload.has_slow_readers {
        watchers.push(spawn(watches::run(demanding::slow_client(world))));
    }
    watchers
}

/// Checks that the leader does not change without faults, and that link resets cause no election storm.
fn check_elections(world: &World, elections: u64, faults: u64) {
    report::count_many("elections", elections);
    // With three ranks, leadership can improve twice.
    let elections = elections.saturating_sub(world.options.rank_seed.map_or(0, |_| 2));
    if world.options.has(SeedProperty::OnlyLinkResets) {
        report::count_many("link resets without other faults", faults);
        report::count_many("elections after link resets", elections);
        // A follower whose handshake is reset assumes the leader is down, so a reset during a reconnection can cause an election.
        if elections > 1 {
            fail!(
                Availability,
                "{faults} link resets caused {elections} elections"
            );
        }
    } else if world.options.is_fault_free() && elections > 0 {
        fail!(Availability, "{elections} elections without any fault");
    }
}

/// Waits until the best rank leads, while the clients go on, and checks that the term then stops rising.
async fn settle_ranks(world: &Rc<World>) {
    // An operator's choice outlasts the run.
    if world.options.faults.contains(&Fault::LeaderTransfer) {
        return;
    }
    let rank = |machine: &Rc<Machine>| world.options.rank_of(machine.number);
    let best = world.machines().iter().map(rank).min();
    while operator::find_leader(world).await.as_ref().map(rank) != best {
        sleep(POLL_INTERVAL).await;
    }

    use_every_member(world).await;
    let term = world.term.get();
    sleep(2 * SECOND).await;
    use_every_member(world).await;
    if world.term.get() > term {
        fail!(
            Availability,
            "the best rank led in term {term}, but was deposed"
        );
    }
    report::count("ranked runs");
}

/// Checks that all leases expire, now that none is renewed.
async fn await_expiry(world: &Rc<World>) {
    let client = Client::new(world, User::Root);
    let (mut term, mut since) = (world.term.get(), now());
    while !client.lists_no_leases().await {
        // A new leader renews all leases.
        if world.term.get() > term {
            (term, since) = (world.term.get(), now());
        }
        if now() > since + leases::MAX_TTL * SECOND + EXPIRY_SLACK {
            return fail!(Lease, "leases that are not renewed have not expired");
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Checks that each member releases its whole memory budget, now that all clients have disconnected.
async fn await_release_of_memory(world: &Rc<World>) {
    for machine in world.machines() {
        let is_released = || machine.pools().iter().all(|pool| pool.used == 0);
        let released = async {
            while !is_released() {
                sleep(POLL_INTERVAL / 10).await;
            }
        };
        if timeout(STEP_TIMEOUT, released).await.is_none() {
            let (number, pools) = (machine.number, machine.pools());
            fail!(
                Memory,
                "machine {number} has no clients, but uses {pools:?}"
            );
        }
    }
}
