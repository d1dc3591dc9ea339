//! `import`: JSON records as keys, in transactions of bounded size.

use super::Context;
use super::records::{Lease, Records};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::Import;
use crate::output::{print, say};
use crate::progress::{Progress, Unit};
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods, request_op::Request};
use reeve_cli::join_all;
use signal_hook::consts::{SIGINT, SIGTERM};
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tonic::Status;

/// A transaction's keys and values, unless one pair alone has more.
const BATCH_BYTES: usize = 1 << 20;

/// Transactions under way at once, so that not each waits for a flush of its own.
const AT_ONCE: usize = 16;

/// Leases whose existence is remembered.
const KNOWN_LEASES: usize = 100_000;

pub(super) async fn import(context: &Context, import: &Import) -> Result<(), Failure> {
    let (input, length) = open(import.file.as_deref())?;
    let (client, _) = context.connect().await?;
    let done = Arc::new(AtomicU64::new(import.skip));
    let records = Records::new(input).map_err(|error| Failure::input(error.to_string()))?;
    let unit = records.unit();
    end_on_signals(Arc::clone(&done), unit)?;
    let mut importing = Importing {
        client: &client,
        records,
        most: usize::try_from(import.max_txn_ops).unwrap_or(usize::MAX),
        batch: Batch::default(),
        whole: Vec::new(),
        keys: HashSet::new(),
        leases: HashMap::new(),
        without_lease: 0,
        written: 0,
        progress: Progress::new("Importing", Unit::Bytes, length),
        done: &done,
    };
    let outcome = importing.run(import.skip).await;
    let written = importing.written;
    let without_lease = importing.without_lease;
    drop(importing);
    if without_lease > 0 {
        say(&format!(
            "Warning: the leases of {without_lease} keys do not exist in this cluster; these keys will not expire."
        ));
    }
    match outcome {
        Ok(()) => {
            print(format!("{written} keys imported"));
            Ok(())
        }
        Err(failure) => {
            say(&how_to_go_on(done.load(Ordering::Relaxed), unit));
            Err(failure)
        }
    }
}

fn how_to_go_on(done: u64, unit: &str) -> String {
    match done {
        0 => "Nothing was imported.".to_owned(),
        done => format!("{done} {unit}s are in the store; `--skip {done}` goes on behind them."),
    }
}

/// Says how to go on when somebody ends the command.
fn end_on_signals(done: Arc<AtomicU64>, unit: &'static str) -> Result<(), Failure> {
    let signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM]);
    let mut signals = signals.map_err(|error| Failure::error(error.to_string()))?;
    std::thread::spawn(move || {
        signals.forever().next();
        let failure = Failure::interrupted("interrupted");
        say(&how_to_go_on(done.load(Ordering::Relaxed), unit));
        say(&format!("Error: {}", failure.text));
        std::process::exit(i32::from(failure.code));
    });
    Ok(())
}

/// The file with its length, or the standard input.
fn open(path: Option<&Path>) -> Result<(Box<dyn BufRead>, Option<u64>), Failure> {
    let Some(path) = path.filter(|path| *path != Path::new("-")) else {
        return Ok((Box::new(std::io::stdin().lock()), None));
    };
    let failed = |error| Failure::file(format!("open {}: {error}", path.display()));
    let file = File::open(path).map_err(failed)?;
    let about = file.metadata().map_err(failed)?;
    let length = about.is_file().then_some(about.len());
    Ok((Box::new(BufReader::with_capacity(1 << 20, file)), length))
}

/// Puts that go together.
#[derive(Default)]
struct Batch {
    puts: Vec<pb::PutRequest>,
    bytes: usize,
    /// The line up to which all is in it or in those before.
    last: u64,
}

struct Importing<'a> {
    client: &'a Client,
    records: Records,
    most: usize,
    batch: Batch,
    /// Those that are sent next, together.
    whole: Vec<Batch>,
    /// Of all of them: the second value of a key has to wait for the first.
    keys: HashSet<Bytes>,
    /// Whether a lease exists, by its ID.
    leases: HashMap<i64, bool>,
    /// Keys from the output of etcdctl whose lease does not exist.
    without_lease: u64,
    written: u64,
    progress: Progress,
    /// Lines that need not be read again.
    done: &'a AtomicU64,
}

impl Importing<'_> {
    async fn run(&mut self, skip: u64) -> Result<(), Failure> {
        let read = self.read_all(skip).await;
        // What was whole before a line that makes no sense is written all the same.
        self.send().await.and(read)
    }

    async fn read_all(&mut self, skip: u64) -> Result<(), Failure> {
        loop {
            let Some(put) = self.read(skip).await? else {
                if self.records.number <= skip {
                    let text = format!(
                        "there are only {} {}s",
                        self.records.number - 1,
                        self.records.unit()
                    );
                    return Err(Failure::arguments(format!("--skip {skip}: {text}")));
                }
                self.close();
                return Ok(());
            };
            let size = put.key.len() + put.value.len();
            let is_known = self.keys.contains(&put.key);
            let is_full =
                self.batch.puts.len() >= self.most || self.batch.bytes + size > BATCH_BYTES;
            if is_known || is_full && !self.batch.puts.is_empty() {
                self.close();
            }
            if is_known || self.whole.len() >= AT_ONCE {
                self.send().await?;
            }
            self.keys.insert(put.key.clone());
            self.batch.bytes += size;
            self.batch.puts.push(put);
        }
    }

    /// The next put; `None` at the end of the input.
    async fn read(&mut self, skip: u64) -> Result<Option<pb::PutRequest>, Failure> {
        let before = self.records.bytes_read();
        let record = self.records.next(skip);
        self.progress.add(self.records.bytes_read() - before);
        let Some(record) =
            record.map_err(|error| Failure::input(format!("{}: {error}", self.position())))?
        else {
            return Ok(None);
        };
        let lease = match record.lease {
            Lease::Granted { id, ttl } => self.granted(id, ttl).await?,
            Lease::IfExisting(id) if id != 0 && !self.lease_exists(id).await? => {
                self.without_lease += 1;
                0
            }
            Lease::Existing(id) | Lease::IfExisting(id) => id,
        };
        Ok(Some(pb::PutRequest {
            key: record.key,
            value: record.value,
            lease,
            ..pb::PutRequest::default()
        }))
    }

    /// Makes sure that there is a lease; a new one if its id is zero.
    async fn granted(&mut self, id: i64, ttl: i64) -> Result<i64, Failure> {
        if self.leases.get(&id) == Some(&true) {
            return Ok(id);
        }
        let request = pb::LeaseGrantRequest { ttl, id };
        let answer = self
            .client
            .call_with_retry(lease_methods::LEASE_GRANT, &request, usize::MAX);
        match answer.await {
            Ok(answer) if id == 0 => return Ok(answer.read::<pb::LeaseGrantResponse>()?.id),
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
        let answer =
            self.client
                .call_with_retry(lease_methods::LEASE_TIME_TO_LIVE, &request, usize::MAX);
        let answer = answer.await.map_err(|status| self.failed(&status))?;
        let exists = answer.read::<pb::LeaseTimeToLiveResponse>()?.ttl >= 0;
        self.remember_lease(id, exists);
        Ok(exists)
    }

    fn remember_lease(&mut self, id: i64, exists: bool) {
        if self.leases.len() >= KNOWN_LEASES {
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

    /// The batch has all that stands before the current line.
    fn close(&mut self) {
        self.batch.last = self.records.number - 1;
        self.whole.push(std::mem::take(&mut self.batch));
    }

    /// Writes all that is whole. What stands behind a batch that fails counts as not written.
    async fn send(&mut self) -> Result<(), Failure> {
        self.keys.clear();
        let batches = std::mem::take(&mut self.whole);
        let ends: Vec<(u64, u64)> = batches
            .iter()
            .map(|batch| (batch.last, batch.puts.len() as u64))
            .collect();
        let client = self.client;
        let answers = join_all(batches.into_iter().map(|batch| written(client, batch))).await;
        for ((last, count), answer) in ends.into_iter().zip(answers) {
            answer.map_err(|status| {
                let why = crate::failure::describe_status(&status);
                let first = self.done.load(Ordering::Relaxed) + 1;
                Failure::error(format!("{}s {first} to {last}: {why}", self.records.unit()))
            })?;
            self.written += count;
            self.done.store(last, Ordering::Relaxed);
        }
        Ok(())
    }
}

async fn written(client: &Client, batch: Batch) -> Result<(), Status> {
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
    let answer = client.call_with_retry(kv_methods::TXN, &request, usize::MAX);
    answer.await.map(drop)
}
