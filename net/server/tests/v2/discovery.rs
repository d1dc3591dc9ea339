//! Tests `--discovery`. Reeve and etcd 3.4 each act as the discovery service and as the new members.

use crate::client::{Client, eventually};
use crate::servers::{self, reeve};
use reeve_testing::cluster::{form, start_all};
use reeve_testing::server::{Launch, Server};

fn with_discovery(service: &Server, token: &str, launches: Vec<Launch>) -> Vec<Launch> {
    let flag = format!("--discovery=http://{}/v2/keys/{token}", service.endpoint());
    let named = form(launches).into_iter().map(|launch| {
        let mut membership = launch.cluster_config();
        membership.initial_cluster.clear();
        launch.membership(membership)
    });
    named.map(|launch| launch.argument(&flag)).collect()
}

fn bootstrap(service: &Server, token: &str, launches: Vec<Launch>) -> Vec<Server> {
    let size = format!("value={}", launches.len());
    Client::new(service).ok("PUT", &format!("/{token}/_config/size"), &size);
    let members = start_all(with_discovery(service, token, launches));
    Client::new(&members[0]).ok("PUT", "/key", "value=x");
    for member in &members {
        Client::new(member).ok("GET", "/key?quorum=true", "");
    }
    members
}

#[test]
fn members_find_each_other_through_reeve() {
    let mut service = reeve().start();
    let mut members = bootstrap(&service, "token", vec![reeve(), reeve(), reeve()]);
    for (token, error) in [
        ("token", "cluster is full"),
        ("unknown", "size key not found"),
    ] {
        let exit = with_discovery(&service, token, vec![reeve()])
            .remove(0)
            .run_until_exit();
        assert!(exit.stderr.contains(error), "{}", exit.stderr);
    }
    // A member with data does not need the service.
    service.kill();
    members[2].kill();
    members[2].restart();
    eventually("the restarted member serves", || {
        Client::new(&members[2]).keys("GET", "/key", "").status == 200
    });
}

#[test]
fn etcd_can_be_the_service_or_its_client() {
    let [Some(service), Some(first), Some(second)] = [(); 3].map(|()| servers::etcd()) else {
        return;
    };
    bootstrap(&service.start(), "token", vec![reeve(), reeve()]);
    bootstrap(&reeve().start(), "token", vec![first, second]);
}
