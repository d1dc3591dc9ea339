//! `reeveutl rollback --output-snapshot`, which takes a cluster of several members back to etcd.

use std::io::{self, Read as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use super::access::v2;
use super::check::reeveutl;
use super::old_etcd::old_etcd;
use super::rolling::{FORWARDING, await_serving, etcd_cluster, replace};
use super::split_brain::await_success;
use super::{as_reeve, await_log, await_true, ctl, data_flag, oracle, tool, try_ctl};
use crate::members::Plan;
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::http1::Http;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;
use reeve_testing::{ports, programs, scheduler};

/// A program of etcd 3.`minor`. `.ci/run build_oracle` builds these releases together.
pub(super) fn etcd_program(minor: u64, name: &str) -> PathBuf {
    let directory = if minor == 7 {
        "oracle".to_owned()
    } else {
        format!("etcd-3.{minor}")
    };
    Path::new(env!("CARGO_TARGET_TMPDIR"))
        .with_file_name(directory)
        .join(name)
}

#[test]
fn the_snapshot_has_every_write_and_etcd_can_be_upgraded_afterwards() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(_), Some(reeveutl)) =
        (oracle("switch::going_back"), old_etcd(), reeveutl())
    else {
        return;
    };
    let mut cluster = etcd_cluster(&oracle, 3);
    let folder = tempfile::tempdir().expect("a directory");
    let file = |minor: u64| {
        folder
            .path()
            .join(format!("3.{minor}.db"))
            .display()
            .to_string()
    };
    // This member still runs etcd at the end.
    let from = format!("--from={}", cluster.members[2].client_url());
    let go_back = |minor: u64| {
        let version = format!("--target-version=3.{minor}");
        tool(
            &reeveutl,
            &[
                "rollback",
                &from,
                &version,
                "--output-snapshot",
                &file(minor),
            ],
        )
    };
    replace(&mut cluster, 0, &programs::under_test());
    await_log(&cluster.members[0], FORWARDING);
    let (succeeded, printed) = go_back(5);
    assert!(
        !succeeded && printed.contains("no member runs Reeve"),
        "{printed}"
    );
    await_success(&oracle, &cluster.members[2], "put a before");
    replace(&mut cluster, 1, &programs::under_test());
    await_serving(&mut cluster, &[0, 1]);
    await_success(&oracle, &cluster.members[0], "put b after");
    await_success(&oracle, &cluster.members[0], "role add kept");
    let lease = ctl(&oracle, &cluster.members[0], "lease grant 900");
    let revoke = format!("lease revoke {}", lease.split(' ').nth(1).expect("an ID"));
    for minor in 4..=6 {
        let (succeeded, printed) = go_back(minor);
        assert!(succeeded && printed.contains("m1=http"), "{printed}");
    }
    assert!(!go_back(5).0, "an existing file is kept");
    for server in &cluster.members[..2] {
        await_success(&oracle, server, "get a");
        for change in ["put c lost", "del a", "role delete kept", &revoke] {
            let refusal = try_ctl(&oracle, server, change).stderr;
            let refusal = String::from_utf8_lossy(&refusal);
            assert!(refusal.contains("space exceeded"), "{change}: {refusal}");
        }
    }
    ctl(&oracle, &cluster.members[0], "alarm disarm");
    await_success(&oracle, &cluster.members[0], "put c later");
    assert_eq!(ctl(&oracle, &cluster.members[0], "del a"), "1\n");
    drop(cluster);
    let (succeeded, printed) = go_back(7);
    assert!(
        !succeeded && printed.contains("a running voter"),
        "{printed}"
    );

    for minor in 4..=6 {
        restore_and_upgrade(&oracle, minor..=minor + 1, &file(minor));
    }
}

#[test]
fn an_advertised_url_that_leads_to_another_cluster_is_not_used() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::other_cluster"), reeveutl()) else {
        return;
    };
    let other = Launch::under_test().start();
    let advertised = format!("--advertise-client-urls={}", other.client_url());
    let plan = Plan::new(3).program(oracle.etcd()).without_proxies();
    let cluster = plan.start_with(|_, launch| launch.argument(advertised.clone()));
    await_success(&oracle, &cluster.members[0], "put a 1");
    let folder = tempfile::tempdir().expect("a directory");
    let output = format!("--output-snapshot={}/back.db", folder.path().display());
    let from = format!("--from={}", cluster.members[0].client_url());
    let flags = ["rollback", &from, "--target-version=3.7", &output];
    let (succeeded, printed) = tool(&reeveutl, &flags);
    assert!(
        !succeeded && printed.contains("another cluster serves it"),
        "{printed}"
    );
    ctl(&oracle, &other, "put not frozen");
}

/// Forwards one connection to `port`. Calls `pause` whenever another `bytes` of responses have passed.
fn pausing_proxy(listener: &TcpListener, port: u16, bytes: u64, mut pause: impl FnMut()) {
    let (mut client, _) = listener.accept().expect("a connection");
    let mut server = TcpStream::connect(("127.0.0.1", port)).expect("the server");
    let clone = |stream: &TcpStream| stream.try_clone().expect("a socket");
    let (mut from, mut to) = (clone(&client), clone(&server));
    std::thread::spawn(move || {
        let _ = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both)
    });
    while io::copy(&mut (&mut server).take(bytes), &mut client).is_ok_and(|count| count == bytes) {
        pause();
    }
}

#[test]
fn the_snapshot_is_saved_while_leases_expire() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::back_leases"), reeveutl()) else {
        return;
    };
    let reeve = Launch::under_test().start();
    let post = |path: &str, body: String| {
        let response = Http::connect(&reeve.endpoint()).request("POST", path, &[], &body);
        assert_eq!(response.status, 200, "{}", response.body);
    };
    let value = "dnZ2".repeat(100_000);
    post(
        "/v3/kv/put",
        format!(r#"{{"key":"YQ==","value":"{value}"}}"#),
    );
    for ttl in 2..100 {
        post("/v3/lease/grant", format!(r#"{{"ID":{ttl},"TTL":{ttl}}}"#));
        post(
            "/v3/kv/put",
            format!(r#"{{"key":"bA{ttl:02}","lease":{ttl}}}"#),
        );
    }
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let from = format!(
        "--from=http://{}",
        listener.local_addr().expect("an address")
    );
    let file = reeve.data_dir().with_file_name("back.db");
    let output = format!("--output-snapshot={}", file.display());
    let (keys, mut pauses) = (|| ctl(&oracle, &reeve, "get a z --keys-only --hex"), 0);
    let (succeeded, printed) = std::thread::scope(|scope| {
        let run = scope.spawn(|| {
            tool(
                &reeveutl,
                &["rollback", &from, "--target-version=3.7", &output],
            )
        });
        // A lease expires during every download.
        pausing_proxy(&listener, reeve.client_port(), 250_000, || {
            let before = keys();
            await_true("an expiry", || keys() != before);
            pauses += 1;
        });
        run.join().expect("the tool")
    });
    assert!(succeeded && pauses > 0, "{pauses} pauses: {printed}");
}

#[test]
fn without_a_quorum_the_snapshot_comes_from_one_directory() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(_), Some(reeveutl)) =
        (oracle("switch::back_offline"), old_etcd(), reeveutl())
    else {
        return;
    };
    let mut cluster = Plan::new(3).without_proxies().stable_leader().start();
    let leader = cluster.leader();
    let (survivor, lagging) = ((leader + 1) % 3, (leader + 2) % 3);
    ctl(&oracle, &cluster.members[lagging], "put a before");
    cluster.kill(lagging);
    ctl(&oracle, &cluster.members[leader], "put b after");
    cluster.kill(leader);
    let data = [survivor, lagging].map(|member| cluster.members[member].data_dir().to_owned());
    let file = |member: usize| data[member].with_file_name("back.db").display().to_string();
    let go_back = |member: usize| {
        let (data, output) = (
            data_flag(&data[member]),
            format!("--output-snapshot={}", file(member)),
        );
        tool(
            &reeveutl,
            &["rollback", &data, "--target-version=3.4", &output],
        )
    };
    let (succeeded, printed) = go_back(0);
    assert!(!succeeded && printed.contains("stop it first"), "{printed}");
    cluster.kill(survivor);
    let (succeeded, printed) = tool(&reeveutl, &["rollback", &data_flag(&data[0])]);
    assert!(
        !succeeded && printed.contains("--output-snapshot"),
        "{printed}"
    );
    for (member, revision) in [(0, "revision 3 "), (1, "revision 2 ")] {
        let (_, verified) = tool(&reeveutl, &["verify", &data_flag(&data[member])]);
        let last_entry = verified.lines().last().expect("a line");
        let (succeeded, printed) = go_back(member);
        let expected = [revision, "may be missing", last_entry, "m1=http", "m2=http"];
        assert!(
            succeeded && expected.iter().all(|text| printed.contains(text)),
            "{printed}"
        );
    }
    restore_and_upgrade(&oracle, 4..=4, &file(0));
    // The directories are still Reeve's.
    for member in [survivor, lagging] {
        cluster.members[member] = cluster.members[member].launch().spawn();
    }
    await_serving(&mut cluster, &[survivor, lagging]);
    assert_eq!(
        ctl(&oracle, &cluster.members[lagging], "get b"),
        "b\nafter\n"
    );
}

fn restore_and_upgrade(oracle: &Oracle, minors: RangeInclusive<u64>, file: &str) {
    let minor = *minors.start();
    let launch = Launch::program(etcd_program(minor, "etcd"));
    let config = launch.cluster_config();
    let members = format!("--initial-cluster={}", config.initial_cluster);
    let own = format!("--initial-advertise-peer-urls={}", config.peer_url);
    let restore = [
        "snapshot",
        "restore",
        file,
        &data_flag(launch.folder()),
        &members,
        &own,
    ];
    let restorer = etcd_program(minor, if minor == 4 { "etcdctl" } else { "etcdutl" });
    let (succeeded, printed) = tool(&restorer, &restore);
    assert!(succeeded, "{printed}");
    for running in minors {
        let launch = launch.clone().with_program(&etcd_program(running, "etcd"));
        let mut etcd = launch.start_serving();
        await_true("the cluster version", || {
            let versions = Http::connect(&etcd.endpoint()).request("GET", "/version", &[], "");
            versions
                .body
                .contains(&format!(r#""etcdcluster":"3.{running}.0""#))
        });
        assert_eq!(ctl(oracle, &etcd, "get a z"), "a\nbefore\nb\nafter\n");
        ctl(oracle, &etcd, "put z 1");
        etcd.terminate();
    }
}

#[test]
fn v2_keys_are_copied_back_into_the_v2_store() {
    let _permit = scheduler::shared();
    let (Some(_), Some(program), Some(reeveutl)) =
        (oracle("switch::v2_back"), old_etcd(), reeveutl())
    else {
        return;
    };
    let mut etcd = Launch::program(program).argument("--enable-v2").start();
    let endpoint = etcd.endpoint();
    let request =
        |method, path: &str, body| v2(&endpoint, "", method, &format!("keys/{path}"), body);
    assert_eq!(request("PUT", "old", "value=1").status, 201);
    etcd.terminate();
    let mut reeve = as_reeve(&etcd).start();
    let written = [
        ("a%20b/_hidden", "value=x%26y", r#""value":"x"#),
        ("empty", "dir=true&ttl=900", r#""dir":true,"expiration""#),
        ("old", "value=2&ttl=900", r#""value":"2","expiration""#),
    ];
    for (path, body, _) in written {
        assert!(request("PUT", path, body).status < 300);
    }
    for number in 0..100 {
        assert_eq!(
            request("PUT", &format!("many/{number}"), "value=1").status,
            201
        );
    }
    let from = format!("--from={}", reeve.client_url());
    let (succeeded, printed) = tool(&reeveutl, &["rollback", "--copy-v2-keys", &from]);
    assert!(
        !succeeded && printed.contains("still runs Reeve"),
        "{printed}"
    );
    reeve.terminate();
    let (succeeded, printed) = tool(&reeveutl, &["rollback", &data_flag(etcd.data_dir())]);
    assert!(succeeded && printed.contains("will be empty"), "{printed}");
    let etcd = etcd.launch().start();
    await_true("the v2 API", || request("GET", "old", "").status == 404);
    let from = format!("--from={}", etcd.client_url());
    let (succeeded, printed) = tool(
        &reeveutl,
        &["rollback", "--copy-v2-keys", &from, "--user=root:x"],
    );
    assert!(
        !succeeded && printed.contains("Enable v2 authentication"),
        "{printed}"
    );
    for expected in [": 105 created, 0 already", ": 0 created, 105 already"] {
        let (succeeded, printed) = tool(&reeveutl, &["rollback", "--copy-v2-keys", &from]);
        assert!(succeeded && printed.contains(expected), "{printed}");
    }
    for (path, _, expected) in written {
        let body = request("GET", path, "").body;
        assert!(body.contains(expected), "{body}");
    }
}

#[test]
fn protected_keys_are_not_copied_into_a_public_v2_store() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(program), Some(reeveutl)) =
        (oracle("switch::v2_public"), old_etcd(), reeveutl())
    else {
        return;
    };
    let (folder, authority) = (
        tempfile::tempdir().expect("a directory"),
        CertificateAuthority::new("ca"),
    );
    let subject = Subject {
        name: "root",
        ..Subject::LOCAL
    };
    let (ca, files) = (
        authority.write(folder.path()),
        authority.issue(folder.path(), "root", subject),
    );
    let (ca, certificate, key) = (
        ca.display(),
        files.certificate.display(),
        files.key.display(),
    );
    let (port, secure) = (
        ports::free(),
        format!("https://127.0.0.1:{}", ports::free()),
    );
    let flags = format!(
        "--listen-client-urls=http://127.0.0.1:{port},{secure} --cert-file={certificate} --key-file={key} --trusted-ca-file={ca} \
         --client-cert-auth --enable-v2 --bcrypt-cost=4"
    );
    let launch = Launch::program(program).client_port(port);
    let etcd = launch
        .arguments(&flags.split(' ').collect::<Vec<_>>())
        .start();
    let setup = "put /_etcd/v2/secret/ 1,user add root:x,user grant-role root root,auth enable";
    for command in setup.split(',') {
        ctl(&oracle, &etcd, command);
    }
    let copy = format!(
        "rollback --copy-v2-keys --from={secure} --cacert={ca} --cert={certificate} --key={key}"
    );
    let assert_copy = |succeeds: bool, expected: &str| {
        let (succeeded, printed) = tool(&reeveutl, &copy.split(' ').collect::<Vec<_>>());
        assert!(
            succeeded == succeeds && printed.contains(expected),
            "{printed}"
        );
        assert_ne!(
            v2(&etcd.endpoint(), "", "GET", "keys/secret", "").status,
            200
        );
    };
    let status = |login, method, path, body| v2(&etcd.endpoint(), login, method, path, body).status;
    await_true("the v2 auth API", || {
        status(
            "",
            "PUT",
            "auth/users/root",
            r#"{"user":"root","password":"x"}"#,
        ) < 300
    });
    assert_copy(false, "Enable v2 authentication");
    assert_eq!(status("", "PUT", "auth/enable", ""), 200);
    assert_copy(false, "role remove guest");
    assert_eq!(status("root:x", "DELETE", "auth/roles/guest", ""), 200);
    assert_copy(true, ": 1 created");
}

#[test]
fn data_that_exceeds_the_quota_in_etcds_format_is_reported() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::back_quota"), reeveutl()) else {
        return;
    };
    let mut reeve = Launch::under_test()
        .argument("--quota-backend-bytes=1000000")
        .start();
    let value = "dnZ2".repeat(30_000);
    for _ in 0..15 {
        let put = format!(r#"{{"key":"YQ==","value":"{value}"}}"#);
        assert_eq!(
            Http::connect(&reeve.endpoint())
                .request("POST", "/v3/kv/put", &[], &put)
                .status,
            200
        );
    }
    let output = format!(
        "--output-snapshot={}",
        reeve.data_dir().with_file_name("back.db").display()
    );
    let from = format!("--from={}", reeve.client_url());
    let (succeeded, printed) = tool(
        &reeveutl,
        &["rollback", &from, "--target-version=3.5", &output],
    );
    assert!(
        succeeded && printed.contains("raise etcd's --quota-backend-bytes"),
        "{printed}"
    );
    ctl(&oracle, &reeve, "alarm disarm");
    reeve.terminate();
    let (succeeded, printed) = tool(&reeveutl, &["rollback", &data_flag(reeve.data_dir())]);
    let bytes = reeve
        .data_dir()
        .join("member/snap/db")
        .metadata()
        .expect("a database")
        .len();
    assert!(bytes > 1_000_000);
    assert!(!printed.contains("will be empty"), "{printed}");
    assert!(
        succeeded && printed.contains(&format!("more than {bytes}")),
        "{printed}"
    );
}
