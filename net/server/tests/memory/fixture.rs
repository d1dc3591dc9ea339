//! The shared setup: a member with little memory, a bystander client and test data.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLockWriteGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use tonic::Streaming;

use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::process::resident_bytes;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{notice, run, scheduler, tier, wait_until};

use super::cgroup::Cgroup;

const MEMORY_MEGABYTES: u64 = 256;

/// The longest that the bystander may wait for a put.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// Scales `full`, the size of a test case in the release tier, to the current tier.
pub fn scaled(full: u64) -> u64 {
    (full / tier::size(10, 10, 1)).max(1)
}

/// The server of one test. No other test runs at the same time.
pub struct Fixture {
    name: &'static str,
    pub server: Server,
    is_finished: Arc<AtomicBool>,
    peak: JoinHandle<u64>,
    bystander: Option<JoinHandle<Duration>>,
    _cgroup: Option<Cgroup>,
    _permit: RwLockWriteGuard<'static, ()>,
}

impl Fixture {
    pub fn new(name: &'static str) -> Fixture {
        Fixture::with_flags(name, &[])
    }

    pub fn with_flags(name: &'static str, flags: &[&str]) -> Fixture {
        let permit = scheduler::exclusive();
        let cgroup = tier::is_release().then(|| Cgroup::with_limit(MEMORY_MEGABYTES << 20));
        let mut launch = Launch::under_test()
            .memory(MEMORY_MEGABYTES)
            .argument("--quota-backend-bytes=8589934592")
            .argument("--reactors=2");
        for flag in flags {
            launch = launch.argument(*flag);
        }
        if let Some(cgroup) = &cgroup {
            launch = launch.cgroup(cgroup.path());
        }
        let server = launch.start();
        let is_finished = Arc::<AtomicBool>::default();
        let (pid, stop) = (server.pid(), Arc::clone(&is_finished));
        let peak = thread::spawn(move || {
            let mut peak = resident_bytes(pid);
            while !stop.load(Ordering::Relaxed) {
                peak = peak.max(resident_bytes(pid));
                thread::sleep(Duration::from_millis(5));
            }
            peak
        });
        Fixture {
            name,
            server,
            is_finished,
            peak,
            bystander: None,
            _cgroup: cgroup,
            _permit: permit,
        }
    }

    pub async fn client(&self) -> Client {
        Client::connect(&self.server.endpoint()).await
    }

    /// Starts a client that repeatedly puts a small value.
    pub fn start_bystander(&mut self, token: Option<String>) {
        let (endpoint, stop) = (self.server.endpoint(), Arc::clone(&self.is_finished));
        let put = async move {
            let mut client = Client::connect(&endpoint).await;
            if let Some(token) = token {
                client = client.with("token", token);
            }
            let mut slowest = Duration::ZERO;
            while slowest.is_zero() || !stop.load(Ordering::Relaxed) {
                let started_at = Instant::now();
                client
                    .put(b"bystander", b"value")
                    .await
                    .expect("the bystander's put failed");
                slowest = slowest.max(started_at.elapsed());
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            slowest
        };
        self.bystander = Some(thread::spawn(move || run(put)));
    }

    /// Waits until the sum of a metric's samples meets a condition.
    pub fn wait_for_metric(&self, name: &str, is_reached: impl Fn(f64) -> bool) {
        let value = || self.metric(name);
        wait_until!(
            Duration::from_secs(120),
            is_reached(value()),
            "{name} stays at {}",
            value()
        );
    }

    /// The sum of a metric's samples.
    pub fn metric(&self, name: &str) -> f64 {
        let mut http = Http::connect(&self.server.endpoint());
        // The server is deliberately overloaded.
        http.set_timeout(Duration::from_secs(120));
        let text = http.request("GET", "/metrics", &[], "").body;
        let samples = text.lines().filter(|line| line.starts_with(name));
        samples
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }

    /// Checks the member's peak memory use and the longest latency of the bystander's puts.
    pub fn finish(mut self) {
        self.is_finished.store(true, Ordering::Relaxed);
        assert!(self.server.is_running(), "{}", self.server.printed());
        let peak = self.peak.join().expect("the member must be running");
        let slowest = self
            .bystander
            .map(|thread| thread.join().expect("the bystander's put failed"));
        let slowest = slowest.unwrap_or_default();
        notice(&format!(
            "memory, {}: peak {} MiB, slowest put {slowest:?}",
            self.name,
            peak >> 20
        ));
        assert!(peak < MEMORY_MEGABYTES << 20, "{peak} bytes");
        assert!(slowest < LONGEST_WAIT, "a put took {slowest:?}");
    }
}

/// All keys that [`key`] returns are in the range from `FIRST` to `END`.
pub const FIRST: Bytes = Bytes::from_static(b"k/");
pub const END: Bytes = Bytes::from_static(b"k0");

pub fn key(number: u64) -> Bytes {
    format!("k/{number:09}").into()
}

/// A value of `bytes` bytes. Values differ only in their last eight bytes, and sort in descending order of `number`. The other
/// bytes depend on their position.
pub fn value(number: u64, bytes: usize) -> Bytes {
    let pattern: Vec<u8> = (0..=250).take(bytes).collect();
    let mut value = pattern.repeat(bytes / pattern.len() + 1);
    value.truncate(bytes - 8);
    value.extend((!number).to_be_bytes());
    value.into()
}

/// Writes `count` keys, each with a value of `bytes` bytes.
pub async fn load(client: &mut Client, count: u64, bytes: usize) {
    let batch = (1_000_000 / bytes).clamp(1, 128);
    let key_values = (0..count).map(|number| (key(number), value(number, bytes)));
    client.put_all(key_values, batch).await;
}

/// Sends a request and returns once the response headers have arrived. The client buffers at most one flow-control window of the
/// response.
pub async fn begin(client: &mut Client, path: &str, request: Bytes) -> Streaming<Bytes> {
    let request = tokio_stream::once(request);
    client.stream_raw(path, request).await.expect("no response")
}

/// The next message of a call.
pub async fn next<M: Message + Default>(responses: &mut Streaming<Bytes>) -> M {
    let message = responses.message().await.expect("the call must stay open");
    M::decode(message.expect("missing message")).expect("invalid message")
}
