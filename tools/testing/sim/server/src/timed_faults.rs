//! Crashes at moments that a random time would rarely hit. Each function returns whether its moment has come.

use crate::clients::operator;
use crate::platform::{Machine, Moment, moments};
use crate::random::{between, chance, pick};
use crate::report;
use crate::scheduler::{MILLISECOND, SECOND, sleep, timeout};
use crate::world::World;
use std::rc::Rc;

/// How long a fault waits for its moment. This is longer than an election.
const MOMENT_TIMEOUT: u64 = 3 * SECOND;

/// Restarts the machine soon, often within the same election.
async fn crash(machine: &Rc<Machine>) {
    report::log(format_args!("machine {} crashes", machine.number));
    if chance(70) {
        machine.lose_power();
    } else {
        machine.kill();
    }
    sleep(between(0, pick(&[5, 20, 500]) * MILLISECOND)).await;
    machine.start();
}

async fn next(moment: Moment, only: Option<usize>) -> Option<usize> {
    timeout(MOMENT_TIMEOUT, moments::next(moment, only)).await
}

/// Kills the leader, and waits until any member reaches `moment` in the election that follows.
async fn cause_election(world: &Rc<World>, moment: Moment) -> Option<Rc<Machine>> {
    let leader = operator::find_leader(world).await?;
    leader.kill();
    leader.start_in(between(0, 500 * MILLISECOND));
    Some(world.machine(next(moment, None).await?))
}

pub(crate) async fn crash_in_write(machine: &Rc<Machine>) -> bool {
    let moment = pick(&[Moment::WalWrite, Moment::PageWrite]);
    if next(moment, Some(machine.number)).await.is_none() {
        return false;
    }
    sleep(between(0, machine.drive.faults.latency.get())).await;
    crash(machine).await;
    true
}

pub(crate) async fn crash_after_vote(world: &Rc<World>) -> bool {
    let Some(voter) = cause_election(world, Moment::Vote).await else {
        return false;
    };
    sleep(between(0, pick(&[0, world.options.hardware.peer_latency]))).await;
    crash(&voter).await;
    true
}

/// Stops the machine first, so that it may need a snapshot.
pub(crate) async fn crash_in_installation(machine: &Rc<Machine>) -> bool {
    machine.kill();
    sleep(2 * SECOND).await;
    machine.start();
    if (next(Moment::Installation, Some(machine.number)).await).is_none() {
        return false;
    }
    sleep(between(0, machine.drive.faults.latency.get())).await;
    crash(machine).await;
    true
}

/// Each leader has sent its first entry to only some members, so the logs end in different terms.
pub(crate) async fn depose_leaders(world: &Rc<World>) -> bool {
    let Some(mut leader) = cause_election(world, Moment::Election).await else {
        return false;
    };
    let hardware = &world.options.hardware;
    for _ in 0..between(1, 3) {
        sleep(between(
            0,
            2 * (hardware.peer_latency + hardware.disk_latency),
        ))
        .await;
        let (own, isolates) = (leader.number, chance(50));
        let peers = (1..world.next_machine()).filter(|peer| isolates && *peer != own);
        let cuts = Vec::from_iter(peers.flat_map(|peer| [(own, peer), (peer, own)]));
        cuts.iter().for_each(|cut| world.network.cut(*cut));
        if !isolates {
            leader.kill();
            leader.start_in(between(0, 20 * MILLISECOND));
        }

        let successor = next(Moment::Election, None).await;
        cuts.iter().for_each(|cut| world.network.heal(*cut));
        let Some(number) = successor else {
            break;
        };
        leader = world.machine(number);
    }
    true
}
