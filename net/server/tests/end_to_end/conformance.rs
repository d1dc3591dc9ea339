//! Checks HTTP/2 and HPACK conformance with h2spec.

use std::process::Command;

use reeve_testing::programs::{Oracle, only_for_reeve};
use reeve_testing::scheduler;
use reeve_testing::server::Launch;

#[test]
fn h2spec_passes_in_strict_mode() {
    let _permit = scheduler::shared();
    let test = "h2spec_passes_in_strict_mode";
    // etcd fails some of the checks.
    if !only_for_reeve(test) {
        return;
    }
    let Some(h2spec) = Oracle::find(test).and_then(|oracle| oracle.h2spec()) else {
        return;
    };
    let mut server = Launch::under_test().start();
    let endpoint = server.endpoint();
    let (_, port) = endpoint.rsplit_once(':').expect("missing port");
    let output = Command::new(h2spec)
        .args(["--strict", "--timeout", "10"])
        .args(["--path", "/etcdserverpb.KV/Range"])
        .args(["--host", "127.0.0.1", "--port", port])
        .output()
        .expect("failed to run h2spec");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{report}");
    // Make sure that h2spec actually ran its checks.
    assert!(
        report.contains("146 passed, 0 skipped, 0 failed"),
        "{report}"
    );
    assert!(server.is_running());
    server.assert_log_is_clean();
}
