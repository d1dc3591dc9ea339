//! Superfluous TLS settings, and clients that never complete the handshake.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use super::{Fixture, flag, put, servers, start};
use reeve_testing::http1::Http;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;

/// Cipher suite lists from hardening guides include obsolete suites.
#[test]
fn the_cipher_suite_list_may_include_obsolete_suites() {
    let Some(oracle) = Oracle::find("the_cipher_suite_list_may_include_obsolete_suites") else {
        return;
    };
    let fixture = Fixture::new();
    let suites =
        "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_GCM_SHA256";
    let ca_flag = [flag("cacert", &fixture.trusted_ca)];
    for (server_name, program) in servers(&oracle) {
        let server = start(program, &fixture.server, &[suites.to_owned()]);
        let response = put(&oracle, &server, "https", &ca_flag);
        assert_eq!(response.code, Some(0), "{server_name}");
    }
}

#[test]
fn tls_files_are_ignored_without_a_tls_listener() {
    let Some(oracle) = Oracle::find("tls_files_are_ignored_without_a_tls_listener") else {
        return;
    };
    for (server_name, program) in servers(&oracle) {
        for files in [
            &["--cert-file=/nope", "--key-file=/nope"][..],
            &["--cert-file=/nope"],
        ] {
            let launch = Launch::program(program.clone());
            let server = files
                .iter()
                .fold(launch, |launch, flag| launch.argument(*flag));
            let server = server.start();
            let response = Http::connect(&server.endpoint()).request("GET", "/health", &[], "");
            assert_eq!(response.status, 200, "{server_name}: {files:?}");
        }
    }
}

/// A client that sends nothing or stalls in the handshake is disconnected after ten seconds.
#[test]
fn handshakes_time_out_after_ten_seconds() {
    let Some(oracle) = Oracle::find("handshakes_time_out_after_ten_seconds") else {
        return;
    };
    let fixture = Fixture::new();
    let servers = servers(&oracle)
        .map(|(server_name, program)| (server_name, start(program, &fixture.server, &[])));
    thread::scope(|scope| {
        for (server_name, server) in &servers {
            for sent_bytes in [&b""[..], b"\x16\x03\x01\x02\x00\x01"] {
                scope.spawn(move || {
                    // Start before the server's timer does, so that a stall cannot shorten the measured time.
                    let started_at = Instant::now();
                    let mut socket =
                        TcpStream::connect(server.endpoint()).expect("failed to connect");
                    let timeout = Some(Duration::from_secs(60));
                    socket
                        .set_read_timeout(timeout)
                        .expect("failed to set the read timeout");
                    socket.write_all(sent_bytes).expect("write failed");
                    let read_result = socket.read_to_end(&mut Vec::new());
                    let elapsed = started_at.elapsed();
                    assert!(
                        read_result.is_ok()
                            && elapsed > Duration::from_secs(8)
                            && elapsed < Duration::from_secs(30),
                        "{server_name}: {sent_bytes:?}: {read_result:?} after {elapsed:?}"
                    );
                });
            }
        }
    });
}
