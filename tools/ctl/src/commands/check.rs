//! `check perf` measures write performance; `check datascale` measures a server's memory use per amount of data.

use super::{Context, interval};
use crate::client::Client;
use crate::doctor::{Http, metric};
use crate::failure::Failure;
use crate::options::{Check, CheckCommand};
use crate::output::print;
use crate::progress::{Progress, Unit};
use bytes::Bytes;
use futures_util::future::join_all;
use reeve_api::etcdserverpb::{self as pb, kv_methods, maintenance_methods};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// A workload: its names, the number of concurrent clients, and a write rate or count.
type Load = (&'static [&'static str], usize, u32);

/// The workloads of `check perf`, in writes per second.
const PERF_LOADS: [Load; 4] = [
    (&["s", "small"], 50, 150),
    (&["m", "medium"], 200, 1_000),
    (&["l", "large"], 500, 8_000),
    (&["xl", "xLarge"], 1_000, 15_000),
];

/// The workloads of `check datascale`, in total writes.
const DATASCALE_LOADS: [Load; 4] = [
    (&["s", "small"], 50, 10_000),
    (&["m", "medium"], 200, 100_000),
    (&["l", "large"], 500, 1_000_000),
    (&["xl", "xLarge"], 1_000, 3_000_000),
];

/// The duration of `check perf`.
const DURATION: Duration = Duration::from_secs(60);

/// The pass thresholds for the maximum latency and its standard deviation, in seconds.
const MAX_LATENCY: f64 = 0.5;
const MAX_STDDEV: f64 = 0.1;

pub(super) async fn run(context: &Context, command: CheckCommand) -> Result<(), Failure> {
    match command {
        CheckCommand::Perf(check) => {
            let (clients, rate) = load(&PERF_LOADS, &check.load)?;
            let check = with_prefix(check, "/etcdctl-check-perf/");
            let client =
                connect_if_prefix_unused(context, &check, "'etcdctl del --prefix ", "'").await?;
            let outcome = measure_throughput(&client, &check, clients, rate, DURATION).await;
            clean(context, &client, &check).await?;
            let (lines, passed) = evaluate(&outcome?, rate);
            lines.iter().for_each(print);
            if passed {
                Ok(())
            } else {
                Err(Failure::silent(1))
            }
        }
        CheckCommand::Datascale(check) => {
            let (clients, amount) = load(&DATASCALE_LOADS, &check.load)?;
            let check = with_prefix(check, "/etcdctl-check-datascale/");
            let client =
                connect_if_prefix_unused(context, &check, "etcdctl del --prefix ", "").await?;
            let endpoints = &context.globals.endpoints;
            let endpoint = endpoints.first().map_or("", String::as_str);
            let http = Http::new(&context.globals, endpoint).map_err(Failure::error)?;
            let outcome = measure_memory(&client, &check, clients, amount, &http).await;
            clean(context, &client, &check).await?;
            let (outcome, bytes) = outcome?;
            let lines = errors(&outcome);
            lines.iter().for_each(print);
            if !lines.is_empty() {
                return Err(Failure::silent(1));
            }
            let used = bytes / f64::from(1 << 20);
            print(format!(
                "PASS: Approximate system memory used : {used:.2} MB."
            ));
            Ok(())
        }
    }
}

fn load(all: &[Load], name: &str) -> Result<(usize, u32), Failure> {
    let found = all.iter().find(|(names, ..)| names.contains(&name));
    let found = found.map(|(_, clients, writes)| (*clients, *writes));
    found.ok_or_else(|| Failure::unsupported_value(format!("unknown load option {name}")))
}

fn with_prefix(mut check: Check, default: &str) -> Check {
    if check.prefix.is_empty() {
        default.clone_into(&mut check.prefix);
    }
    check
}

/// Connects, and fails if the prefix has keys, because cleanup would delete them.
async fn connect_if_prefix_unused(
    context: &Context,
    check: &Check,
    before: &str,
    after: &str,
) -> Result<Client, Failure> {
    let (client, _) = context.connect().await?;
    let (key, range_end) = interval(&check.prefix, true, false);
    let request = pb::RangeRequest {
        key,
        range_end,
        limit: 1,
        ..pb::RangeRequest::default()
    };
    let found: pb::RangeResponse = client.call(kv_methods::RANGE, &request).await?.read()?;
    if found.kvs.is_empty() {
        return Ok(client);
    }
    let prefix = &check.prefix;
    Err(Failure::input(format!(
        "prefix {prefix:?} has keys. Delete with {before}{prefix}{after} first"
    )))
}

/// The results of the writes.
#[derive(Debug, Default)]
struct Outcome {
    /// The latencies of successful writes, in seconds.
    latencies: Vec<f64>,
    errors: BTreeMap<String, u64>,
    took: Duration,
}

/// Returns when the next write is due, or `None` at the end.
type WriteSchedule<'a> = &'a dyn Fn() -> Option<Instant>;

/// Writes from concurrent clients, each on its own connection, until the schedule ends or a signal arrives.
async fn run_writers(
    client: &Client,
    check: &Check,
    clients: usize,
    (key_size, value_size): (usize, usize),
    next: WriteSchedule<'_>,
) -> Result<Outcome, Failure> {
    let outcome = RefCell::new(Outcome::default());
    let count = Cell::new(0_u64);
    let write = async || {
        let client = client.with_new_connections().without_timeout();
        while let Some(due) = next() {
            sleep_until(due).await;
            count.set(count.get() + 1);
            let request = pb::PutRequest {
                key: key(&check.prefix, count.get(), key_size),
                value: vec![0; value_size].into(),
                ..pb::PutRequest::default()
            };
            let started = Instant::now();
            let response = client.call(kv_methods::PUT, &request).await;
            let mut outcome = outcome.borrow_mut();
            match response {
                Ok(_) => outcome.latencies.push(started.elapsed().as_secs_f64()),
                Err(failure) => *outcome.errors.entry(failure.text).or_default() += 1,
            }
        }
    };
    let started = Instant::now();
    let mut stop_signal = super::session::stop_signal()?;
    tokio::select! {
        _ = join_all((0..clients).map(|_| write())) => {}
        _ = &mut stop_signal => {}
    }
    let took = started.elapsed();
    Ok(Outcome {
        took,
        ..outcome.into_inner()
    })
}

/// A pseudo-random key with `size` bytes after the prefix.
fn key(prefix: &str, number: u64, size: usize) -> Bytes {
    let hash = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
    let mut key = [prefix.as_bytes(), &hash].concat();
    key.resize(prefix.len() + size, 0);
    key.into()
}

/// Writes `rate` keys per second.
async fn measure_throughput(
    client: &Client,
    check: &Check,
    clients: usize,
    rate: u32,
    duration: Duration,
) -> Result<Outcome, Failure> {
    let started = Instant::now();
    let due = Cell::new(started);
    let progress = Progress::new("Writing", Unit::Seconds, Some(duration.as_secs()));
    let next = || {
        let next = due.get().max(Instant::now());
        due.set(next + Duration::from_secs(1) / rate);
        progress.set(started.elapsed().as_secs());
        (next < started + duration).then_some(next)
    };
    run_writers(client, check, clients, (256, 1024), &next).await
}

/// Returns the report lines and whether the check passed.
fn evaluate(outcome: &Outcome, rate: u32) -> (Vec<String>, bool) {
    let mut lines = errors(outcome);
    let mut passed = lines.is_empty();
    let mut record = |is_enough: bool, good: String, bad: String| {
        passed &= is_enough;
        lines.push(if is_enough { good } else { bad });
    };
    let count = outcome.latencies.len() as f64;
    let per_second = count / outcome.took.as_secs_f64().max(f64::MIN_POSITIVE);
    let shown = per_second as u64 + 1;
    record(
        per_second > 0.9 * f64::from(rate),
        format!("PASS: Throughput is {shown} writes/s"),
        format!("FAIL: Throughput too low: {shown} writes/s"),
    );
    let slowest = outcome.latencies.iter().copied().fold(0.0, f64::max);
    record(
        slowest <= MAX_LATENCY,
        format!("PASS: Slowest request took {slowest:.6}s"),
        format!("Slowest request took too long: {slowest:.6}s"),
    );
    let mean = outcome.latencies.iter().sum::<f64>() / count.max(1.0);
    let squares = outcome.latencies.iter().map(|time| (time - mean).powi(2));
    let stddev = (squares.sum::<f64>() / count.max(1.0)).sqrt();
    record(
        stddev <= MAX_STDDEV,
        format!("PASS: Stddev is {stddev:.6}s"),
        format!("Stddev too high: {stddev:.6}s"),
    );
    lines.push(if passed { "PASS" } else { "FAIL" }.to_owned());
    (lines, passed)
}

fn errors(outcome: &Outcome) -> Vec<String> {
    let error_lines = outcome.errors.iter();
    let error_lines = error_lines.map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}"));
    let first = (!outcome.errors.is_empty()).then(|| "FAIL: too many errors".to_owned());
    first.into_iter().chain(error_lines).collect()
}

/// Writes `amount` keys and returns the growth of the server's resident memory.
async fn measure_memory(
    client: &Client,
    check: &Check,
    clients: usize,
    amount: u32,
    http: &Http,
) -> Result<(Outcome, f64), Failure> {
    let resident = async |when: &str| {
        let name = "process_resident_memory_bytes";
        let page = http.get("/metrics").await;
        let found = page.map(|page| metric(&page.body, name));
        let failed = |reason: &str| {
            let text = format!("Could not read {name} {when} the put operations{reason}.");
            Failure::error(text)
        };
        found
            .map_err(|reason| failed(&format!(" ({reason})")))?
            .ok_or_else(|| failed(""))
    };
    let before = resident("before").await?;
    print(format!(
        "Start data scale check for work load [{amount} key-value pairs, 1024 bytes per key-value, {clients} concurrent clients]."
    ));
    let progress = Progress::new("Writing", Unit::Keys, Some(amount.into()));
    let left = Cell::new(amount);
    let next = || {
        let rest = left.get().checked_sub(1)?;
        left.set(rest);
        progress.add(1);
        Some(Instant::now())
    };
    let outcome = run_writers(client, check, clients, (512, 512), &next).await;
    drop(progress);
    Ok((outcome?, resident("after").await? - before))
}

/// Deletes the test keys, then compacts and defragments if requested.
async fn clean(context: &Context, client: &Client, check: &Check) -> Result<(), Failure> {
    // Deleting many keys may exceed the request timeout.
    let client = client.with_new_connections().without_timeout();
    let (key, range_end) = interval(&check.prefix, true, false);
    let request = pb::DeleteRangeRequest {
        key,
        range_end,
        ..pb::DeleteRangeRequest::default()
    };
    let deleted = client
        .call_with_retry(kv_methods::DELETE_RANGE, &request, usize::MAX)
        .await?;
    if check.auto_compact {
        let deleted: pb::DeleteRangeResponse = deleted.read()?;
        let revision = deleted.header.map_or(0, |header| header.revision);
        print(format!("Compacting with revision {revision}"));
        let request = pb::CompactionRequest {
            revision,
            physical: true,
        };
        client.call(kv_methods::COMPACT, &request).await?;
        print(format!("Compacted with revision {revision}"));
    }
    let endpoints = context.globals.endpoints.iter();
    for endpoint in endpoints.filter(|_| check.auto_defrag) {
        print(format!("Defragmenting {endpoint:?}"));
        let client = Client::new(&context.globals, std::slice::from_ref(endpoint)).await?;
        let client = client.without_timeout();
        let request = pb::DefragmentRequest::default();
        client
            .call(maintenance_methods::DEFRAGMENT, &request)
            .await?;
        print(format!("Defragmented {endpoint:?}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_only_within_throughput_and_latency_limits() {
        let outcome = |latencies: Vec<f64>| Outcome {
            latencies,
            took: Duration::from_secs(1),
            ..Outcome::default()
        };
        let (lines, passed) = evaluate(&outcome(vec![0.001; 150]), 150);
        assert!(passed, "{lines:?}");
        let expected = [
            "PASS: Throughput is 151 writes/s",
            "PASS: Slowest request took 0.001000s",
            "PASS: Stddev is 0.000000s",
            "PASS",
        ];
        assert_eq!(lines, expected);
        let (lines, passed) = evaluate(&outcome(vec![0.001; 135]), 150);
        assert!(!passed && lines[0].starts_with("FAIL: Throughput too low"));
        let mut latencies = vec![0.001; 150];
        latencies[7] = 0.6;
        let (lines, passed) = evaluate(&outcome(latencies), 150);
        assert!(!passed && lines[1].contains("too long") && lines[3] == "FAIL");
        let mut failed = outcome(vec![0.001; 150]);
        failed.errors.insert("no".to_owned(), 2);
        let (lines, passed) = evaluate(&failed, 150);
        assert!(!passed && lines[1] == "FAIL: ERROR(no) -> 2");
    }

    #[test]
    fn no_two_keys_are_the_same() {
        let keys = [1, 2].map(|number| key("p/", number, 256));
        assert!(keys[0].starts_with(b"p/") && keys[0].len() == 2 + 256);
        assert_ne!(keys[0], keys[1]);
    }
}
