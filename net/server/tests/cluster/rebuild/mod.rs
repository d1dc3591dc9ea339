//! A member with corrupt data stops with a clear error, and `reeve rebuild` restores it from the other members.

mod directories;
mod reads;
mod retries;
mod self_repair;
mod standby;
mod tls;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use reeve_api::etcdserverpb::{
    HashKvRequest, HashKvResponse, Member, MemberListRequest, MemberListResponse, cluster_methods,
    maintenance_methods,
};

use crate::members::{Cluster, Plan};
use reeve_testing::grpc::Client;
use reeve_testing::server::EXIT_CORRUPT;
use reeve_testing::{assert_success, programs, run, scheduler, wait_until};

const KEYS: u32 = 150;

/// Time limit for a rebuilt member to be promoted to voter.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn members(endpoint: &str) -> Vec<Member> {
    let mut client = Client::connect(endpoint).await;
    let request = MemberListRequest { linearizable: true };
    let response: MemberListResponse = client
        .call(cluster_methods::MEMBER_LIST, &request)
        .await
        .expect("member list failed");
    response.members
}

async fn hash(endpoint: &str, revision: i64) -> Option<u32> {
    let mut client = Client::connect(endpoint).await;
    let request = HashKvRequest { revision };
    let response: Result<HashKvResponse, _> =
        client.call(maintenance_methods::HASH_KV, &request).await;
    response.ok().map(|response| response.hash)
}

pub async fn write(endpoint: &str, from: u32) -> i64 {
    let mut client = Client::connect(endpoint).await;
    let mut revision = 0;
    for number in from..from + KEYS {
        let key = format!("key {number}");
        let value = [number as u8; 200];
        revision = client
            .put(key.as_bytes(), &value)
            .await
            .expect("put failed");
    }
    revision
}

/// Flips a byte in every used page or block of the file.
fn corrupt(file: &PathBuf) {
    let mut bytes = fs::read(file).expect("failed to read the file");
    let mut flipped = 0;
    for block in bytes.chunks_mut(4096) {
        if let Some(byte) = block.iter_mut().skip(100).find(|byte| **byte != 0) {
            *byte ^= 0x10;
            flipped += 1;
        }
    }
    assert!(flipped > 1, "{}: nothing to corrupt", file.display());
    fs::write(file, bytes).expect("failed to write the file");
}

/// The ID of `member`, according to the member at index `queried_member`.
fn id_of(cluster: &Cluster, queried_member: usize, member: usize) -> u64 {
    let name = crate::members::name(member);
    let listed = run(members(&cluster.endpoints()[queried_member]));
    let found = listed.iter().find(|entry| entry.name == name);
    found
        .unwrap_or_else(|| panic!("no {name} in {listed:?}"))
        .id
}

/// The ID of the member that has been added but has not started.
fn unstarted_member_id(cluster: &Cluster, queried_member: usize) -> u64 {
    let listed = run(members(&cluster.endpoints()[queried_member]));
    let found = listed.iter().find(|entry| entry.name.is_empty());
    let found = found.unwrap_or_else(|| panic!("no unstarted member in {listed:?}"));
    assert!(found.is_learner, "{listed:?}");
    found.id
}

/// Rebuilds a stopped member.
fn rebuild(cluster: &Cluster, member: usize) {
    let rebuild_exit = cluster.members[member]
        .launch()
        .subcommand("rebuild")
        .run_until_exit();
    assert_success!(rebuild_exit.code, "{}", rebuild_exit.stderr);
}

/// Waits until the cluster has three voters, none of them with the id `old_id`.
pub fn await_three_voters(cluster: &mut Cluster, queried_member: usize, old_id: u64) {
    let endpoint = cluster.endpoints()[queried_member].clone();
    let list = || run(members(&endpoint));
    let is_rebuilt = || {
        let members = list();
        let voters = members
            .iter()
            .filter(|entry| !entry.is_learner && !entry.name.is_empty());
        voters.count() == 3 && members.iter().all(|entry| entry.id != old_id)
    };
    wait_until!(
        PROMOTION_TIMEOUT,
        is_rebuilt(),
        "{:?}\n{}",
        list(),
        cluster.printed()
    );
    // The rebuilt member rejects requests as a learner until it has applied its promotion.
    cluster.await_members_caught_up(0..3);
}

#[test]
fn a_corrupt_member_is_rebuilt_by_one_command() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("a_corrupt_member_is_rebuilt_by_one_command") {
        return;
    }
    let mut cluster = Plan::new(3).start();
    let leader = cluster.leader();
    let (corrupted, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let endpoints = cluster.endpoints();
    run(write(&endpoints[leader], 0));
    let old_id = id_of(&cluster, leader, corrupted);
    cluster.members[corrupted].terminate();
    let data = cluster.members[corrupted].data_dir().to_path_buf();
    corrupt(&data.join("member/snap/db"));

    let exit = cluster.members[corrupted].launch().run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    for error in ["snap/db", "reeve rebuild"] {
        assert!(exit.stderr.contains(error), "{}", exit.stderr);
    }

    // The other members keep serving.
    let revision = run(write(&endpoints[leader], KEYS));
    rebuild(&cluster, corrupted);
    cluster.restart(corrupted);
    await_three_voters(&mut cluster, leader, old_id);
    for endpoint in &endpoints {
        let expected = run(hash(&endpoints[leader], revision));
        assert!(expected.is_some(), "no hash of {revision}");
        let has_same_hash = || run(hash(endpoint, revision)) == expected;
        wait_until!(PROMOTION_TIMEOUT, has_same_hash(), "{}", cluster.printed());
    }
    let quarantined: Vec<_> = fs::read_dir(&data)
        .expect("failed to list the directory")
        .map(|entry| entry.expect("readdir failed").file_name())
        .collect();
    let is_quarantine =
        |name: &&std::ffi::OsString| name.to_string_lossy().starts_with("member.damaged-");
    assert_eq!(
        quarantined.iter().filter(is_quarantine).count(),
        1,
        "{quarantined:?}"
    );

    // The rebuilt member is a voter: the cluster survives the loss of another member, even after the rebuilt one restarts.
    cluster.kill(other);
    run(write(&endpoints[corrupted], 2 * KEYS));
    cluster.restart(other);
    cluster.members[corrupted].terminate();
    cluster.restart(corrupted);
    run(write(&endpoints[corrupted], 3 * KEYS));
}

#[test]
fn a_fenced_member_does_not_start_before_it_is_rebuilt() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("a_fenced_member_does_not_start_before_it_is_rebuilt") {
        return;
    }
    let mut cluster = Plan::new(3).start();
    let leader = cluster.leader();
    let fenced = (leader + 1) % 3;
    let endpoints = cluster.endpoints();
    run(write(&endpoints[leader], 0));
    let old_id = id_of(&cluster, leader, fenced);
    cluster.members[fenced].terminate();
    // Write the marker file that a member leaves when the corruption check fences (stops) it.
    let data = cluster.members[fenced].data_dir().to_path_buf();
    fs::write(data.join("member/reeve.fenced"), "it differs\n").expect("failed to write the file");
    let exit = cluster.members[fenced].launch().run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    for error in ["reeve.fenced: it differs", "reeve rebuild"] {
        assert!(exit.stderr.contains(error), "{}", exit.stderr);
    }
    // The corruption check must not flag healthy members.
    let lines = |cluster: &Cluster| cluster.members[leader].stderr.lines_so_far().concat();
    assert!(!lines(&cluster).contains("differ"), "{}", lines(&cluster));
    rebuild(&cluster, fenced);
    cluster.restart(fenced);
    await_three_voters(&mut cluster, leader, old_id);
}

#[test]
fn unsafe_rebuilds_are_refused() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("unsafe_rebuilds_are_refused") {
        return;
    }
    let mut cluster = Plan::new(3).start();
    cluster.leader();
    let refused = |cluster: &mut Cluster, member: usize| {
        let rebuild = cluster.members[member].launch().subcommand("rebuild");
        let exit = rebuild.run_until_exit();
        assert_eq!(exit.code, Some(1), "{}", exit.stderr);
        exit.stderr
    };
    // The member is still running.
    let error = refused(&mut cluster, 0);
    assert!(error.contains("is locked by another process"), "{error}");
    // No other member is running.
    for member in 0..3 {
        cluster.kill(member);
    }
    let error = refused(&mut cluster, 0);
    assert!(
        error.contains("failed to get the member list from any other member"),
        "{error}"
    );
    // The data is untouched.
    for member in 0..3 {
        cluster.respawn(member);
    }
    cluster.leader();
    cluster.assert_all_running();
}
