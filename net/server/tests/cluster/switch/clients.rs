//! What the clients of a member in standby see: either they are served, or they get an error that they retry and the member is not
//! ready.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use super::check::{assert_check, reeveutl};
use super::rolling::{FORWARDING, WAITING, etcd_cluster, replace};
use super::{READY, as_reeve, await_log, await_true, data_flag, oracle, status_of, tool};
use crate::members::Plan;
use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::http1::Http;
use reeve_testing::server::Server;
use reeve_testing::{ports, programs, scheduler};

#[test]
fn http_clients_get_errors_that_they_retry_during_the_pause() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::retried") else {
        return;
    };
    let mut cluster = etcd_cluster(&oracle, 2);
    replace(&mut cluster, 0, &programs::under_test());
    await_log(&cluster.members[0], WAITING);
    let endpoint = cluster.members[0].endpoint();
    for (method, path) in [
        ("POST", "/v3/kv/put"),
        ("POST", "/v3beta/kv/range"),
        ("GET", "/version"),
    ] {
        let response = Http::connect(&endpoint).request(method, path, &[], "{}");
        assert!(
            response.status == 503 && response.body.contains(r#""code":14"#),
            "{response:?}"
        );
    }
    let mut stream = TcpStream::connect(&endpoint).expect("a connection");
    let request = stream.write_all(b"GET /v2/keys/a HTTP/1.1\r\nHost: localhost\r\n\r\n");
    request.expect("a request");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("a response");
    assert!(
        text.starts_with("HTTP/1.1 503") && !text.ends_with("0\r\n\r\n"),
        "{text}"
    );
}

/// Three etcd members whose certificates have only their own address, as in the TLS guide. Each has a plaintext listener too.
struct OwnAddresses {
    members: Vec<Server>,
    folder: tempfile::TempDir,
    plaintext: Vec<String>,
}

impl OwnAddresses {
    /// The first `strict` members require client certificates. All certificates are also valid for `shared_hosts`.
    fn start(etcd: &Path, strict: usize, shared_hosts: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        let authority = CertificateAuthority::new("ca");
        std::fs::rename(authority.write(folder.path()), folder.path().join("ca")).expect("a file");
        let issue = |name: &str, host: &str| {
            let subject = Subject {
                name,
                hosts: &[&[host], shared_hosts].concat(),
                ..Subject::LOCAL
            };
            let files = authority.issue(folder.path(), name, subject);
            for (file, kind) in [(files.certificate, "cert"), (files.key, "key")] {
                std::fs::rename(file, folder.path().join(format!("{name}-{kind}")))
                    .expect("a file");
            }
        };
        issue("root", "client");
        let (plan, directory) = (Plan::new(3), folder.path().display());
        let plaintext: Vec<String> = (0..3)
            .map(|_| format!("127.0.0.1:{}", ports::free()))
            .collect();
        let peers = plan
            .ports
            .iter()
            .zip(0..)
            .map(|((_, port), n)| format!("m{n}=http://127.0.0.1:{port}"));
        let peers = peers.collect::<Vec<_>>().join(",");
        let spawn = |(n, (client, peer)): (usize, &(u16, u16))| {
            let (name, host) = (format!("m{n}"), format!("127.0.0.{}", n + 2));
            issue(&name, &host);
            let mut flags = format!(
                "--listen-client-urls=https://{host}:{client},http://{} --advertise-client-urls=https://{host}:{client} \
                 --cert-file={directory}/{name}-cert --key-file={directory}/{name}-key --bcrypt-cost=4",
                plaintext[n]
            );
            if n < strict {
                flags += &format!(" --trusted-ca-file={directory}/ca --client-cert-auth");
            }
            let launch =
                reeve_testing::server::Launch::program(etcd.to_owned()).client_port(*client);
            let launch = launch.member(&name, &format!("http://127.0.0.1:{peer}"), &peers);
            launch
                .arguments(&flags.split(' ').collect::<Vec<_>>())
                .spawn()
        };
        let members: Vec<Server> = plan.ports.iter().enumerate().map(spawn).collect();
        members.iter().for_each(|member| await_log(member, READY));
        OwnAddresses {
            members,
            folder,
            plaintext,
        }
    }

    /// Runs etcdctl against the TLS port of the first member.
    fn ctl(&self, etcdctl: &Path, identity: Option<&str>, command: &str) -> (bool, String) {
        let (directory, port) = (self.folder.path().display(), self.members[0].client_port());
        let mut line =
            format!("--endpoints=https://127.0.0.2:{port} --cacert={directory}/ca {command}");
        if let Some(name) = identity {
            line += &format!(" --cert={directory}/{name}-cert --key={directory}/{name}-key");
        }
        tool(etcdctl, &line.split(' ').collect::<Vec<_>>())
    }

    fn replace_first(&mut self, flags: &[&str]) {
        self.members[0].terminate();
        self.members[0] = as_reeve(&self.members[0]).arguments(flags).spawn();
        await_log(&self.members[0], FORWARDING);
    }
}

#[test]
fn a_ready_member_serves_on_every_listener() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::listeners"), reeveutl()) else {
        return;
    };
    let mut cluster = OwnAddresses::start(&oracle.etcd(), 1, &[]);
    cluster.replace_first(&[]);
    await_true("readiness", || {
        status_of(&cluster.plaintext[0], "/readyz") == 200
    });
    await_true("a put", || {
        cluster.ctl(&oracle.etcdctl(), Some("root"), "put a 1").0
    });
    let range = Http::connect(&cluster.plaintext[0]).request(
        "POST",
        "/v3/kv/range",
        &[],
        r#"{"key":"YQ=="}"#,
    );
    assert!(range.body.contains("MQ=="), "{range:?}");
    let without_certificate = cluster.ctl(&oracle.etcdctl(), None, "get a --command-timeout=1s");
    assert!(!without_certificate.0, "{without_certificate:?}");

    // The check does not call the forwarding member down.
    let mut check = std::process::Command::new(reeveutl);
    let from = format!(
        "--from=https://127.0.0.3:{}",
        cluster.members[1].client_port()
    );
    for (name, file) in [("CACERT", "ca"), ("CERT", "root-cert"), ("KEY", "root-key")] {
        check.env(format!("ETCDCTL_{name}"), cluster.folder.path().join(file));
    }
    let output = check
        .args(["migrate", "--check", &from])
        .output()
        .expect("a tool");
    let is_reported = String::from_utf8_lossy(&output.stdout).contains("forwards its clients");
    assert!(output.status.success() && is_reported, "{output:?}");
}

/// etcd would take a client for the user in the member's certificate, also if authentication is enabled after the member has started.
#[test]
fn no_client_acts_as_the_user_in_the_members_certificate() {
    let _permit = scheduler::shared();
    let (Some(oracle), Some(reeveutl)) = (oracle("switch::unserved"), reeveutl()) else {
        return;
    };
    let mut cluster = OwnAddresses::start(&oracle.etcd(), 3, &[]);
    // The check itself uses the member's certificate.
    let data = data_flag(cluster.members[0].data_dir());
    assert_check(&reeveutl, &[&data], 0, &["will not be ready"]);
    cluster.replace_first(&[]);
    // A client that also knows another member sees no error.
    let other = format!(
        "--endpoints=https://127.0.0.3:{}",
        cluster.members[1].client_port()
    );
    let as_root = |cluster: &OwnAddresses, command: &str| {
        cluster.ctl(
            &oracle.etcdctl(),
            Some("root"),
            &format!("{other} {command}"),
        )
    };
    await_true("a leader", || as_root(&cluster, "put a 1").0);
    let users = "user add root:x,user grant-role root root,user add m0:x,user grant-role m0 root,auth enable";
    for command in users.split(',') {
        let (succeeded, printed) = as_root(&cluster, &format!("{command} --command-timeout=60s"));
        assert!(succeeded && !printed.contains("switching"), "{printed}");
    }
    let assert_unserved = |cluster: &OwnAddresses| {
        let request = |method, path, body| {
            Http::connect(&cluster.plaintext[0]).request(method, path, &[], body)
        };
        let put = format!(
            "--endpoints=http://{} put a 2 --command-timeout=1s",
            cluster.plaintext[0]
        );
        let (succeeded, printed) = tool(&oracle.etcdctl(), &put.split(' ').collect::<Vec<_>>());
        assert!(!succeeded, "{printed}");
        assert_eq!(
            request("POST", "/v3/kv/put", r#"{"key":"YQ=="}"#).status,
            503
        );
        let ready = request("GET", "/readyz", "");
        assert!(
            ready.status == 503 && ready.body.contains("Replace the next member"),
            "{ready:?}"
        );
    };
    assert_unserved(&cluster);
    // The flag of the other members decides.
    cluster.replace_first(&["--client-cert-auth=false"]);
    assert_unserved(&cluster);
}

#[test]
fn a_member_that_requires_certificates_passes_no_client_through_without_one() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::stricter") else {
        return;
    };
    let mut cluster = OwnAddresses::start(&oracle.etcd(), 1, &["127.0.0.2"]);
    cluster.replace_first(&[]);
    await_true("a put", || {
        cluster.ctl(&oracle.etcdctl(), Some("root"), "put a 1").0
    });
    let without_certificate = cluster.ctl(&oracle.etcdctl(), None, "get a --command-timeout=2s");
    assert!(!without_certificate.0, "{without_certificate:?}");
}

#[test]
fn a_private_ca_that_is_not_trusted_is_named_as_the_cause_of_unreadiness() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::private_ca") else {
        return;
    };
    let mut cluster = OwnAddresses::start(&oracle.etcd(), 0, &[]);
    cluster.replace_first(&[]);
    let ready = Http::connect(&cluster.plaintext[0]).request("GET", "/readyz", &[], "");
    assert!(ready.body.contains("set SSL_CERT_FILE"), "{ready:?}");

    let ca = cluster.folder.path().join("ca").display().to_string();
    cluster.members[0].terminate();
    let launch = cluster.members[0].launch();
    cluster.members[0] = launch.environment("SSL_CERT_FILE", &ca).spawn();
    await_log(&cluster.members[0], FORWARDING);
    await_true("a put", || {
        cluster.ctl(&oracle.etcdctl(), None, "put a 1").0
    });
}
