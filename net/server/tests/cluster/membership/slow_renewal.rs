//! A member that shuts down while a lease renewal waits for the leader.

use super::CHANGE_TIMEOUT;
use crate::members::Plan;
use prost::Message as _;
use reeve_api::etcdserverpb::{LeaseKeepAliveRequest, lease_methods};
use reeve_testing::http2::{self, Connection, frame};
use reeve_testing::server::Launch;
use reeve_testing::{process, scheduler};
use rustix::process::Signal;
use std::time::Duration;

/// Longer than a shutdown waits for a stream that is idle.
const DELAY: Duration = Duration::from_secs(3);

#[test]
fn a_shutdown_answers_a_slow_renewal() {
    let _permit = scheduler::shared();
    // This extends the grace period to 25 s.
    let patient = |_, launch: Launch| launch.argument("--election-timeout=10000");
    let mut cluster = Plan::new(2).without_proxies().start_with(patient);
    let leader = cluster.leader();
    let follower = 1 - leader;

    let mut connection = Connection::open(&cluster.members[follower].endpoint());
    let headers = http2::call_headers(lease_methods::LEASE_KEEP_ALIVE);
    let request = http2::message(&LeaseKeepAliveRequest { id: 1 }.encode_to_vec());
    let renewal = frame(http2::DATA, 0, 1, &request);
    connection.send(&frame(http2::HEADERS, http2::END_HEADERS, 1, &headers));
    connection.send(&renewal);
    while connection.frame(CHANGE_TIMEOUT).0 != http2::DATA {}

    cluster.pause(leader);
    connection.send(&renewal);
    process::signal(cluster.members[follower].pid(), Signal::TERM);
    std::thread::sleep(DELAY);
    cluster.resume(leader);

    let frames = std::iter::repeat_with(|| connection.frame(CHANGE_TIMEOUT).0);
    let before_trailers = frames.take_while(|kind| *kind != http2::HEADERS);
    assert_eq!(
        before_trailers.filter(|kind| *kind == http2::DATA).count(),
        1
    );
}
