//! Measures how long a test waits for a temporary server: `cargo bench -p reeve-net --bench temporary_server`.

use reeve_net::embed::{Error, Server};
use std::time::Instant;

const ROUNDS: usize = 50;

#[allow(clippy::print_stdout, reason = "the results are the program's output")]
fn main() -> Result<(), Error> {
    let (mut starts, mut stops) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let begun = Instant::now();
        let server = Server::temporary()?;
        starts.push(begun.elapsed());
        let begun = Instant::now();
        drop(server);
        stops.push(begun.elapsed());
    }
    for (name, mut times) in [("start until ready", starts), ("stop and delete", stops)] {
        let first = times[0];
        times.sort_unstable();
        let (median, maximum) = (times[ROUNDS / 2], times[ROUNDS - 1]);
        println!("{name}: first {first:.1?}, median {median:.1?}, maximum {maximum:.1?}");
    }
    Ok(())
}
