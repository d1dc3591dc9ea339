//! Twin runs: the same clients live through the same disturbances on etcd and on Reeve, and must lose nothing more on Reeve.
//!
//! The clients are in `net/server/tests/clients/go/twin`. The release tier covers every kind of fault. The quick tier runs one seed, so
//! `REEVE_SEED` repeats any scenario there.

mod scenario;
mod site;

use std::path::Path;
use std::thread;

use reeve_testing::programs::{self, Oracle};
use reeve_testing::tier::{self, Tier};
use reeve_testing::{notice, scheduler};
use scenario::{Disturbance, Fault, Scenario};
use site::Losses;

/// The first has one member, with a stalled disk, a lost client link and a restart. The second has three members with
/// authentication and TLS, and stalls the disk of a follower and then all disks.
const FIXED_SEEDS: [u64; 2] = [67129, 25942];

/// Each seed runs two clusters. On an overloaded host, the clients of both would lose requests, which would hide a difference.
const SEEDS_AT_ONCE: usize = 2;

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
    notice(&format!("twin runs, seed {seed}: {scenario:?}"));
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

fn uncovered_faults(seeds: &[u64]) -> Vec<Fault> {
    let mut faults = Fault::all();
    for scenario in seeds.iter().copied().map(Scenario::from_seed) {
        faults.retain(|fault| !scenario.covers(*fault));
    }
    faults
}

/// The fixed seeds, and for each fault that is still missing the next seed from `first` that covers it.
fn seeds_with_every_fault(first: u64) -> Vec<u64> {
    let mut seeds = FIXED_SEEDS.to_vec();
    while let Some(fault) = uncovered_faults(&seeds).pop() {
        let seed = (first..first + 1000).find(|seed| Scenario::from_seed(*seed).covers(fault));
        seeds.push(seed.unwrap_or_else(|| panic!("no scenario has {fault:?}")));
    }
    seeds
}

#[test]
fn clients_lose_nothing_that_they_keep_with_etcd() {
    let _permit = scheduler::shared();
    let Some((oracle, clients)) =
        Oracle::find("twin runs").zip(programs::fetched("clients/clientv3-twin"))
    else {
        return;
    };
    let seeds = match Tier::current() {
        Tier::Quick | Tier::Ci => vec![tier::real_time_seed(FIXED_SEEDS[1])],
        Tier::Release => seeds_with_every_fault(tier::real_time_seed(1)),
    };

    let mut compared = Vec::new();
    let mut failures = Vec::new();
    for batch in seeds.chunks(SEEDS_AT_ONCE) {
        thread::scope(|scope| {
            let runs: Vec<_> = batch
                .iter()
                .map(|seed| scope.spawn(|| compare(*seed, &oracle, &clients)))
                .collect();
            for (seed, run) in batch.iter().zip(runs) {
                if let Some(found) = run.join().expect("a run failed") {
                    compared.push(*seed);
                    failures.extend(found);
                }
            }
        });
    }

    assert!(
        failures.is_empty(),
        "only Reeve's clients had these losses, in {RUNS} runs:\n{}",
        failures.join("\n")
    );
    if tier::is_release() {
        assert_eq!(uncovered_faults(&compared), [], "these faults did not run");
    }
}
