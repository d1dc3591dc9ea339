//! Separate listeners for metrics and health, for HTTP and for gRPC, compared with etcd.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use reeve_testing::certificates::{CertificateAuthority, Subject};
use reeve_testing::grpc::Client;
use reeve_testing::http1::{Http, HttpResponse};
use reeve_testing::programs::{Oracle, under_test};
use reeve_testing::server::{Launch, Membership, Server};
use reeve_testing::{ports, run, scheduler, wait};

/// The server under test, and etcd if it is available.
fn programs(test: &str) -> Vec<PathBuf> {
    let oracle = Oracle::find(test).map(|oracle| oracle.etcd());
    oracle.into_iter().chain([under_test()]).collect()
}

/// Asserts that all servers gave the same response, and returns it.
fn assert_same<T: PartialEq + std::fmt::Debug>(what: &str, responses: Vec<T>) -> T {
    let mut responses = responses.into_iter().rev();
    let actual = responses.next().expect("no valid response");
    if let Some(etcd) = responses.next() {
        assert_eq!(
            actual, etcd,
            "{what} differs (left: under test, right: etcd)"
        );
    }
    actual
}

fn endpoint(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn wait_until_open(port: u16) {
    wait::until_ok(Duration::from_secs(20), || {
        TcpStream::connect(endpoint(port)).map_err(|error| (port, error))
    });
}

/// Waits until the port is open, then sends a request.
fn fetch(port: u16, method: &str, path: &str) -> HttpResponse {
    wait_until_open(port);
    Http::connect(&endpoint(port)).request(method, path, &[], "")
}

/// Sends a request, and masks the parts of the response that vary over time or between builds.
fn masked_response(port: u16, method: &str, path: &str) -> (u16, Vec<String>, String) {
    let response = fetch(port, method, path);
    let mut headers: Vec<String> = response
        .headers
        .iter()
        .map(|header| header.to_lowercase())
        .collect();
    headers.retain(|line| !line.starts_with("date:") && !line.starts_with("content-length:"));
    headers.sort();
    let mut lines: Vec<&str> = response.body.lines().collect();
    // etcd runs its health checks in arbitrary order.
    lines.sort_unstable();
    (response.status, headers, lines.join("\n"))
}

/// Requests to the metrics port, each with its expected status.
const METRICS_PORT_REQUESTS: [(&str, &str, u16); 13] = [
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
fn metrics_can_be_served_on_a_separate_port() {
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
    for (method, path, status) in METRICS_PORT_REQUESTS {
        let responses = servers
            .iter()
            .map(|(_, port)| masked_response(*port, method, path));
        let actual = assert_same(&format!("{method} {path}"), responses.collect());
        assert_eq!(actual.0, status, "{method} {path}: {actual:?}");
    }
    for (server, port) in &mut servers {
        let metrics = fetch(*port, "GET", "/metrics");
        assert_eq!(metrics.status, 200);
        assert!(metrics.body.contains("etcd_server_has_leader 1"));
        // The client port serves these paths too.
        assert_eq!(fetch(server.client_port(), "GET", "/metrics").status, 200);
        server.terminate();
        assert!(
            TcpStream::connect(endpoint(*port)).is_err(),
            "the port is still open"
        );
    }
}

/// Kubernetes restarts a member that fails its liveness probe, so a member must respond while it waits for its peers.
#[test]
fn health_endpoints_respond_before_the_cluster_has_formed() {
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
        let responses = metrics.iter().map(|port| fetch(*port, "GET", path).status);
        assert_eq!(assert_same(path, responses.collect()), status, "{path}");
    }
    for port in metrics {
        let text = fetch(port, "GET", "/metrics").body;
        assert!(text.contains("etcd_server_has_leader 0"), "{text}");
    }
}

/// Requests a path over TLS. Returns the status line or the connection error.
fn fetch_over_tls(port: u16, ca: &Path, path: &str) -> Result<String, String> {
    let mut roots = RootCertStore::empty();
    let certificate = rustls::pki_types::CertificateDer::from_pem_file(ca);
    roots
        .add(certificate.expect("no valid certificate"))
        .expect("invalid CA");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("unsupported TLS version")
        .with_root_certificates(roots)
        .with_no_client_auth();
    // Offer HTTP/1.1 through ALPN, as Prometheus and curl do.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let name = ServerName::try_from("127.0.0.1").expect("invalid name");
    let connection = ClientConnection::new(Arc::new(config), name).expect("connection failed");
    let socket = TcpStream::connect(endpoint(port)).map_err(|error| error.to_string())?;
    let mut stream = StreamOwned::new(connection, socket);
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    let mut response = Vec::new();
    let write_result = stream.write_all(request.as_bytes());
    // A server may close the connection without a TLS `close_notify`.
    let _ = write_result.and_then(|()| stream.read_to_end(&mut response));
    let response = String::from_utf8_lossy(&response).into_owned();
    let status = response.lines().next().map(str::to_owned);
    status.ok_or_else(|| "nothing".to_owned())
}

#[test]
fn ports_for_metrics_and_http_speak_tls() {
    let _permit = scheduler::shared();
    let folder =
        tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("failed to create a temp dir");
    let ca = CertificateAuthority::new("ours");
    let trusted_ca = ca.write(folder.path());
    let files = ca.issue(folder.path(), "server", Subject::LOCAL);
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
            wait_until_open(port);
            let response = fetch_over_tls(port, &trusted_ca, path);
            assert_eq!(response.as_deref(), Ok("HTTP/1.1 200 OK"), "{path}");
        }
        assert!(fetch_over_tls(server.client_port(), &trusted_ca, "/version").is_err());
        drop(server);
        let exit = Launch::program(program)
            .argument(format!("--listen-metrics-urls=https://127.0.0.1:{metrics}"))
            .run_until_exit();
        let text =
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url";
        assert_eq!(exit.code, Some(1), "{}", exit.stderr);
        assert!(exit.stderr.contains(text), "{}", exit.stderr);
    }
}

/// Whether the port serves HTTP/1.
fn speaks_http(port: u16, timeout: Duration) -> bool {
    let mut socket = TcpStream::connect(endpoint(port)).expect("failed to connect");
    socket
        .set_read_timeout(Some(timeout))
        .expect("failed to set the read timeout");
    let request = b"GET /version HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let mut response = Vec::new();
    let write_result = socket.write_all(request);
    let _ = write_result.and_then(|()| socket.read_to_end(&mut response));
    response.starts_with(b"HTTP/1.1 200")
}

/// Whether the port serves gRPC.
fn speaks_grpc(port: u16, timeout: Duration) -> bool {
    run(async {
        let connected = Client::try_connect(&endpoint(port), timeout).await;
        let Ok(mut client) = connected else {
            return false;
        };
        let put = client.put(b"key", b"value");
        let put = tokio::time::timeout(timeout, put).await;
        matches!(put, Ok(Ok(_)))
    })
}

#[test]
fn http_and_grpc_can_use_separate_ports() {
    let _permit = scheduler::shared();
    for program in programs("listeners::apart") {
        let name = program.display().to_string();
        let http = ports::free();
        let url = format!("--listen-client-http-urls=http://127.0.0.1:{http}");
        let server = Launch::program(program.clone()).argument(url).start();
        let grpc_port = server.client_port();
        // A port may ignore a protocol that it does not serve.
        let (long, short) = (Duration::from_secs(60), Duration::from_secs(10));
        assert!(speaks_grpc(grpc_port, long), "{name}");
        assert!(!speaks_http(grpc_port, short), "{name}");
        assert!(!speaks_grpc(http, short), "{name}");
        assert!(speaks_http(http, long), "{name}");
        // The gateway is served on the HTTP port.
        let mut client = Http::connect(&endpoint(http));
        let read = client.request("POST", "/v3/kv/range", &[], r#"{"key":"a2V5"}"#);
        assert!(
            read.body.contains(r#""value":"dmFsdWU=""#),
            "{name}: {read:?}"
        );
        let log = server.stderr.lines_so_far().concat();
        for traffic in [r#""traffic":"grpc""#, r#""traffic":"http""#] {
            assert!(log.contains(traffic), "{name}: {log}");
        }
        drop(server);
        let exit = Launch::program(program)
            .client_port(http)
            .argument(format!("--listen-client-http-urls=http://127.0.0.1:{http}"))
            .run_until_exit();
        let text =
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url";
        assert_eq!(exit.code, Some(1), "{name}: {}", exit.stderr);
        assert!(exit.stderr.contains(text), "{name}: {}", exit.stderr);
    }
}
