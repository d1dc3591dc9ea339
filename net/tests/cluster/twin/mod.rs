//! Twin runs: the same clients live through the same disturbances on etcd and on Reeve, and must lose nothing more on Reeve.
//!
//! The clients are in `net/tests/clients/go/twin`. `REEVE_TWIN_SEEDS=1,2,3` selects the seeds, which all run at once.

mod scenario;
mod site;

use std::path::Path;
use std::thread;

use reeve_testing::programs::{self, Oracle};
use reeve_testing::{notice, scheduler};
use scenario::{Disturbance, Fault, Scenario};
use site::Losses;

/// The first has one member, with a stalled disk, a lost client link and a restart. The second has three members with
/// authentication and TLS, and stalls the disk of a follower and then all disks.
const DEFAULT_SEEDS: &str = "67129,25942";

/// A kind of loss is a failure if Reeve has it in this many runs in a row, and etcd in none of them.
const RUNS: usize = 3;

/// Whether `docs/compatibility.md` lists this loss among the cases in which Reeve acts and etcd does not.
fn is_documented(members: usize, disturbance: Disturbance, kind: &str) -> bool {
    let can_fall_behind = members > 1 && disturbance.fault == Fault::StalledDisk;
    match kind {
        "member: /readyz failed" => {
            (can_fall_behind && disturbance.seconds >= 5)
                || (disturbance.fault == Fault::LostPeerLinks && disturbance.seconds > 20)
        }
        "gateway client: watch failed" | "WebSocket client: watch failed" => {
            can_fall_behind && disturbance.seconds > 6
        }
        _ => false,
    }
}

/// Whether `losses` has this kind. Chance decides whether round robin sends a request to the disturbed member, so a balanced client
/// can have any loss of the client that is pinned to that member.
fn can_occur(losses: &Losses, kind: &str) -> bool {
    losses.contains_key(kind) || losses.contains_key(&kind.replace("balanced", "pinned"))
}

/// Prints the losses of both servers, in one piece because other seeds are running.
fn report(heading: &str, etcd: &Losses, reeve: &Losses) {
    let mut lines = vec![heading.to_owned()];
    for (kind, example) in reeve {
        let servers = if can_occur(etcd, kind) {
            "both"
        } else {
            "only Reeve"
        };
        lines.push(format!("{servers}: {kind} ({example})"));
    }
    for (kind, example) in etcd.iter().filter(|(kind, _)| !reeve.contains_key(*kind)) {
        lines.push(format!("only etcd: {kind} ({example})"));
    }
    eprintln!("{}", lines.join("\n    "));
}

/// Returns the seed's failures, or `None` after a skip notice. Only disturbances with a suspected failure are repeated.
fn compare(seed: u64, oracle: &Oracle, clients: &Path) -> Option<Vec<String>> {
    let mut scenario = Scenario::from_seed(seed);
    notice(&format!("REEVE_TWIN_SEEDS={seed}: {scenario:?}"));
    let mut suspects: Vec<Losses> = Vec::new();
    for run in 1..=RUNS {
        let (etcd, reeve) = thread::scope(|scope| {
            let etcd = scope.spawn(|| site::run(&scenario, oracle.etcd(), clients));
            let reeve = site::run(&scenario, programs::under_test(), clients);
            etcd.join().expect("the run on etcd failed").zip(reeve)
        })?;
        let earlier = std::mem::take(&mut suspects);
        let disturbances = std::mem::take(&mut scenario.disturbances);
        for (index, (disturbance, mut losses)) in disturbances.into_iter().zip(reeve).enumerate() {
            report(
                &format!("seed {seed}, run {run}: {disturbance:?}"),
                &etcd[index],
                &losses,
            );
            losses.retain(|kind, _| {
                !can_occur(&etcd[index], kind)
                    && !is_documented(scenario.members, disturbance, kind)
                    && (run == 1 || earlier[index].contains_key(kind))
            });
            if !losses.is_empty() {
                scenario.disturbances.push(disturbance);
                suspects.push(losses);
            }
        }
        if suspects.is_empty() {
            break;
        }
    }
    let failures = scenario.disturbances.iter().zip(suspects);
    Some(
        failures
            .map(|(disturbance, losses)| format!("seed {seed}: {disturbance:?}: {losses:#?}"))
            .collect(),
    )
}

#[test]
fn clients_lose_nothing_that_they_keep_with_etcd() {
    let _permit = scheduler::shared();
    let Some((oracle, clients)) =
        Oracle::find("twin runs").zip(programs::fetched("clients/clientv3-twin"))
    else {
        return;
    };
    let seeds = std::env::var("REEVE_TWIN_SEEDS").unwrap_or_else(|_| DEFAULT_SEEDS.to_owned());
    let compare_seed = |seed: &str| compare(seed.parse().expect("invalid seed"), &oracle, &clients);
    let failures: Vec<String> = thread::scope(|scope| {
        let runs: Vec<_> = seeds
            .split(',')
            .map(|seed| scope.spawn(move || compare_seed(seed)))
            .collect();
        runs.into_iter()
            .filter_map(|run| run.join().expect("a run failed"))
            .flatten()
            .collect()
    });
    assert!(
        failures.is_empty(),
        "only Reeve's clients had these losses, in {RUNS} runs:\n{}",
        failures.join("\n")
    );
}
