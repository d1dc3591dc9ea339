//! Starts that would lose writes: a mistaken `--force-new-cluster`, and the restart of a removed member.

use super::{CHANGE_TIMEOUT, id_of, list, remove};
use crate::data_directory::reeveutl;
use crate::members::{Cluster, Plan};
use reeve_testing::grpc::Client;
use reeve_testing::programs::{built_program, only_for_reeve};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{run, scheduler, wait};
use std::fs;
use std::path::Path;

const FORCE: &str = "--force-new-cluster";
const REMOVAL_RECORD: &str = "member/reeve.removed";

/// Retries during an election.
fn put(server: &Server) {
    wait::until_ok(CHANGE_TIMEOUT, || {
        let put = run(async {
            Client::connect(&server.endpoint())
                .await
                .put(b"key", b"")
                .await
        });
        put.map_err(|status| status.to_string())
    });
}

fn has_key(server: &Server) -> bool {
    let found = run(async { Client::connect(&server.endpoint()).await.get(b"key").await });
    found.expect("get failed").count == 1
}

fn assert_exits(launch: Launch, code: i32, text: &str) {
    let exit = launch.run_until_exit();
    assert_eq!(exit.code, Some(code), "{}", exit.stderr);
    assert!(exit.stderr.contains(text), "{}", exit.stderr);
}

fn forced(cluster: &Cluster, member: usize) -> Launch {
    cluster.members[member].launch().argument(FORCE)
}

#[test]
fn members_that_were_removed_by_force_form_no_second_cluster() {
    let _permit = scheduler::shared();
    if !only_for_reeve("mistaken_starts::removed_by_force") {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    cluster.kill(0);
    put(&cluster.members[1]);
    assert_exits(forced(&cluster, 0), 1, "still have a quorum");
    cluster.restart(0);

    (0..3).for_each(|member| cluster.kill(member));
    let mut survivor = forced(&cluster, 0).start();
    for member in &cluster.members[1..] {
        assert_exits(member.launch(), 0, "permanently removed");
    }

    survivor.kill();
    for member in &cluster.members[1..] {
        assert_exits(member.launch(), 0, REMOVAL_RECORD);
    }

    // The survivor is lost, so a removed member has the last copy.
    forced(&cluster, 1).start().kill();
    cluster.restart(1);
    assert!(has_key(&cluster.members[1]));

    let rebuild = cluster.members[2].launch().subcommand("rebuild");
    assert_exits(rebuild, 0, "rebuilt");
    cluster.restart(2);
}

#[test]
fn the_data_of_a_member_that_has_applied_its_removal_can_be_restored() {
    let _permit = scheduler::shared();
    if !only_for_reeve("mistaken_starts::applied_removal") {
        return;
    }
    let Some(tool) = built_program("reeveutl") else {
        return;
    };
    let mut cluster = Plan::new(2).without_proxies().start();
    let removed = &mut cluster.members[0];
    let endpoint = removed.endpoint();
    put(removed);
    remove(&endpoint, id_of(&list(&endpoint), removed.name()));
    assert_eq!(removed.wait_for_exit().code, Some(0));
    cluster.kill(1);

    let data = cluster.members[0].data_dir();
    assert_exits(forced(&cluster, 0), 1, "--skip-hash-check");
    assert!(fs::exists(data.join(REMOVAL_RECORD)).expect("stat failed"));

    let restore = "snapshot restore member/snap/db --skip-hash-check --data-dir=restored";
    reeveutl(&tool, data, restore);
    assert!(has_key(
        &Launch::under_test().data_dir(data.join("restored")).start()
    ));
}

/// Replaces the page file and the WAL in the data directory `to`, and leaves its markers.
fn move_data(from: &Path, to: &Path) {
    for name in ["member/snap", "member/wal"] {
        fs::remove_dir_all(to.join(name)).expect("failed to remove the old data");
        fs::rename(from.join(name), to.join(name)).expect("failed to move the data");
    }
}

#[test]
fn the_markers_of_a_removed_member_do_not_apply_to_other_data() {
    let _permit = scheduler::shared();
    if !only_for_reeve("mistaken_starts::replaced_data") {
        return;
    }
    let Some(tool) = built_program("reeveutl") else {
        return;
    };
    let mut cluster = Plan::new(3).without_proxies().start();
    put(&cluster.members[0]);
    (0..3).for_each(|member| cluster.members[member].terminate());
    let mut survivor = forced(&cluster, 0).start();
    for member in &cluster.members[1..] {
        assert_exits(member.launch(), 0, "permanently removed");
    }
    survivor.terminate();

    // A restore with the same flags repeats the member's IDs.
    let (data, own) = (
        cluster.members[1].data_dir(),
        cluster.members[1].launch().cluster_config(),
    );
    let restore = format!(
        "snapshot restore member/snap/db --skip-hash-check --data-dir=restored --name={} --initial-cluster={} \
         --initial-advertise-peer-urls={}",
        own.name, own.initial_cluster, own.peer_url
    );
    reeveutl(&tool, data, &restore);
    move_data(&data.join("restored"), data);
    fs::write(data.join("member/reeve.fenced"), "it differs\n").expect("write failed");
    let restored = cluster.members[1].launch().spawn();
    let is_recovered = |lines: &[String]| lines.concat().contains("entries-to-apply");
    assert!(restored.stderr.wait(CHANGE_TIMEOUT, is_recovered));
    drop(restored);

    // Another member's data has run before.
    move_data(survivor.data_dir(), cluster.members[2].data_dir());
    assert!(has_key(&cluster.members[2].launch().start()));
}
