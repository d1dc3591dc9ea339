//! Traces of earlier releases. Each file in `released` is named after the commit whose `reeve-bench record` wrote it.

use std::process::Command;
use std::time::Duration;

use reeve_bench::client::Client;
use reeve_bench::messages::{requests, responses};
use reeve_bench::method::Method;
use reeve_bench::target::{Target, TlsFiles};
use reeve_testing::programs::built_program;
use reeve_testing::server::Launch;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_trace_of_0_8_0_replays() {
    assert_replays("ad4777cb");
}

#[test]
fn a_trace_of_0_7_0_replays() {
    assert_replays("cf40ecef");
}

#[test]
fn a_trace_of_0_6_0_replays() {
    assert_replays("f75a381d");
}

#[test]
fn a_trace_of_0_5_0_replays() {
    assert_replays("402ec8fb");
}

/// The trace has every kind of record: existing keys, a lease, puts, a delete, a compaction and the summary.
fn assert_replays(commit: &str) {
    let Some(reeve) = built_program("reeve") else {
        return;
    };
    let server = Launch::program(reeve).start();
    let crate_dir = env!("CARGO_MANIFEST_DIR");
    let trace = format!("{crate_dir}/tests/loads/released/{commit}.trace");

    let output = Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args([
            "replay",
            &trace,
            "--speed=1",
            "--endpoints",
            &server.endpoint(),
        ])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let target = Target::new(&[server.endpoint()], &TlsFiles::default(), TIMEOUT).unwrap();
    let mut client = Client::connect(&target, &target.endpoints[0], TIMEOUT).unwrap();
    let mut range_at = |revision| {
        let range = requests::Range {
            key: b"\0",
            end: b"\0",
            revision,
            ..Default::default()
        };
        client.call(Method::Range, |out| range.write(out))
    };
    let response = range_at(0).unwrap();
    let contents = responses::range_keys(&response).map(|found| {
        format!(
            "{}={}",
            found.key.escape_ascii(),
            found.value.escape_ascii()
        )
    });
    assert_eq!(
        Vec::from_iter(contents),
        ["changed=3", "kept=1", "leased=1", "new=2"]
    );
    assert!(range_at(2).unwrap_err().to_string().contains("compacted"));
}
