//! Clients that overwrite their own keys and remember which writes were acknowledged.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use reeve_testing::grpc::Client;
use reeve_testing::random::Random;
use reeve_testing::run;
use tokio::time::{sleep, timeout};

const WRITERS: u64 = 4;
const KEYS_PER_WRITER: u64 = 30;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// It only detects hangs.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(120);

/// The value of the write with this serial number. The sizes cover inline, packed and overflow values.
fn value(serial: u64) -> Vec<u8> {
    let mut random = Random::new(serial);
    let bytes = *random.pick(&[20, 20, 500, 3000, 3000, 40_000]);
    [serial.to_be_bytes().to_vec(), random.bytes(bytes)].concat()
}

/// The acknowledged writes of a test.
#[derive(Default)]
pub struct Ledger {
    /// The revision of each key's last acknowledged write, and that write's serial number.
    keys: Mutex<BTreeMap<String, (i64, u64)>>,
    serial: AtomicU64,
    acknowledged: AtomicU64,
}

impl Ledger {
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits for this many further acknowledgements.
    pub fn await_writes(&self, writes: u64) {
        let (target, deadline) = (
            self.acknowledged() + writes,
            Instant::now() + PROGRESS_TIMEOUT,
        );
        while self.acknowledged() < target {
            assert!(
                Instant::now() < deadline,
                "timed out: no writes are acknowledged"
            );
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Checks that every key has its last acknowledged value, or an intact value with a later revision.
    pub fn check(&self, endpoint: &str) -> Result<(), String> {
        let keys = self.keys.lock().expect("a writer panicked").clone();
        run(async {
            let mut client = Client::connect(endpoint).await;
            for (key, (revision, serial)) in keys {
                let response = client
                    .get(key.as_bytes())
                    .await
                    .map_err(|error| error.to_string())?;
                let pair = response.kvs.into_iter().next().unwrap_or_default();
                let found = pair
                    .value
                    .first_chunk()
                    .map_or(0, |bytes| u64::from_be_bytes(*bytes));
                let is_current = pair.mod_revision > revision
                    || (pair.mod_revision, found) == (revision, serial);
                if !is_current || pair.value != value(found) {
                    return Err(format!(
                        "lost write {serial} to {key} at revision {revision}: found write {found} at revision {}",
                        pair.mod_revision
                    ));
                }
            }
            Ok(())
        })
    }

    async fn write(&self, client: &mut Client, writer: u64) -> Option<()> {
        let serial = self.serial.fetch_add(1, Ordering::Relaxed) + 1;
        let key = format!("{writer}/{}", Random::new(!serial).below(KEYS_PER_WRITER));
        let revision = timeout(REQUEST_TIMEOUT, client.put(key.as_bytes(), &value(serial)))
            .await
            .ok()?
            .ok()?;
        self.keys
            .lock()
            .expect("a writer panicked")
            .insert(key, (revision, serial));
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
        Some(())
    }
}

/// Writes until it is dropped.
pub struct Writers {
    is_stopped: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    pub fn start(ledger: &Arc<Ledger>, endpoints: &[String]) -> Writers {
        let is_stopped = Arc::<AtomicBool>::default();
        let spawn = |writer: u64| {
            let (ledger, is_stopped) = (Arc::clone(ledger), Arc::clone(&is_stopped));
            let endpoint = endpoints[writer as usize % endpoints.len()].clone();
            let is_running = move || !is_stopped.load(Ordering::Relaxed);
            thread::spawn(move || {
                run(async {
                    while is_running() {
                        if let Ok(mut client) =
                            Client::try_connect(&endpoint, REQUEST_TIMEOUT).await
                        {
                            while is_running() && ledger.write(&mut client, writer).await.is_some()
                            {
                            }
                        }
                        sleep(Duration::from_millis(20)).await;
                    }
                });
            })
        };
        let threads = (0..WRITERS).map(spawn).collect();
        Writers {
            is_stopped,
            threads,
        }
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("a writer panicked");
        }
    }
}
