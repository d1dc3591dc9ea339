//! A member that listens elsewhere than where the cluster looks for it.

use std::time::Duration;

use reeve_api::etcdserverpb::{MemberUpdateRequest, MemberUpdateResponse, cluster_methods};

use super::{id_of, list, patiently};
use crate::members::{Plan, forms_clusters, url};
use reeve_testing::programs::only_for_reeve;
use reeve_testing::{ports, scheduler};

#[test]
fn a_member_that_has_moved_says_where_it_is_looked_for_and_serves_once_the_cluster_knows() {
    let _permit = scheduler::shared();
    let test = "a_member_that_has_moved";
    if !forms_clusters(test) || !only_for_reeve(test) {
        return;
    }
    let mut cluster = Plan::new(3).directly().start();
    cluster.kill(2);
    let old = cluster.members[2].launch();
    let moved = old.clone().peer_port(ports::free());
    let new_url = url(moved.listens_for_peers_on());
    let known = url(old.listens_for_peers_on());
    cluster.members[2] = moved.spawn();
    let says = |line: &String| line.contains("member update") && line.contains(&known);
    let told = cluster.members[2]
        .stderr
        .wait(Duration::from_secs(30), |lines| lines.iter().any(says));
    assert!(told, "{}", cluster.printed());
    let asked = cluster.members[0].endpoint();
    let request = MemberUpdateRequest {
        id: id_of(&list(&asked), cluster.members[2].name()),
        peer_ur_ls: vec![new_url],
    };
    let _: MemberUpdateResponse =
        patiently("update", &asked, cluster_methods::MEMBER_UPDATE, &request);
    assert!(cluster.members[2].becomes_ready(), "{}", cluster.printed());
}
