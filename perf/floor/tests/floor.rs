//! The floor is a fair comparison only if it answers after its write.

#![allow(clippy::unwrap_used, reason = "a test's failure is a panic")]

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use reeve_testing::command::Running;
use reeve_testing::grpc::Client;
use reeve_testing::{ports, wait_until};

#[test]
fn an_acknowledged_put_is_in_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let endpoint = format!("127.0.0.1:{}", ports::free());
    let _server = Running::start(
        Command::new(env!("CARGO_BIN_EXE_reeve-floor"))
            .arg(format!("--data-dir={}", directory.path().display()))
            .arg(format!("--listen-client-urls=http://{endpoint}")),
    );
    wait_until!(
        Duration::from_secs(120),
        TcpStream::connect(&endpoint).is_ok(),
        "the floor did not start"
    );

    reeve_testing::run(async {
        let mut client = Client::connect(&endpoint).await;
        for value in ["first value", "second value"] {
            client.put(b"key", value.as_bytes()).await.unwrap();
            let log = std::fs::read(directory.path().join("floor.wal")).unwrap();
            assert!(String::from_utf8_lossy(&log[..1 << 16]).contains(value));
        }
    });
}
