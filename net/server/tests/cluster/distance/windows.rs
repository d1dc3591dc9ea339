//! HTTP/2 windows do not hold back a distant client.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::json;

use super::ROUND_TRIP;
use reeve_testing::command::{Running, isolated};
use reeve_testing::grpc::Client;
use reeve_testing::random::incompressible;
use reeve_testing::router::{Link, Router};
use reeve_testing::server::Launch;
use reeve_testing::{programs, report_figures, run, scheduler, wait};

const SERVER: usize = 0;
const CLIENT: usize = 1;

/// TCP's own window needs the first few to grow.
const PUTS: usize = 12;

/// Puts 1 MB several times over one connection. Returns the fewest round trips that a put took.
fn round_trips_of_a_large_put(router: &Router, endpoint: &str) -> u64 {
    let value = incompressible(1_000_000);
    let flights = || router.traffic(SERVER, CLIENT).flights;
    let puts = async {
        let mut client = Client::connect(endpoint).await;
        let (mut round_trips, mut milliseconds) = (Vec::new(), Vec::new());
        for _ in 0..PUTS {
            let (before, started_at) = (flights(), Instant::now());
            client.put(b"key", &value).await.expect("put failed");
            round_trips.push((flights() - before).div_ceil(2));
            milliseconds.push(started_at.elapsed().as_millis() as u64);
        }
        report_figures(&json!({"round_trips": round_trips, "milliseconds": milliseconds}));
        round_trips.into_iter().min().expect("there must be puts")
    };
    router.hosts[CLIENT].enter(|| run(puts))
}

fn distant_client(test: &str) -> Option<Router> {
    let router = Router::new(test, 2)?;
    let link = Link {
        round_trip: ROUND_TRIP,
        ..Link::default()
    };
    router.set_link(CLIENT, link);
    // On a busy machine, CUBIC takes jitter for congestion and ends its slow start, so that TCP's window would be the limit.
    router.hosts[CLIENT].set_congestion_control("reno");
    Some(router)
}

#[test]
fn a_large_put_takes_few_round_trips_with_little_memory() {
    let _permit = scheduler::shared();
    let Some(router) = distant_client("a_large_put_takes_few_round_trips_with_little_memory")
    else {
        return;
    };
    let host = &router.hosts[SERVER];
    let _server = host.enter(|| host.listen(Launch::under_test().memory(512)).start());

    let round_trips = round_trips_of_a_large_put(&router, &host.endpoint());
    assert!((1..=3).contains(&round_trips), "{round_trips}");
}

#[test]
fn a_large_put_takes_few_round_trips_through_the_proxy() {
    let _permit = scheduler::shared();
    let Some(router) = distant_client("a_large_put_takes_few_round_trips_through_the_proxy") else {
        return;
    };
    let host = &router.hosts[SERVER];
    let server = host.enter(|| Launch::under_test().start());
    let mut command = isolated(programs::under_test());
    command.args(["grpc-proxy", "start", "--endpoints", &server.endpoint()]);
    command.args(["--listen-addr", &host.endpoint()]);
    let _proxy = host.enter(|| Running::start(&mut command));
    let is_listening = || host.enter(|| TcpStream::connect(host.endpoint()));
    wait::until_ok(Duration::from_secs(60), is_listening);

    let round_trips = round_trips_of_a_large_put(&router, &host.endpoint());
    assert!((1..=3).contains(&round_trips), "{round_trips}");
}
