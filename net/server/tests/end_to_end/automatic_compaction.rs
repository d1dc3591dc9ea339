//! The wiring of compaction by space, and of a retention across restarts. The node's tests cover the rules.

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::incompressible;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{run, scheduler};
use std::time::Duration;

const QUOTA: usize = 4 << 20;
const VALUE_BYTES: usize = 100_000;

fn await_log(server: &Server, text: &str) {
    let is_logged = |lines: &[String]| lines.iter().any(|line| line.contains(text));
    let has_logged = server.stderr.wait(Duration::from_secs(60), is_logged);
    assert!(has_logged, "the log lacks {text:?}");
}

/// Overwrites one key with three times the quota. Returns the first error.
fn overwrite(server: &Server) -> Result<(), String> {
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        for _ in 0..3 * QUOTA / VALUE_BYTES {
            let put = client.put(b"key", &incompressible(VALUE_BYTES)).await;
            put.map_err(|status| status.message().to_owned())?;
        }
        Ok(())
    })
}

#[test]
fn the_log_names_compaction_by_space_and_a_full_store_recovers_with_it() {
    let _permit = scheduler::shared();
    if !only_for_reeve("the_log_names_compaction_by_space_and_a_full_store_recovers_with_it") {
        return;
    }
    let mut server = Launch::under_test()
        .argument(format!("--quota-backend-bytes={QUOTA}"))
        .start();
    let error = overwrite(&server).unwrap_err();
    assert_eq!(error, "etcdserver: mvcc: database space exceeded");
    await_log(&server, "reevectl setting set compact-by-space true");

    server.terminate();
    let server = server.launch().argument("--compact-by-space").start();
    assert_eq!(overwrite(&server), Ok(()));
    await_log(&server, "starting compaction by space");
}

/// No run lasts as long as the retention, unless the machine is very slow.
#[test]
fn a_member_that_restarts_more_often_than_its_retention_compacts() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_member_that_restarts_more_often_than_its_retention_compacts") {
        return;
    }
    let mut server = Launch::under_test()
        .argument("--auto-compaction-retention=2s")
        .start();
    for _ in 0..100 {
        run(async {
            let mut client = Client::connect(&server.endpoint()).await;
            client.put(b"key", b"value").await.unwrap();
        });
        let is_logged = |line: &String| line.contains("starting auto periodic compaction");
        let is_logged = |lines: &[String]| lines.iter().any(is_logged);
        if server.stderr.wait(Duration::from_millis(300), is_logged) {
            return;
        }
        server.terminate();
        server.restart();
    }
    panic!("no compaction happened");
}
