//! Runs the comparisons of [`reeve_testing::differential`] with three members on each side. Requests go to random members, so
//! followers must respond like etcd's, too.

use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use crate::members::{Cluster, Plan};
use reeve_testing::differential::{self, Members, Setup};
use reeve_testing::server::{Launch, Server};
use reeve_testing::tier;

/// Members reject membership changes until they have been connected for 5 s. This adds a margin.
const RECONFIGURATION_DELAY: Duration = Duration::from_secs(8);

/// A cluster whose first member is the leader.
struct ThreeMembers {
    cluster: Cluster,
    started: Instant,
}

fn start(program: PathBuf, arguments: &[&str]) -> Box<dyn Members> {
    let plan = Plan::new(3).program(program).without_proxies();
    // An unplanned election would change the term in the responses.
    let cluster = plan
        .stable_leader()
        .start_with(|_, launch| arguments.iter().copied().fold(launch, Launch::argument));
    let mut members = ThreeMembers {
        cluster,
        started: Instant::now(),
    };
    members.make_leader();
    Box::new(members)
}

impl ThreeMembers {
    /// Makes the first member the leader.
    fn make_leader(&mut self) {
        // `Cluster::make_leader` starts a tokio runtime, and this thread may already be inside one.
        thread::scope(|scope| {
            let transfer = scope.spawn(|| {
                self.cluster.make_leader(0);
                // etcd fails a read with "leader changed" if the member learns of the new leader during that read.
                self.cluster.await_caught_up();
            });
            transfer.join().expect("the thread panicked");
        });
    }
}

impl Members for ThreeMembers {
    fn servers(&mut self) -> &mut [Server] {
        &mut self.cluster.members
    }

    fn restart(&mut self) {
        for member in 0..self.cluster.members.len() {
            self.cluster.respawn(member);
        }
        for server in &self.cluster.members {
            assert!(
                server.wait_until_ready(),
                "timed out: {}",
                server.stderr.lines_so_far().concat()
            );
        }
        self.make_leader();
    }

    fn settle(&mut self) {
        thread::sleep(RECONFIGURATION_DELAY.saturating_sub(self.started.elapsed()));
    }
}

fn setup() -> Setup {
    Setup {
        start,
        requests: tier::size(150, 150, 300),
        restarts: 1,
        routes: reeve_net::GATEWAY_ROUTES,
    }
}

#[test]
fn keys() {
    differential::keys::test(&setup());
}

#[test]
fn permissions() {
    differential::permissions::test(&setup());
}

#[test]
fn administration() {
    differential::administration::test(&setup());
}
