//! Starting, using and stopping embedded members.

use crate::client::{TIMEOUT, address, eventually, get, http, put};
use reeve_net::embed::{Builder, Cluster, Error, Server};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[test]
fn a_cluster_keeps_writing_when_its_leader_stops() {
    let mut cluster = Cluster::temporary(3).unwrap();
    for (key, end) in [
        ("stop", Server::stop as fn(&_) -> _),
        ("kill", Server::kill),
    ] {
        let leader = eventually("a leader", || cluster.leader());
        let (old, other) = (
            &cluster.members()[leader],
            &cluster.members()[(leader + 1) % 3],
        );
        put(old, "before", key);
        end(old).unwrap();
        assert!(!old.is_ready() && !old.is_leader());
        assert!(TcpStream::connect(address(old)).is_err());
        put(other, key, "written");
        assert_eq!(get(other, "before").unwrap(), key);
        let before = (old.id(), old.client_url());
        let restarted = cluster.restart(leader).unwrap();
        restarted.wait_ready(TIMEOUT).unwrap();
        assert_eq!((restarted.id(), restarted.client_url()), before);
        assert_eq!(get(restarted, key).unwrap(), "written");
    }
    assert_eq!(cluster.restart(3).unwrap_err(), Error::NoSuchMember(3));
}

#[test]
fn data_survives_a_stop_and_a_kill_and_new_ports_are_published() {
    let directory = tempfile::tempdir().unwrap();
    let start = || {
        Builder::new(directory.path())
            .flag("log-level", "error")
            .start()
    };
    let server = start().unwrap();
    put(&server, "a", "1");
    server.stop().unwrap();
    assert_eq!(server.wait_ready(TIMEOUT), Err(Error::Stopped));
    let server = start().unwrap();
    put(&server, "b", "2");
    server.kill().unwrap();
    let server = start().unwrap();
    assert_eq!(
        [get(&server, "a").unwrap(), get(&server, "b").unwrap()],
        ["1", "2"]
    );
    let members = http(&server, "POST", "/v3/cluster/member/list", "{}").body;
    assert!(members.contains(&server.client_url()), "{members}");
}

#[test]
fn members_have_their_own_data_metrics_and_logs() {
    let start = |name: &str, metrics: &str| {
        let lines = Arc::new(Mutex::new(String::new()));
        let log = Arc::clone(&lines);
        let builder = Builder::temporary().name(name).flag("metrics", metrics);
        let builder = builder.flag("log-level", "info");
        let builder = builder.logger(move |_, line| log.lock().unwrap().push_str(line));
        (builder.start().unwrap(), lines)
    };
    let ((busy, busy_log), (idle, idle_log)) =
        (start("busy", "extensive"), start("quiet", "basic"));
    put(&busy, "key", "value");
    assert_eq!(get(&idle, "key"), None);
    for (server, puts, is_timed) in [(&busy, 1, true), (&idle, 0, false)] {
        let metrics = http(server, "GET", "/metrics", "").body;
        assert!(
            metrics.contains(&format!("\netcd_mvcc_put_total {puts}\n")),
            "{metrics}"
        );
        assert_eq!(metrics.contains("grpc_server_handling_seconds"), is_timed);
    }
    for (log, own, other) in [
        (busy_log, "Name:busy", "Name:quiet"),
        (idle_log, "Name:quiet", "Name:busy"),
    ] {
        let log = log.lock().unwrap();
        assert!(log.contains(own) && !log.contains(other), "{log}");
    }
}

#[test]
fn the_journals_thread_writes_to_its_members_log() {
    let directory = tempfile::tempdir().unwrap();
    let lines = Arc::new(Mutex::new(String::new()));
    let log = Arc::clone(&lines);
    let builder = Builder::new(directory.path()).flag("log-level", "warn");
    let builder = builder.logger(move |_, line| log.lock().unwrap().push_str(line));
    let server = builder.start().unwrap();
    put(&server, "key", "value");
    // The member saves its journal again when it stops.
    let journal = directory.path().join("member/reeve.journal");
    eventually("the journal's file", || std::fs::remove_file(&journal).ok());
    std::fs::create_dir(&journal).unwrap();
    server.stop().unwrap();
    let lines = lines.lock().unwrap();
    assert!(lines.contains("failed to save the times"), "{lines}");
}

#[test]
fn invalid_settings_and_busy_ports_leave_no_files() {
    let directory = tempfile::tempdir().unwrap();
    let builder = || Builder::new(directory.path().join("data"));
    for (flag, value, expected) in [
        ("no-such-flag", "1", "not defined"),
        ("election-timeout", "soon", "election-timeout"),
        ("memory-mlock", "true", "not available"),
        ("enable-pprof", "true", "not available"),
        ("self-repair", "true", "not available"),
        ("log-outputs", "stdout", "Builder::logger"),
        ("initial-cluster", "a=http://127.0.0.1:1", "fixed port"),
        (
            "advertise-client-urls",
            "https://127.0.0.1:0",
            "no listen URL",
        ),
        ("version", "true", "do not start"),
    ] {
        let error = builder().flag(flag, value).start().unwrap_err();
        assert!(
            matches!(&error, Error::Config(text) if text.contains(expected)),
            "{error}"
        );
    }
    assert!(matches!(
        builder().root_password("").start(),
        Err(Error::Config(_))
    ));
    assert!(matches!(
        Cluster::start([builder(), builder()]),
        Err(Error::Config(_))
    ));
    assert!(matches!(Cluster::temporary(0), Err(Error::Config(_))));
    assert!(matches!(
        Cluster::temporary(usize::MAX),
        Err(Error::Config(_))
    ));
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = holder.local_addr().unwrap().to_string();
    let error = builder().peer_url(&format!("http://{busy}")).start();
    assert_eq!(error.unwrap_err(), Error::AddressInUse(busy));
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[test]
fn the_failure_of_one_member_ends_the_start_of_its_cluster() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let unusable = Builder::new(file.path().join("data")).flag("log-level", "error");
    let error = Cluster::start([Builder::temporary(), unusable]).unwrap_err();
    let path = file.path().to_str().unwrap();
    assert!(
        matches!(&error, Error::Failed(text) if text.contains(path)),
        "{error}"
    );
}

#[test]
fn a_member_without_a_quorum_times_out_and_can_be_stopped() {
    let mut cluster = Cluster::temporary(2).unwrap();
    cluster.members()[0].kill().unwrap();
    cluster.members()[1].kill().unwrap();
    let (alone, timeout) = (cluster.restart(0).unwrap(), Duration::from_millis(300));
    assert_eq!(alone.wait_ready(timeout), Err(Error::Timeout(timeout)));
    alone.stop().unwrap();
}

#[test]
fn a_removed_member_reports_its_removal() {
    let cluster = Cluster::start(vec![
        Builder::temporary()
            .flag("strict-reconfig-check", false);
        2
    ]);
    let cluster = cluster.unwrap();
    let leader = eventually("a leader", || cluster.leader());
    let removed = &cluster.members()[1 - leader];
    let request = format!(r#"{{"ID": "{}"}}"#, removed.id().unwrap());
    let response = http(
        &cluster.members()[leader],
        "POST",
        "/v3/cluster/member/remove",
        &request,
    );
    assert_eq!(response.status, 200, "{}", response.body);
    assert_eq!(removed.wait(), Err(Error::Removed));
}

#[test]
fn the_root_password_is_required_from_the_first_request() {
    let builder = Builder::temporary().flag("bcrypt-cost", 4);
    let server = builder.root_password("secret").start().unwrap();
    let anonymous = http(&server, "POST", "/v3/kv/range", r#"{"key": "YQ=="}"#);
    assert!(
        anonymous.body.contains("user name is empty"),
        "{}",
        anonymous.body
    );
    let login = r#"{"name": "root", "password": "secret"}"#;
    assert_eq!(
        http(&server, "POST", "/v3/auth/authenticate", login).status,
        200
    );
}

#[test]
fn a_panic_on_a_reactor_stops_only_that_member() {
    let (bystander, directory) = (Server::temporary().unwrap(), tempfile::tempdir().unwrap());
    for reactors in [1, 4] {
        let builder = Builder::new(directory.path()).flag("reactors", reactors);
        let panics = |_, line: &str| assert!(!line.contains("ready to serve"), "on purpose");
        // The second start also shows that the first has released the data directory.
        let error = builder.logger(panics).start().unwrap_err();
        assert!(
            matches!(&error, Error::Failed(text) if text.contains("on purpose")),
            "{error}"
        );
    }
    put(&bystander, "key", "value");
}
