//! Notifications to systemd (sd_notify(3)), and the signals of a supervisor.

use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{ports, process, scheduler};
use rustix::process::Signal;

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

#[test]
fn the_signals_that_etcd_ignores_do_not_end_a_member() {
    let _permit = scheduler::shared();
    let mut server = Launch::under_test().start();
    for signal in [
        Signal::USR1,
        Signal::USR2,
        Signal::ALARM,
        Signal::VTALARM,
        Signal::IO,
        Signal::POWER,
        Signal::XCPU,
    ] {
        process::signal(server.pid(), signal);
    }
    let status = server.stop_with_signal(Signal::TERM);
    assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
}
