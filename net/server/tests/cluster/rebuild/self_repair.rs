//! With `--self-repair`, a member rebuilds itself.

use std::fs;
use std::time::Duration;

use reeve_testing::server::{EXIT_CORRUPT, Server};
use reeve_testing::{programs, run, scheduler};

use super::{KEYS, await_three_voters, hash, id_of, write};
use crate::members::Plan;
use crate::network::Rule;

/// Stops the member and marks it as diverged, as the corruption check does.
pub(super) fn fence(server: &mut Server) {
    server.terminate();
    fs::write(
        server.data_dir().join("member/reeve.fenced"),
        "it differs\n",
    )
    .expect("failed to write the file");
}

fn quarantines(server: &Server) -> usize {
    let entries = fs::read_dir(server.data_dir()).expect("failed to list the directory");
    let names = entries.map(|entry| entry.expect("readdir failed").file_name());
    names
        .filter(|name| name.to_string_lossy().starts_with("member.damaged-"))
        .count()
}

#[test]
fn a_member_repairs_itself_once_the_others_have_a_quorum_but_not_twice_in_a_row() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("self_repair") {
        return;
    }
    let mut cluster = Plan::new(3).start_with(|_, launch| launch.argument("--self-repair"));
    let endpoints = cluster.endpoints();
    run(write(&endpoints[0], 0));
    let old_id = id_of(&cluster, 0, 2);
    fence(&mut cluster.members[2]);
    cluster.kill(1);

    cluster.respawn(2);
    let waits = |lines: &[String]| {
        lines
            .iter()
            .any(|line| line.contains("cannot rebuild this member yet"))
    };
    assert!(
        cluster.members[2]
            .stderr
            .wait(Duration::from_secs(120), waits),
        "timed out: {}",
        cluster.printed()
    );
    assert_eq!(quarantines(&cluster.members[2]), 0);

    cluster.restart(1);
    await_three_voters(&mut cluster, 0, old_id);
    assert_eq!(quarantines(&cluster.members[2]), 1);
    let revision = run(write(&endpoints[2], KEYS));
    cluster.await_caught_up();
    let expected = run(hash(&endpoints[0], revision));
    assert!(expected.is_some() && run(hash(&endpoints[2], revision)) == expected);

    fence(&mut cluster.members[2]);
    let exit = cluster.members[2].launch().run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    assert!(
        exit.stderr.contains("rebuilt less than an hour ago"),
        "{}",
        exit.stderr
    );
    assert_eq!(quarantines(&cluster.members[2]), 1);
}

#[test]
fn a_member_that_lacks_its_data_or_was_removed_does_not_repair_itself() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("self_repair") {
        return;
    }
    let mut cluster = Plan::new(3).start_with(|_, launch| launch.argument("--self-repair"));
    let endpoint = cluster.members[0].endpoint();
    run(write(&endpoint, 0));
    let id = id_of(&cluster, 0, 2);
    let empty = tempfile::tempdir().expect("no temporary directory");
    let clone = cluster.members[2].launch().data_dir(empty.path());
    let exit = clone.run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    assert_eq!(id_of(&cluster, 0, 2), id);

    fence(&mut cluster.members[2]);
    cluster.leader();
    crate::membership::remove(&endpoint, id);
    cluster.respawn(2);
    let refuses = |lines: &[String]| {
        lines
            .iter()
            .any(|line| line.contains("has been removed from its cluster"))
    };
    assert!(
        cluster.members[2]
            .stderr
            .wait(Duration::from_secs(120), refuses),
        "timed out: {}",
        cluster.printed()
    );
    assert_eq!(crate::membership::list(&endpoint).len(), 2);
}

#[test]
fn a_corrupt_clone_does_not_remove_the_running_original() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("self_repair") {
        return;
    }
    let mut cluster = Plan::new(3).start_with(|_, launch| launch.argument("--self-repair"));
    run(write(&cluster.members[0].endpoint(), 0));
    let id = id_of(&cluster, 0, 2);
    cluster.members[2].terminate();
    let copy = tempfile::tempdir().expect("no temporary directory");
    let mut cp = std::process::Command::new("cp");
    cp.arg("-aT")
        .arg(cluster.members[2].data_dir())
        .arg(copy.path());
    assert!(cp.status().expect("failed to run cp").success());
    fs::write(copy.path().join("member/reeve.fenced"), "it differs\n")
        .expect("failed to write the file");
    cluster.restart(2);

    let clone = || cluster.members[2].launch().data_dir(copy.path());
    for (launch, code) in [
        (clone().subcommand("rebuild"), Some(1)),
        (clone(), EXIT_CORRUPT),
    ] {
        let exit = launch.run_until_exit();
        assert_eq!(exit.code, code, "{}", exit.stderr);
        let refusal = format!("another process is serving as member {id:x}");
        assert!(exit.stderr.contains(&refusal), "{}", exit.stderr);
        assert_eq!(id_of(&cluster, 0, 2), id);
    }

    // On member 0's side of a broken link, the clone can learn of the original only from member 1.
    let marker = copy.path().join("member/reeve.duplicate");
    fs::remove_file(marker).expect("the clone was not marked");
    cluster.network().set(0, 2, Rule::Cut);
    let others = [0, 1];
    others.iter().for_each(|member| cluster.pause(*member));
    let mut distant = clone().spawn();
    cluster.network().set_process(0, distant.pid());
    others.iter().for_each(|member| cluster.resume(*member));
    let exit = distant.wait_for_exit();
    assert!(
        exit.stderr.contains("is connected to it"),
        "{}",
        exit.stderr
    );
    assert_eq!(id_of(&cluster, 1, 2), id);
    cluster.assert_all_running();

    // A supervisor starts the clone again while the original is restarting.
    cluster.members[2].terminate();
    let restarted = cluster.members[2].launch().data_dir(copy.path());
    let exit = restarted.run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    assert!(exit.stderr.contains("reeve.duplicate"), "{}", exit.stderr);
    assert_eq!(id_of(&cluster, 1, 2), id);
}
