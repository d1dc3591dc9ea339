//! Members lose their disks, and start again with their usual flags.

use crate::checks::{User, ZONES};
use crate::clients::kv::use_every_member;
use crate::clients::{Client, get_all, put};
use crate::random::{self, between, chance};
use crate::report;
use crate::scheduler::{self, MILLISECOND, SECOND, now, sleep, spawn};
use crate::world::World;
use std::rc::Rc;

/// A minority loses its disks in an outage, while another minority lags. Checks that the members with data end up serving every
/// acknowledged write, and never anything older.
pub(crate) async fn run(world: &Rc<World>) {
    use_every_member(world).await;
    let mut machines = world.machines();
    for last in 1..machines.len() {
        machines.swap(last, random::index(last + 1));
    }
    let minority = (machines.len() - 1) / 2;
    let (lagging, current) = machines.split_at(minority);
    let (emptied, holders) = current.split_at(minority);

    lagging.iter().for_each(|machine| machine.lose_power());
    let client = Client::new(world, User::Root).on(&holders[0]);
    for _ in 0..between(1, 20) {
        client.retry_until_success(|| put(world, ZONES[0])).await;
    }
    current.iter().for_each(|machine| machine.lose_power());
    emptied.iter().for_each(|machine| machine.lose_disk());

    // Often, the members that have the writes start only after the others have had time for an election.
    let delay = if chance(70) { 8 * SECOND } else { 0 };
    for machine in lagging.iter().chain(emptied) {
        machine.start_in(between(0, 3 * SECOND));
    }
    for machine in holders {
        machine.start_in(delay + between(0, 3 * SECOND));
    }

    let read = |machine| {
        let client = Client::new(world, User::Root).on(machine);
        spawn(async move {
            client.retry_until_success(get_all).await;
        })
    };
    scheduler::join(lagging.iter().chain(holders).map(read).collect()).await;
    report::count("outages with lost disks");
}

/// One member of a healthy cluster loses its disk. Checks that it serves nothing wrong, however often it is restarted.
pub(crate) async fn wipe_one(world: &Rc<World>) {
    use_every_member(world).await;
    // The flags of a grown cluster's first member list no peer that it could ask.
    let machine = if world.options.is_grown {
        world.machines().remove(0)
    } else {
        world.random_machine()
    };
    machine.kill();
    machine.lose_disk();

    let client = Client::new(world, User::Root).on(&machine);
    for _ in 0..2 {
        machine.is_retired.set(false);
        machine.start();
        let until = now() + 5 * SECOND;
        while machine.is_running() && now() < until {
            // Any error is right, but a response is checked.
            let _ = client.try_execute(get_all()).await;
            sleep(100 * MILLISECOND).await;
        }
        machine.retire();
    }
    use_every_member(world).await;
    report::count("wiped members");
}
