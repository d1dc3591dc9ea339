//! Kills the server with SIGKILL under 32 writers and restarts it, alternating between the `--io` backends.
//!
//! Every acknowledged write must be present with its value and revision. Nothing may appear that was never written, and a
//! transaction without a response must be applied completely or not at all.
//!
//! `REEVE_SEED` reproduces the writes, but not their timing.

mod verify;
mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{notice, run, scheduler, tier};

use verify::Store;
use writer::{Writer, Written};

const WRITERS: u64 = 32;

#[test]
fn kill_9_loses_nothing() {
    let _permit = scheduler::shared();
    run_crash_rounds(Launch::under_test(), tier::size(4, 10, 50));
}

/// The checkpoint threshold is so low that a checkpoint is running most of the time.
#[test]
fn kill_9_in_the_middle_of_checkpoints_loses_nothing() {
    let _permit = scheduler::shared();
    if only_for_reeve("kill_9_in_the_middle_of_checkpoints_loses_nothing") {
        let half = tier::size(4, 10, 50) / 2;
        run_crash_rounds(Launch::under_test().small_checkpoints(), half);
    }
}

fn run_crash_rounds(launch: Launch, rounds: u64) {
    let mut random = Random::with_logged_seed("crash");
    let mut server = launch.start();
    let mut store = Store::default();
    for round in 0..rounds {
        let written = run(write_until_killed(&mut server, round, &mut random));
        // Alternate the I/O backend, so that each backend must recover the files that the other wrote.
        let io_backend = ["epoll", "uring"][round as usize % 2];
        server = server.launch().io(io_backend).start();
        run(store.check(&server.endpoint(), round, written, &mut random));
    }
    run(store.check_all(&server.endpoint()));
    let acknowledged = store.acknowledged();
    assert!(
        acknowledged >= rounds * WRITERS,
        "only {acknowledged} writes were acknowledged in {rounds} rounds"
    );
    notice(&format!(
        "crash: {rounds} rounds of kill -9 under {WRITERS} writers, {acknowledged} acknowledged writes, all found"
    ));
}

/// Starts the writers and kills the server while they are running.
async fn write_until_killed(server: &mut Server, round: u64, random: &mut Random) -> Vec<Written> {
    let mut writers = JoinSet::new();
    let answered = Arc::new(AtomicU64::new(0));
    for number in 0..WRITERS {
        let client = Client::connect(&server.endpoint()).await;
        let writer = Writer::new(client, round, number, random.next(), Arc::clone(&answered));
        writers.spawn(writer.run());
    }
    let deadline = Instant::now() + Duration::from_secs(60);
    while answered.load(Ordering::Relaxed) < WRITERS {
        assert!(server.is_running(), "{}", server.printed());
        assert!(
            Instant::now() < deadline,
            "timed out: too few writes were acknowledged"
        );
        sleep(Duration::from_millis(1)).await;
    }
    // Kill the server at a random moment.
    sleep(Duration::from_millis(random.below(300))).await;
    server.kill();
    writers.join_all().await
}
