//! A well-behaved client that puts and gets in the background, to measure how a test's load affects other clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::grpc::Client;
use super::run;

/// Time limit for one put and get.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of put-and-get rounds, and the latency of the slowest.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClientStats {
    pub calls: u64,
    pub slowest: Duration,
}

/// A handle to the client's thread.
pub struct BackgroundClient {
    stop: Arc<AtomicBool>,
    work: JoinHandle<ClientStats>,
}

impl BackgroundClient {
    /// Starts putting and getting one key on a new connection.
    pub fn start(endpoint: String) -> BackgroundClient {
        let stop = Arc::new(AtomicBool::new(false));
        let thread_stop = stop.clone();
        let work = thread::spawn(move || run(work(&endpoint, &thread_stop)));
        BackgroundClient { stop, work }
    }

    /// Stops after the current round. Panics if a request failed or timed out.
    pub fn finish(self) -> ClientStats {
        self.stop.store(true, Ordering::Relaxed);
        self.work
            .join()
            .expect("the background client must not panic")
    }
}

async fn work(endpoint: &str, stop: &AtomicBool) -> ClientStats {
    let mut client = Client::connect(endpoint).await;
    let mut stats = ClientStats::default();
    loop {
        let value = stats.calls.to_string();
        let start = Instant::now();
        let round = async {
            let revision = client
                .put(b"honest", value.as_bytes())
                .await
                .expect("put failed");
            let response = client.get(b"honest").await.expect("get failed");
            assert_eq!(response.kvs[0].value, value.as_bytes());
            assert_eq!(response.kvs[0].mod_revision, revision);
        };
        tokio::time::timeout(REQUEST_TIMEOUT, round)
            .await
            .unwrap_or_else(|_| panic!("timed out: no response in {REQUEST_TIMEOUT:?}"));
        stats.slowest = stats.slowest.max(start.elapsed());
        stats.calls += 1;
        if stop.load(Ordering::Relaxed) {
            return stats;
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
