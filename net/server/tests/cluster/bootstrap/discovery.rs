//! `--discovery-token` and `--discovery-endpoints`.

use super::{ports_for, programs_for, without_initial_cluster};
use crate::members::{Cluster, name};
use bytes::Bytes;
use reeve_api::etcdserverpb::{
    MemberListRequest, MemberListResponse, RangeRequest, RangeResponse, cluster_methods, kv_methods,
};
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::cluster::membership;
use reeve_testing::etcdctl::Etcdctl;
use reeve_testing::grpc::Client;
use reeve_testing::server::{EXIT_CORRUPT, Launch, Server};
use reeve_testing::{assert_success, ports, programs, run, scheduler, wait};
use rustix::process::Signal;
use std::fs;
use std::io::Read as _;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// A generous time limit that only detects hangs.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(60);

fn size_key(token: &str) -> String {
    format!("/_etcd/registry/{token}/_config/size")
}

/// The keys and values that members have registered under a token.
async fn registered(registry: &Server, token: &str) -> Vec<(String, String)> {
    let mut client = Client::connect(&registry.endpoint()).await;
    let request = RangeRequest {
        key: Bytes::from(format!("/_etcd/registry/{token}/members/")),
        range_end: Bytes::from(format!("/_etcd/registry/{token}/members0")),
        ..RangeRequest::default()
    };
    let response: RangeResponse = client
        .call(kv_methods::RANGE, &request)
        .await
        .expect("range failed");
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let pairs = response.kvs.iter();
    pairs
        .map(|pair| (text(&pair.key), text(&pair.value)))
        .collect()
}

async fn names(endpoint: &str) -> Vec<String> {
    let mut client = Client::connect(endpoint).await;
    let request = MemberListRequest { linearizable: true };
    let response: MemberListResponse = client
        .call(cluster_methods::MEMBER_LIST, &request)
        .await
        .expect("member list failed");
    let mut names: Vec<String> = response
        .members
        .into_iter()
        .map(|member| member.name)
        .collect();
    names.sort();
    names
}

fn discovering_member(
    program: &Path,
    registry: &Server,
    token: &str,
    member: usize,
    member_ports: (u16, u16),
) -> Launch {
    without_initial_cluster(program.to_owned(), &name(member), member_ports, "127.0.0.1")
        .argument(format!("--discovery-token={token}"))
        .argument(format!(
            "--discovery-endpoints=http://{}",
            registry.endpoint()
        ))
}

/// Bootstraps three members, kills and restarts one, and returns the keys and values that they registered.
fn bootstrap_cluster(
    program: &Path,
    registry: &Server,
    token: &str,
    member_ports: &[(u16, u16)],
) -> Vec<(String, String)> {
    run(async {
        let mut client = Client::connect(&registry.endpoint()).await;
        client
            .put(size_key(token).as_bytes(), b"3")
            .await
            .expect("put failed");
    });
    let launches = (0..3)
        .map(|member| discovering_member(program, registry, token, member, member_ports[member]));
    let mut cluster = Cluster::start(program.to_owned(), launches.collect(), None);
    let leader = cluster.leader();
    let endpoints = cluster.endpoints();
    assert_eq!(run(names(&endpoints[leader])), ["m1", "m2", "m3"]);
    run(async {
        let mut client = Client::connect(&endpoints[leader]).await;
        client.put(b"met", b"yes").await.expect("put failed");
    });
    cluster.kill(leader);
    let other = cluster.leader_other_than(Some(leader));
    run(async {
        let mut client = Client::connect(&endpoints[other]).await;
        let stored = client.get(b"met").await.expect("get failed");
        assert_eq!(stored.kvs[0].value, "yes");
    });
    cluster.restart(leader);
    run(registered(registry, token))
}

#[test]
fn discovery_works_through_etcd_and_reeve() {
    let _permit = scheduler::shared();
    let test = "discovery_works_through_etcd_and_reeve";
    let member_ports = ports_for(3);
    let mut all = Vec::new();
    for registry in programs_for(test) {
        let registry = Launch::program(registry).start();
        for (number, program) in programs_for(test).iter().enumerate() {
            // A token can be used only once, and it affects the member IDs.
            let token = format!("token-{number}");
            let registered = bootstrap_cluster(program, &registry, &token, &member_ports);
            assert_eq!(registered.len(), 3, "{registered:?}");
            all.push((token, registered));
        }
    }
    // The registered keys and values describe the members, and are the same whether the discovery cluster runs etcd or Reeve.
    for (token, registered) in &all {
        let mut values: Vec<&str> = registered.iter().map(|(_, value)| &**value).collect();
        values.sort_unstable();
        let expected: Vec<String> = (0..3)
            .map(|member| {
                format!(
                    "{}=http://127.0.0.1:{}",
                    name(member),
                    member_ports[member].1
                )
            })
            .collect();
        assert_eq!(values, expected);
        for (other, keys) in &all {
            assert!(
                token != other || registered == keys,
                "{registered:?} {keys:?}"
            );
        }
    }
}

#[test]
fn etcd_and_the_server_under_test_register_under_the_same_keys() {
    let _permit = scheduler::shared();
    let test = "etcd_and_the_server_under_test_register_under_the_same_keys";
    let member_ports = (ports::free(), ports::free());
    let mut all = Vec::new();
    for program in programs_for(test) {
        // In a shared registry, the second program would seem to have made the first one's registration.
        let registry = Launch::under_test().start();
        // Both members wait for further members, which never register.
        let token = "waiting";
        run(async {
            let mut client = Client::connect(&registry.endpoint()).await;
            client
                .put(size_key(token).as_bytes(), b"5")
                .await
                .expect("put failed");
        });
        let mut waiting = discovering_member(&program, &registry, token, 0, member_ports).spawn();
        let registered = wait::until_ok(DISCOVERY_TIMEOUT, || {
            let found = Some(run(registered(&registry, token))).filter(|found| !found.is_empty());
            found.ok_or_else(|| waiting.printed())
        });
        all.push(registered);
        // A waiting member can be shut down.
        waiting.stop_with_signal(Signal::TERM);
    }
    assert!(all.windows(2).all(|pair| pair[0] == pair[1]), "{all:?}");
}

/// Starts an etcd that requires TLS and a client certificate from its CA.
fn secured_registry(etcd: PathBuf, folder: &Path, ca: &CertificateAuthority, port: u16) -> Server {
    let files = ca.issue(folder, "registry", Subject::LOCAL);
    let url = format!("https://127.0.0.1:{port}");
    let registry = Launch::program(etcd)
        .client_port(port)
        // Later flags override earlier ones.
        .argument(format!("--listen-client-urls={url}"))
        .argument(format!("--advertise-client-urls={url}"))
        .argument(format!("--cert-file={}", files.certificate.display()))
        .argument(format!("--key-file={}", files.key.display()))
        .argument(format!("--trusted-ca-file={}", ca.write(folder).display()))
        .argument("--client-cert-auth");
    registry.start()
}

#[test]
fn the_discovery_cluster_is_verified_against_its_ca() {
    let _permit = scheduler::shared();
    let test = "the_discovery_cluster_is_verified_against_its_ca";
    let Some(oracle) = programs::Oracle::find(test) else {
        return;
    };
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let (registry_ca, other_ca) = (
        CertificateAuthority::new("ours"),
        CertificateAuthority::new("theirs"),
    );
    let registry = secured_registry(oracle.etcd(), folder.path(), &registry_ca, ports::free());
    let files = registry_ca.issue(folder.path(), "member", Subject::LOCAL);
    let trusted_ca = registry_ca.write(folder.path());
    let other_folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let other = other_ca.write(other_folder.path());
    let put = Etcdctl {
        program: oracle.etcdctl(),
        endpoint: format!("https://{}", registry.endpoint()),
    }
    .request(&[
        format!("--cacert={}", trusted_ca.display()),
        format!("--cert={}", files.certificate.display()),
        format!("--key={}", files.key.display()),
        "put".to_owned(),
        size_key("secret"),
        "1".to_owned(),
    ]);
    assert_success!(put.code, "{put:?}");
    let member = |ca: String| {
        let member_ports = (ports::free(), ports::free());
        without_initial_cluster(programs::under_test(), "m1", member_ports, "127.0.0.1")
            .argument("--discovery-token=secret")
            .argument(format!(
                "--discovery-endpoints=https://{}",
                registry.endpoint()
            ))
            .argument(format!("--discovery-cert={}", files.certificate.display()))
            .argument(format!("--discovery-key={}", files.key.display()))
            .argument(ca)
            .spawn()
    };
    let with_wrong_ca = member(format!("--discovery-cacert={}", other.display()));
    let refused = with_wrong_ca.stderr.wait(DISCOVERY_TIMEOUT, |lines| {
        let retry_line = "retry connecting to discovery service";
        lines.iter().any(|line| line.contains(retry_line))
    });
    assert!(refused, "{}", with_wrong_ca.stderr.lines_so_far().concat());
    drop(with_wrong_ca);
    for trust_flag in [
        format!("--discovery-cacert={}", trusted_ca.display()),
        "--discovery-insecure-skip-tls-verify".to_owned(),
    ] {
        let mut member = member(trust_flag);
        // The second member finds the cluster full, which proves that its TLS connection was accepted.
        let has_logged = member.stderr.wait(DISCOVERY_TIMEOUT, |lines| {
            let final_lines = [
                "ready to serve client requests",
                "discovery: cluster is full",
            ];
            let is_final_line = |line: &String| final_lines.iter().any(|end| line.contains(end));
            lines.iter().any(is_final_line)
        });
        assert!(has_logged, "{}", member.printed());
    }
}

#[test]
fn discovery_fails_if_the_cluster_is_full_or_has_no_size() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("discovery_fails_if_the_cluster_is_full_or_has_no_size") {
        return;
    }
    let registry = Launch::under_test().start();
    let member_ports = ports_for(2);
    let program = programs::under_test();
    let refused =
        discovering_member(&program, &registry, "none", 0, member_ports[0]).run_until_exit();
    assert_eq!(refused.code, Some(1), "{}", refused.stderr);
    let text = "failed to join discovery cluster (discovery: size key not found)";
    assert!(refused.stderr.contains(text), "{}", refused.stderr);
    run(async {
        let mut client = Client::connect(&registry.endpoint()).await;
        client
            .put(size_key("one").as_bytes(), b"1")
            .await
            .expect("put failed");
    });
    let first = discovering_member(&program, &registry, "one", 0, member_ports[0]).start();
    let refused =
        discovering_member(&program, &registry, "one", 1, member_ports[1]).run_until_exit();
    assert_eq!(refused.code, Some(1), "{}", refused.stderr);
    let text = "failed to join discovery cluster (discovery: cluster is full)";
    assert!(refused.stderr.contains(text), "{}", refused.stderr);
    assert_eq!(run(names(&first.endpoint())), ["m1"]);
}

/// The launch settings of a member with `--initial-cluster` instead of the discovery flags.
fn static_bootstrap_launch(member: usize, member_ports: &[(u16, u16)], data: &Path) -> Launch {
    let peer_urls = Vec::from_iter(
        member_ports
            .iter()
            .map(|(_, peer)| crate::members::url(*peer)),
    );
    Launch::under_test()
        .data_dir(data)
        .client_port(member_ports[member].0)
        .peer_port(member_ports[member].1)
        .membership(membership(member, &peer_urls, name))
}

/// The member is still registered in the discovery cluster, but has lost its votes and acknowledged entries.
#[test]
fn a_member_that_lost_its_disk_cannot_bootstrap_again() {
    let _permit = scheduler::shared();
    let test = "a_member_that_lost_its_disk_cannot_bootstrap_again";
    if !programs::only_for_reeve(test) {
        return;
    }
    let registry = Launch::under_test().start();
    let member_ports = ports_for(3);
    let program = programs::under_test();
    run(async {
        let mut client = Client::connect(&registry.endpoint()).await;
        let size = client.put(size_key("lost").as_bytes(), b"3").await;
        size.expect("failed to set the cluster size");
    });
    let launches = (0..3).map(|member| {
        discovering_member(&program, &registry, "lost", member, member_ports[member])
    });
    let mut cluster = Cluster::start(program.clone(), launches.collect(), None);
    cluster.make_leader(0);
    run(async {
        let mut client = Client::connect(&cluster.endpoints()[0]).await;
        client.put(b"kept", b"yes").await.expect("put failed");
    });
    cluster.kill(1);
    let data = cluster.members[1].data_dir().to_path_buf();
    fs::remove_dir_all(&data).expect("failed to remove the directory");
    let exit = cluster.members[1].launch().run_until_exit();
    assert_eq!(exit.code, EXIT_CORRUPT, "{}", exit.stderr);
    for fragment in ["has already been bootstrapped", "reeve rebuild"] {
        assert!(exit.stderr.contains(fragment), "{}", exit.stderr);
    }
    // `reeve rebuild` cannot learn the addresses of the other members from the discovery token.
    let command = cluster.members[1].launch().subcommand("rebuild");
    let exit = command.run_until_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.stderr);
    assert!(exit.stderr.contains("--initial-cluster"), "{}", exit.stderr);
    let rebuild_exit = static_bootstrap_launch(1, &member_ports, &data)
        .subcommand("rebuild")
        .run_until_exit();
    assert_success!(rebuild_exit.code, "{}", rebuild_exit.stderr);
    cluster.restart(1);
    assert_eq!(run(names(&cluster.endpoints()[0])), ["m1", "m2", "m3"]);
}

/// A crash during the creation of the first WAL segment leaves only the bootstrap record, which holds the discovery result.
#[test]
fn a_member_stopped_before_creating_its_wal_reuses_the_discovery_result() {
    let _permit = scheduler::shared();
    let test = "a_member_stopped_before_creating_its_wal_reuses_the_discovery_result";
    if !programs::only_for_reeve(test) {
        return;
    }
    let mut registry = Launch::under_test().start();
    let member_ports = (ports::free(), ports::free());
    run(async {
        let mut client = Client::connect(&registry.endpoint()).await;
        let size = client.put(size_key("found").as_bytes(), b"1").await;
        size.expect("failed to set the cluster size");
    });
    let program = programs::under_test();
    let mut member = discovering_member(&program, &registry, "found", 0, member_ports).start();
    member.terminate();
    registry.kill();
    let folder = member.data_dir().join("member");
    fs::remove_dir_all(folder.join("wal")).expect("failed to remove the directory");
    fs::remove_file(folder.join("snap/db")).expect("failed to remove the file");
    fs::create_dir(folder.join("wal")).expect("mkdir failed");
    fs::write(folder.join("wal/next.spare"), [0; 4096]).expect("failed to write the file");
    let bootstrap_record = folder.join("reeve.entrance");
    let text = fs::read_to_string(&bootstrap_record).expect("failed to read the file");
    let unused = text.replace(r#""begun":true"#, r#""begun":false"#);
    assert_ne!(unused, text);
    fs::write(&bootstrap_record, unused).expect("failed to write the file");
    member.restart();
    assert_eq!(run(names(&member.endpoint())), ["m1"]);
    let record_text = fs::read_to_string(&bootstrap_record).expect("failed to read the file");
    assert_eq!(record_text, text);
}

/// The first byte that a member sends to the discovery endpoint.
fn first_byte(program: &Path, setting: Option<&str>) -> u8 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind failed");
    let endpoint = listener.local_addr().expect("getsockname failed");
    let (byte_sender, first) = mpsc::channel();
    thread::spawn(move || {
        let (mut socket, _) = listener.accept().expect("accept failed");
        let mut byte = [0];
        socket.read_exact(&mut byte).expect("read failed");
        byte_sender.send(byte[0])
    });
    let member_ports = (ports::free(), ports::free());
    let launch = without_initial_cluster(program.to_owned(), "m1", member_ports, "127.0.0.1")
        .argument("--discovery-token=token")
        .argument(format!("--discovery-endpoints={endpoint}"));
    let launch = setting
        .into_iter()
        .fold(launch, |launch, more| launch.argument(more));
    let mut member = launch.spawn();
    let first = first.recv_timeout(DISCOVERY_TIMEOUT);
    first.unwrap_or_else(|_| panic!("timed out: the member sent nothing:\n{}", member.printed()))
}

#[test]
fn an_endpoint_without_a_scheme_follows_the_transport_flag() {
    let _permit = scheduler::shared();
    for program in programs_for("an_endpoint_without_a_scheme_follows_the_transport_flag") {
        // An HTTP/2 connection starts with "PRI", and a TLS connection starts with a record type byte.
        assert_eq!(first_byte(&program, None), b'P');
        let tls_flag = Some("--discovery-insecure-transport=false");
        assert_eq!(first_byte(&program, tls_flag), 0x16);
    }
}
