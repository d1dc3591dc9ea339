//! Notifications to systemd (sd_notify(3)).

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use reeve_testing::programs::only_for_reeve;
use reeve_testing::scheduler;
use reeve_testing::server::Launch;

#[test]
fn systemd_is_notified_of_readiness_and_shutdown() {
    let _permit = scheduler::shared();
    // etcd also requires systemd's runtime directory to exist.
    if !only_for_reeve("systemd_is_notified_of_readiness_and_shutdown") {
        return;
    }
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let path = folder.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("bind failed");
    let timeout = Some(Duration::from_secs(60));
    manager
        .set_read_timeout(timeout)
        .expect("failed to set the read timeout");
    let next_notification = || {
        let mut state = [0; 256];
        let length = manager.recv(&mut state).expect("no notification");
        String::from_utf8_lossy(&state[..length]).into_owned()
    };
    let path = path.to_str().expect("invalid UTF-8");
    let mut server = Launch::under_test()
        .environment("NOTIFY_SOCKET", path)
        .start();
    assert_eq!(next_notification(), "READY=1");
    server.terminate();
    assert_eq!(next_notification(), "STOPPING=1");
}
