//! What a service manager is told, as systemd's sd_notify(3) has it.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use reeve_testing::programs::only_for_reeve;
use reeve_testing::scheduler;
use reeve_testing::server::Launch;

#[test]
fn the_service_manager_hears_when_clients_are_served_and_when_that_ends() {
    let _permit = scheduler::shared();
    // etcd looks for systemd's own folder besides.
    if !only_for_reeve("the_service_manager_hears") {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("a socket");
    let patience = Some(Duration::from_secs(60));
    manager.set_read_timeout(patience).expect("a timeout");
    let heard = || {
        let mut state = [0; 256];
        let length = manager.recv(&mut state).expect("the server tells");
        String::from_utf8_lossy(&state[..length]).into_owned()
    };
    let path = path.to_str().expect("a path");
    let mut server = Launch::under_test()
        .environment("NOTIFY_SOCKET", path)
        .start();
    assert_eq!(heard(), "READY=1");
    server.terminate();
    assert_eq!(heard(), "STOPPING=1");
}
