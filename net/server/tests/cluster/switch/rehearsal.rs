//! On random histories, settings and directory layouts: the migration completes if and only if the check passes, every blocker has
//! a cause, and if the migration cannot complete, etcd still serves.
//!
//! The combinations have consecutive seeds.

use std::collections::BTreeMap;
use std::fs;
use std::panic::catch_unwind;
use std::path::Path;
use std::sync::Mutex;
use std::thread;

use super::check::reeveutl;
use super::combinations::Combination;
use super::old_etcd::old_etcd;
use super::refusals::assert_unfenced;
use super::rolling::{FORWARDING, await_serving};
use super::split_brain::await_success;
use super::{READY, TIMEOUT, as_reeve, await_log, ctl, data_flag, has_logged, oracle, tool};
use crate::members::{Plan, new_member, url};
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{notice, ports, scheduler, tier};

/// A combination mostly waits for elections.
const THREADS_PER_CPU: u64 = 4;

fn blockers(reeveutl: &Path, flags: &[&str]) -> Vec<String> {
    let (_, printed) = tool(
        reeveutl,
        &[&["migrate", "--check", "-w=json"], flags].concat(),
    );
    let report: serde_json::Value =
        serde_json::from_str(&printed).unwrap_or_else(|_| panic!("{printed}"));
    serde_json::from_value(report["blockers"].clone()).expect("a list")
}

/// Replaces a member. Returns `false` if Reeve refuses.
fn replace(server: &mut Server, is_killed: bool, flag: &str) -> bool {
    if is_killed {
        server.kill();
    } else {
        server.terminate();
    }
    *server = as_reeve(server).argument(flag).spawn();
    let outcomes = [READY, FORWARDING, "cannot serve", "refusing to switch"];
    let is_outcome = |line: &String| outcomes.iter().any(|outcome| line.contains(outcome));
    let has_outcome = server
        .stderr
        .wait(TIMEOUT, |lines| lines.iter().any(is_outcome));
    assert!(
        has_outcome,
        "timed out: no outcome in:\n{}",
        server.printed()
    );
    !outcomes[2..]
        .iter()
        .any(|refusal| has_logged(server, refusal))
}

/// Returns "migrated", or the reason why the check and the member refused.
fn try_combination(seed: u64, reeveutl: &Path) -> &'static str {
    let mut random = Random::new(seed);
    let combination = Combination::draw(&mut random);
    eprintln!("seed {seed}: {combination:?}");
    let memory = tempfile::tempdir_in("/dev/shm").expect("a directory");
    let mut cluster = combination.build(&mut random, &memory);
    let accept = format!("--accept-wider-access={}", combination.accepted);
    let check = |server| {
        blockers(
            reeveutl,
            &[&combination.source_flag(server), &accept, "--user=root:x"],
        )
    };
    let found: Vec<String> = cluster.members.iter().flat_map(check).collect();
    let reason = |blocker: &String| {
        let mut possible = combination.possible_blockers().into_iter();
        possible
            .find(|text| blocker.contains(text))
            .unwrap_or_else(|| panic!("a blocker without a cause: {blocker}"))
    };
    let reasons: Vec<&str> = found.iter().map(reason).collect();
    let etcd: Vec<Launch> = cluster.members.iter().map(Server::launch).collect();
    // The migration is tried in spite of any blockers.
    let mut members = cluster.members.iter_mut();
    let refused = members.position(|server| !replace(server, combination.is_killed, &accept));
    assert_eq!(
        refused.is_some(),
        !found.is_empty(),
        "the check found {found:?}:\n{}",
        cluster.printed()
    );
    if let Some(refused) = refused {
        for (member, launch) in etcd.into_iter().enumerate().take(refused + 1) {
            cluster.kill(member);
            assert_unfenced(&cluster.members[member]);
            cluster.members[member] = launch.start_serving();
        }
    } else {
        await_serving(&mut cluster, &(0..combination.members).collect::<Vec<_>>());
    }
    for server in &cluster.members {
        combination.assert_serves(server, refused.is_none());
    }
    reasons.first().unwrap_or(&"migrated")
}

#[test]
fn a_check_that_passes_predicts_a_complete_migration() {
    let test = "switch::rehearsal";
    let _permit = scheduler::shared();
    let (Some(_), Some(_), Some(reeveutl)) = (oracle(test), old_etcd(), reeveutl()) else {
        return;
    };
    let count = tier::size(1, 4, 16);
    let first = tier::real_time_seed(1);
    notice(&format!("{test}: first seed {first}"));
    let seeds = Mutex::new((0..count).map(|offset| first.wrapping_add(offset)));
    let next_seed = || seeds.lock().expect("a lock").next();
    let outcomes = Mutex::new(BTreeMap::<&str, Vec<u64>>::new());
    let work = || {
        while let Some(seed) = next_seed() {
            let outcome = catch_unwind(|| try_combination(seed, &reeveutl)).unwrap_or_else(|_| {
                notice(&format!("{test}: seed {seed} failed"));
                "failed"
            });
            outcomes
                .lock()
                .expect("a lock")
                .entry(outcome)
                .or_default()
                .push(seed);
        }
    };
    let cpus = thread::available_parallelism().map_or(1, |cpus| cpus.get() as u64);
    // A short run shares the machine with other tests.
    let threads = (count / 4).clamp(1, THREADS_PER_CPU * cpus);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    let outcomes = outcomes.into_inner().expect("a lock");
    let tally: BTreeMap<_, _> = outcomes
        .iter()
        .map(|(outcome, seeds)| (outcome, seeds.len()))
        .collect();
    notice(&format!("{test}: {count} combinations: {tally:?}"));
    let failed = outcomes.get("failed");
    assert!(
        failed.is_none(),
        "failed seeds: {failed:?}; repeat one with REEVE_TIER=quick REEVE_SEED=N"
    );
}

/// Before etcd 3.7, `member update` makes etcd list a learner as a voter.
#[test]
fn the_check_and_the_start_agree_about_an_updated_learner() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(program), Some(reeveutl)) =
        (oracle("switch::hidden"), old_etcd(), reeveutl())
    else {
        return;
    };
    let mut cluster = Plan::new(1).program(program).without_proxies().start();
    let port = ports::free();
    let add = format!("member add m2 --learner --peer-urls={}", url(port));
    await_success(&oracle, &cluster.members[0], &add);
    cluster.start_member(new_member(&cluster, "m2", ports::free(), port));
    let listed = ctl(&oracle, &cluster.members[0], "member list");
    let learner = listed
        .lines()
        .find(|line| line.ends_with("true"))
        .expect("a learner");
    let id = learner.split(',').next().expect("an ID");
    let update = format!("member update {id} --peer-urls=http://localhost:{port}");
    await_success(&oracle, &cluster.members[0], &update);
    let found = blockers(&reeveutl, &[&data_flag(cluster.members[0].data_dir())]);
    assert!(found.concat().contains("has hidden its role"), "{found:?}");
    cluster.members[0].terminate();
    let reeve = as_reeve(&cluster.members[0]).spawn();
    await_log(&reeve, "has hidden its role");
}

/// Root can write anywhere, but the member cannot.
#[test]
fn the_check_runs_as_the_members_user() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::user"), reeveutl()) else {
        return;
    };
    let folder = tempfile::tempdir().expect("a directory");
    let data = folder.path().join("data");
    Launch::program(oracle.etcd())
        .data_dir(&data)
        .start()
        .terminate();
    let settings = folder.path().join("etcd.yaml");
    fs::write(&settings, format!("data-dir: {}\n", data.display())).expect("a file");
    if rustix::process::geteuid().is_root() {
        crate::data_directory::shell(folder.path(), "chown -R 12345 .");
    }
    let flag = format!("--config-file={}", settings.display());
    assert_eq!(blockers(&reeveutl, &[&flag]), [""; 0]);
    crate::data_directory::shell(&data, "chmod 500 member/snap");
    let found = blockers(&reeveutl, &[&flag]);
    crate::data_directory::shell(&data, "chmod 700 member/snap");
    assert!(found.concat().contains("must rename files"), "{found:?}");
    fs::write(&settings, "election-timeout: 1\n").expect("a file");
    assert!(
        blockers(&reeveutl, &[&flag])
            .concat()
            .contains("rejects the settings")
    );
}
