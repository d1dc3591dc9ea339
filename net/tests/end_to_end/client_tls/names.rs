//! Clients that log in by their certificates alone, and ports on which revoked ones are refused.

use rustls::version::TLS13;

use super::defaults::{chain, is_let_in};
use super::{CLIENT, Scene, Subject, flag, openssl, put, servers, shows, start};
use reeve_testing::etcdctl::Etcdctl;
use reeve_testing::programs::{Oracle, under_test, under_test_is_reeve};
use reeve_testing::{notice, ports};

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

const TRIED: [&str; 4] = ["get a", "get b", "put a other", "user list"];

#[test]
#[allow(clippy::too_many_lines, reason = "a row for each name")]
fn the_common_name_says_who_somebody_is() {
    let Some(oracle) = Oracle::find("login by certificates") else {
        return;
    };
    let scene = Scene::new();
    let named = |name| scene.client(name, Subject { name, ..CLIENT });
    let [root, ann, eve] = ["root", "ann", "eve"].map(named);
    // One that names an organisation, and nobody.
    let nobody = scene.client("nobody", CLIENT);
    let ours = scene.authority.itself(scene.path());
    let (key, request) = (nobody.key.display(), scene.path().join("nobody.csr"));
    let asked = format!(
        "req -new -key {key} -subj /O=reeve -out {}",
        request.display()
    );
    if openssl::run(&asked).is_none() {
        return notice("skipped logins by certificates: openssl is not there");
    }
    let made = format!(
        "x509 -req -in {} -CA {} -CAkey {} -set_serial 77 -days 3 -out {}",
        request.display(),
        ours.certificate.display(),
        ours.key.display(),
        nobody.certificate.display()
    );
    openssl::run(&made).expect("a certificate");
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &scene.believed),
    ];
    let told = servers(&oracle).map(|(which, program)| {
        let server = start(program, &scene.server, &arguments);
        let etcdctl = Etcdctl {
            program: oracle.etcdctl(),
            endpoint: format!("https://{}", server.endpoint()),
        };
        let run = |files, command: &str| {
            let mut words: Vec<String> = command.split(' ').map(str::to_owned).collect();
            words.push(flag("cacert", &scene.believed));
            words.extend(shows(files));
            let answer = etcdctl.run(&words, "");
            // The end of the line is the server's; before it stands the address.
            let error = String::from_utf8_lossy(&answer.stderr).into_owned();
            let error = error
                .rsplit("desc = ")
                .next()
                .unwrap_or_default()
                .to_owned();
            (answer.code, answer.stdout, error)
        };
        for command in USERS {
            let (code, _, error) = run(&root, command);
            assert_eq!(code, Some(0), "{which}: {command}: {error}");
        }
        let comers = [
            ("root", &root),
            ("ann", &ann),
            ("eve", &eve),
            ("nobody", &nobody),
        ];
        let tried = comers.iter().flat_map(|(who, files)| {
            let run = &run;
            TRIED.map(|command| (format!("{who}: {command}"), run(files, command)))
        });
        tried.collect::<Vec<_>>()
    });
    let [etcd, own] = told;
    assert_eq!(own, etcd);
    let is_done = |what: &str| {
        let found = own.iter().find(|(tried, _)| tried == what);
        found.map(|(_, (code, ..))| *code == Some(0))
    };
    assert_eq!(
        (is_done("ann: get a"), is_done("ann: get b")),
        (Some(true), Some(false))
    );
    assert_eq!(
        (is_done("root: get b"), is_done("nobody: get a")),
        (Some(true), Some(false))
    );
}

/// etcd once looked at the list of revoked certificates on the port of gRPC alone.
#[test]
fn revoked_certificates_are_refused_on_every_port() {
    let Some(oracle) = Oracle::find("revoked certificates on every port") else {
        return;
    };
    let scene = Scene::new();
    let good = scene.client("good", CLIENT);
    let revoked = scene.client(
        "revoked",
        Subject {
            serial: 22,
            ..CLIENT
        },
    );
    let believed = chain(&scene.believed).remove(0);
    for (which, program) in servers(&oracle) {
        let places = [ports::free(), ports::free()].map(|port| format!("127.0.0.1:{port}"));
        let arguments = [
            "--client-cert-auth".to_owned(),
            flag("trusted-ca-file", &scene.believed),
            flag("client-crl-file", &scene.revoke(&[22])),
            format!("--listen-client-http-urls=https://{}", places[0]),
            format!("--listen-metrics-urls=https://{}", places[1]),
        ];
        let server = start(program, &scene.server, &arguments);
        for place in &places {
            let tried = [&good, &revoked].map(|files| is_let_in(place, &believed, files, &TLS13));
            assert_eq!(tried, [true, false], "{which}: {place}");
        }
        let mut shown = vec![flag("cacert", &scene.believed)];
        shown.extend(shows(&revoked));
        assert_ne!(
            put(&oracle, &server, "https", &shown).code,
            Some(0),
            "{which}"
        );
    }
}

/// Each authority has a list of its own. etcd reads one, and that in DER.
#[test]
fn a_file_may_hold_several_lists_of_revoked_certificates() {
    if !under_test_is_reeve() {
        return;
    }
    let scene = Scene::new();
    let lists = [22, 23].map(|serial| {
        let list = scene.authority.revoke(scene.path(), &[serial]);
        std::fs::read(list).expect("a list")
    });
    let both = scene.path().join("both.pem");
    std::fs::write(&both, lists.concat()).expect("it is written");
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &scene.believed),
        flag("client-crl-file", &both),
    ];
    let server = start(under_test(), &scene.server, &arguments);
    let believed = chain(&scene.believed).remove(0);
    for (serial, is_good) in [(22, false), (23, false), (24, true)] {
        let files = scene.client("client", Subject { serial, ..CLIENT });
        let tried = is_let_in(&server.endpoint(), &believed, &files, &TLS13);
        assert_eq!(tried, is_good, "{serial}");
    }
}
