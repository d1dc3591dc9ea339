//! TLS on the client port: client certificate validation, validation of the TLS files, and reloading of changed files. Each
//! scenario also runs against etcd, if available, and must have the same result.

mod authorities;
mod cfssl;
mod defaults;
mod expiry;
mod http2;
mod leniency;
mod names;
mod openssl;
mod peer_port;
mod plaintext;
mod revocation;
mod versions;

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject as _;
use tempfile::TempDir;

use reeve_testing::etcdctl::{CommandOutput, Etcdctl};
use reeve_testing::programs::{Oracle, under_test};
use reeve_testing::server::{Launch, Server};
use reeve_testing::{assert_success, ports, wait_until};

use reeve_testing::certificates::{CertificateAuthority, Files, Subject};

/// Time limit for the server to notice changed files.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(20);

const SERVER: Subject<'static> = Subject {
    name: "server",
    ..Subject::LOCAL
};

/// A typical client certificate, without host names or addresses.
const CLIENT: Subject<'static> = Subject {
    name: "client",
    hosts: &[],
    serial: 20,
    ..Subject::LOCAL
};

/// A CA, the server's certificate and a directory for more files.
struct Fixture {
    folder: TempDir,
    ca: CertificateAuthority,
    trusted_ca: PathBuf,
    server: Files,
}

impl Fixture {
    fn new() -> Fixture {
        let folder =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
        let ca = CertificateAuthority::new("ours");
        Fixture {
            trusted_ca: ca.write(folder.path()),
            server: ca.issue(folder.path(), "server", SERVER),
            folder,
            ca,
        }
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn client(&self, file: &str, subject: Subject<'_>) -> Files {
        self.ca.issue(self.path(), file, subject)
    }
}

impl Fixture {
    /// Writes a CRL in DER, the only encoding that etcd reads.
    fn revoke(&self, serials: &[u64]) -> PathBuf {
        let list = self.ca.revoke(self.path(), serials);
        let der = CertificateRevocationListDer::from_pem_file(&list).expect("invalid PEM");
        std::fs::write(&list, der).expect("failed to write the file");
        list
    }
}

fn flag(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}

/// Starts a server with TLS on its client port and these extra arguments.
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

fn etcdctl(oracle: &Oracle, server: &Server, scheme: &str) -> Etcdctl {
    Etcdctl {
        program: oracle.etcdctl(),
        endpoint: format!("{scheme}://{}", server.endpoint()),
    }
}

/// Runs a put that must succeed, using the URL scheme `scheme`.
fn put(oracle: &Oracle, server: &Server, scheme: &str, arguments: &[String]) -> CommandOutput {
    let command = ["put", "k", "v"].map(String::from);
    etcdctl(oracle, server, scheme).request(&[&command[..], arguments].concat())
}

/// Runs a put that may be rejected. The timeouts are short, because etcdctl retries a rejected handshake until they expire.
fn try_put(oracle: &Oracle, server: &Server, scheme: &str, arguments: &[String]) -> CommandOutput {
    let command = ["--dial-timeout=2s", "--command-timeout=2s", "put", "k", "v"];
    let mut all: Vec<String> = command.iter().map(|text| (*text).to_owned()).collect();
    all.extend_from_slice(arguments);
    etcdctl(oracle, server, scheme).run(&all, "")
}

/// The etcdctl flags that present this client certificate.
fn certificate_flags(files: &Files) -> [String; 2] {
    [flag("cert", &files.certificate), flag("key", &files.key)]
}

/// The servers that every scenario runs against.
fn servers(oracle: &Oracle) -> [(&'static str, PathBuf); 2] {
    [("etcd", oracle.etcd()), ("under test", under_test())]
}

/// Runs a scenario against etcd and the server under test. `clients` holds each client's arguments and whether it must be accepted.
fn assert_accepts(
    oracle: &Oracle,
    files: &Files,
    arguments: &[String],
    clients: &[(&str, Vec<String>, bool)],
) {
    for (server_name, program) in servers(oracle) {
        let server = start(program, files, arguments);
        for (client_name, arguments, is_accepted) in clients {
            let response = if *is_accepted {
                put(oracle, &server, "https", arguments)
            } else {
                try_put(oracle, &server, "https", arguments)
            };
            assert_eq!(
                response.code == Some(0),
                *is_accepted,
                "{server_name}: {client_name}: {}{}",
                String::from_utf8_lossy(&response.stderr),
                server.stderr.lines_so_far().concat()
            );
        }
    }
}

#[test]
fn clients_that_trust_the_server_certificate_are_served() {
    let Some(oracle) = Oracle::find("clients_that_trust_the_server_certificate_are_served") else {
        return;
    };
    let fixture = Fixture::new();
    let right_ca = vec![flag("cacert", &fixture.trusted_ca)];
    let other =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let wrong_ca = vec![flag(
        "cacert",
        &CertificateAuthority::new("other").write(other.path()),
    )];
    let clients = [
        ("trusts the server's CA", right_ca.clone(), true),
        ("trusts another CA", wrong_ca, false),
        (
            "skips verification",
            vec!["--insecure-skip-tls-verify".to_owned()],
            true,
        ),
    ];
    assert_accepts(&oracle, &fixture.server, &[], &clients);
    for (server_name, program) in servers(&oracle) {
        let server = start(program, &fixture.server, &[]);
        let response = try_put(&oracle, &server, "http", &right_ca);
        assert_ne!(response.code, Some(0), "{server_name}: without TLS");
    }
}

#[test]
fn client_cert_auth_requires_a_valid_certificate() {
    let Some(oracle) = Oracle::find("client_cert_auth_requires_a_valid_certificate") else {
        return;
    };
    let fixture = Fixture::new();
    let other =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let foreign = CertificateAuthority::new("other").issue(other.path(), "foreign", CLIENT);
    let expired = Subject {
        days: -1,
        serial: 21,
        ..CLIENT
    };
    let revoked = Subject {
        serial: 22,
        ..CLIENT
    };
    let loopback = Subject {
        serial: 23,
        hosts: &["127.0.0.1"],
        ..CLIENT
    };
    let other_host = Subject {
        serial: 24,
        hosts: &["10.9.8.7"],
        ..CLIENT
    };
    let client_flags = |files: Option<Files>| {
        let mut arguments = vec![flag("cacert", &fixture.trusted_ca)];
        arguments.extend(files.iter().flat_map(certificate_flags));
        arguments
    };
    let flags_for = |name: &str, subject| client_flags(Some(fixture.client(name, subject)));
    let clients = [
        ("without a certificate", client_flags(None), false),
        ("with a valid certificate", flags_for("good", CLIENT), true),
        ("from another CA", client_flags(Some(foreign)), false),
        (
            "with an expired certificate",
            flags_for("expired", expired),
            false,
        ),
        (
            "with a revoked certificate",
            flags_for("revoked", revoked),
            false,
        ),
        (
            "from an address in its SANs",
            flags_for("here", loopback),
            true,
        ),
        (
            "from an address outside its SANs",
            flags_for("elsewhere", other_host),
            true,
        ),
    ];
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &fixture.trusted_ca),
        flag("client-crl-file", &fixture.revoke(&[22])),
    ];
    assert_accepts(&oracle, &fixture.server, &arguments, &clients);
}

#[test]
fn only_clients_with_an_allowed_host_name_are_accepted() {
    let Some(oracle) = Oracle::find("only_clients_with_an_allowed_host_name_are_accepted") else {
        return;
    };
    let fixture = Fixture::new();
    let hosts = |serial, hosts| Subject {
        serial,
        hosts,
        ..CLIENT
    };
    let client = |name, subject| {
        let mut arguments = vec![flag("cacert", &fixture.trusted_ca)];
        arguments.extend(certificate_flags(&fixture.client(name, subject)));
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
        flag("trusted-ca-file", &fixture.trusted_ca),
        "--client-cert-allowed-hostname=a.example".to_owned(),
    ];
    assert_accepts(&oracle, &fixture.server, &arguments, &clients);
}

#[test]
fn common_private_key_formats_are_accepted() {
    let Some(oracle) = Oracle::find("common_private_key_formats_are_accepted") else {
        return;
    };
    let fixture = Fixture::new();
    let Some(written) = openssl::write_all(fixture.path()) else {
        reeve_testing::skip("key formats: openssl is not installed");
        return;
    };
    for (form, files) in written {
        let right_ca = vec![flag("cacert", &files.certificate)];
        assert_accepts(&oracle, &files, &[], &[(form, right_ca, true)]);
    }
}

#[test]
fn changed_files_are_reloaded_without_a_restart() {
    let Some(oracle) = Oracle::find("changed_files_are_reloaded_without_a_restart") else {
        return;
    };
    let fixture = Fixture::new();
    let arguments = [
        "--client-cert-auth".to_owned(),
        flag("trusted-ca-file", &fixture.trusted_ca),
    ];
    let server = start(under_test(), &fixture.server, &arguments);
    let client = fixture.client("client", CLIENT);
    let mut first = vec![flag("cacert", &fixture.trusted_ca)];
    first.extend(certificate_flags(&client));
    assert_eq!(put(&oracle, &server, "https", &first).code, Some(0));

    // Replace the files with a new CA and its certificates.
    let next = CertificateAuthority::new("next");
    let own =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let mut second = vec![flag("cacert", &next.write(own.path()))];
    second.extend(certificate_flags(&next.issue(own.path(), "client", CLIENT)));
    next.issue(fixture.path(), "server", SERVER);
    next.write(fixture.path());
    wait_until!(
        RELOAD_TIMEOUT,
        try_put(&oracle, &server, "https", &second).code == Some(0),
        "{}",
        server.stderr.lines_so_far().concat()
    );
    assert_ne!(
        try_put(&oracle, &server, "https", &first).code,
        Some(0),
        "the old ones"
    );

    // An invalid file is ignored, and clients are still served.
    std::fs::write(&fixture.server.key, "not a key").expect("failed to write the file");
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(put(&oracle, &server, "https", &second).code, Some(0));
}

#[test]
fn auto_tls_generates_a_certificate() {
    let Some(oracle) = Oracle::find("auto_tls_generates_a_certificate") else {
        return;
    };
    for (server_name, program) in servers(&oracle) {
        let port = ports::free();
        let url = format!("https://127.0.0.1:{port}");
        let server = Launch::program(program)
            .client_port(port)
            .argument(format!("--listen-client-urls={url}"))
            .argument(format!("--advertise-client-urls={url}"))
            .argument("--auto-tls")
            .start();
        let flags_for = server
            .data_dir()
            .join("fixtures")
            .join("client")
            .join("cert.pem");
        let right_ca = [flag("cacert", &flags_for)];
        let response = put(&oracle, &server, "https", &right_ca);
        let error = String::from_utf8_lossy(&response.stderr);
        assert_success!(response.code, "{server_name}: {error}");
    }
}

#[test]
fn invalid_tls_files_are_refused_at_startup() {
    let fixture = Fixture::new();
    let url = "--listen-client-urls=https://127.0.0.1:1";
    let broken = fixture.path().join("broken");
    std::fs::write(&broken, "not a key").expect("failed to write the file");
    let cases: [(&[String], &str); 4] = [
        (&[], "KeyFile and CertFile are not presented"),
        (
            &[flag("cert-file", &fixture.server.certificate)],
            "KeyFile and CertFile must both be present",
        ),
        (
            &[
                flag("cert-file", &fixture.server.certificate),
                flag("key-file", &broken),
            ],
            "failed to find any PEM private key",
        ),
        (
            &[
                flag("cert-file", &fixture.server.certificate),
                flag("key-file", &fixture.path().join("nowhere")),
            ],
            "nowhere",
        ),
    ];
    for (arguments, text) in cases {
        let launch = Launch::under_test().argument(url);
        let launch = arguments
            .iter()
            .fold(launch, |launch, argument| launch.argument(argument));
        let exit = launch.run_until_exit();
        assert_eq!(exit.code, Some(1), "{}", exit.stderr);
        assert!(exit.stderr.contains(text), "{text}: {}", exit.stderr);
        assert!(!exit.stderr.contains("not a key"), "{}", exit.stderr);
    }
}

#[test]
fn one_port_serves_clients_with_and_without_tls() {
    let _permit = reeve_testing::scheduler::shared();
    let Some(oracle) = Oracle::find("one_port_serves_clients_with_and_without_tls") else {
        return;
    };
    let fixture = Fixture::new();
    for (name, program) in servers(&oracle) {
        let port = ports::free();
        let urls = format!("--listen-client-urls=http://localhost:{port},https://localhost:{port}");
        let server = launch(program, &fixture.server, &[urls])
            .client_port(port)
            .start();
        // A client that sends nothing must not hold up the others.
        let _silent = std::net::TcpStream::connect(server.endpoint()).expect("failed to connect");
        let secure = [flag("cacert", &fixture.trusted_ca)];
        for (scheme, arguments) in [("http", &[][..]), ("https", &secure[..])] {
            let response = put(&oracle, &server, scheme, arguments);
            assert_success!(
                response.code,
                "{name}, {scheme}: {}",
                response.stderr.escape_ascii()
            );
        }
    }
}
