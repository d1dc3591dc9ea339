//! `import`: writes JSON records as keys, in transactions of bounded size.

use super::Context;
use super::records::{Lease, Records};
use crate::client::{BULK_RETRY_TIMEOUT, Client};
use crate::failure::Failure;
use crate::go_text::quoted;
use crate::options::Import;
use crate::output::{print, print_stderr};
use crate::progress::{Progress, Unit};
use bytes::Bytes;
use futures_util::future::join_all;
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods, request_op::Request};
use reeve_cli::counted;
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tonic::Status;

/// The maximum bytes per transaction. A larger key-value gets a transaction of its own.
const BATCH_BYTES: usize = 1 << 20;

/// The number of concurrent transactions. Concurrency lets them share fsyncs.
const CONCURRENT_TXNS: usize = 16;

/// The maximum number of leases whose existence is cached.
const MAX_CACHED_LEASES: usize = 100_000;

pub(super) async fn import(context: &Context, import: &Import) -> Result<(), Failure> {
    let (input, length) = open(import.file.as_deref())?;
    let (client, _) = context.connect_retrying(BULK_RETRY_TIMEOUT).await?;
    let done = Arc::new(AtomicU64::new(import.skip));
    let records = Records::new(input).map_err(|error| Failure::input(error.to_string()))?;
    let unit = records.unit();
    exit_on_signal(Arc::clone(&done), unit)?;
    let mut importer = Importer {
        client: &client,
        records,
        max_txn_ops: usize::try_from(import.max_txn_ops).unwrap_or(usize::MAX),
        batch: Batch::default(),
        ready: Vec::new(),
        keys: HashSet::new(),
        leases: HashMap::new(),
        drops_missing_leases: import.drop_missing_leases,
        without_lease: WithoutLease::default(),
        written: 0,
        progress: Progress::new("Importing", Unit::Bytes, length),
        done: &done,
    };
    let outcome = importer.run(import.skip).await;
    let written = importer.written;
    let without_lease = std::mem::take(&mut importer.without_lease);
    drop(importer);
    if let Some(first) = without_lease.first {
        let keys = counted(without_lease.count, "key");
        let first = quoted(&first);
        print_stderr(&if import.drop_missing_leases {
            format!(
                "Warning: imported {keys} without an expiry, because the lease does not exist in this cluster. The first is {first}."
            )
        } else {
            format!(
                "Warning: skipped {keys} whose lease does not exist in this cluster. The first is {first}. To import such keys without an expiry, pass --drop-missing-leases."
            )
        });
    }
    match outcome {
        Ok(()) => {
            print(format!("{} imported", counted(written, "key")));
            Ok(())
        }
        Err(failure) => {
            print_stderr(&resume_hint(done.load(Ordering::Relaxed), unit));
            Err(failure)
        }
    }
}

fn resume_hint(done: u64, unit: &str) -> String {
    match done {
        0 => "Nothing was imported.".to_owned(),
        done => format!("{done} {unit}s were imported; resume with `--skip {done}`."),
    }
}

/// On SIGINT or SIGTERM, prints how to resume and exits.
fn exit_on_signal(done: Arc<AtomicU64>, unit: &'static str) -> Result<(), Failure> {
    let mut signals = crate::signals::take_over()?;
    std::thread::spawn(move || {
        signals.forever().next();
        let failure = Failure::interrupted("interrupted");
        print_stderr(&resume_hint(done.load(Ordering::Relaxed), unit));
        print_stderr(&format!("Error: {}", failure.text));
        std::process::exit(i32::from(failure.code));
    });
    Ok(())
}

/// Opens the input file or stdin. Also returns the length of a regular file.
fn open(path: Option<&Path>) -> Result<(Box<dyn BufRead>, Option<u64>), Failure> {
    let Some(path) = path.filter(|path| *path != Path::new("-")) else {
        return Ok((Box::new(std::io::stdin().lock()), None));
    };
    let failed = |error| Failure::file(format!("open {}: {error}", path.display()));
    let file = File::open(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    let length = metadata.is_file().then_some(metadata.len());
    Ok((Box::new(BufReader::with_capacity(1 << 20, file)), length))
}

/// The puts of one transaction.
#[derive(Default)]
struct Batch {
    puts: Vec<pb::PutRequest>,
    bytes: usize,
    /// The number of the last record in this or an earlier batch.
    last: u64,
}

/// The keys whose lease neither exists nor can be granted.
#[derive(Default)]
struct WithoutLease {
    count: u64,
    first: Option<Bytes>,
}

struct Importer<'a> {
    client: &'a Client,
    records: Records,
    max_txn_ops: usize,
    batch: Batch,
    /// Complete batches, which are sent concurrently.
    ready: Vec<Batch>,
    /// The keys in all unsent batches. A second put of a key must wait for the first.
    keys: HashSet<Bytes>,
    /// Whether a lease exists, by its ID.
    leases: HashMap<i64, bool>,
    drops_missing_leases: bool,
    without_lease: WithoutLease,
    written: u64,
    progress: Progress,
    /// The number of records that have been written.
    done: &'a AtomicU64,
}

impl Importer<'_> {
    async fn run(&mut self, skip: u64) -> Result<(), Failure> {
        let read = self.read_all(skip).await;
        // Batches completed before an invalid record are still written.
        self.send().await.and(read)
    }

    async fn read_all(&mut self, skip: u64) -> Result<(), Failure> {
        loop {
            let Some(put) = self.read(skip).await? else {
                if self.records.number <= skip {
                    let text = format!(
                        "cannot skip that far: there are only {} {}s",
                        self.records.number - 1,
                        self.records.unit()
                    );
                    return Err(Failure::arguments(format!("--skip {skip}: {text}")));
                }
                self.finish_batch();
                return Ok(());
            };
            let size = put.key.len() + put.value.len();
            let is_duplicate = self.keys.contains(&put.key);
            let is_full =
                self.batch.puts.len() >= self.max_txn_ops || self.batch.bytes + size > BATCH_BYTES;
            if is_duplicate || is_full && !self.batch.puts.is_empty() {
                self.finish_batch();
            }
            if is_duplicate || self.ready.len() >= CONCURRENT_TXNS {
                self.send().await?;
            }
            self.keys.insert(put.key.clone());
            self.batch.bytes += size;
            self.batch.puts.push(put);
        }
    }

    /// The next put; `None` at the end of the input.
    async fn read(&mut self, skip: u64) -> Result<Option<pb::PutRequest>, Failure> {
        loop {
            let before = self.records.bytes_read();
            let record = self.records.next(skip);
            self.progress.add(self.records.bytes_read() - before);
            let Some(record) =
                record.map_err(|error| Failure::input(format!("{}: {error}", self.position())))?
            else {
                return Ok(None);
            };

            let lease = match record.lease {
                Lease::Granted { id, ttl } => self.ensure_lease(id, ttl).await?,
                Lease::Existing(id) if id == 0 || self.lease_exists(id).await? => id,
                Lease::Existing(_) => {
                    self.without_lease.count += 1;
                    self.without_lease.first.get_or_insert(record.key.clone());
                    // Without its lease, a lock or a registration would stay for ever.
                    if !self.drops_missing_leases {
                        continue;
                    }
                    0
                }
            };
            return Ok(Some(pb::PutRequest {
                key: record.key,
                value: record.value,
                lease,
                ..pb::PutRequest::default()
            }));
        }
    }

    /// Ensures that the lease exists. An ID of 0 grants a new one.
    async fn ensure_lease(&mut self, id: i64, ttl: i64) -> Result<i64, Failure> {
        if self.leases.get(&id) == Some(&true) {
            return Ok(id);
        }
        let request = pb::LeaseGrantRequest { ttl, id };
        let response =
            self.client
                .call_with_retry(lease_methods::LEASE_GRANT, &request, usize::MAX);
        match response.await {
            Ok(response) if id == 0 => return Ok(response.read::<pb::LeaseGrantResponse>()?.id),
            Ok(_) => {}
            Err(status) if status.message() == "etcdserver: lease already exists" => {}
            Err(status) => return Err(self.failed(&status)),
        }
        self.remember_lease(id, true);
        Ok(id)
    }

    async fn lease_exists(&mut self, id: i64) -> Result<bool, Failure> {
        if let Some(exists) = self.leases.get(&id) {
            return Ok(*exists);
        }
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let response =
            self.client
                .call_with_retry(lease_methods::LEASE_TIME_TO_LIVE, &request, usize::MAX);
        let response = response.await.map_err(|status| self.failed(&status))?;
        let exists = response.read::<pb::LeaseTimeToLiveResponse>()?.ttl >= 0;
        self.remember_lease(id, exists);
        Ok(exists)
    }

    fn remember_lease(&mut self, id: i64, exists: bool) {
        if self.leases.len() >= MAX_CACHED_LEASES {
            self.leases.clear();
        }
        self.leases.insert(id, exists);
    }

    fn position(&self) -> String {
        format!("{} {}", self.records.unit(), self.records.number)
    }

    fn failed(&self, status: &Status) -> Failure {
        Failure::error(format!(
            "{}: {}",
            self.position(),
            crate::failure::describe_status(status)
        ))
    }

    /// Completes the current batch, which ends before the current record.
    fn finish_batch(&mut self) {
        self.batch.last = self.records.number - 1;
        self.ready.push(std::mem::take(&mut self.batch));
    }

    /// Writes all complete batches. If one fails, all later batches are reported as not written.
    async fn send(&mut self) -> Result<(), Failure> {
        self.keys.clear();
        let batches = std::mem::take(&mut self.ready);
        let ends: Vec<(u64, u64)> = batches
            .iter()
            .map(|batch| (batch.last, batch.puts.len() as u64))
            .collect();
        let client = self.client;
        let responses = join_all(batches.into_iter().map(|batch| write_batch(client, batch))).await;
        for ((last, count), response) in ends.into_iter().zip(responses) {
            response.map_err(|status| {
                let reason = crate::failure::describe_status(&status);
                let first = self.done.load(Ordering::Relaxed) + 1;
                Failure::error(format!(
                    "{}s {first} to {last}: {reason}",
                    self.records.unit()
                ))
            })?;
            self.written += count;
            self.done.store(last, Ordering::Relaxed);
        }
        Ok(())
    }
}

async fn write_batch(client: &Client, batch: Batch) -> Result<(), Status> {
    if batch.puts.is_empty() {
        return Ok(());
    }
    let operation = |put| pb::RequestOp {
        request: Some(Request::RequestPut(put)),
    };
    let request = pb::TxnRequest {
        success: batch.puts.into_iter().map(operation).collect(),
        ..pb::TxnRequest::default()
    };
    let response = client.call_with_retry(kv_methods::TXN, &request, usize::MAX);
    response.await.map(drop)
}
