//! `reeveutl migrate --check`, and the membership flags of a copy.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::bad_input::fingerprint;
use super::old_etcd::old_etcd;
use super::refusals::{SMALL_QUOTA, cluster_with_http_proxy, put_long_keys};
use super::rolling::etcd_cluster;
use super::{ctl, data_flag, oracle, tool};
use reeve_testing::http1::Http;
use reeve_testing::server::{Launch, Server};
use reeve_testing::small_disk::SmallDisk;
use reeve_testing::{ports, programs, scheduler};

pub(super) const BLOCKED: i32 = 3;

/// The check runs the server next to the tool, so this prefers the tool next to the server under test.
pub(super) fn reeveutl() -> Option<PathBuf> {
    let sibling = programs::under_test().with_file_name("reeveutl");
    Some(sibling)
        .filter(|path| path.is_file())
        .or_else(|| programs::built_program("reeveutl"))
}

/// Runs the check, and asserts its exit code, that it prints each of `expected`, and that it leaves no temporary files.
pub(super) fn assert_check(
    reeveutl: &Path,
    flags: &[&str],
    code: i32,
    expected: &[&str],
) -> String {
    let scratch = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(reeveutl);
    command.args(["migrate", "--check"]).args(flags);
    let output = command
        .env("TMPDIR", scratch.path())
        .output()
        .expect("a tool");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{printed}");
    for text in expected {
        assert!(printed.contains(text), "no {text:?} in:\n{printed}");
    }
    assert!(fingerprint(scratch.path()).is_empty());
    printed
}

fn from_flag(server: &Server) -> String {
    format!("--from=http://{}", server.endpoint())
}

#[test]
fn the_snapshot_of_another_cluster_is_refused() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::check_other"), reeveutl()) else {
        return;
    };
    let other = Launch::program(oracle.etcd()).start();
    let advertised = format!("--advertise-client-urls={}", other.client_url());
    let etcd = Launch::program(oracle.etcd()).argument(advertised).start();
    let data = data_flag(etcd.data_dir());
    assert_check(&reeveutl, &[&data], 1, &["the snapshot came from cluster"]);
    assert_check(&reeveutl, &[&data, &from_flag(&etcd)], 0, &[]);
}

#[test]
fn unusable_advertised_urls_are_named_as_the_cause_of_unreadiness() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::check_advertised"), reeveutl()) else {
        return;
    };
    let advertised = format!("--advertise-client-urls=http://localhost:{}", ports::free());
    let plan = crate::members::Plan::new(3)
        .program(oracle.etcd())
        .without_proxies();
    let cluster = plan.start_with(|_, launch| launch.argument(advertised.clone()));
    for member in &cluster.members {
        super::split_brain::await_success(&oracle, member, "put a 1");
    }
    let urls: Vec<String> = cluster.members.iter().map(Server::client_url).collect();
    let from = format!("--from={}", urls.join(","));
    let data = data_flag(cluster.members[0].data_dir());
    assert_check(
        &reeveutl,
        &[&data, &from],
        0,
        &["none of its advertised client URLs"],
    );
}

/// etcd 3.4 reports its quota only as a metric, and has the v2 API.
#[test]
fn the_size_and_v2_keys_are_reported_for_a_running_and_a_stopped_member() {
    let test = "switch::check_size";
    let _permit = scheduler::shared();
    let (Some(_), Some(program), Some(reeveutl)) = (oracle(test), old_etcd(), reeveutl()) else {
        return;
    };
    let launch = Launch::program(program).argument("--enable-v2");
    let mut etcd = launch.argument(SMALL_QUOTA).start();
    let (from, data) = (from_flag(&etcd), data_flag(etcd.data_dir()));
    let printed = assert_check(&reeveutl, &[&from, &data], 0, &["quota of 2.5 MB"]);
    assert!(
        !printed.contains("v2") && !printed.contains("assumed"),
        "{printed}"
    );

    put_long_keys(&etcd, test);
    let created = Http::connect(&etcd.endpoint()).request("PUT", "/v2/keys/a?value=1", &[], "");
    assert_eq!(created.status, 201);
    let findings = ["exceeds the space quota", "v2 store has keys", "v3 ranges"];
    assert_check(&reeveutl, &[&from], BLOCKED, &findings);
    assert_check(&reeveutl, &[&data], BLOCKED, &findings);
    etcd.terminate();

    let before = fingerprint(etcd.data_dir());
    assert_check(&reeveutl, &[&data, SMALL_QUOTA], BLOCKED, &findings);
    assert_check(&reeveutl, &[&data, "-w=json"], 0, &[r#""blockers":[]"#]);
    assert_eq!(fingerprint(etcd.data_dir()), before);
}

#[test]
fn the_checks_flags_override_a_configuration_file() {
    let _permit = scheduler::shared();
    let (Some(program), Some(reeveutl)) = (oracle("switch::file").and(old_etcd()), reeveutl())
    else {
        return;
    };
    let keys = "auto-compaction-retention: '1'\nmax-learners: 2\n";
    let (_etcd, flag) = stopped_with_file(program, keys);
    assert_check(
        &reeveutl,
        &[&flag],
        BLOCKED,
        &["the key accept-wider-access"],
    );
    let accept = "--accept-wider-access=grpc-gateway";
    assert_check(
        &reeveutl,
        &[&flag, accept],
        0,
        &[
            "assumed --accept-wider-access=grpc-gateway",
            "Reeve will compact",
            "Reeve will apply them: max-learners",
        ],
    );
    let flags = [&flag, accept, "--quota-backend-bytes=1000"];
    assert_check(
        &reeveutl,
        &flags,
        BLOCKED,
        &["the quota is 1000", "assumed --quota"],
    );
}

/// A stopped member, and the flag for a configuration file that has its data directory and `keys`.
fn stopped_with_file(program: PathBuf, keys: &str) -> (Server, String) {
    let mut etcd = Launch::program(program).start();
    etcd.terminate();
    let file = etcd.data_dir().with_file_name("etcd.yaml");
    let text = format!("data-dir: {}\n{keys}", etcd.data_dir().display());
    std::fs::write(&file, text).expect("a file");
    (etcd, format!("--config-file={}", file.display()))
}

#[test]
fn tls_keys_that_only_reeve_reads_are_a_blocker() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::tls_keys"), reeveutl()) else {
        return;
    };
    let keys = "client-cert-auth: false\npeer-auto-tls: true\nclient-transport-security:\n  auto-tls: true\n";
    let (_etcd, flag) = stopped_with_file(oracle.etcd(), keys);
    let findings = ["--accept-wider-access=tls-keys ", "keys are: peer-auto-tls"];
    assert_check(&reeveutl, &[&flag], BLOCKED, &findings);
    assert_check(
        &reeveutl,
        &[&flag, "--accept-wider-access=tls-keys"],
        0,
        &[],
    );
}

#[test]
fn a_leftover_force_new_cluster_is_a_blocker() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::check_force"), reeveutl()) else {
        return;
    };
    let cluster = etcd_cluster(&oracle, 3);
    let server = &cluster.members[0];
    let file = server.data_dir().with_file_name("etcd.env");
    let text = format!(
        "ETCD_DATA_DIR={}\nETCD_FORCE_NEW_CLUSTER=true\nETCD_LOG_OUTPUTS=missing/etcd.log\n",
        server.data_dir().display()
    );
    std::fs::write(&file, text).expect("a file");
    let flags = [
        &format!("--env-file={}", file.display())[..],
        &from_flag(server),
    ];
    assert_check(
        &reeveutl,
        &flags,
        BLOCKED,
        &["Start without the flag", "log file missing/etcd.log"],
    );
}

#[test]
fn the_check_does_not_fill_the_volume_of_etcd() {
    let test = "switch::check_space";
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl), Some(disk)) =
        (oracle(test), reeveutl(), SmallDisk::mount(test, 300))
    else {
        return;
    };
    let etcd = Launch::program(oracle.etcd())
        .data_dir(disk.path().join("data"))
        .start();
    let mut command = Command::new(reeveutl);
    command.args(["migrate", "--check", &data_flag(etcd.data_dir())]);
    let output = command.env("TMPDIR", disk.path()).output().expect("a tool");
    let is_refused = String::from_utf8_lossy(&output.stderr).contains("set TMPDIR");
    assert!(is_refused && output.status.code() == Some(1), "{output:?}");
}

#[test]
fn an_even_number_of_voters_is_a_blocker() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::check_voters"), reeveutl()) else {
        return;
    };
    let mut cluster = etcd_cluster(&oracle, 2);
    let (from, findings) = (
        from_flag(&cluster.members[0]),
        ["with 2 voters", "1 blocker"],
    );
    assert_check(&reeveutl, &[&from], BLOCKED, &findings);
    cluster.kill(0);
    let data = data_flag(cluster.members[0].data_dir());
    assert_check(&reeveutl, &[&data], BLOCKED, &findings);
}

#[test]
fn a_stopped_voter_and_an_http_proxy_are_blockers() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::check_peers"), reeveutl()) else {
        return;
    };
    let (mut cluster, _) = cluster_with_http_proxy(&oracle);
    cluster.make_leader(1);
    cluster.kill(2);
    let findings = [
        "(m1) leads to an HTTP reverse proxy",
        "(m3) does not respond",
        "2 blockers",
    ];
    let server = &cluster.members[1];
    for flag in [from_flag(server), data_flag(server.data_dir())] {
        assert_check(&reeveutl, &[&flag], BLOCKED, &findings);
    }
}

#[test]
fn a_member_that_cannot_be_dialed_is_reported() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::check_own_url"), reeveutl()) else {
        return;
    };
    let cluster = etcd_cluster(&oracle, 3);
    let server = &cluster.members[0];
    let members = ctl(&oracle, server, "member list");
    let own = members.lines().find(|line| line.contains(", m1, "));
    let (id, _) = own.and_then(|line| line.split_once(',')).expect("a member");
    let url = format!("http://127.0.0.1:{}", ports::free());
    ctl(
        &oracle,
        server,
        &format!("member update {id} --peer-urls={url}"),
    );
    // A linearizable read, so that a peer has applied the change.
    ctl(&oracle, &cluster.members[1], "get key");
    let flag = data_flag(server.data_dir());
    assert_check(&reeveutl, &[&flag], 0, &["at its own peer URL"]);
}

#[test]
fn a_copy_refuses_a_corrupt_alarm() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::copy_alarm"), reeveutl()) else {
        return;
    };
    let mut etcd = Launch::program(oracle.etcd()).start();
    let alarm = r#"{"action":"ACTIVATE","memberID":"5","alarm":"CORRUPT"}"#;
    let raised =
        Http::connect(&etcd.endpoint()).request("POST", "/v3/maintenance/alarm", &[], alarm);
    assert_eq!(raised.status, 200);
    let folder = etcd.data_dir().to_owned();
    let assert_refused = |name: &str, flags: &[&str]| {
        let data = data_flag(&folder.with_file_name(name));
        let command = ["migrate", &data];
        let (succeeded, printed) = tool(&reeveutl, &[&command, flags].concat());
        assert!(!succeeded && printed.contains("CORRUPT alarm"), "{printed}");
    };
    assert_refused("running", &[&from_flag(&etcd), "--cut-over"]);
    etcd.terminate();
    assert_refused("stopped", &[&format!("--from={}", folder.display())]);
}

#[test]
fn a_copy_with_a_new_token_keeps_the_peer_url() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::token"), reeveutl()) else {
        return;
    };
    let mut etcd = Launch::program(oracle.etcd()).start();
    let (folder, peer_url) = (
        etcd.data_dir().to_owned(),
        etcd.launch().cluster_config().peer_url,
    );
    let copy = |from: &str, name: &str, flags: &[&str]| {
        let data = data_flag(&folder.with_file_name(name));
        let command = ["migrate", from, &data, "--initial-cluster-token=new"];
        let (succeeded, printed) = tool(&reeveutl, &[&command, flags].concat());
        assert!(succeeded, "{printed}");
    };
    copy(&from_flag(&etcd), "running", &["--cut-over"]);
    let original = ctl(&oracle, &etcd, "member list");
    etcd.terminate();
    copy(&format!("--from={}", folder.display()), "stopped", &[]);
    for name in ["running", "stopped"] {
        let reeve = super::as_reeve(&etcd).data_dir(folder.with_file_name(name));
        let members = ctl(&oracle, &reeve.start(), "member list");
        assert!(
            members.contains(&peer_url) && members != original,
            "{members}"
        );
    }
}
