//! Disaster recoveries, which replace the cluster with one that starts from older data.
//!
//! Each is repeated from the same data, because a second recovery must also pass the revisions that the first has issued.

pub(crate) mod forced;
pub(crate) mod restored;

use crate::checks::User;
use crate::clients::{Client, watches};
use crate::random::between;
use crate::scheduler::spawn;
use crate::world::World;
use async_task::Task;
use std::rc::Rc;

/// How often a cluster is recovered with a jump.
const REPETITIONS: usize = 2;

fn lose_cluster(world: &World) {
    world.machines().iter().for_each(|machine| machine.retire());
    // A forced member asks its peers in turn here, so their timeouts would add up.
    (1..world.next_machine()).for_each(|number| world.network.power_on(number));
    world.history.borrow_mut().compaction_acknowledged = 0;
}

/// Resumes watchers that have seen no more than the backup with this revision, some of the lost revisions, and all of them.
fn resume_watchers(world: &Rc<World>, backup: i64) -> Vec<Task<()>> {
    let issued = world.history.borrow().issued_before_recovery;
    let some = between(backup.unsigned_abs(), issued.unsigned_abs()).cast_signed();
    let resume = |seen| {
        let client = Client::new(world, User::Root);
        spawn(watches::resume_after_recovery(client, seen))
    };
    [backup, some, issued].map(resume).into()
}
