//! Checks that the load generator logs in again and continues when its auth token expires during a run.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::etcd::Etcd;
use crate::fake::{Fake, Fault};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use reeve_bench::result::RunResult;
use reeve_testing::assert_success;

const RETRY_COUNTER: &str = "requests retried after re-authentication";

fn bench(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_reeve-bench"))
        .args(arguments)
        .output()
        .unwrap()
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn read_result(path: &Path) -> RunResult {
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

fn run_against(server: &Fake, workload: &[&str]) -> (Output, Option<RunResult>) {
    let directory = tempfile::tempdir().unwrap();
    let json = directory.path().join("run.json");
    let endpoint = server.endpoint();
    let common = ["--endpoints", &endpoint, "--user", "root:secret", "--json"];
    let output = bench(&[workload, &common, &[json.to_str().unwrap()]].concat());
    let result = json.exists().then(|| read_result(&json));
    (output, result)
}

#[test]
fn an_expired_token_is_renewed_during_a_run() {
    let server = Fake::start_with(Fault::ExpiresTokens, Some(("root", "secret")), None);
    let shape = ["--conns", "4", "--clients", "20", "--threads", "2"];
    let (output, result) =
        run_against(&server, &[&["put", "--total", "2000"], &shape[..]].concat());
    assert_success!(output.status.code(), "{}", errors(&output));
    let result = result.unwrap();
    let put = &result.operations[0];
    assert_eq!((put.count, put.failures), (2000, 0), "{:?}", result.errors);
    let retries = result.counters[RETRY_COUNTER];
    assert!(
        (1..2000).contains(&retries),
        "unexpected retry count: {retries}"
    );
    let open = [
        "put",
        "--conns=1",
        "--min-rate=0",
        "--rate",
        "500",
        "--duration",
        "3s",
        "--warm-up",
        "0s",
    ];
    let (output, result) = run_against(&server, &open);
    assert_success!(output.status.code(), "{}", errors(&output));
    let result = result.unwrap();
    let put = &result.operations[0];
    assert_eq!(put.count, 1500);
    assert_eq!(put.failures, 0, "{:?}", result.errors);
    assert!(result.counters[RETRY_COUNTER] > 0);
}

#[test]
fn a_token_that_is_invalid_before_its_first_use_is_renewed() {
    let server = Fake::start_with(Fault::InvalidatesNewTokens, Some(("root", "secret")), None);
    let (output, result) = run_against(
        &server,
        &["put", "--total=1000", "--clients=20", "--conns=1"],
    );
    assert_success!(output.status.code(), "{}", errors(&output));
    let result = result.unwrap();
    let put = &result.operations[0];
    assert_eq!((put.count, put.failures), (1000, 0), "{:?}", result.errors);
}

#[test]
fn requests_fail_if_the_server_rejects_every_new_token() {
    let server = Fake::start_with(Fault::RejectsNewTokens, Some(("root", "secret")), None);
    let (output, result) = run_against(
        &server,
        &["put", "--total=1000", "--clients=20", "--conns=1"],
    );
    let result = result.unwrap_or_else(|| panic!("no result: {}", errors(&output)));
    let put = &result.operations[0];
    assert!(put.count == 300 && put.failures > 0, "{put:?}");
    let text = format!("{:?}", result.errors);
    assert!(text.contains("invalid auth token"), "{text}");
}

#[test]
fn a_login_that_is_refused_later_ends_the_run() {
    let server = Fake::start_with(Fault::ChangesPassword, Some(("root", "secret")), None);
    let (output, result) = run_against(&server, &["put", "--duration", "10m", "--warm-up", "0s"]);
    assert_eq!(output.status.code(), Some(3), "{}", errors(&output));
    let text = errors(&output);
    assert!(text.contains("a new login failed"), "{text}");
    assert!(text.contains("invalid user ID or password"), "{text}");
    let result = result.unwrap();
    assert!(
        result.operations[0].count > 200,
        "the partial result must be kept"
    );
    assert!(
        result.seconds < 300.0,
        "the run must end early, but took {} s",
        result.seconds
    );
}

/// The files of a CA and of a certificate that it signed.
struct Files {
    ca: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl Files {
    /// The server and the client use the same certificate.
    fn write(folder: &Path) -> Self {
        let mut root = CertificateParams::new(vec![]).unwrap();
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let root_key = KeyPair::generate().unwrap();
        let ca = root.self_signed(&root_key).unwrap();
        let issuer = Issuer::new(root, root_key);
        let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let key = KeyPair::generate().unwrap();
        let leaf = CertificateParams::new(names).unwrap();
        let certificate = leaf.signed_by(&key, &issuer).unwrap();
        let keep = |name: &str, text: String| {
            let path = folder.join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        Self {
            ca: keep("ca.pem", ca.pem()),
            certificate: keep("cert.pem", certificate.pem()),
            key: keep("key.pem", key.serialize_pem()),
        }
    }
}

/// Runs against etcd with TLS, client certificates and authentication, with a token TTL of 5 s, which outlasts a stall.
#[test]
#[allow(clippy::too_many_lines, reason = "a single scenario")]
fn etcd_with_tls_certificates_and_short_tokens_is_served() {
    let folder = tempfile::tempdir().unwrap();
    let files = Files::write(folder.path());
    let secret = folder.path().join("secret");
    std::fs::write(&secret, "signs tokens in this test").unwrap();
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    let [ca, certificate, key] = [&files.ca, &files.certificate, &files.key].map(|path| text(path));
    let secret = text(&secret);
    let token = format!("jwt,pub-key={secret},priv-key={secret},sign-method=HS256,ttl=5s");
    let flags = [
        "--client-cert-auth",
        "--trusted-ca-file",
        &ca,
        "--cert-file",
        &certificate,
        "--key-file",
        &key,
        "--auth-token",
        &token,
        // At the default bcrypt cost, a login on a busy machine can take longer than the token's TTL.
        "--bcrypt-cost=4",
    ];
    let test = "etcd_with_tls_certificates_and_short_tokens_is_served";
    let Some(etcd) = Etcd::start_with(test, folder, "https", &flags) else {
        return;
    };
    let endpoint = format!("https://{}", etcd.endpoint);
    let connection_flags = [
        "--endpoints",
        &endpoint,
        "--cacert",
        &ca,
        "--cert",
        &certificate,
        "--key",
        &key,
    ];
    for words in [
        &["user", "add", "root:pass:word"][..],
        &["role", "add", "root"],
        &["user", "grant-role", "root", "root"],
        &["auth", "enable"],
    ] {
        etcd.control(&[&connection_flags[..], words].concat());
    }
    let json = etcd.folder().join("run.json");
    let json_path = json.to_str().unwrap();
    let user = [
        "--user",
        "root:pass:word",
        "--json",
        json_path,
        "--dial-timeout",
        "60s",
    ];
    for workload in [&["put"][..], &["kubernetes"]] {
        let load = ["--clients=5", "--duration=7s", "--rate=100", "--min-rate=0"];
        let output = bench(&[workload, &load, &connection_flags, &user].concat());
        assert_success!(output.status.code(), "{}", errors(&output));
        let result = read_result(&json);
        assert_eq!(result.errors.len(), 0, "{:?}", result.errors);
        assert!(result.counters[RETRY_COUNTER] > 0, "{:?}", result.counters);
    }
    let output = bench(
        &[
            &["put"],
            &connection_flags[..],
            &["--target-leader", "--total", "50"],
            &user,
        ]
        .concat(),
    );
    assert_success!(output.status.code(), "{}", errors(&output));
    let output = bench(&[&["put"], &connection_flags[..2], &user[..2]].concat());
    assert_eq!(output.status.code(), Some(2), "without certificates");
}
