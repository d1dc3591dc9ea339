//! A member that its peers cannot dial still counts for the quorum, as in etcd.

use std::time::{Duration, Instant};

use crate::members::{Cluster, name, url};
use reeve_testing::grpc::Client;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{ports, programs, run, scheduler};

/// Retries, because a write may be lost with the stopped leader.
fn put_eventually(server: &Server, key: &[u8]) {
    let deadline = Instant::now() + Duration::from_secs(60);
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        while let Err(error) = client.put(key, &[7; 200_000]).await {
            assert!(Instant::now() < deadline, "timed out: {error:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
}

#[test]
fn a_member_that_cannot_be_dialed_keeps_the_quorum() {
    let _permit = scheduler::shared();
    let listening = [(); 3].map(|()| ports::free());
    // Nothing listens on the third member's peer URL.
    let advertised = [listening[0], listening[1], ports::free()].map(url);
    let pairs = [0, 1, 2].map(|member| format!("{}={}", name(member), advertised[member]));
    let launches = [0, 1, 2].map(|member| {
        Launch::under_test()
            .member(&name(member), &advertised[member], &pairs.join(","))
            .peer_port(listening[member])
    });
    let mut cluster = Cluster::start(programs::under_test(), launches.into(), None);
    for (stopped, other) in [(0, 1), (1, 0)] {
        cluster.members[stopped].kill();
        put_eventually(&cluster.members[other], b"through a peer");
        put_eventually(&cluster.members[2], b"through the member");
        cluster.members[stopped].restart();
    }
    assert_eq!(crate::data_directory::count(&cluster.members[1]), 2);
}
