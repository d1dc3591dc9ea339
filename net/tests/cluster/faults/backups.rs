//! Backups while a member is partitioned.

use crate::members::Plan;
use crate::network::Rule;
use reeve_testing::grpc::Client;
use reeve_testing::{programs, run, scheduler};
use std::process::Command;

#[test]
fn a_backup_never_comes_from_a_partitioned_member() {
    let _permit = scheduler::shared();
    let Some(reevectl) = programs::built_program("reevectl") else {
        return;
    };
    let mut cluster = Plan::new(3).stable_leader().start();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.network().isolate(follower, Rule::Cut);
    let endpoints = cluster.endpoints();
    let put = async {
        Client::connect(&endpoints[leader])
            .await
            .put(b"k", b"v")
            .await
    };
    let revision = run(put).expect("put failed");
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let reevectl = |endpoints: &[&str], arguments: &[&str]| {
        let output = Command::new(&reevectl)
            .current_dir(folder.path())
            .arg(format!("--endpoints={}", endpoints.join(",")))
            .args(arguments)
            .output()
            .expect("failed to run reevectl");
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text).into_owned();
        (output.status.success(), text)
    };
    let (stale, current) = (&*endpoints[follower], &*endpoints[leader]);
    for (endpoints, command) in [
        (&[stale][..], &["backup", "backups"][..]),
        (&[stale, stale], &["snapshot", "save", "file"]),
    ] {
        let arguments = [&["--command-timeout=1s"], command].concat();
        let (succeeded, text) = reevectl(endpoints, &arguments);
        assert!(
            !succeeded && text.contains("no member can confirm"),
            "{text}"
        );
    }
    let (succeeded, text) = reevectl(&[stale, current], &["backup", "backups"]);
    assert!(succeeded, "{text}");
    assert!(text.contains(&format!("revision {revision},")), "{text}");
    let (succeeded, text) = reevectl(&[stale], &["snapshot", "save", "file"]);
    assert!(succeeded, "{text}");
}
