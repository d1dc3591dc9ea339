//! The profiling endpoints of a server under load.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use flate2::read::GzDecoder;
use prost::Message;
use reeve_api::etcdserverpb::{AuthUserAddRequest, AuthUserAddResponse, auth_methods};

use reeve_testing::grpc::Client;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

/// Sends a request. Returns the status line and the body, which may be binary.
pub fn fetch(endpoint: &str, method: &str, path: &str, body: &str) -> (String, Vec<u8>) {
    let mut socket = TcpStream::connect(endpoint).expect("failed to connect");
    socket
        .set_read_timeout(Some(Duration::from_secs(120)))
        .expect("failed to set the read timeout");
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    socket.write_all(request.as_bytes()).expect("write failed");
    let mut response = Vec::new();
    socket
        .read_to_end(&mut response)
        .expect("no valid response");
    let end = response.windows(4).position(|four| four == b"\r\n\r\n");
    let body = response.split_off(end.expect("missing header") + 4);
    let head = String::from_utf8_lossy(&response);
    let status = head.lines().next().unwrap_or_default().to_owned();
    (status, body)
}

#[test]
fn a_cpu_profile_names_the_servers_functions() {
    reeve_testing::tier::require!(Ci);
    let _permit = scheduler::shared();
    if !only_for_reeve("a_cpu_profile_names_the_servers_functions") {
        return;
    }
    let mut server = Launch::under_test().argument("--enable-pprof").start();
    let endpoint = server.endpoint();
    // A client that disconnects early must not block the next profile.
    let mut abandoned = TcpStream::connect(&endpoint).expect("failed to connect");
    let request = b"GET /debug/pprof/profile?seconds=600 HTTP/1.1\r\nHost: a\r\n\r\n";
    abandoned.write_all(request).expect("write failed");
    std::thread::sleep(Duration::from_millis(300));
    drop(abandoned);
    let is_free = |_| {
        std::thread::sleep(Duration::from_millis(500));
        let (status, _) = fetch(&endpoint, "GET", "/debug/pprof/profile?seconds=1", "");
        status == "HTTP/1.1 200 OK"
    };
    assert!(
        (0..60).any(is_free),
        "the abandoned profile is still running"
    );
    let request = || fetch(&endpoint, "GET", "/debug/pprof/profile?seconds=4", "");
    let [profile, other] = std::thread::scope(|scope| {
        let requests = [scope.spawn(request), scope.spawn(request)];
        run(async {
            let mut client = Client::connect(&endpoint).await;
            while !requests.iter().all(|thread| thread.is_finished()) {
                client.put(b"key", b"value").await.expect("put failed");
            }
        });
        let mut responses = requests.map(|thread| thread.join().expect("the thread panicked"));
        // Either request may get the profiler. Its status sorts first.
        responses.sort();
        responses
    });
    assert_eq!(profile.0, "HTTP/1.1 200 OK");
    let mut text = Vec::new();
    let read = GzDecoder::new(&*profile.1).read_to_end(&mut text);
    read.expect("invalid gzip data");
    let text = String::from_utf8_lossy(&text);
    for name in ["nanoseconds", "reeve_node::", "async_task"] {
        assert!(text.contains(name), "the profile does not name {name}");
    }
    assert_eq!(other.0, "HTTP/1.1 409 Conflict");
    assert!(server.is_running());
    server.assert_log_is_clean();
}

// The parts of profile.proto that lead to a sample's innermost function. The server numbers locations and functions from 1.

#[derive(Message)]
struct Profile {
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    functions: Vec<Named>,
    #[prost(string, repeated, tag = "6")]
    strings: Vec<String>,
}

#[derive(Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    locations: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    values: Vec<u64>,
    #[prost(message, repeated, tag = "3")]
    labels: Vec<Named>,
}

#[derive(Message)]
struct Location {
    #[prost(message, repeated, tag = "4")]
    lines: Vec<Line>,
}

#[derive(Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function: u64,
}

/// A function or a label.
#[derive(Message)]
struct Named {
    #[prost(uint64, tag = "2")]
    name: u64,
}

impl Profile {
    /// The number of samples whose thread and innermost function match.
    fn count(&self, matches: impl Fn(&str, &str) -> bool) -> u64 {
        let name = |named: &Named| self.strings[named.name as usize].as_str();
        let matching = self.samples.iter().filter(|sample| {
            let function = sample.locations.first().map_or("", |location| {
                let line = self.locations[*location as usize - 1].lines.last().unwrap();
                name(&self.functions[line.function as usize - 1])
            });
            matches(name(&sample.labels[0]), function)
        });
        matching.map(|sample| sample.values[0]).sum()
    }
}

/// Profiles the server for two seconds, while one client hashes passwords and another one writes.
fn profile_under_load(endpoint: &str) -> Profile {
    let (_, body) = std::thread::scope(|scope| {
        let profiling =
            scope.spawn(|| fetch(endpoint, "GET", "/debug/pprof/profile?seconds=2", ""));
        let hash = async {
            let mut client = Client::connect(endpoint).await;
            let request = AuthUserAddRequest {
                name: "user".into(),
                password: "password".into(),
                ..AuthUserAddRequest::default()
            };
            while !profiling.is_finished() {
                // The password is hashed even if the user exists.
                let _ = client
                    .call::<AuthUserAddResponse>(auth_methods::USER_ADD, &request)
                    .await;
            }
        };
        let write = async {
            let mut client = Client::connect(endpoint).await;
            // The workers of io_uring copy these values into the page cache.
            let value = reeve_testing::random::incompressible(256 << 10);
            for _ in (0..100).take_while(|_| !profiling.is_finished()) {
                client.put(b"key", &value).await.expect("put failed");
            }
        };
        run(async { tokio::join!(hash, write) });
        profiling.join().expect("the thread panicked")
    });
    let mut bytes = Vec::new();
    GzDecoder::new(&*body).read_to_end(&mut bytes).unwrap();
    Profile::decode(&*bytes).unwrap()
}

#[test]
fn cpu_time_is_charged_to_the_function_that_used_it() {
    reeve_testing::tier::require!(Release);
    let _permit = scheduler::shared();
    if !only_for_reeve("cpu_time_is_charged_to_the_function_that_used_it") {
        return;
    }
    for io in ["threads", "auto"] {
        let server = Launch::under_test()
            .io(io)
            .small_checkpoints()
            .argument("--enable-pprof")
            .start();
        let log = server.stderr.lines_so_far().concat();
        let has_workers = io == "auto" && !log.contains("falling back to a thread pool");
        let main_thread = std::fs::read_to_string(format!("/proc/{}/comm", server.pid())).unwrap();
        let [mut hashing, mut in_cipher, mut in_workers] = [0; 3];
        // A busy host needs more profiles for the same number of samples.
        let has_enough_samples = (0..60).any(|_| {
            let profile = profile_under_load(&server.endpoint());
            let sleeping = profile.count(|thread, _| thread == main_thread.trim());
            assert_eq!(sleeping, 0, "{io}: the sleeping main thread has samples");
            hashing += profile
                .count(|thread, function| thread == "passwords" && function != "not sampled");
            in_cipher += profile
                .count(|_, function| function.contains("blowfish") || function.contains("bcrypt"));
            in_workers += profile.count(|_, function| function.contains("io_uring workers"));
            hashing >= 20 && (in_workers > 0 || !has_workers)
        });
        let counts = format!("{io}: {in_cipher} of {hashing} in bcrypt, {in_workers} in workers");
        assert!(has_enough_samples && in_cipher * 2 > hashing, "{counts}");
        assert_eq!(in_workers > 0, has_workers, "{counts}");
    }
}
