//! Ports for metrics and health alone, for HTTP alone and for gRPC alone, beside etcd's.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use reeve_testing::certificates::{Authority, Subject};
use reeve_testing::grpc::Client;
use reeve_testing::http1::{Answer, Http};
use reeve_testing::programs::{Oracle, under_test};
use reeve_testing::server::{Launch, Membership, Server};
use reeve_testing::{ports, run, scheduler};

/// The server under test, and etcd if it is there.
fn programs(test: &str) -> Vec<PathBuf> {
    let oracle = Oracle::find(test).map(|oracle| oracle.etcd());
    oracle.into_iter().chain([under_test()]).collect()
}

/// What both say to the same question has to be the same; what the last one said.
fn alike<T: PartialEq + std::fmt::Debug>(what: &str, answers: Vec<T>) -> T {
    let mut answers = answers.into_iter().rev();
    let own = answers.next().expect("an answer");
    if let Some(etcd) = answers.next() {
        assert_eq!(own, etcd, "{what}: under test, and etcd");
    }
    own
}

fn endpoint(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Asks once a server listens there.
fn ask(port: u16, method: &str, path: &str) -> Answer {
    let end = Instant::now() + Duration::from_secs(20);
    while TcpStream::connect(endpoint(port)).is_err() {
        assert!(Instant::now() < end, "nobody listens on port {port}");
        std::thread::sleep(Duration::from_millis(20));
    }
    Http::connect(&endpoint(port)).ask(method, path, &[], "")
}

/// An answer without what differs from one moment or build to the next.
fn seen(port: u16, method: &str, path: &str) -> (u16, Vec<String>, String) {
    let answer = ask(port, method, path);
    let mut headers: Vec<String> = answer.headers.iter().map(|it| it.to_lowercase()).collect();
    headers.retain(|line| !line.starts_with("date:") && !line.starts_with("content-length:"));
    headers.sort();
    let mut lines: Vec<&str> = answer.body.lines().collect();
    // etcd makes its checks in any order.
    lines.sort_unstable();
    (answer.status, headers, lines.join("\n"))
}

/// A path of the port for metrics, how it is asked, and the status that tells whether it is there.
const OBSERVED: [(&str, &str, u16); 13] = [
    ("GET", "/health", 200),
    ("GET", "/health?serializable=true", 200),
    ("POST", "/health", 405),
    ("GET", "/livez", 200),
    ("GET", "/livez?verbose", 200),
    ("GET", "/readyz?verbose", 200),
    ("GET", "/readyz/linearizable_read", 200),
    ("GET", "/readyz/nothing", 404),
    ("GET", "/version", 404),
    ("GET", "/debug/vars", 404),
    ("POST", "/v3/kv/range", 404),
    ("GET", "/", 404),
    ("OPTIONS", "/v3/kv/range", 404),
];

#[test]
fn metrics_have_a_port_of_their_own() {
    let _permit = scheduler::shared();
    let start = |program| {
        let port = ports::free();
        let url = format!("--listen-metrics-urls=http://127.0.0.1:{port}");
        (Launch::program(program).argument(url).start(), port)
    };
    let mut servers: Vec<(Server, u16)> = programs("listeners::metrics")
        .into_iter()
        .map(start)
        .collect();
    for (method, path, status) in OBSERVED {
        let answers = servers.iter().map(|(_, port)| seen(*port, method, path));
        let own = alike(&format!("{method} {path}"), answers.collect());
        assert_eq!(own.0, status, "{method} {path}: {own:?}");
    }
    for (server, port) in &mut servers {
        let metrics = ask(*port, "GET", "/metrics");
        assert_eq!(metrics.status, 200);
        assert!(metrics.body.contains("etcd_server_has_leader 1"));
        // The client port has all of it as well.
        assert_eq!(ask(server.client_port(), "GET", "/metrics").status, 200);
        server.terminate();
        assert!(TcpStream::connect(endpoint(*port)).is_err(), "it is closed");
    }
}

/// Kubernetes restarts a member that does not answer: one that waits for the others has to say that it lives.
#[test]
fn a_member_that_waits_for_its_cluster_says_how_it_is() {
    let _permit = scheduler::shared();
    let (mut servers, mut metrics) = (Vec::new(), Vec::new());
    for program in programs("listeners::waiting") {
        let (peer, absent, port) = (ports::free(), ports::free(), ports::free());
        let peer_url = format!("http://127.0.0.1:{peer}");
        let membership = Membership {
            name: "first".to_owned(),
            initial_cluster: format!("first={peer_url},second=http://127.0.0.1:{absent}"),
            peer_url,
        };
        let launch = Launch::program(program).peer_port(peer);
        let url = format!("--listen-metrics-urls=http://127.0.0.1:{port}");
        servers.push(launch.membership(membership).argument(url).spawn());
        metrics.push(port);
    }
    for (path, status) in [
        ("/livez", 200),
        ("/health", 503),
        ("/health?serializable=true", 200),
        ("/readyz", 503),
    ] {
        let answers = metrics.iter().map(|port| ask(*port, "GET", path).status);
        assert_eq!(alike(path, answers.collect()), status, "{path}");
    }
    for port in metrics {
        let text = ask(port, "GET", "/metrics").body;
        assert!(text.contains("etcd_server_has_leader 0"), "{text}");
    }
}

/// The status of a path, asked over TLS; the error if nobody answers.
fn ask_securely(port: u16, authority: &Path, path: &str) -> Result<String, String> {
    let mut roots = RootCertStore::empty();
    let certificate = rustls::pki_types::CertificateDer::from_pem_file(authority);
    roots
        .add(certificate.expect("a certificate"))
        .expect("an authority");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    // As Prometheus and curl do.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let name = ServerName::try_from("127.0.0.1").expect("a name");
    let connection = ClientConnection::new(Arc::new(config), name).expect("a connection");
    let socket = TcpStream::connect(endpoint(port)).map_err(|error| error.to_string())?;
    let mut stream = StreamOwned::new(connection, socket);
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    let mut answer = Vec::new();
    let asked = stream.write_all(request.as_bytes());
    // A server may close without a farewell.
    let _ = asked.and_then(|()| stream.read_to_end(&mut answer));
    let answer = String::from_utf8_lossy(&answer).into_owned();
    let status = answer.lines().next().map(str::to_owned);
    status.ok_or_else(|| "nothing".to_owned())
}

#[test]
fn ports_for_metrics_and_http_speak_tls() {
    let _permit = scheduler::shared();
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let authority = Authority::new("ours");
    let believed = authority.write(folder.path());
    let files = authority.certify(folder.path(), "server", Subject::LOCAL);
    for program in programs("listeners::tls") {
        let (metrics, http) = (ports::free(), ports::free());
        let server = Launch::program(program.clone())
            .argument(format!("--cert-file={}", files.certificate.display()))
            .argument(format!("--key-file={}", files.key.display()))
            .argument(format!("--listen-metrics-urls=https://127.0.0.1:{metrics}"))
            .argument(format!(
                "--listen-client-http-urls=https://127.0.0.1:{http}"
            ))
            .start();
        for (port, path) in [(metrics, "/metrics"), (http, "/version")] {
            let answer = ask_securely(port, &believed, path);
            assert_eq!(answer.as_deref(), Ok("HTTP/1.1 200 OK"), "{path}");
        }
        assert!(ask_securely(server.client_port(), &believed, "/version").is_err());
        drop(server);
        let refusal = Launch::program(program)
            .argument(format!("--listen-metrics-urls=https://127.0.0.1:{metrics}"))
            .refused();
        let text =
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url";
        assert_eq!(refusal.code, Some(1), "{}", refusal.stderr);
        assert!(refusal.stderr.contains(text), "{}", refusal.stderr);
    }
}

/// Whether the port answers a request of HTTP/1.
fn speaks_http(port: u16) -> bool {
    let mut socket = TcpStream::connect(endpoint(port)).expect("it listens");
    let patience = Some(Duration::from_secs(10));
    socket.set_read_timeout(patience).expect("a timeout");
    let request = b"GET /version HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let mut answer = Vec::new();
    let asked = socket.write_all(request);
    let _ = asked.and_then(|()| socket.read_to_end(&mut answer));
    answer.starts_with(b"HTTP/1.1 200")
}

/// Whether the port carries out a call of gRPC.
fn speaks_grpc(port: u16) -> bool {
    run(async {
        let connected = Client::try_connect(&endpoint(port), Duration::from_secs(2)).await;
        let Ok(mut client) = connected else {
            return false;
        };
        let put = client.put(b"key", b"value");
        let put = tokio::time::timeout(Duration::from_secs(5), put).await;
        matches!(put, Ok(Ok(_)))
    })
}

#[test]
fn http_and_grpc_go_apart_if_they_are_to() {
    let _permit = scheduler::shared();
    for program in programs("listeners::apart") {
        let name = program.display().to_string();
        let http = ports::free();
        let url = format!("--listen-client-http-urls=http://127.0.0.1:{http}");
        let server = Launch::program(program.clone()).argument(url).start();
        let calls = server.client_port();
        let both = |port| (speaks_grpc(port), speaks_http(port));
        assert_eq!(
            (both(calls), both(http)),
            ((true, false), (false, true)),
            "{name}"
        );
        // The gateway is HTTP.
        let mut client = Http::connect(&endpoint(http));
        let read = client.ask("POST", "/v3/kv/range", &[], r#"{"key":"a2V5"}"#);
        assert!(
            read.body.contains(r#""value":"dmFsdWU=""#),
            "{name}: {read:?}"
        );
        let told = server.stderr.so_far().concat();
        for traffic in [r#""traffic":"grpc""#, r#""traffic":"http""#] {
            assert!(told.contains(traffic), "{name}: {told}");
        }
        drop(server);
        let refusal = Launch::program(program)
            .client_port(http)
            .argument(format!("--listen-client-http-urls=http://127.0.0.1:{http}"))
            .refused();
        let text =
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url";
        assert_eq!(refusal.code, Some(1), "{name}: {}", refusal.stderr);
        assert!(refusal.stderr.contains(text), "{name}: {}", refusal.stderr);
    }
}
