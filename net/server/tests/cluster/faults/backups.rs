//! Backups while a member is partitioned.

use crate::members::{Cluster, Plan, new_member};
use crate::network::Rule;
use reeve_testing::grpc::Client;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::{ports, run, scheduler, wait};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// For a command that waits in vain. The download must fit into it too.
const SHORT_TIMEOUT: &str = "--command-timeout=3s";

/// Returns whether the command has succeeded, and its output.
fn reevectl(tool: &Path, folder: &Path, endpoints: &[&str], arguments: &[&str]) -> (bool, String) {
    let output = Command::new(tool)
        .current_dir(folder)
        .arg(format!("--endpoints={}", endpoints.join(",")))
        .args(arguments)
        .output()
        .expect("failed to run reevectl");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

#[test]
fn a_backup_from_a_partitioned_member_is_written_but_fails() {
    let _permit = scheduler::shared();
    let Some(tool) = programs::built_program("reevectl") else {
        return;
    };
    let mut cluster = Plan::new(3).stable_leader().start();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.network().isolate(follower, Rule::Cut);
    let endpoints = cluster.endpoints();
    let (stale, current) = (&*endpoints[follower], &*endpoints[leader]);
    let put = async { Client::connect(current).await.put(b"k", b"v").await };
    let revision = run(put).expect("put failed");
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let (tool, folder) = (&tool, folder.path());

    // Each of these waits for its timeout, so they run at the same time.
    let commands: [(&[&str], &[&str], bool); 6] = [
        (&[stale], &["snapshot", "save", "one"], false),
        (&[stale, stale], &["snapshot", "save", "two"], false),
        (
            &[stale],
            &["snapshot", "save", "--allow-stale", "accepted"],
            true,
        ),
        (&[stale], &["backup", "./refused"], false),
        (&[stale], &["backup", "--allow-stale", "./allowed"], true),
        (&[stale, current], &["backup", "./mixed"], true),
    ];
    std::thread::scope(|scope| {
        for (endpoints, command, succeeds) in commands {
            scope.spawn(move || {
                let arguments = [&[SHORT_TIMEOUT], command].concat();
                let (succeeded, text) = reevectl(tool, folder, endpoints, &arguments);
                assert_eq!(succeeded, succeeds, "{command:?}: {text}");
                let expected = if endpoints.contains(&current) {
                    format!("revision {revision},")
                } else {
                    "may lack acknowledged writes".to_owned()
                };
                assert!(text.contains(&expected), "{command:?}: {text}");
            });
        }
    });

    for file in ["one", "two", "accepted"] {
        assert!(folder.join(file).is_file(), "{file}");
    }
    let has = |directory: &str, prefix: &str| {
        let entries = fs::read_dir(folder.join(directory)).expect("no directory");
        (entries.flatten()).any(|entry| entry.file_name().to_string_lossy().starts_with(prefix))
    };
    assert!(has("refused", "unconfirmed-") && !has("refused", "backup-"));
    assert!(has("allowed", "backup-"));
}

fn assert_learner_confirms_through_voter(mut cluster: Cluster, tool: &Path, flags: &[&str]) {
    let launch = new_member(&cluster, "learner", ports::free(), ports::free());
    crate::membership::add(
        &cluster.members[0].endpoint(),
        launch.peer_listen_port(),
        true,
    );
    let learner = cluster.start_member(launch.arguments(flags));
    let endpoint = cluster.members[learner].endpoint();
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let save = |file| {
        let arguments = [SHORT_TIMEOUT, "snapshot", "save", file];
        reevectl(tool, folder.path(), &[&endpoint], &arguments)
    };

    let text = wait::until_ok(Duration::from_secs(60), || match save("current") {
        (true, text) => Ok(text),
        (false, text) => Err(text),
    });
    assert!(!text.contains("Warning"), "{text}");

    cluster.kill(0);
    let (succeeded, text) = save("stale");
    assert!(!succeeded && text.contains("--allow-stale"), "{text}");
    assert!(folder.path().join("stale").is_file());
}

#[test]
fn a_learner_confirms_that_it_is_current_while_it_reaches_a_voter() {
    let _permit = scheduler::shared();
    if let Some(tool) = programs::built_program("reevectl") {
        assert_learner_confirms_through_voter(Plan::new(1).without_proxies().start(), &tool, &[]);
    }
}

#[test]
fn a_learner_confirms_that_it_is_current_on_a_port_without_http() {
    let _permit = scheduler::shared();
    if let Some(tool) = programs::built_program("reevectl") {
        let port = ports::free();
        let flag = format!("--listen-client-http-urls=http://127.0.0.1:{port}");
        let cluster = Plan::new(1).without_proxies().start();
        assert_learner_confirms_through_voter(cluster, &tool, &[&flag]);
    }
}

#[test]
fn a_learner_of_etcd_confirms_that_it_is_current_too() {
    let _permit = scheduler::shared();
    let oracle = Oracle::find("backups::etcd_learner");
    if let Some((oracle, tool)) = oracle.zip(programs::built_program("reevectl")) {
        let cluster = Plan::new(1).program(oracle.etcd()).without_proxies();
        assert_learner_confirms_through_voter(cluster.start(), &tool, &[]);
    }
}
