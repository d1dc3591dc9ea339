//! Imports a copy of a stopped member, and compares it with what etcd makes of the original.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use reeve_api::etcdserverpb::*;
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::Layout;
use reeve_import::election::Stage;
use reeve_import::switch::{Status, Switch};
use reeve_testing::server::{Launch, Membership};

use crate::cluster::{Cluster, Progress, Stop};
use crate::contents::Contents;
use crate::release::Release;
use crate::session::Session;

/// The errors with which the import refuses files that do not determine etcd's state.
const REFUSALS: [&str; 3] = [
    "may have kept the old permission",
    "which of the last membership changes etcd accepted",
    "this older etcd may have applied",
];

/// Far more than a comparison takes, and far less than a lease checkpoint in these tests takes away.
const MAX_LEASE_AGE: i64 = 1000;

/// How a comparison succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Equal {
    AtOnce,
    /// The import first refused the files, and accepted them after the remedy that its error names.
    AfterRemedy,
}

/// Panics if the import of `member` differs from etcd. The cluster must be stopped, and runs afterwards.
pub fn compare(cluster: &mut Cluster, member: usize) -> Progress<Equal> {
    let node = &cluster.members[member];
    let original = node.launch.folder().to_owned();
    let launch = Launch::under_test().argument("--bcrypt-cost=4");
    let launch = launch.membership(Membership {
        name: node.name(),
        peer_url: node.url(),
        initial_cluster: format!("{}={}", node.name(), node.url()),
    });
    let mut equal = Equal::AtOnce;
    let mut imported = import_copy(&original, launch.folder());
    if let Err(error) = &imported
        && REFUSALS.iter().any(|text| error.to_string().contains(text))
    {
        cluster.steps.push(format!("refused: {error}"));
        apply_remedy(cluster, member)?;
        (equal, imported) = (Equal::AfterRemedy, import_copy(&original, launch.folder()));
    }
    if imported.is_err() {
        // etcd may refuse the files too, for example if it took a snapshot after the database that a history has put back.
        cluster.start_all()?;
    }
    let steps = cluster.steps.join("\n");
    let status = imported.unwrap_or_else(|error| panic!("{error}\nafter:\n{steps}"));
    let actual = Contents::read(&mut Session::open(&launch.start()));
    let actual = actual.unwrap_or_else(|error| panic!("{error}\nafter:\n{steps}"));

    cluster.flags.retain(|flag| flag.contains("max-learners"));
    cluster.start_all()?;
    // The leader answers for leases, and etcd's members can differ from each other after a restart during alarms.
    cluster.make_leader(member)?;
    let mut session = cluster.session(member);
    let expected = Contents::read(&mut session)?;
    session.become_user("root");
    let list: MemberListResponse = session.call(cluster_methods::MEMBER_LIST, &())?;
    let voters = raft_voters(cluster, member);

    assert_eq!(status.report.cluster, list.header.unwrap().cluster_id);
    assert_eq!(status.report.voter_sets.last(), Some(&voters), "{steps}");
    let listed = list.members.into_iter().map(|member| {
        let is_learner = !voters.contains(&member.id);
        (member.id, member.name, member.peer_ur_ls, is_learner)
    });
    let members = status.members().into_iter();
    let members = members.map(|member| (member.id, member.name, member.peer_urls, member.learner));
    let (members, listed) = (BTreeSet::from_iter(members), BTreeSet::from_iter(listed));
    assert_eq!(members, listed, "{steps}");
    for (actual, expected) in actual.lines.iter().zip(&expected.lines) {
        assert_eq!(actual, expected, "{steps}");
    }
    assert_eq!(actual.lines.len(), expected.lines.len(), "{steps}");
    assert_eq!(actual.hash, expected.hash, "HashKV\n{steps}");
    if expected.auth_revision.is_some() {
        assert_eq!(actual.auth_revision, expected.auth_revision, "{steps}");
    }
    assert!(
        actual.lease_age < MAX_LEASE_AGE,
        "a lease did not restart with its full TTL\n{steps}"
    );
    Ok(equal)
}

/// Migrates a copy of a data directory as the seed of the new cluster does.
pub fn import_copy(original: &Path, copy: &Path) -> Result<Status, Failure> {
    let _ = std::fs::remove_dir_all(copy);
    let mut command = Command::new("cp");
    let copied = command
        .args(["-a", "--sparse=always"])
        .args([original, copy]);
    assert!(copied.status().unwrap().success());
    let mut switch = Switch::open(Layout::new(copy, None))?;
    switch.import(&mut |_| {})?;
    switch.advance(Stage::Fenced)?;
    switch.complete(None)?;
    switch.become_seed(&[])?;
    let status = switch.status().clone();
    switch.install()?;
    Ok(status)
}

fn apply_remedy(cluster: &mut Cluster, member: usize) -> Progress {
    cluster.flags.retain(|flag| flag.contains("max-learners"));
    cluster.flags.push("--snapshot-count=1".to_owned());
    cluster.start_all()?;
    let mut session = cluster.session(member);
    session.set_alarm(AlarmType::Nospace, false)?;
    for _ in 0..3 {
        session.put("remedy", 0)?;
    }
    drop(session);
    cluster.stop_all(Stop::Terminate);
    Ok(())
}

/// The voters in Raft's configuration, from etcd's log. `member list` can show a learner as a voter.
fn raft_voters(cluster: &Cluster, member: usize) -> Vec<u64> {
    let etcd = cluster.members[member].server.as_ref().unwrap();
    let lines = etcd.stderr.lines_so_far();
    let mut lines = lines.iter().rev();
    let found = lines.find_map(|line| line.split_once("switched to configuration voters=("));
    let (ids, _) = found.unwrap().1.split_once(')').unwrap();
    let radix = if cluster.release < Release(7) { 10 } else { 16 };
    ids.split(' ')
        .map(|id| u64::from_str_radix(id, radix).unwrap())
        .collect()
}
