//! One member on an emulated cloud volume, with the steps that fill, age and reboot it.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use reeve_bench::messages::{requests, responses};
use reeve_bench::method::Method;

use crate::bench::Bench;
use crate::cgroup::Cgroup;
use crate::cloud_disk::CloudDisk;
use crate::error::{LabError, LabResult};
use crate::lab::Product;
use crate::results::{Figure, lower, neutral};
use crate::server::{Server, Setup};
use crate::volume::Volume;

/// Keeps the Raft log short, so that a new member needs a snapshot.
pub(crate) const SHORT_LOG: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

const MAX_TXN_PUTS: usize = 128;
const MAX_TXN_BYTES: usize = 256 << 10;
const QUIET_PERIOD: Duration = Duration::from_secs(1);

/// The fields are in the order in which they must be dropped.
pub(crate) struct ColdStore {
    pub(crate) server: Server,
    pub(crate) volume: Volume,
    pub(crate) disk: CloudDisk,
    pub(crate) keys: u64,
    value_bytes: usize,
    /// Values are slices of these random bytes.
    pool: Vec<u8>,
}

/// The key that `reeve-bench` generates for this number.
fn key(number: u64) -> Vec<u8> {
    format!("bench/{number:026}").into_bytes()
}

impl ColdStore {
    /// Starts a member and puts incompressible values in key order. The disk has no limits yet.
    pub(crate) fn filled(bench: Bench<'_>, keys: u64, value_bytes: usize) -> LabResult<Self> {
        let (volume, disk) = Volume::on_cloud_disk(&bench.lab.data)?;
        let mut setup = Setup::members(1);
        if bench.product == Product::Etcd {
            // etcd limits its log by entries. It would keep all of these large transactions in memory, and replay them at a start.
            setup.flags.extend(SHORT_LOG.map(String::from));
        }

        let mut pool = vec![0; 4 << 20];
        fastrand::Rng::with_seed(1).fill(&mut pool);
        let store = Self {
            server: Server::start(
                bench.lab.binary(bench.product)?,
                &volume.mount_point(),
                setup,
            )?,
            volume,
            disk,
            keys: bench.count(keys),
            value_bytes,
            pool,
        };
        store.put(0..store.keys, value_bytes)?;
        Ok(store)
    }

    /// Puts the keys with these numbers, in as few transactions as the limits allow.
    pub(crate) fn put(
        &self,
        numbers: impl IntoIterator<Item = u64>,
        bytes: usize,
    ) -> LabResult<()> {
        let mut client = self.server.client_of(0)?;
        let per_txn = (MAX_TXN_BYTES / bytes).clamp(1, MAX_TXN_PUTS);
        for batch in Vec::from_iter(numbers).chunks(per_txn) {
            client.call(Method::Txn, |out| {
                let mut txn = requests::Txn(out);
                for &number in batch {
                    let start = fastrand::usize(..self.pool.len() - bytes);
                    txn.then_put(&key(number), &self.pool[start..start + bytes], 0);
                }
            })?;
        }
        Ok(())
    }

    /// All key numbers, in an order that depends only on the seed.
    pub(crate) fn shuffled(&self, seed: u64) -> Vec<u64> {
        let mut numbers = Vec::from_iter(0..self.keys);
        fastrand::Rng::with_seed(seed).shuffle(&mut numbers);
        numbers
    }

    /// Scatters the pages: four times, overwrites a random quarter of the keys and compacts.
    pub(crate) fn age(&self) -> LabResult<()> {
        for round in 0..4 {
            let numbers = self.shuffled(round).into_iter().step_by(4);
            self.put(numbers, self.value_bytes)?;
            self.compact()?;
        }
        Ok(())
    }

    /// Compacts all history, and returns the time until it was physically removed.
    pub(crate) fn compact(&self) -> LabResult<Duration> {
        let mut client = self.server.client_of(0)?;
        let (_, revision) = client.count(b"x", b"")?;

        let start = Instant::now();
        client.call(Method::Compact, |out| {
            requests::compact(out, revision, true)
        })?;
        Ok(start.elapsed())
    }

    /// Limits the memory to 256 MiB from the next start on.
    pub(crate) fn limit_memory(&mut self) -> LabResult<()> {
        self.server.setup.cgroup = Some(Cgroup::memory(Some(256 << 20))?);
        Ok(())
    }

    /// Stops the member cleanly, and removes its files from the page cache.
    pub(crate) fn power_off(&mut self) -> LabResult<()> {
        self.server.terminate()?;
        self.volume.evict()
    }

    /// Starts the member on a disk with this limit. Returns the time until it has served a read.
    pub(crate) fn power_on(&mut self, iops: u32) -> LabResult<Duration> {
        self.disk.limit(Some(iops));
        self.server.kill_and_restart()
    }

    /// Waits until the member has stopped reading in the background.
    pub(crate) fn wait_for_quiet_disk(&self) -> LabResult<()> {
        let start = Instant::now();
        while start.elapsed() < self.server.setup.timeout {
            let before = self.volume.reads()?;
            sleep(QUIET_PERIOD);
            if self.volume.reads()? == before {
                return Ok(());
            }
        }
        Err(LabError::Server("the idle member keeps reading".into()))
    }

    /// Gets one key, and returns the read requests that the disk completed meanwhile.
    pub(crate) fn requests_of_get(&self, number: u64) -> LabResult<f64> {
        let before = self.volume.reads()?;
        self.read(&key(number), b"", 1)?;
        Ok(self.volume.reads_since(before)?.requests)
    }

    /// Lists all keys with their values, 10,000 at a time.
    pub(crate) fn list(&self) -> LabResult<()> {
        const PAGE: u64 = 10_000;
        for first in (0..self.keys).step_by(PAGE as usize) {
            let end = self.keys.min(first + PAGE);
            self.read(&key(first), &key(end), end - first)?;
        }
        Ok(())
    }

    fn read(&self, key: &[u8], end: &[u8], expected: u64) -> LabResult<()> {
        let range = requests::Range {
            key,
            end,
            ..Default::default()
        };
        let response = self
            .server
            .client_of(0)?
            .call(Method::Range, |out| range.write(out))?;

        let found = responses::range_keys(&response).count() as u64;
        if found != expected {
            return Err(LabError::WrongResult(format!(
                "a range has {found} keys instead of {expected}"
            )));
        }
        Ok(())
    }

    /// Sends transactions of `puts` random keys at a fixed rate, each on its own connection, until `is_done` accepts the elapsed
    /// time. Unlike `reeve-bench`, it waits for every outcome, and counts the time of failed requests too.
    pub(crate) fn write_steadily(
        &self,
        name: &str,
        puts: usize,
        per_second: u32,
        is_done: impl Fn(Duration) -> bool,
    ) -> Vec<Figure> {
        let numbers = self.shuffled(u64::MAX);
        let start = Instant::now();
        let outcomes: Vec<(Duration, bool)> = thread::scope(|scope| {
            let mut writers = Vec::new();
            for (sent, batch) in (0..).zip(numbers.chunks(puts).cycle()) {
                let due = start + Duration::from_secs(sent) / per_second;
                sleep(due.saturating_duration_since(Instant::now()));
                if is_done(due - start) {
                    break;
                }
                writers.push(scope.spawn(move || {
                    let is_ok = self.put(batch.iter().copied(), self.value_bytes).is_ok();
                    (due.elapsed(), is_ok)
                }));
            }
            writers
                .into_iter()
                .map(|writer| writer.join().unwrap_or_default())
                .collect()
        });

        let failed = outcomes.iter().filter(|(_, is_ok)| !is_ok).count();
        let slowest = outcomes
            .iter()
            .map(|(time, _)| *time)
            .max()
            .unwrap_or_default();
        vec![
            neutral(format!("{name}: writes sent"), outcomes.len() as f64),
            lower(format!("{name}: failed writes"), failed as f64),
            lower(
                format!("{name}: slowest write, ms"),
                slowest.as_secs_f64() * 1e3,
            ),
        ]
    }
}
