//! Membership changes, snapshot transfers and lost disks, where they need real processes or the tools. The simulator has the rest.

mod lagging;
mod lost_disk;
mod mistaken_starts;
mod upgrade;
mod wiped_founder;

use std::time::Duration;

use reeve_api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    cluster_methods,
};
use tonic::Status;

use crate::members::{self, Cluster, name, url};
use reeve_testing::grpc::Client;
use reeve_testing::run;
use reeve_testing::server::Launch;
use reeve_testing::timeouts::is_timeout_error;
use reeve_testing::{ports, wait};

/// Time limit for a change that depends on other members. It only detects hangs.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The error from etcd and Reeve while a learner has not caught up.
const LEARNER_NOT_READY: &str = "can only promote a learner member which is in sync with leader";
/// The errors while the cluster is not healthy enough for a membership change.
const UNHEALTHY: [&str; 2] = ["unhealthy cluster", "re-configuration failed"];

/// Adds a member with this peer port through `endpoint`.
pub fn add(endpoint: &str, peer_port: u16, learner: bool) -> Member {
    let request = MemberAddRequest {
        peer_ur_ls: vec![url(peer_port)],
        is_learner: learner,
    };
    let response: MemberAddResponse =
        retry_while_unhealthy("add", endpoint, cluster_methods::MEMBER_ADD, &request);
    response.member.expect("no member in the response")
}

/// Removes a member through `endpoint`.
pub fn remove(endpoint: &str, id: u64) {
    let request = MemberRemoveRequest { id };
    let _: MemberRemoveResponse =
        retry_while_unhealthy("remove", endpoint, cluster_methods::MEMBER_REMOVE, &request);
}

/// Promotes a learner as soon as it has caught up.
pub fn promote(endpoint: &str, id: u64) {
    let request = MemberPromoteRequest { id };
    let _: MemberPromoteResponse = retry_while_unhealthy(
        "promote",
        endpoint,
        cluster_methods::MEMBER_PROMOTE,
        &request,
    );
}

/// A linearizable member list from `endpoint`, sorted by name.
pub fn list(endpoint: &str) -> Vec<Member> {
    let request = MemberListRequest { linearizable: true };
    let response: MemberListResponse =
        retry_while_unhealthy("list", endpoint, cluster_methods::MEMBER_LIST, &request);
    let mut members = response.members;
    members.sort_by(|one, other| one.name.cmp(&other.name));
    members
}

/// Retries a membership change while the cluster is not ready for it. Any other error fails the test.
fn retry_while_unhealthy<R: prost::Message + Default>(
    what: &str,
    endpoint: &str,
    path: &str,
    request: &impl prost::Message,
) -> R {
    wait::until_ok(CHANGE_TIMEOUT, || {
        run(call(endpoint, path, request)).map_err(|refusal| {
            let text = refusal.message();
            assert!(!is_timeout_error(text), "timed out: {what}: {refusal}");
            let is_retryable = text.contains(LEARNER_NOT_READY)
                || UNHEALTHY.iter().any(|error| text.contains(error));
            assert!(is_retryable, "{what}: {refusal}");
            format!("{what}: still {refusal}")
        })
    })
}

async fn call<R: prost::Message + Default>(
    endpoint: &str,
    path: &str,
    request: &impl prost::Message,
) -> Result<R, Status> {
    let mut client = Client::connect(endpoint).await;
    client.call(path, request).await
}

/// The launch settings of an additional member, on free ports.
pub fn new_member(cluster: &Cluster, number: usize) -> Launch {
    members::new_member(cluster, &name(number), ports::free(), ports::free())
}

/// Adds a learner, starts it and promotes it. Returns its ID and its index in the cluster.
pub fn add_voter(cluster: &mut Cluster, number: usize) -> (u64, usize) {
    let launch = new_member(cluster, number);
    let endpoint = cluster.members[0].endpoint();
    let added = add(&endpoint, launch.peer_listen_port(), true);
    let index = cluster.start_member(launch);
    promote(&endpoint, added.id);
    (added.id, index)
}

/// The id of a member by its name.
fn id_of(members: &[Member], name: &str) -> u64 {
    let found = members.iter().find(|member| member.name == name);
    found
        .unwrap_or_else(|| panic!("no {name} among {members:?}"))
        .id
}
