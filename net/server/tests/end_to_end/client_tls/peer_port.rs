//! How the peer TLS flags affect certificate validation on the peer port.

use rustls::version::TLS13;

use super::defaults::{chain, fetch};
use super::{CLIENT, Fixture, Subject, flag, servers};
use reeve_testing::ports;
use reeve_testing::programs::Oracle;
use reeve_testing::server::{Launch, Membership};

#[test]
fn peer_certificates_are_validated_as_configured() {
    let Some(oracle) = Oracle::find("peer_certificates_are_validated_as_configured") else {
        return;
    };
    let fixture = Fixture::new();
    let issue = |file, serial, hosts: &'static [&'static str]| {
        let subject = Subject {
            serial,
            hosts,
            ..CLIENT
        };
        fixture.client(file, subject)
    };
    let test_clients = [
        (issue("good", 40, &["127.0.0.1", "a.example"]), true),
        (issue("revoked", 22, &["127.0.0.1", "a.example"]), false),
        (issue("unnamed", 41, &["127.0.0.1"]), false),
        // Accepted because of `--peer-skip-client-san-verification`.
        (issue("elsewhere", 42, &["10.9.8.7", "a.example"]), true),
    ];
    let trusted_ca = chain(&fixture.trusted_ca).remove(0);
    for (server_name, program) in servers(&oracle) {
        let port = ports::free();
        let url = format!("https://127.0.0.1:{port}");
        let arguments = [
            format!("--listen-peer-urls={url}"),
            flag("peer-cert-file", &fixture.server.certificate),
            flag("peer-key-file", &fixture.server.key),
            flag("peer-trusted-ca-file", &fixture.trusted_ca),
            flag("peer-crl-file", &fixture.revoke(&[22])),
            "--peer-client-cert-auth".to_owned(),
            "--peer-cert-allowed-hostname=a.example".to_owned(),
            "--peer-skip-client-san-verification".to_owned(),
        ];
        let launch = Launch::program(program).peer_port(port);
        let launch = launch.membership(Membership {
            name: "default".to_owned(),
            initial_cluster: format!("default={url}"),
            peer_url: url,
        });
        let add_argument = |launch: Launch, argument: String| launch.argument(argument);
        let server = arguments.into_iter().fold(launch, add_argument).start();
        for (files, should_accept) in &test_clients {
            let response = fetch(&format!("127.0.0.1:{port}"), &trusted_ca, files, &TLS13);
            assert_eq!(
                response.starts_with(b"HTTP/1.1 404"),
                *should_accept,
                "{server_name}: {}: {}",
                files.certificate.display(),
                server.stderr.lines_so_far().concat()
            );
        }
    }
}
