//! Recovers the cluster from a copy of one member's files, with `--force-new-cluster`.

use super::{REPETITIONS, lose_cluster, resume_watchers};
use crate::checks::{User, ZONES};
use crate::clients::kv::read_every_member;
use crate::clients::{Client, operator, put};
use crate::platform::{FORCE, Files, Machine};
use crate::random::between;
use crate::report;
use crate::scheduler::{self, MILLISECOND, sleep};
use crate::world::World;
use reeve_engine::command::COMMAND_FORMAT;
use std::rc::Rc;

/// A copy of a running member's disk.
pub(crate) struct Backup {
    files: Files,
    /// The revision that the member had applied. Its WAL may end slightly before or after it.
    revision: i64,
}

/// Takes a backup of an up-to-date initial member at a random time. Returns `None` if there is no such member in time.
pub(crate) async fn take_backup(world: Rc<World>) -> Option<Backup> {
    sleep(between(0, world.options.duration / 2)).await;
    while world.is_active() {
        let (source, revision) = (world.random_machine(), world.revision());
        let is_intact = source.is_running() && !source.drive.faults.is_corrupt.get();
        let is_initial_member = source.number <= world.options.voters && !source.is_leaving.get();
        if is_intact && is_initial_member && source.revision.get() == revision {
            let files = source.copy_files();
            return Some(Backup { files, revision });
        }
        sleep(100 * MILLISECOND).await;
    }
    None
}

pub(crate) async fn run(world: &Rc<World>, backup: Backup) {
    let revision = recover_with_history(world, &backup).await;
    for _ in 0..REPETITIONS {
        recover_with_jump(world, &backup, revision).await;
    }
}

/// Returns the backup's exact revision. It depends on the end of its WAL, which a jump would hide.
async fn recover_with_history(world: &Rc<World>, backup: &Backup) -> i64 {
    lose_cluster(world);
    let ledger = Rc::clone(&world.history.borrow().ledger);
    let issued = world.revision();
    ledger.borrow_mut().is_frozen = true;

    let machine = force(world, backup, &[FORCE, "--force-new-cluster-bump-amount=0"]);
    operator::update_peer_url(&Client::new(world, User::Root), &machine).await;
    let revision = machine.revision.get();

    // From here on, every response is checked against the history up to the backup and what the forced member adds to it.
    ledger.borrow_mut().truncate(backup.revision.min(revision));
    ledger.borrow_mut().is_frozen = false;
    grow_and_use(world).await;

    world.history.borrow_mut().issued_before_recovery = issued;
    report::count("forced clusters with their history");
    revision
}

async fn recover_with_jump(world: &Rc<World>, backup: &Backup, revision: i64) {
    lose_cluster(world);
    world.history.borrow_mut().expect_jump_from(revision);
    let machine = force(world, backup, &[FORCE]);
    let watchers = resume_watchers(world, revision);
    operator::update_peer_url(&Client::new(world, User::Root), &machine).await;

    // The jump must neither be lost nor repeated.
    if !world.options.is_fault_free() {
        machine.flags.take();
        machine.lose_power();
        machine.start();
    }

    grow_and_use(world).await;
    scheduler::join(watchers).await;
    report::count("forced jumps");
}

/// Starts a new machine on a copy of the backup.
fn force(world: &World, backup: &Backup, flags: &[&str]) -> Rc<Machine> {
    let machine = world.add_machine(COMMAND_FORMAT);
    machine.replace_files(&backup.files);
    (machine.flags).replace(flags.iter().copied().map(str::to_owned).collect());
    machine.start();
    machine
}

/// Adds a second member, and checks the data on both.
async fn grow_and_use(world: &Rc<World>) {
    operator::add_member(world, COMMAND_FORMAT).await;
    let client = Client::new(world, User::Root);
    client.retry_until_success(|| put(world, ZONES[0])).await;
    read_every_member(world).await;
}
