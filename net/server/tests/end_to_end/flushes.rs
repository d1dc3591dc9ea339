//! A write is acknowledged only after the disk has flushed. Sequential writes cannot share an fsync, so each must cause a device
//! flush.

use std::time::Duration;

use reeve_testing::grpc::Client;
use reeve_testing::process::completed_flushes;
use reeve_testing::programs;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{run, scheduler};

const PUTS: u64 = 1000;

const LOG_TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn each_put_of_one_client_flushes_the_disk() {
    let _permit = scheduler::exclusive();
    flushes_for_each_put(Launch::under_test());
    if programs::under_test_is_reeve() {
        let traced = Launch::under_test().io("epoll").argument("--trace-puts");
        let server = flushes_for_each_put(traced);
        let is_logged = |lines: &[String]| {
            let mut reports = lines
                .iter()
                .filter(|line| line.contains("put latency by stage"));
            reports.any(|line| line.contains("'write and fsync the WAL' (p50: "))
        };
        assert!(server.stderr.wait(LOG_TIMEOUT, is_logged), "timed out");
    }
}

fn flushes_for_each_put(launch: Launch) -> Server {
    let server = launch.start();
    let before = completed_flushes(server.data_dir());
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for number in 0..PUTS {
            let key = format!("key {number}");
            client
                .put(key.as_bytes(), b"value")
                .await
                .expect("put failed");
        }
    });
    let Some(before) = before else {
        reeve_testing::skip("flushes: the build directory is not on a block device");
        return server;
    };
    let after = completed_flushes(server.data_dir()).expect("the device is gone");
    let flushed = after - before;
    assert!(
        flushed >= PUTS,
        "{PUTS} puts caused only {flushed} device flushes"
    );
    server
}
