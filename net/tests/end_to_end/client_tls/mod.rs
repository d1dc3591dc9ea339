//! Clients that speak TLS: who is let in, with which files, and what happens when the files change. Each scene is played
//! on etcd as well, if it is there, and has to end alike.

mod authorities;
mod cfssl;
mod defaults;
mod http2;
mod lenience;
mod names;
mod openssl;
mod peer_port;
mod versions;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject as _;
use tempfile::TempDir;

use reeve_testing::etcdctl::{Answer, Etcdctl};
use reeve_testing::programs::{Oracle, under_test};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{notice, ports};

use reeve_testing::certificates::{Authority, Files, Subject};

/// Changed files have to be noticed within this time.
const PATIENCE: Duration = Duration::from_secs(20);

const SERVER: Subject<'static> = Subject {
    name: "server",
    ..Subject::LOCAL
};

/// A client as a machine would have it: its certificate names no place.
const CLIENT: Subject<'static> = Subject {
    name: "client",
    hosts: &[],
    serial: 20,
    ..Subject::LOCAL
};

/// An authority, the server's certificate, and a place for more.
struct Scene {
    folder: TempDir,
    authority: Authority,
    believed: PathBuf,
    server: Files,
}

impl Scene {
    fn new() -> Scene {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
        let authority = Authority::new("ours");
        Scene {
            believed: authority.write(folder.path()),
            server: authority.certify(folder.path(), "server", SERVER),
            folder,
            authority,
        }
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn client(&self, file: &str, subject: Subject<'_>) -> Files {
        self.authority.certify(self.path(), file, subject)
    }
}

impl Scene {
    /// The list of revoked certificates in the one form that etcd reads.
    fn revoke(&self, serials: &[u64]) -> PathBuf {
        let list = self.authority.revoke(self.path(), serials);
        let der = CertificateRevocationListDer::from_pem_file(&list).expect("a list");
        std::fs::write(&list, der).expect("it is written");
        list
    }
}

fn flag(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}

/// A server whose client port speaks TLS with these arguments.
fn start(program: PathBuf, files: &Files, arguments: &[String]) -> Server {
    launch(program, files, arguments).start()
}

fn launch(program: PathBuf, files: &Files, arguments: &[String]) -> Launch {
    let port = ports::free();
    let url = format!("https://127.0.0.1:{port}");
    let mut launch = Launch::program(program)
        .client_port(port)
        .argument(format!("--listen-client-urls={url}"))
        .argument(format!("--advertise-client-urls={url}"))
        .argument(flag("cert-file", &files.certificate))
        .argument(flag("key-file", &files.key));
    for argument in arguments {
        launch = launch.argument(argument);
    }
    launch
}

/// A put by etcdctl, over TLS unless `scheme` says otherwise.
fn put(oracle: &Oracle, server: &Server, scheme: &str, arguments: &[String]) -> Answer {
    let etcdctl = Etcdctl {
        program: oracle.etcdctl(),
        endpoint: format!("{scheme}://{}", server.endpoint()),
    };
    let command = ["--dial-timeout=2s", "--command-timeout=2s", "put", "k", "v"];
    let mut all: Vec<String> = command.iter().map(|text| (*text).to_owned()).collect();
    all.extend_from_slice(arguments);
    etcdctl.run(&all, "")
}

/// What etcdctl shows.
fn shows(files: &Files) -> [String; 2] {
    [flag("cert", &files.certificate), flag("key", &files.key)]
}

/// The servers that a scene is played on.
fn servers(oracle: &Oracle) -> [(&'static str, PathBuf); 2] {
    [("etcd", oracle.etcd()), ("under test", under_test())]
}

/// Plays a scene on etcd and on the server under test. `clients` are the arguments of each, and whether it is let in.
fn assert_lets_in(
    oracle: &Oracle,
    files: &Files,
    arguments: &[String],
    clients: &[(&str, Vec<String>, bool)],
) {
    for (which, program) in servers(oracle) {
        let server = start(program, files, arguments);
        for (who, arguments, is_let_in) in clients {
            let answer = put(oracle, &server, "https", arguments);
            assert_eq!(
                answer.code == Some(0),
                *is_let_in,
                "{which}: {who}: {}{}",
                String::from_utf8_lossy(&answer.stderr),
                server.stderr.so_far().concat()
            );
        }
    }
}

#[test]
fn a_server_with_a_certificate_serves_those_who_believe_it() {
    let Some(oracle) = Oracle::find("TLS for clients") else {
        return;
    };
    let scene = Scene::new();
    let believes = vec![flag("cacert", &scene.believed)];
    let other = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let doubts = vec![flag("cacert", &Authority::new("other").write(other.path()))];
    let clients = [
        ("who believes its authority", believes.clone(), true),
        ("who believes another", doubts, false),
        (
            "who does not ask",
            vec!["--insecure-skip-tls-verify".to_owned()],
            true,
        ),
    ];
    assert_lets_in(&oracle, &scene.server, &[], &clients);
    for (which, program) in servers(&oracle) {
        let server = start(program, &scene.server, &[]);
        let answer = put(&oracle, &server, "http", &believes);
        assert_ne!(answer.code, Some(0), "{which}: without TLS");
    }
}

#[test]
fn clients_have_to_show_a_good_certificate_if_it_is_asked_for() {
    let Some(oracle) = Oracle::find("certificates of clients") else {
        return;
    };
    let scene = Scene::new();
    let other = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let foreign = Authority::new("other").certify(other.path(), "foreign", CLIENT);
    let expired = Subject {
        days: -1,
        serial: 21,
        ..CLIENT
    };
    let revoked = Subject {
        serial: 22,
        ..CLIENT
    };
    let here = Subject {
        serial: 23,
        hosts: &["127.0.0.1"],
        ..CLIENT
    };
    let elsewhere = Subject {
        serial: 24,
        hosts: &["10.9.8.7"],
        ..CLIENT
    };
    let with = |files: Option<Files>| {
        let mut arguments = vec![flag("cacert", &scene.believed)];
        arguments.extend(files.iter().flat_map(shows));
        arguments
    };
    let made = |name: &str, subject| with(Some(scene.client(name, subject)));
    let clients = [
        ("without a certificate", with(None), false),
        ("with a good one", made("good", CLIENT), true),
        ("of another authority", with(Some(foreign)), false),
        ("with one that has expired", made("expired", expired), false),
        ("with a revoked one", made("revoked", revoked), false),
        ("from where its certificate says", made("here", here), true),
        ("from elsewhere", made("elsewhere", elsewhere), true),
    ];
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &scene.believed),
        flag("client-crl-file", &scene.revoke(&[22])),
    ];
    assert_lets_in(&oracle, &scene.server, &arguments, &clients);
}

#[test]
fn only_clients_with_an_allowed_host_name_are_let_in() {
    let Some(oracle) = Oracle::find("allowed host names of clients") else {
        return;
    };
    let scene = Scene::new();
    let hosts = |serial, hosts| Subject {
        serial,
        hosts,
        ..CLIENT
    };
    let client = |name, subject| {
        let mut arguments = vec![flag("cacert", &scene.believed)];
        arguments.extend(shows(&scene.client(name, subject)));
        arguments
    };
    let clients = [
        (
            "allowed",
            client("a", hosts(30, &["127.0.0.1", "a.example"])),
            true,
        ),
        (
            "not allowed",
            client("b", hosts(31, &["127.0.0.1", "b.example"])),
            false,
        ),
    ];
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &scene.believed),
        "--client-cert-allowed-hostname=a.example".to_owned(),
    ];
    assert_lets_in(&oracle, &scene.server, &arguments, &clients);
}

#[test]
fn keys_are_taken_as_tools_write_them() {
    let Some(oracle) = Oracle::find("keys of other tools") else {
        return;
    };
    let scene = Scene::new();
    let Some(written) = openssl::write_all(scene.path()) else {
        notice("skipped the keys of openssl: it is not there");
        return;
    };
    for (form, files) in written {
        let believes = vec![flag("cacert", &files.certificate)];
        assert_lets_in(&oracle, &files, &[], &[(form, believes, true)]);
    }
}

#[test]
fn changed_files_are_taken_up_without_a_restart() {
    let Some(oracle) = Oracle::find("changed certificates") else {
        return;
    };
    let scene = Scene::new();
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &scene.believed),
    ];
    let server = start(under_test(), &scene.server, &arguments);
    let client = scene.client("client", CLIENT);
    let mut first = vec![flag("cacert", &scene.believed)];
    first.extend(shows(&client));
    assert_eq!(put(&oracle, &server, "https", &first).code, Some(0));

    // Another authority, and certificates of its making under the same names.
    let next = Authority::new("next");
    let own = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let mut second = vec![flag("cacert", &next.write(own.path()))];
    second.extend(shows(&next.certify(own.path(), "client", CLIENT)));
    next.certify(scene.path(), "server", SERVER);
    next.write(scene.path());
    let end = Instant::now() + PATIENCE;
    while put(&oracle, &server, "https", &second).code != Some(0) {
        assert!(Instant::now() < end, "{}", server.stderr.so_far().concat());
    }
    assert_ne!(
        put(&oracle, &server, "https", &first).code,
        Some(0),
        "the old ones"
    );

    // A broken file changes nothing for those who come.
    std::fs::write(&scene.server.key, "not a key").expect("it is written");
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(put(&oracle, &server, "https", &second).code, Some(0));
}

#[test]
fn a_server_makes_a_certificate_for_itself() {
    let Some(oracle) = Oracle::find("certificates of a server's own making") else {
        return;
    };
    for (which, program) in servers(&oracle) {
        let port = ports::free();
        let url = format!("https://127.0.0.1:{port}");
        let server = Launch::program(program)
            .client_port(port)
            .argument(format!("--listen-client-urls={url}"))
            .argument(format!("--advertise-client-urls={url}"))
            .argument("--auto-tls")
            .start();
        let made = server
            .data_dir()
            .join("fixtures")
            .join("client")
            .join("cert.pem");
        let believes = [flag("cacert", &made)];
        let answer = put(&oracle, &server, "https", &believes);
        let told = String::from_utf8_lossy(&answer.stderr);
        assert_eq!(answer.code, Some(0), "{which}: {told}");
    }
}

#[test]
fn files_that_cannot_be_used_are_refused_at_the_start() {
    let scene = Scene::new();
    let url = "--listen-client-urls=https://127.0.0.1:1";
    let broken = scene.path().join("broken");
    std::fs::write(&broken, "not a key").expect("it is written");
    let cases: [(&[String], &str); 4] = [
        (&[], "KeyFile and CertFile are not presented"),
        (
            &[flag("cert-file", &scene.server.certificate)],
            "KeyFile and CertFile must both be present",
        ),
        (
            &[
                flag("cert-file", &scene.server.certificate),
                flag("key-file", &broken),
            ],
            "failed to find any PEM private key",
        ),
        (
            &[
                flag("cert-file", &scene.server.certificate),
                flag("key-file", &scene.path().join("nowhere")),
            ],
            "nowhere",
        ),
    ];
    for (arguments, text) in cases {
        let launch = Launch::under_test().argument(url);
        let launch = arguments
            .iter()
            .fold(launch, |launch, argument| launch.argument(argument));
        let refusal = launch.refused();
        assert_eq!(refusal.code, Some(1), "{}", refusal.stderr);
        assert!(refusal.stderr.contains(text), "{text}: {}", refusal.stderr);
        assert!(!refusal.stderr.contains("not a key"), "{}", refusal.stderr);
    }
}

#[test]
fn one_port_serves_clients_with_and_without_tls() {
    let _permit = reeve_testing::scheduler::shared();
    let Some(oracle) = Oracle::find("one_port_serves_clients_with_and_without_tls") else {
        return;
    };
    let scene = Scene::new();
    for (name, program) in servers(&oracle) {
        let port = ports::free();
        let urls = format!("--listen-client-urls=http://localhost:{port},https://localhost:{port}");
        let server = launch(program, &scene.server, &[urls])
            .client_port(port)
            .start();
        // A client that sends nothing must not hold up the others.
        let _silent = std::net::TcpStream::connect(server.endpoint()).expect("a connection");
        let timeout = "--command-timeout=30s".to_owned();
        let secure = [timeout.clone(), flag("cacert", &scene.believed)];
        for (scheme, arguments) in [("http", &[timeout][..]), ("https", &secure)] {
            let answer = put(&oracle, &server, scheme, arguments);
            assert_eq!(
                answer.code,
                Some(0),
                "{name}, {scheme}: {}",
                answer.stderr.escape_ascii()
            );
        }
    }
}
