//! Tests server certificate verification in the command-line client, the load generator, the gRPC proxy and a member that dials its
//! peers.

use crate::matrix::{Case, Matrix};
use crate::programs::{Process, Program, TIMEOUT, Vendor, free_port, member_flags, programs};
use crate::wire::present;
use std::io::Write as _;
use std::net::{TcpListener, TcpStream};

/// The number of fake peers. A member has a separate reconnect backoff for each peer, so more peers give more handshakes per
/// second.
const PEERS: usize = 30;

/// A non-blocking listener and its URL.
fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    (listener, url)
}

/// Accepts a pending connection and presents the certificate of `case`. Returns whether the client accepted the certificate, or
/// `None` if no client is waiting or it disconnected without an alert.
fn present_to_next_client(listener: &TcpListener, case: &Case) -> Option<bool> {
    let (stream, _) = listener.accept().ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.set_nodelay(true).unwrap();
    present(stream, &case.identity)
}

fn compare(role: &str, program: &Program, case: &Case, accepted: bool) -> Option<String> {
    let is_wrong = accepted != case.as_server.is_accepted_by(program.vendor);
    is_wrong.then(|| {
        format!(
            "{:?} {role}: {}: accepted = {accepted}",
            program.vendor, case.name
        )
    })
}

/// The cases for tests that start one process per case: all of them in the release tier, otherwise a sample.
fn sample(matrix: &Matrix) -> impl Iterator<Item = &Case> {
    matrix.cases.iter().step_by(reeve_tier::size(13, 4, 1))
}

/// Runs a client program once per case. When a Reeve program rejects a certificate, it must exit and print the cause.
fn check_client<'a>(
    program: &Program,
    command: &str,
    cases: impl Iterator<Item = &'a Case>,
) -> Vec<String> {
    let mut failures = Vec::new();
    for case in cases {
        let (listener, url) = listen();
        let mut client = program.spawn(&format!("{command} --endpoints={url}"));
        let accepted = client.wait_for(|_| present_to_next_client(&listener, case));
        drop(listener);
        failures.extend(compare(command, program, case, accepted));
        if let (Vendor::Reeve, false, Some(cause)) =
            (program.vendor, accepted, case.as_server.cause())
        {
            client.wait_for(Process::try_exit_success);
            if !client.output().contains(cause) {
                failures.push(format!(
                    "{}: no {cause:?} in: {}",
                    case.name,
                    client.output().trim()
                ));
            }
            client.check_wording(&mut failures);
        }
    }
    failures
}

pub(crate) fn check_clients(matrix: &Matrix) -> Vec<String> {
    let ca = matrix.pki.ca_file();
    let mut failures = Vec::new();
    let command = format!("get key --cacert={ca} --dial-timeout=60s --command-timeout=60s");
    for program in programs(&["reevectl"]) {
        failures.extend(check_client(&program, &command, matrix.cases.iter()));
    }
    for program in programs(&["etcdctl"]) {
        failures.extend(check_client(&program, &command, sample(matrix)));
    }
    for program in programs(&["reeve-bench"]) {
        let command = format!("put --total=1 --cacert={ca} --dial-timeout=60s");
        failures.extend(check_client(&program, &command, sample(matrix)));
    }
    failures
}

pub(crate) fn check_proxies(matrix: &Matrix) -> Vec<String> {
    let identity = matrix.anonymous.client_flags();
    let ca = matrix.pki.ca_file();
    let mut failures = Vec::new();
    for program in programs(&["etcd", "reeve"]) {
        for case in sample(matrix) {
            let ((listener, url), port) = (listen(), free_port());
            let mut proxy = program.spawn(&format!(
                "grpc-proxy start --endpoints={url} --cacert={ca} {identity} --listen-addr=127.0.0.1:{port}"
            ));
            // Send a request, because a proxy may not connect to the cluster until it has one.
            let mut request = None;
            let accepted = proxy.wait_for(|_| {
                request = request.take().or_else(|| {
                    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
                    stream
                        .write_all(b"GET /health HTTP/1.1\r\nHost: proxy\r\n\r\n")
                        .ok()?;
                    Some(stream)
                });
                present_to_next_client(&listener, case)
            });
            failures.extend(compare("proxy", &program, case, accepted));
            proxy.check_wording(&mut failures);
        }
    }
    failures
}

/// A member keeps reconnecting to its peers. Each new connection is presented with the certificate of the next case.
pub(crate) fn check_members(matrix: &Matrix) -> Vec<String> {
    let mut failures = Vec::new();
    for program in programs(&["etcd", "reeve"]) {
        let peers = [(); PEERS].map(|()| listen());
        let others = peers
            .iter()
            .enumerate()
            .map(|(index, (_, url))| format!(",peer{index}={url}"));
        let flags = member_flags(
            &format!("http://127.0.0.1:{}", free_port()),
            &format!("https://127.0.0.1:{}", free_port()),
        );
        let mut member = program.spawn(&format!(
            "{flags}{} {} --peer-trusted-ca-file={}",
            others.collect::<String>(),
            matrix.own.flags("--peer-"),
            matrix.pki.ca_file()
        ));
        for case in &matrix.cases {
            let accepted = member.wait_for(|_| {
                peers
                    .iter()
                    .find_map(|(listener, _)| present_to_next_client(listener, case))
            });
            failures.extend(compare("member", &program, case, accepted));
        }
        member.check_wording(&mut failures);
    }
    failures
}
