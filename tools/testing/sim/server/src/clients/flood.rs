//! Checks that a flood of expensive writes starves neither another client nor itself.

use super::client::Client;
use super::requests::{key, put, zone_range};
use crate::checks::{User, ZONES};
use crate::random::between;
use crate::report::{self, fail};
use crate::scheduler::{self, MILLISECOND, sleep};
use crate::world::World;
use reeve_api::etcdserverpb::{self as pb, compare};
use std::cell::Cell;
use std::rc::Rc;

const FLOOD_WRITES: usize = 100;

/// The scheduler charges for each compare of a range, so a few small requests are enough to fill its window several times.
const COMPARES_PER_WRITE: usize = 100;

/// Whether writes take long enough for a second client to get a request to a member while a flood is queued there.
pub(crate) fn is_measurable(world: &World) -> bool {
    world.options.is_fault_free() && world.options.hardware.disk_latency >= 2 * MILLISECOND
}

fn expensive_put(world: &World) -> pb::TxnRequest {
    let is_empty = pb::Compare {
        key: key(b'f', 0),
        range_end: zone_range(b'f').1,
        target_union: Some(compare::TargetUnion::Version(0)),
        ..pb::Compare::default()
    };
    pb::TxnRequest {
        compare: vec![is_empty; COMPARES_PER_WRITE],
        ..put(world, ZONES[1])
    }
}

/// Floods one member. A put that another client sends early in the flood must be applied before the flood's last write. The
/// flood's own writes must all succeed, like every request in a run without faults.
pub(crate) async fn run(world: Rc<World>) {
    sleep(between(0, world.options.duration / 4)).await;
    let flooder = Rc::new(Client::new(&world, User::Root).on(&world.random_machine()));
    let bystander = Client::new(&world, User::Root).on(&world.random_machine());
    for client in [&*flooder, &bystander] {
        client.execute(put(&world, ZONES[1])).await;
    }
    let completed = Rc::new(Cell::new(0));
    let send = |_| {
        let (flooder, completed) = (Rc::clone(&flooder), Rc::clone(&completed));
        let request = expensive_put(&world);
        scheduler::spawn(async move {
            let revision = flooder.execute(request).await;
            completed.set(completed.get() + 1);
            revision
        })
    };
    let flood: Vec<_> = (0..FLOOD_WRITES).map(send).collect();
    while completed.get() == 0 {
        sleep(MILLISECOND / 10).await;
    }
    let sent_after = world.revision();
    let applied_at = bystander.execute(put(&world, ZONES[1])).await;
    let mut waiting = Vec::new();
    for write in flood {
        waiting.extend(write.await.filter(|revision| *revision > sent_after));
    }
    let Some(applied_at) = applied_at.filter(|_| waiting.len() >= FLOOD_WRITES * 9 / 10) else {
        return;
    };
    report::count("floods checked");
    if waiting.iter().all(|revision| *revision < applied_at) {
        let count = waiting.len();
        fail!(Availability, "a put waited for {count} writes of a flood");
    }
}
