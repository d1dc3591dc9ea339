//! Members and strangers that say to a cluster what they should not: refused with a message that says what is wrong, in the
//! logs of both sides, and without an effect on those who are well.

mod adversary;
mod emptied;
mod noise;
mod past;
mod sizes;
mod strangers;

use std::time::{Duration, Instant};

use reeve_api::etcdserverpb::StatusResponse;

use crate::members::{Cluster, statuses};
use reeve_testing::run;
use reeve_testing::server::Server;

/// How long a message may take to appear in a log.
const PATIENCE: Duration = Duration::from_secs(20);

/// Fails unless a server logs a line with all these words.
pub fn assert_logs(server: &Server, words: &[&str]) {
    let has_all = |line: &String| words.iter().all(|word| line.contains(word));
    let logged = server
        .stderr
        .wait(PATIENCE, |lines| lines.iter().any(has_all));
    assert!(
        logged,
        "nothing with {words:?} in:\n{}",
        server.stderr.so_far().concat()
    );
}

/// Who leads, and since when, as some members see it.
#[derive(Debug, PartialEq, Eq)]
pub struct Standing(Vec<(u64, u64)>);

impl Standing {
    /// Of members that are well; a member that does not answer is a failure.
    pub fn of(cluster: &Cluster, members: &[usize]) -> Standing {
        let endpoints = cluster.endpoints();
        let asked: Vec<String> = members.iter().map(|at| endpoints[*at].clone()).collect();
        let standing = |status: StatusResponse| (status.leader, status.raft_term);
        Standing(answers(&asked).into_iter().map(standing).collect())
    }
}

/// What members say of themselves; one that does not is a failure, but it may have more to do than this.
fn answers(asked: &[String]) -> Vec<StatusResponse> {
    let end = Instant::now() + PATIENCE;
    loop {
        let answers = run(statuses(asked));
        let all: Option<Vec<StatusResponse>> = answers.iter().cloned().collect();
        if let Some(all) = all {
            return all;
        }
        assert!(Instant::now() < end, "{asked:?} answer {answers:?}");
    }
}

/// The identifiers of a cluster and of its members, as they say them.
pub fn identifiers(cluster: &Cluster) -> (u64, Vec<u64>) {
    let answers = answers(&cluster.endpoints());
    let headers = answers
        .into_iter()
        .map(|status| status.header.expect("each answer has one"));
    let pairs: Vec<(u64, u64)> = headers
        .map(|header| (header.cluster_id, header.member_id))
        .collect();
    (pairs[0].0, pairs.iter().map(|pair| pair.1).collect())
}
