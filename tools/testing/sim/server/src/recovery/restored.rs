//! Restores a snapshot file on new machines, whose first leader proposes the revision jump.

use super::{REPETITIONS, lose_cluster, resume_watchers};
use crate::checks::User;
use crate::clients::kv::{read_every_member, use_every_member};
use crate::clients::{Client, bulk, get_all_serializable};
use crate::platform::{Machine, peer_url, restore_disk};
use crate::random::{between, chance, pick};
use crate::report::{self, fail};
use crate::scheduler::{self, MILLISECOND, sleep, spawn};
use crate::world::World;
use reeve_engine::command::COMMAND_FORMAT;
use reeve_node::MemberRecord;
use std::error::Error;
use std::rc::Rc;

/// The most crashes in one restore. More could keep the cluster from ever starting.
const MAX_CRASHES: u64 = 4;

pub(crate) async fn run(world: &Rc<World>) {
    let file = loop {
        match bulk::save_snapshot(world).await {
            Some(file) => break file,
            None => sleep(100 * MILLISECOND).await,
        }
    };
    // These writes are lost.
    use_every_member(world).await;

    for _ in 0..REPETITIONS {
        lose_cluster(world);
        match restore_machines(world, &file) {
            Ok(revision) => start_and_use(world, revision).await,
            Err(error) => return fail!(Recovery, "the snapshot cannot be restored: {error}"),
        }
        report::count("restores");
    }
}

/// Adds the machines of the restored cluster without starting them. Returns the snapshot's revision.
fn restore_machines(world: &World, file: &[u8]) -> Result<i64, Box<dyn Error>> {
    let machines = world.add_founders(world.options.voters, COMMAND_FORMAT);
    let record = |machine: &Rc<Machine>| MemberRecord {
        name: format!("m{}", machine.number),
        peer_urls: vec![peer_url(machine.number)],
        ..MemberRecord::bare(machine.number as u64)
    };
    let members = Vec::from_iter(machines.iter().map(record));

    let mut revision = 0;
    for (machine, member) in machines.iter().zip(&members) {
        let files;
        (files, revision) = restore_disk(file, member.id, &members, &world.options)?;
        machine.replace_files(&files);
        machine.check_with(&machines[0]);
    }
    Ok(revision)
}

async fn start_and_use(world: &Rc<World>, revision: i64) {
    world.history.borrow_mut().expect_jump_from(revision);
    let machines = world.machines();
    let minority = (machines.len() - 1) / 2;
    let (late, early) = machines.split_at(pick(&[0, minority]));
    for machine in early {
        machine.start_in(between(0, 300 * MILLISECOND));
    }

    // These clients wait for each member, so they see the first state that it serves.
    let mut clients = resume_watchers(world, revision);
    clients.extend(machines.iter().map(|machine| {
        let client = Client::new(world, User::Root).on(machine);
        spawn(async move {
            client.retry_until_success(get_all_serializable).await;
        })
    }));

    crash_until_jumped(world, early).await;
    for machine in late {
        machine.start_in(between(0, pick(&[20, 2000]) * MILLISECOND));
        report::count("late restored members");
    }

    use_every_member(world).await;
    read_every_member(world).await;
    scheduler::join(clients).await;
}

/// Crashes members soon after a disk operation, which a vote, an entry and a checkpoint all need. Returns soon after the jump.
async fn crash_until_jumped(world: &World, machines: &[Rc<Machine>]) {
    let (hardware, backup) = (&world.options.hardware, world.revision());
    let operations = || -> u64 {
        let devices = machines.iter().map(|machine| &machine.drive.device);
        devices.map(|device| device.operations()).sum()
    };

    let mut crashes = between(0, MAX_CRASHES);
    while world.revision() == backup {
        let before = operations();
        while operations() == before && world.revision() == backup {
            sleep(MILLISECOND).await;
        }
        sleep(between(
            0,
            2 * (hardware.peer_latency + hardware.disk_latency),
        ))
        .await;

        let has_jumped = world.revision() > backup;
        if crashes > 0 && chance(if has_jumped { 80 } else { 20 }) {
            crashes -= 1;
            crash(machines);
            report::count(if has_jumped {
                "crashes after a jump"
            } else {
                "crashes before a jump"
            });
        }
    }
}

/// Kills one machine or all of them, or cuts their power.
fn crash(machines: &[Rc<Machine>]) {
    let victims = pick(&[vec![pick(machines)], machines.to_vec()]);
    for machine in victims {
        report::log(format_args!("machine {} crashes", machine.number));
        if chance(70) {
            machine.lose_power();
        } else {
            machine.kill();
        }
        machine.start_in(between(0, 500 * MILLISECOND));
    }
}
