//! Runs the comparisons of [`reeve_testing::differential`] with one member on each side.

use std::path::PathBuf;

use reeve_testing::differential::{self, Members, Setup};
use reeve_testing::server::{Launch, Server};
use reeve_testing::tier;

struct SingleMember([Server; 1]);

impl Members for SingleMember {
    fn servers(&mut self) -> &mut [Server] {
        &mut self.0
    }

    fn restart(&mut self) {
        self.0[0].restart();
    }
}

fn start(program: PathBuf, arguments: &[&str]) -> Box<dyn Members> {
    let launch = arguments
        .iter()
        .copied()
        .fold(Launch::program(program), Launch::argument);
    Box::new(SingleMember([launch.start()]))
}

fn setup() -> Setup {
    Setup {
        start,
        requests: tier::size(1000, 1000, 8000),
        restarts: 4,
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
