//! Validates a trace, and combines it with the options into the description of a replay.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, value_parser};
use prost::Message;
use serde::Serialize;

use crate::clock::parse_duration;
use crate::error::{BenchError, BenchResult, check_stop};
use crate::sizes::parse_size;
use crate::thresholds::Thresholds;
use crate::trace::{Kind, Reader, Record, Summary, TraceError};

/// etcd's default limits, which a running server is assumed to have.
pub(super) const DEFAULT_LIMITS: Limits = Limits {
    operations: 128,
    bytes: 1536 << 10,
};
/// The highest limits of a temporary server.
const MAX_LIMITS: Limits = Limits {
    operations: 10_000,
    bytes: 31 << 20,
};
/// Allows for the header that a server adds to a request before it checks the size.
pub(super) const REQUEST_OVERHEAD_BYTES: usize = 1 << 10;

const MAX_WATCHERS: u32 = 1_000_000;
const MAX_FAN_OUT: u32 = 10_000;
const MAX_READ_RATE: u32 = 1_000_000;
const MAX_LIST_BYTES: u64 = 64 << 20;
/// The reads choose among this many keys, of at most this size.
const READ_KEYS: usize = 4_096;
pub(super) const MAX_READ_KEY_BYTES: usize = 4_096;

/// Options of `replay`.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Replay")]
pub(crate) struct ReplayOptions {
    /// A file from reeve-bench record
    #[arg(help_heading = None)]
    pub(crate) trace: PathBuf,
    /// Multiple of the recorded speed, or max
    #[arg(long, default_value = "1", value_parser = parse_speed)]
    pub(crate) speed: f64,
    /// Number of watchers [default: as recorded]
    #[arg(long, value_parser = value_parser!(u32).range(1..=i64::from(MAX_WATCHERS)))]
    watchers: Option<u32>,
    /// Reads per recorded second [default: as recorded]
    #[arg(long, value_parser = value_parser!(u32).range(..=i64::from(MAX_READ_RATE)))]
    read_rate: Option<u32>,
    /// Split revisions with more changes [default: 128, or up to 10000 on temporary servers]
    #[arg(long, value_parser = value_parser!(u32).range(1..=MAX_LIMITS.operations as i64))]
    max_txn_ops: Option<u32>,
    /// Split larger revisions [default: 1.5 MiB, or up to 31 MiB on temporary servers]
    #[arg(long, value_parser = parse_request_limit)]
    max_request_bytes: Option<usize>,
    /// How long to wait for a response or an event
    #[arg(long, value_parser = parse_duration, default_value = "30s")]
    pub(super) timeout: Duration,
    #[command(flatten)]
    pub(crate) thresholds: Thresholds,
}

fn parse_request_limit(text: &str) -> Result<usize, &'static str> {
    let bytes = parse_size(text)
        .ok()
        .filter(|bytes| (4_096..=MAX_LIMITS.bytes).contains(bytes));
    bytes.ok_or("expected a size from 4KiB to 31MiB")
}

fn parse_speed(text: &str) -> Result<f64, &'static str> {
    match text.parse() {
        Ok(speed) if (0.001..=1e6).contains(&speed) => Ok(speed),
        _ if text == "max" => Ok(f64::INFINITY),
        _ => Err("expected a number from 0.001 to 1000000, or max"),
    }
}

/// The size of a transaction.
#[derive(Clone, Copy, Default)]
pub(super) struct Limits {
    pub(super) operations: usize,
    pub(super) bytes: usize,
}

/// The key or the range of an added read.
#[derive(Clone)]
pub(super) struct ReadKey {
    pub(super) key: Bytes,
    /// Empty for a single key.
    pub(super) end: Bytes,
    /// An estimate, from one version of the key.
    pub(super) response_bytes: usize,
}

/// The totals of a trace.
#[derive(Default, Serialize)]
pub(super) struct Contents {
    pub(super) seconds: f64,
    pub(super) keys: u64,
    pub(super) revisions: u64,
    pub(super) changes: u64,
    /// The size of all keys and values.
    pub(super) bytes: u64,
    pub(super) leases: u32,
    pub(super) longest_ttl: i64,
    pub(super) compactions: Vec<i64>,
    pub(super) source: Summary,
    #[serde(skip)]
    pub(super) read_keys: Vec<ReadKey>,
    #[serde(skip)]
    largest_revision: Limits,
}

impl Contents {
    fn read(options: &ReplayOptions, stop: &AtomicBool) -> BenchResult<Self> {
        let mut reader = Reader::open(&options.trace)?;
        let mut contents = Self::default();
        let mut random = fastrand::Rng::with_seed(1);
        let mut revision = 0;
        let mut size = Limits::default();
        loop {
            check_stop(stop)?;
            let record = reader.read()?;
            match record.kind() {
                Kind::Lease => contents.longest_ttl = contents.longest_ttl.max(record.ttl),
                Kind::Compaction => contents.compactions.push(record.revision),
                Kind::End => {
                    return contents
                        .finish(record)
                        .map_err(|error| error.in_file(&options.trace));
                }
                kind => {
                    if kind == Kind::Key || record.revision != revision {
                        revision = record.revision;
                        size = Limits::default();
                        contents.revisions += u64::from(kind != Kind::Key);
                    }
                    size.operations += 1;
                    size.bytes += record.request_bytes();
                    contents.add(&record, size, &mut random);
                }
            }
        }
    }

    fn add(&mut self, record: &Record, revision: Limits, random: &mut fastrand::Rng) {
        let largest = &mut self.largest_revision;
        largest.operations = largest.operations.max(revision.operations);
        largest.bytes = largest.bytes.max(revision.bytes + REQUEST_OVERHEAD_BYTES);
        self.keys += u64::from(record.kind() == Kind::Key);
        self.changes += u64::from(record.kind() != Kind::Key);
        self.bytes += (record.key.len() + record.value.len()) as u64;
        self.leases = self.leases.max(record.lease);
        // Reservoir sampling. The key is copied, because it shares its buffer with the value.
        let key = || ReadKey {
            key: Bytes::copy_from_slice(&record.key[..record.key.len().min(MAX_READ_KEY_BYTES)]),
            end: Bytes::new(),
            response_bytes: record.request_bytes(),
        };
        let index = random.u64(..self.keys + self.changes) as usize;
        if self.read_keys.len() < READ_KEYS {
            self.read_keys.push(key());
        } else if let Some(slot) = self.read_keys.get_mut(index) {
            *slot = key();
        }
    }

    fn finish(mut self, end: Record) -> Result<Self, TraceError> {
        if u64::from(self.leases) > self.keys + self.changes {
            return Err(TraceError::corrupt("it has more leases than keys"));
        }
        self.seconds = end.micros as f64 / 1e6;
        self.source = Summary::decode(end.value).map_err(TraceError::corrupt)?;
        Ok(self)
    }
}

/// A valid trace, and how to replay it.
#[derive(Serialize)]
pub(crate) struct Script {
    #[serde(flatten)]
    pub(super) contents: Contents,
    pub(super) watchers: u32,
    /// This many of the watchers receive every change, and the others none.
    pub(super) active_watchers: u32,
    pub(super) read_rate: f64,
    #[serde(skip)]
    pub(super) limits: Limits,
    #[serde(skip)]
    pub(crate) options: ReplayOptions,
}

impl Script {
    /// Reads the whole trace. With `starts_servers`, the limits are raised to fit it. Each of the `endpoints` gets an active watcher,
    /// so that the events of every member are checked.
    pub(crate) fn read(
        options: &ReplayOptions,
        starts_servers: bool,
        endpoints: usize,
        stop: &AtomicBool,
    ) -> BenchResult<Self> {
        let contents = Contents::read(options, stop)?;
        if contents.read_keys.is_empty() {
            let path = options.trace.display();
            return Err(BenchError::Options(format!(
                "{path} holds no keys and no changes"
            )));
        }
        let highest = if starts_servers {
            MAX_LIMITS
        } else {
            DEFAULT_LIMITS
        };
        let needed = contents.largest_revision;
        let operations = needed
            .operations
            .clamp(DEFAULT_LIMITS.operations, highest.operations);
        let bytes = needed.bytes.clamp(DEFAULT_LIMITS.bytes, highest.bytes);
        let source = &contents.source;
        let watchers = options
            .watchers
            .unwrap_or(source.watchers)
            .min(MAX_WATCHERS);
        let fan_out = (source.fan_out.round() as u32).min(watchers.min(MAX_FAN_OUT));
        let active_watchers = fan_out.max(endpoints as u32);
        let read_rate = options.read_rate.map_or(source.reads_per_second, f64::from);
        Ok(Self {
            watchers: watchers.max(active_watchers),
            active_watchers,
            read_rate: read_rate.abs().min(MAX_READ_RATE.into()),
            limits: Limits {
                operations: options
                    .max_txn_ops
                    .map_or(operations, |limit| limit as usize),
                bytes: options.max_request_bytes.unwrap_or(bytes),
            },
            options: options.clone(),
            contents,
        })
    }

    /// The mean size of the recorded reads, if gets of single keys cannot explain half of it.
    pub(super) fn list_bytes(&self) -> Option<u64> {
        let keys = &self.contents.read_keys;
        let get = keys.iter().map(|key| key.response_bytes).sum::<usize>() / keys.len();
        let recorded = self.contents.source.bytes_per_read;
        (recorded > 2 * get as u64 && self.read_rate > 0.0).then_some(recorded.min(MAX_LIST_BYTES))
    }

    pub(crate) fn has_writes(&self) -> bool {
        self.contents.revisions > 0
    }

    /// Whether a replay sends any write or read after loading the keys.
    pub(crate) fn has_requests(&self) -> bool {
        self.contents.revisions > 0 || self.read_rate * self.contents.seconds > 1.0
    }

    /// The flags that make a temporary server accept the trace, even if nothing is compacted.
    pub(crate) fn server_flags(&self) -> Vec<String> {
        let Contents {
            keys,
            changes,
            bytes,
            ..
        } = self.contents;
        // etcd's pages can be less than half full, and each version has its metadata.
        let quota = (4 * (bytes + 128 * (keys + changes))).clamp(8 << 30, 1 << 40);
        vec![
            format!("--quota-backend-bytes={quota}"),
            format!("--max-txn-ops={}", self.limits.operations),
            format!("--max-request-bytes={}", self.limits.bytes),
        ]
    }

    /// How long the measurement takes if the server keeps up; zero at the maximum speed.
    pub(crate) fn duration(&self, speed: f64) -> Duration {
        Duration::from_secs_f64(self.contents.seconds / speed)
    }
}
