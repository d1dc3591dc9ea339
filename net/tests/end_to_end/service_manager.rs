//! Notifications to systemd (sd_notify(3)).

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{ports, scheduler};

const EXTEND: &str = "EXTEND_TIMEOUT_USEC=";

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
    // A slow start extends the timeout first.
    let next_state =
        || std::iter::repeat_with(next_notification).find(|state| !state.starts_with(EXTEND));
    assert_eq!(next_state().as_deref(), Some("READY=1"));
    server.terminate();
    assert_eq!(next_state().as_deref(), Some("STOPPING=1"));

    // The other member never starts.
    let own = format!("http://127.0.0.1:{}", server.peer_port());
    let other = format!("http://127.0.0.1:{}", ports::free());
    let _waiting = server
        .launch()
        .data_dir(folder.path().join("data"))
        .argument(format!("--initial-cluster=default={own},other={other}"))
        .spawn();
    assert!(next_notification().starts_with(EXTEND));
}
