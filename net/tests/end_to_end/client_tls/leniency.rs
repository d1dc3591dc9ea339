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
    for (which, program) in servers(&oracle) {
        let server = start(program, &fixture.server, &[suites.to_owned()]);
        let response = put(&oracle, &server, "https", &ca_flag);
        assert_eq!(response.code, Some(0), "{which}");
    }
}

#[test]
fn tls_files_are_ignored_without_a_tls_listener() {
    let Some(oracle) = Oracle::find("tls_files_are_ignored_without_a_tls_listener") else {
        return;
    };
    for (which, program) in servers(&oracle) {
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
            assert_eq!(response.status, 200, "{which}: {files:?}");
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
    let servers =
        servers(&oracle).map(|(which, program)| (which, start(program, &fixture.server, &[])));
    thread::scope(|scope| {
        for (which, server) in &servers {
            for said in [&b""[..], b"\x16\x03\x01\x02\x00\x01"] {
                scope.spawn(move || {
                    // Start before the server's timer does, so that a stall cannot shorten the measured time.
                    let started_at = Instant::now();
                    let mut socket =
                        TcpStream::connect(server.endpoint()).expect("failed to connect");
                    let timeout = Some(Duration::from_secs(60));
                    socket
                        .set_read_timeout(timeout)
                        .expect("failed to set the read timeout");
                    socket.write_all(said).expect("write failed");
                    let ended = socket.read_to_end(&mut Vec::new());
                    let took = started_at.elapsed();
                    assert!(
                        ended.is_ok()
                            && took > Duration::from_secs(8)
                            && took < Duration::from_secs(30),
                        "{which}: {said:?}: {ended:?} after {took:?}"
                    );
                });
            }
        }
    });
}
