//! A member that listens on a different address than its registered peer URL.

use std::time::Duration;

use reeve_api::etcdserverpb::{MemberUpdateRequest, MemberUpdateResponse, cluster_methods};

use super::{id_of, list, retry_while_unhealthy};
use crate::members::{Plan, url};
use reeve_testing::programs::only_for_reeve;
use reeve_testing::{ports, scheduler};

#[test]
fn a_moved_member_warns_and_serves_after_its_peer_url_is_updated() {
    let _permit = scheduler::shared();
    let test = "a_member_that_has_moved";
    if !only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).without_proxies().start();
    cluster.kill(2);
    let old = cluster.members[2].launch();
    let moved = old.clone().peer_port(ports::free());
    let new_url = url(moved.peer_listen_port());
    let old_url = url(old.peer_listen_port());
    cluster.members[2] = moved.spawn();
    let is_warning = |line: &String| line.contains("member update") && line.contains(&old_url);
    let logged = cluster.members[2]
        .stderr
        .wait(Duration::from_secs(30), |lines| {
            lines.iter().any(is_warning)
        });
    assert!(logged, "timed out: no warning:\n{}", cluster.printed());
    let endpoint = cluster.members[0].endpoint();
    let request = MemberUpdateRequest {
        id: id_of(&list(&endpoint), cluster.members[2].name()),
        peer_ur_ls: vec![new_url],
    };
    let _: MemberUpdateResponse = retry_while_unhealthy(
        "update",
        &endpoint,
        cluster_methods::MEMBER_UPDATE,
        &request,
    );
    assert!(
        cluster.members[2].wait_until_ready(),
        "timed out: {}",
        cluster.printed()
    );
}
