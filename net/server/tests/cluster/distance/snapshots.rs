//! A link carries each byte of a snapshot once.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use reeve_api::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, RangeRequest, RangeResponse, cluster_methods, kv_methods,
};
use serde_json::json;

use super::ROUND_TRIP;
use crate::members::name;
use crate::released::previous_release;
use reeve_testing::cluster::membership;
use reeve_testing::grpc::Client;
use reeve_testing::random::Random;
use reeve_testing::router::{Link, Router};
use reeve_testing::server::{Launch, Server};
use reeve_testing::tier::{self, Tier};
use reeve_testing::{programs, report_figures, run, scheduler, wait, wait_until};

const LEADER: usize = 0;
const LEARNER: usize = 1;

const VALUE_BYTES: usize = 100_000;

/// Detects a hang. The slowest transfer takes about five minutes.
const TIMEOUT: Duration = Duration::from_secs(900);

/// What happens once a fifth of the snapshot has been sent.
#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    Dropout(Duration),
    /// A dropout that lasts until the leader has closed its connection.
    LostConnection,
}

#[derive(Clone, Copy, Debug)]
struct Transfer {
    megabytes: u64,
    megabits_per_second: u64,
    loss_permille: u64,
    fault: Fault,
}

impl Transfer {
    /// Adds a learner behind the link. Returns the megabytes of IP packets that the leader has sent when the learner has all keys.
    fn run(self, test: &str, learner_program: &Path) -> Option<f64> {
        let router = Router::new(test, 2)?;
        let peer_urls = Vec::from_iter(router.hosts.iter().map(|host| host.peer_url()));
        let spawn = |member: usize, launch: Launch| {
            let launch = launch.membership(membership(member, &peer_urls[..=member], name));
            router.hosts[member].enter(|| router.hosts[member].listen(launch).spawn())
        };

        let short_log = ["--snapshot-count=10", "--snapshot-catchup-entries=10"];
        let mut leader = spawn(
            LEADER,
            Launch::under_test()
                .small_checkpoints()
                .arguments(&short_log),
        );
        assert!(leader.wait_until_ready(), "{}", leader.printed());
        leader.wait_for_etcd_versions();
        let keys = self.megabytes * 1_000_000 / VALUE_BYTES as u64;
        let endpoint = router.hosts[LEADER].endpoint();
        router.hosts[LEADER].enter(|| run(fill_and_add(&endpoint, keys, &peer_urls[LEARNER])));

        let link = Link {
            round_trip: ROUND_TRIP,
            bits_per_second: Some(self.megabits_per_second * 1_000_000),
            loss_permille: self.loss_permille,
        };
        router.set_link(LEARNER, link);
        let joining = Launch::program(learner_program.to_owned());
        let mut learner = spawn(
            LEARNER,
            joining.argument("--initial-cluster-state=existing"),
        );
        let started_at = Instant::now();
        let sent = || router.traffic(LEADER, LEARNER).bytes as f64 / 1e6;

        wait_until!(
            TIMEOUT,
            sent() >= self.megabytes as f64 / 5.0 || !learner.is_running(),
            "{}",
            leader.printed()
        );
        self.inject_fault(&router, &leader, link);
        let host = &router.hosts[LEARNER];
        wait::until_ok(TIMEOUT, || {
            assert!(learner.is_running(), "{}", learner.printed());
            std::thread::sleep(Duration::from_millis(200));
            let found = host.enter(|| run(count_keys(&host.endpoint())));
            (found == Some(keys)).then_some(()).ok_or(found)
        });

        let (megabytes, seconds) = (sent(), started_at.elapsed().as_secs());
        report_figures(
            &json!({"transfer": format!("{self:?}"), "megabytes_sent": megabytes, "seconds": seconds}),
        );
        let log = leader.stderr.lines_so_far().concat();
        // The second text is etcd's.
        assert!(
            log.contains("sending a snapshot") || log.contains("sending database snapshot"),
            "{log}"
        );
        Some(megabytes)
    }

    fn inject_fault(self, router: &Router, leader: &Server, link: Link) {
        match self.fault {
            Fault::None => {}
            Fault::Dropout(duration) => router.drop_out(LEARNER, duration),
            Fault::LostConnection => {
                let before = leader.stderr.lines_so_far().len();
                router.set_link(
                    LEARNER,
                    Link {
                        loss_permille: 1000,
                        ..link
                    },
                );
                let is_loss =
                    |line: &String| line.contains("lost TCP streaming") && !line.contains("prompt");
                assert!(
                    leader
                        .stderr
                        .wait(TIMEOUT, |lines| lines[before..].iter().any(is_loss))
                );
                router.set_link(LEARNER, link);
            }
        }
    }

    /// Allows for the headers, for TCP's own retransmissions, and for the data that was in flight on a lost connection.
    fn assert_sent_once(self, test: &str, learner_program: &Path) {
        let _permit = scheduler::shared();
        let Some(sent) = self.run(test, learner_program) else {
            return;
        };
        let size = self.megabytes as f64;
        assert!(sent >= size, "{self:?}: only {sent} MB");
        assert!(
            sent <= size * 1.1 + 3.5 || !programs::under_test_is_reeve(),
            "{self:?}: {sent} MB"
        );
    }
}

async fn fill_and_add(endpoint: &str, keys: u64, peer_url: &str) {
    let mut client = Client::connect(endpoint).await;
    let mut random = Random::new(1);
    for key in 0..keys {
        let value = random.bytes(VALUE_BYTES);
        client
            .put(&key.to_be_bytes(), &value)
            .await
            .expect("put failed");
    }

    let request = MemberAddRequest {
        peer_ur_ls: vec![peer_url.to_owned()],
        is_learner: true,
    };
    let added = client.call::<MemberAddResponse>(cluster_methods::MEMBER_ADD, &request);
    added.await.expect("failed to add the learner");
}

async fn count_keys(endpoint: &str) -> Option<u64> {
    let request = RangeRequest {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        serializable: true,
        count_only: true,
        ..RangeRequest::default()
    };
    let attempt = async {
        let mut client = Client::try_connect(endpoint, Duration::from_secs(1))
            .await
            .ok()?;
        client
            .call::<RangeResponse>(kv_methods::RANGE, &request)
            .await
            .ok()
    };
    let response = tokio::time::timeout(Duration::from_secs(1), attempt)
        .await
        .ok()??;
    u64::try_from(response.count).ok()
}

#[test]
fn a_dropout_causes_no_duplicates() {
    let transfer = Transfer {
        megabytes: tier::size(5, 5, 15),
        megabits_per_second: 5,
        loss_permille: 0,
        fault: Fault::Dropout(Duration::from_secs(1)),
    };
    transfer.assert_sent_once("a_dropout_causes_no_duplicates", &programs::under_test());
}

#[test]
fn a_transfer_continues_on_a_new_connection() {
    let test = "a_transfer_continues_on_a_new_connection";
    let transfer = Transfer {
        megabytes: 8,
        megabits_per_second: 20,
        loss_permille: 0,
        fault: Fault::LostConnection,
    };
    let current = tier::is_release().then(programs::under_test);
    for program in previous_release(test).into_iter().chain(current) {
        transfer.assert_sent_once(test, &program);
    }
}

#[test]
fn a_lossy_link_carries_a_large_snapshot_once() {
    let transfer = Transfer {
        megabytes: 60,
        megabits_per_second: 20,
        loss_permille: 5,
        fault: Fault::None,
    };
    if tier::includes(Tier::Release) {
        transfer.assert_sent_once(
            "a_lossy_link_carries_a_large_snapshot_once",
            &programs::under_test(),
        );
    }
}

/// Each part takes longer than the sender waits for an acknowledgement.
#[test]
fn a_narrow_link_carries_a_snapshot_once() {
    let transfer = Transfer {
        megabytes: 5,
        megabits_per_second: 1,
        loss_permille: 0,
        fault: Fault::None,
    };
    if tier::includes(Tier::Release) {
        transfer.assert_sent_once(
            "a_narrow_link_carries_a_snapshot_once",
            &programs::under_test(),
        );
    }
}
