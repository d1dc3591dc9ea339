//! Settings of TLS that say more than is used, and clients that say less than is needed.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use super::{Scene, flag, put, servers, start};
use reeve_testing::http1::Http;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Launch;

/// Lists for hardened servers name suites that nobody needs any more.
#[test]
fn a_list_of_suites_may_name_old_ones() {
    let Some(oracle) = Oracle::find("old cipher suites") else {
        return;
    };
    let scene = Scene::new();
    let suites =
        "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_GCM_SHA256";
    let believes = [flag("cacert", &scene.believed)];
    for (which, program) in servers(&oracle) {
        let server = start(program, &scene.server, &[suites.to_owned()]);
        let answer = put(&oracle, &server, "https", &believes);
        assert_eq!(answer.code, Some(0), "{which}");
    }
}

#[test]
fn files_for_tls_do_not_matter_where_nobody_speaks_it() {
    let Some(oracle) = Oracle::find("files of TLS without TLS") else {
        return;
    };
    for (which, program) in servers(&oracle) {
        for files in [
            &["--cert-file=/nope", "--key-file=/nope"][..],
            &["--cert-file=/nope"],
        ] {
            let launch = Launch::program(program.clone());
            let server = files.iter().fold(launch, |launch, it| launch.argument(*it));
            let server = server.start();
            let answer = Http::connect(&server.endpoint()).ask("GET", "/health", &[], "");
            assert_eq!(answer.status, 200, "{which}: {files:?}");
        }
    }
}

/// Whoever connects and says nothing, or begins and goes on no further, holds a place for ten seconds.
#[test]
fn a_handshake_has_ten_seconds() {
    let Some(oracle) = Oracle::find("mute clients of TLS") else {
        return;
    };
    let scene = Scene::new();
    let servers =
        servers(&oracle).map(|(which, program)| (which, start(program, &scene.server, &[])));
    thread::scope(|scope| {
        for (which, server) in &servers {
            for said in [&b""[..], b"\x16\x03\x01\x02\x00\x01"] {
                scope.spawn(move || {
                    let mut socket = TcpStream::connect(server.endpoint()).expect("it listens");
                    let patience = Some(Duration::from_secs(60));
                    socket.set_read_timeout(patience).expect("a timeout");
                    socket.write_all(said).expect("it takes this");
                    let begun = Instant::now();
                    let ended = socket.read_to_end(&mut Vec::new());
                    let took = begun.elapsed();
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
