//! Rebuilds that are interrupted, repeated or impossible.

use std::fs;
use std::time::{Duration, Instant};

use super::{
    PROMOTION_TIMEOUT, await_three_voters, id_of, members, rebuild, unstarted_member_id, write,
};
use crate::members::{Cluster, Plan};
use crate::membership::{add, new_member};
use crate::network::Rule;
use reeve_testing::{assert_success, programs, run, scheduler};

/// A rebuilt member that is corrupted again before it catches up may already have acknowledged entries, so it cannot keep its ID.
#[test]
fn a_member_corrupted_again_while_catching_up_gets_a_new_id() {
    let test = "a_member_corrupted_again_while_catching_up_gets_a_new_id";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).start();
    let leader = cluster.leader();
    let corrupted = (leader + 1) % 3;
    run(write(&cluster.endpoints()[leader], 0));
    let old = id_of(&cluster, leader, corrupted);
    cluster.members[corrupted].terminate();
    rebuild(&cluster, corrupted);
    let first = unstarted_member_id(&cluster, leader);
    // Running the command again before the member starts changes nothing.
    rebuild(&cluster, corrupted);
    assert_eq!(unstarted_member_id(&cluster, leader), first);
    // The member starts, but is isolated and cannot catch up.
    cluster.network().isolate(corrupted, Rule::Cut);
    cluster.respawn(corrupted);
    let is_recovered = |line: &String| line.contains(r#""msg":"recovered""#);
    let log = cluster.members[corrupted].stderr.clone();
    assert!(
        log.wait(PROMOTION_TIMEOUT, |lines| lines.iter().any(is_recovered)),
        "timed out: {}",
        cluster.printed()
    );
    assert_eq!(unstarted_member_id(&cluster, leader), first);
    cluster.kill(corrupted);
    cluster.network().heal();
    rebuild(&cluster, corrupted);
    let second = unstarted_member_id(&cluster, leader);
    assert_ne!(second, first);
    cluster.restart(corrupted);
    await_three_voters(&mut cluster, leader, old);
    let ids: Vec<u64> = run(members(&cluster.endpoints()[leader]))
        .iter()
        .map(|entry| entry.id)
        .collect();
    assert!(ids.contains(&second) && !ids.contains(&first), "{ids:x?}");
    run(write(&cluster.endpoints()[corrupted], 0));
}

/// Runs `reeve rebuild`, and kills it after it has removed the old member and before it adds the new one.
fn interrupt(cluster: &mut Cluster, member: usize, restarted: usize, queried_member: usize) {
    for _ in 0..5 {
        if is_interrupted(cluster, member, restarted, queried_member) {
            return;
        }
        // The rebuild finished before it could be killed. Try again with the member that it created.
        cluster.restart(member);
        await_three_voters(cluster, queried_member, 0);
        cluster.members[member].terminate();
    }
    panic!("the rebuild never had to wait:\n{}", cluster.printed());
}

/// Runs `reeve rebuild` and kills it while it waits for the cluster to become healthy, which is five seconds after member
/// `restarted` has started. Returns `false` if the command finished without waiting, as can happen on a busy machine.
fn is_interrupted(
    cluster: &mut Cluster,
    member: usize,
    restarted: usize,
    queried_member: usize,
) -> bool {
    let old = id_of(cluster, queried_member, member);
    cluster.kill(restarted);
    cluster.restart(restarted);
    cluster.leader();
    let mut command = cluster.members[member]
        .launch()
        .subcommand("rebuild")
        .spawn();
    let is_retry_line = |line: &String| line.contains("unhealthy cluster");
    let has_logged = command
        .stderr
        .wait(PROMOTION_TIMEOUT, |lines| lines.iter().any(is_retry_line));
    if !has_logged {
        let rebuild_exit = command.wait_for_exit();
        assert_success!(rebuild_exit.code, "{}", rebuild_exit.stderr);
        return false;
    }
    command.kill();
    let listed = run(members(&cluster.endpoints()[queried_member]));
    assert!(
        listed
            .iter()
            .all(|entry| entry.id != old && !entry.name.is_empty()),
        "{listed:?}"
    );
    true
}

#[test]
fn an_interrupted_rebuild_of_a_voter_still_promotes_it() {
    let test = "an_interrupted_rebuild_of_a_voter_still_promotes_it";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    cluster.make_leader(0);
    run(write(&cluster.endpoints()[0], 0));
    let old = id_of(&cluster, 0, 1);
    cluster.members[1].terminate();
    interrupt(&mut cluster, 1, 2, 0);
    // The old member ID cannot be read from the WAL either.
    let wal = cluster.members[1].data_dir().join("member/wal");
    for entry in fs::read_dir(wal).expect("failed to list the directory") {
        let path = entry.expect("failed to read the file").path();
        fs::write(path, b"damaged").expect("failed to write the file");
    }
    // Simulate a second run that is interrupted right after adding the member.
    let added = add(
        &cluster.endpoints()[0],
        cluster.members[1].peer_port(),
        true,
    );
    rebuild(&cluster, 1);
    // The corrupt WAL might belong to the added member, so that ID is not reused.
    assert_ne!(unstarted_member_id(&cluster, 0), added.id);
    cluster.restart(1);
    await_three_voters(&mut cluster, 0, old);
    cluster.kill(2);
    run(write(&cluster.endpoints()[1], 0));
}

#[test]
fn an_interrupted_rebuild_reuses_the_added_member() {
    let test = "an_interrupted_rebuild_reuses_the_added_member";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    cluster.make_leader(0);
    let old = id_of(&cluster, 0, 1);
    cluster.members[1].terminate();
    interrupt(&mut cluster, 1, 2, 0);
    let added = add(
        &cluster.endpoints()[0],
        cluster.members[1].peer_port(),
        true,
    );
    rebuild(&cluster, 1);
    assert_eq!(unstarted_member_id(&cluster, 0), added.id);
    cluster.restart(1);
    await_three_voters(&mut cluster, 0, old);
    assert_eq!(id_of(&cluster, 0, 1), added.id);
}

#[test]
fn an_interrupted_rebuild_of_a_learner_leaves_it_a_learner() {
    let test = "an_interrupted_rebuild_of_a_learner_leaves_it_a_learner";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    cluster.make_leader(0);
    let launch = new_member(&cluster, 3);
    let endpoint = cluster.endpoints()[0].clone();
    add(&endpoint, launch.peer_listen_port(), true);
    let learner = cluster.start_member(launch);
    cluster.members[learner].terminate();
    interrupt(&mut cluster, learner, 2, 0);
    rebuild(&cluster, learner);
    let bootstrap_record = cluster.members[learner]
        .data_dir()
        .join("member/reeve.entrance");
    let bootstrap_record = fs::read_to_string(bootstrap_record).expect("failed to read the file");
    assert!(
        bootstrap_record.contains(r#""rebuilt":"learner""#),
        "{bootstrap_record}"
    );
    let added = unstarted_member_id(&cluster, 0);
    cluster.restart(learner);
    // A former voter would have requested its promotion by now.
    let deadline = Instant::now() + Duration::from_secs(3);
    while Instant::now() < deadline {
        let listed = run(members(&endpoint));
        let found = listed.iter().find(|entry| entry.id == added);
        assert!(found.is_some_and(|entry| entry.is_learner), "{listed:?}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// After the old member's removal, the rebuilt one would exceed `--max-learners`.
#[test]
fn a_rebuild_is_refused_at_the_learner_limit() {
    let test = "a_rebuild_is_refused_at_the_learner_limit";
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    let leader = cluster.leader();
    let corrupted = (leader + 1) % 3;
    let launch = new_member(&cluster, 3);
    let endpoint = cluster.endpoints()[leader].clone();
    add(&endpoint, launch.peer_listen_port(), true);
    cluster.start_member(launch);
    let before = run(members(&endpoint));
    cluster.members[corrupted].terminate();
    let command = cluster.members[corrupted].launch().subcommand("rebuild");
    let exit = command.run_until_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    for fragment in ["--max-learners", "Nothing was changed"] {
        assert!(exit.stderr.contains(fragment), "{}", exit.stderr);
    }
    assert_eq!(run(members(&endpoint)), before);
    assert!(
        !cluster.members[corrupted]
            .data_dir()
            .join("member.new")
            .exists()
    );
    cluster.restart(corrupted);
    cluster.assert_all_running();
}
