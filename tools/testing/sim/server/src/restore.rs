//! Disaster recovery: restores the cluster from a snapshot of one member's disk, with `--force-new-cluster`.

use crate::checks::{User, ZONES};
use crate::clients::{Client, get_all, operator, put};
use crate::platform::Machine;
use crate::random::between;
use crate::report;
use crate::scheduler::{MILLISECOND, sleep};
use crate::world::World;
use reeve_engine::command::COMMAND_FORMAT;
use reeve_engine::disk::SimulatedDevice;
use std::rc::Rc;

/// A copy of a running member's disk.
pub(crate) struct Backup {
    source: Rc<Machine>,
    disk: SimulatedDevice,
    /// The revision that the member had applied. Its WAL may end slightly before or after it.
    revision: i64,
}

/// Takes a backup of an up-to-date initial member at a random time. Returns `None` if there is no such member in time.
pub(crate) async fn take_backup(world: Rc<World>) -> Option<Backup> {
    sleep(between(0, world.options.duration / 2)).await;
    while world.is_active() {
        let (source, revision) = (world.random_machine(), world.revision());
        let is_intact = source.is_running() && !source.drive.faults.is_corrupt.get();
        let is_initial_member = !source.bootstrap.founders.is_empty();
        if is_intact && is_initial_member && source.revision.get() == revision {
            let disk = source.drive.device.copy();
            return Some(Backup {
                source,
                disk,
                revision,
            });
        }
        sleep(100 * MILLISECOND).await;
    }
    None
}

/// Replaces the cluster with one member that starts from the backup, adds a second member, and checks the data on both.
pub(crate) async fn restore(world: &Rc<World>, backup: Backup) {
    let lost = world.machines().into_iter();
    let ledger = Rc::clone(&world.history.borrow().ledger);
    lost.for_each(|machine| machine.retire());
    ledger.borrow_mut().is_frozen = true;
    world.history.borrow_mut().compaction_acknowledged = 0;
    let machine = world.add_machine(backup.source.bootstrap.clone(), backup.disk, COMMAND_FORMAT);
    machine.forces_new_cluster.set(true);
    machine.start();
    let client = Client::new(world, User::Root);
    operator::update_peer_url(&client, &machine).await;
    // From here on, every response is checked against the history up to the backup and what the restored member adds to it.
    let revision = backup.revision.min(machine.revision.get());
    ledger.borrow_mut().truncate(revision);
    ledger.borrow_mut().is_frozen = false;
    operator::add_member(world).await;
    client.retry_until_success(|| put(world, ZONES[0])).await;
    for machine in world.machines() {
        let client = Client::new(world, User::Root).on(&machine);
        client.retry_until_success(get_all).await;
    }
    report::count("restores");
}
