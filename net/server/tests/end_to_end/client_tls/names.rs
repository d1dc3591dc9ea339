//! Authentication by client certificate, and CRLs on every port.

use rustls::version::TLS13;

use super::defaults::{chain, is_accepted};
use super::{CLIENT, Fixture, Subject, certificate_flags, flag, openssl, servers, start, try_put};
use reeve_testing::etcdctl::Etcdctl;
use reeve_testing::ports;
use reeve_testing::programs::{Oracle, under_test, under_test_is_reeve};

/// Makes two users: `root`, and `ann`, who may read one key.
const USERS: [&str; 8] = [
    "user add root --no-password",
    "user grant-role root root",
    "user add ann --no-password",
    "role add role",
    "role grant-permission role read a",
    "user grant-role ann role",
    "put a value",
    "auth enable",
];

const COMMANDS: [&str; 4] = ["get a", "get b", "put a other", "user list"];

#[test]
#[allow(clippy::too_many_lines, reason = "a row for each name")]
fn the_common_name_identifies_the_user() {
    let Some(oracle) = Oracle::find("the_common_name_identifies_the_user") else {
        return;
    };
    let fixture = Fixture::new();
    let issue_for = |name| fixture.client(name, Subject { name, ..CLIENT });
    let [root, ann, eve] = ["root", "ann", "eve"].map(issue_for);
    // A certificate with an organization but no common name.
    let anonymous = fixture.client("nobody", CLIENT);
    let ca_files = fixture.ca.write_as_leaf(fixture.path());
    let (key, request) = (anonymous.key.display(), fixture.path().join("nobody.csr"));
    let openssl_arguments = format!(
        "req -new -key {key} -subj /O=reeve -out {}",
        request.display()
    );
    if openssl::run(&openssl_arguments).is_none() {
        return reeve_testing::skip("logins by certificates: openssl is not installed");
    }
    let sign_command = format!(
        "x509 -req -in {} -CA {} -CAkey {} -set_serial 77 -days 3 -out {}",
        request.display(),
        ca_files.certificate.display(),
        ca_files.key.display(),
        anonymous.certificate.display()
    );
    openssl::run(&sign_command).expect("openssl x509 failed");
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &fixture.trusted_ca),
    ];
    let results = servers(&oracle).map(|(server_name, program)| {
        let server = start(program, &fixture.server, &arguments);
        let etcdctl = Etcdctl {
            program: oracle.etcdctl(),
            endpoint: format!("https://{}", server.endpoint()),
        };
        let run = |files, command: &str| {
            let mut words: Vec<String> = command.split(' ').map(str::to_owned).collect();
            words.push(flag("cacert", &fixture.trusted_ca));
            words.extend(certificate_flags(files));
            let response = etcdctl.request(&words);
            // The server's message is at the end of the line, after the address.
            let error = String::from_utf8_lossy(&response.stderr).into_owned();
            let error = error
                .rsplit("desc = ")
                .next()
                .unwrap_or_default()
                .to_owned();
            (response.code, response.stdout, error)
        };
        for command in USERS {
            let (code, _, error) = run(&root, command);
            assert_eq!(code, Some(0), "{server_name}: {command}: {error}");
        }
        let test_clients = [
            ("root", &root),
            ("ann", &ann),
            ("eve", &eve),
            ("nobody", &anonymous),
        ];
        let outcomes = test_clients.iter().flat_map(|(client_name, files)| {
            let run = &run;
            COMMANDS.map(|command| (format!("{client_name}: {command}"), run(files, command)))
        });
        outcomes.collect::<Vec<_>>()
    });
    let [etcd, actual] = results;
    assert_eq!(actual, etcd);
    let succeeded = |what: &str| {
        let found = actual.iter().find(|(label, _)| label == what);
        found.map(|(_, (code, ..))| *code == Some(0))
    };
    assert_eq!(
        (succeeded("ann: get a"), succeeded("ann: get b")),
        (Some(true), Some(false))
    );
    assert_eq!(
        (succeeded("root: get b"), succeeded("nobody: get a")),
        (Some(true), Some(false))
    );
}

/// etcd once checked the CRL only on the gRPC port.
#[test]
fn revoked_certificates_are_refused_on_every_port() {
    let Some(oracle) = Oracle::find("revoked_certificates_are_refused_on_every_port") else {
        return;
    };
    let fixture = Fixture::new();
    let good = fixture.client("good", CLIENT);
    let revoked = fixture.client(
        "revoked",
        Subject {
            serial: 22,
            ..CLIENT
        },
    );
    let trusted_ca = chain(&fixture.trusted_ca).remove(0);
    for (server_name, program) in servers(&oracle) {
        let addresses = [ports::free(), ports::free()].map(|port| format!("127.0.0.1:{port}"));
        let arguments = [
            "--client-cert-auth".to_owned(),
            flag("trusted-ca-file", &fixture.trusted_ca),
            flag("client-crl-file", &fixture.revoke(&[22])),
            format!("--listen-client-http-urls=https://{}", addresses[0]),
            format!("--listen-metrics-urls=https://{}", addresses[1]),
        ];
        let server = start(program, &fixture.server, &arguments);
        for address in &addresses {
            let outcomes =
                [&good, &revoked].map(|files| is_accepted(address, &trusted_ca, files, &TLS13));
            assert_eq!(outcomes, [true, false], "{server_name}: {address}");
        }
        let mut tls_flags = vec![flag("cacert", &fixture.trusted_ca)];
        tls_flags.extend(certificate_flags(&revoked));
        assert_ne!(
            try_put(&oracle, &server, "https", &tls_flags).code,
            Some(0),
            "{server_name}"
        );
    }
}

/// Each CA has its own CRL, so Reeve accepts several in one file. etcd reads only one CRL, in DER format.
#[test]
fn a_file_may_hold_several_crls() {
    if !under_test_is_reeve() {
        return;
    }
    let fixture = Fixture::new();
    let lists = [22, 23].map(|serial| {
        let list = fixture.ca.revoke(fixture.path(), &[serial]);
        std::fs::read(list).expect("failed to read the file")
    });
    let combined_crl = fixture.path().join("both.pem");
    std::fs::write(&combined_crl, lists.concat()).expect("failed to write the file");
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &fixture.trusted_ca),
        flag("client-crl-file", &combined_crl),
    ];
    let server = start(under_test(), &fixture.server, &arguments);
    let trusted_ca = chain(&fixture.trusted_ca).remove(0);
    for (serial, should_accept) in [(22, false), (23, false), (24, true)] {
        let files = fixture.client("client", Subject { serial, ..CLIENT });
        let outcomes = is_accepted(&server.endpoint(), &trusted_ca, &files, &TLS13);
        assert_eq!(outcomes, should_accept, "{serial}");
    }
}
