//! `--leader-rank`, with two members 1 ms apart and one 80 ms away.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::members::{Cluster, LONG_ELECTION_TIMEOUT, Plan};
use crate::network::Rule;
use reeve_testing::grpc::Client;
use reeve_testing::tier::{self, Tier, size};
use reeve_testing::{programs, run, scheduler, wait_until};

const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const FAR: usize = 2;

/// The time after its start at which a healthy member is fit.
const PROBATION: Duration = Duration::from_secs(10);

fn should_run(test: &str) -> bool {
    tier::includes(Tier::Ci) && programs::only_for_reeve(test)
}

fn start(far_rank: u32) -> Cluster {
    let cluster = Plan::new(3).start_with(|member, launch| {
        let rank = if member == FAR { far_rank } else { 0 };
        (launch.argument(LONG_ELECTION_TIMEOUT)).argument(format!("--leader-rank={rank}"))
    });
    cluster.network().set_latency(Duration::from_micros(500));
    (cluster.network()).isolate(FAR, Rule::Slow(Duration::from_millis(40)));
    cluster
}

fn doctor(cluster: &Cluster) -> String {
    let program = programs::built_program("reevectl").expect("reevectl is missing");
    let output = std::process::Command::new(program)
        .args(["doctor", "--endpoints", &cluster.endpoints().join(",")])
        .output()
        .expect("failed to run reevectl");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn await_finding(cluster: &Cluster, text: &str) {
    let has_finding = || doctor(cluster).contains(text);
    wait_until!(WAIT_TIMEOUT, has_finding(), "{}", doctor(cluster));
}

/// Waits for a near leader, and prints how long after `fit_at` it was seen. The tests in virtual time assert the bound.
fn await_near_leader(cluster: &mut Cluster, old: Option<usize>, fit_at: Instant) -> usize {
    wait_until!(
        WAIT_TIMEOUT,
        cluster.leader_other_than(old) != FAR,
        "the far member still leads"
    );
    println!("a near member leads after {:?}", fit_at.elapsed());
    cluster.leader_other_than(old)
}

/// A client that writes through one member, requires a leader, and accepts no error.
struct Writer(Arc<AtomicBool>, JoinHandle<()>);

impl Writer {
    fn start(endpoint: String) -> Writer {
        let is_stopped = Arc::<AtomicBool>::default();
        let flag = Arc::clone(&is_stopped);
        let write = async move {
            let mut client = Client::connect(&endpoint).await.require_leader();
            while !flag.load(Ordering::Relaxed) {
                client.put(b"key", b"value").await.expect("a put failed");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        Writer(is_stopped, std::thread::spawn(move || run(write)))
    }

    fn finish(self) {
        self.0.store(true, Ordering::Relaxed);
        self.1.join().expect("a planned hand-over failed a write");
    }
}

#[test]
fn a_far_member_that_wins_after_a_crash_hands_over() {
    if !should_run("a_far_member_that_wins_after_a_crash_hands_over") {
        return;
    }
    let _permit = scheduler::shared();
    for _ in 0..size(1, 1, 5) {
        let mut cluster = start(1);
        let fit_at = Instant::now() + PROBATION;
        let leader = await_near_leader(&mut cluster, None, fit_at);
        let other = 1 - leader;
        std::thread::sleep(fit_at.saturating_duration_since(Instant::now()));

        // The far member wins whatever the IDs are, because only it has the last entry.
        cluster.network().set(leader, other, Rule::Cut);
        run(async {
            let mut client = Client::connect(&cluster.members[leader].endpoint()).await;
            client.put(b"last", b"value").await.expect("put failed");
        });
        cluster.kill(leader);
        let successor = await_near_leader(&mut cluster, Some(leader), Instant::now());
        assert_eq!(successor, other);
        let has_handed_over =
            |lines: &[String]| lines.concat().contains("whose leader rank 0 is better");
        let log = &cluster.members[FAR].stderr;
        assert!(log.wait(WAIT_TIMEOUT, has_handed_over));
    }
}

#[test]
fn a_rolling_restart_ends_with_a_near_leader_and_fails_no_write() {
    if !should_run("a_rolling_restart_ends_with_a_near_leader_and_fails_no_write") {
        return;
    }
    let _permit = scheduler::shared();
    for round in 0..size(1, 1, 5) {
        let mut cluster = start(1);
        // A new cluster takes up to a second to learn that it has ranks. The far member's notice of its transfer tells all members.
        cluster.make_leader(FAR);
        cluster.make_leader(0);
        for member in [[FAR, 0, 1], [0, 1, FAR], [1, FAR, 0]][round % 3] {
            let writer = Writer::start(cluster.members[(member + 1) % 3].endpoint());
            cluster.members[member].terminate();
            cluster.restart(member);
            cluster.await_caught_up();
            writer.finish();
        }
        await_near_leader(&mut cluster, None, Instant::now());

        // With both near members gone at once, the far one has to lead. It hands over under load.
        let leader = cluster.leader();
        cluster.members[1 - leader].terminate();
        cluster.members[leader].terminate();
        cluster.restart(leader);
        let fit_at = Instant::now() + PROBATION;
        cluster.await_members_caught_up(FAR..FAR + 1);
        let writers = [leader, FAR].map(|via| Writer::start(cluster.members[via].endpoint()));
        await_near_leader(&mut cluster, None, fit_at);
        writers.into_iter().for_each(Writer::finish);
    }
}

#[test]
fn doctor_suggests_a_rank_and_explains_a_wait() {
    if !should_run("doctor_suggests_a_rank_and_explains_a_wait")
        || programs::built_program("reevectl").is_none()
    {
        return;
    }
    let _permit = scheduler::shared();
    let mut cluster = start(0);
    // Doctor compares the round trips, and a busy host adds tens of milliseconds to those of the near members.
    (cluster.network()).isolate(FAR, Rule::Slow(Duration::from_millis(150)));
    cluster.make_leader(FAR);
    await_finding(&cluster, "restart it with --leader-rank=1.");

    cluster.members[FAR].terminate();
    let launch = cluster.members[FAR].launch();
    cluster.members[FAR] = launch.argument("--leader-rank=1").start();
    await_finding(&cluster, "leader ranks: ");

    // The move holds only once the leader has heard of the new rank, which can take a second.
    let mut is_held = || {
        cluster.make_leader(FAR);
        doctor(&cluster).contains("rank: an operator has moved the leader; the wait ends in ")
    };
    wait_until!(WAIT_TIMEOUT, is_held(), "the move does not hold");
}
