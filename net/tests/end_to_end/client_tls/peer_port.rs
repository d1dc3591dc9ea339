//! Who may speak to members: what the settings of the port for members say about certificates.

use rustls::version::TLS13;

use super::defaults::{ask, chain};
use super::{CLIENT, Scene, Subject, flag, servers};
use reeve_testing::ports;
use reeve_testing::programs::Oracle;
use reeve_testing::server::{Launch, Membership};

#[test]
fn certificates_are_judged_on_the_port_for_members_as_is_set() {
    let Some(oracle) = Oracle::find("certificates on the port for members") else {
        return;
    };
    let scene = Scene::new();
    let made = |file, serial, hosts: &'static [&'static str]| {
        let subject = Subject {
            serial,
            hosts,
            ..CLIENT
        };
        scene.client(file, subject)
    };
    let comers = [
        (made("good", 40, &["127.0.0.1", "a.example"]), true),
        (made("revoked", 22, &["127.0.0.1", "a.example"]), false),
        (made("unnamed", 41, &["127.0.0.1"]), false),
        // --peer-skip-client-san-verification
        (made("elsewhere", 42, &["10.9.8.7", "a.example"]), true),
    ];
    let believed = chain(&scene.believed).remove(0);
    for (which, program) in servers(&oracle) {
        let port = ports::free();
        let url = format!("https://127.0.0.1:{port}");
        let arguments = [
            format!("--listen-peer-urls={url}"),
            flag("peer-cert-file", &scene.server.certificate),
            flag("peer-key-file", &scene.server.key),
            flag("peer-trusted-ca-file", &scene.believed),
            flag("peer-crl-file", &scene.revoke(&[22])),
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
        let with = |launch: Launch, argument: String| launch.argument(argument);
        let server = arguments.into_iter().fold(launch, with).start();
        for (files, is_good) in &comers {
            let answer = ask(&format!("127.0.0.1:{port}"), &believed, files, &TLS13);
            assert_eq!(
                answer.starts_with(b"HTTP/1.1 404"),
                *is_good,
                "{which}: {}: {}",
                files.certificate.display(),
                server.stderr.so_far().concat()
            );
        }
    }
}
