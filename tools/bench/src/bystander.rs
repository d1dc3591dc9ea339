//! `reeve-bench bystander`: measures how much a flood of writes delays another client's puts.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::{Args, Parser, ValueEnum};
use serde::Serialize;

use crate::arguments::KEY_PREFIX;
use crate::campaign::once;
use crate::clock::parse_duration;
use crate::compactions::holds_only;
use crate::error::{BenchError, BenchResult};
use crate::files::{check_writable, to_json, write};
use crate::messages::requests;
use crate::method::Method;
use crate::options::{Cli, Command, TargetOptions, Workload};
use crate::report::printer;
use crate::servers::Servers;

pub(crate) const ABOUT: &str = "Measure one client's put latency alone and during floods of writes";

/// A flood runs for this long before anything is measured.
const WARM_UP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Flood {
    /// 4,000 concurrent puts of 256 bytes on 20 connections
    Small,
    /// 500 concurrent puts of 200 KB on 20 connections
    Large,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct BystanderOptions {
    /// The floods to run
    #[arg(long, value_enum, value_delimiter = ',', default_value = "small,large")]
    floods: Vec<Flood>,
    /// Endpoints that receive the floods [default: --endpoints]
    #[arg(long, value_delimiter = ',')]
    flood_endpoints: Vec<String>,
    /// Length of each measurement
    #[arg(long, value_parser = parse_duration, default_value = "5s")]
    duration: Duration,
    /// Pause between the bystander's puts
    #[arg(long, value_parser = parse_duration, default_value = "10ms")]
    pause: Duration,
    /// Let the large flood compact a store that holds other keys; this discards their history
    #[arg(long)]
    compact: bool,
    /// Write the result to this file as JSON
    #[arg(long)]
    json: Option<PathBuf>,
    #[command(flatten)]
    target: TargetOptions,
}

#[derive(Debug, Serialize)]
struct Latency {
    puts: usize,
    p50_ms: f64,
    p99_ms: f64,
}

#[derive(Debug, Serialize)]
struct FloodResult {
    flood: Flood,
    bystander_alone: Latency,
    bystander_during_flood: Latency,
    flood_alone_puts_per_second: f64,
    flood_with_bystander_puts_per_second: f64,
}

/// Runs the measurements and prints them.
pub(crate) fn run(options: &BystanderOptions, stop: &Arc<AtomicBool>) -> BenchResult<()> {
    if options.duration.is_zero() {
        let text = "--duration must be longer than 0";
        return Err(BenchError::Options(text.into()));
    }
    options.json.as_deref().map_or(Ok(()), check_writable)?;
    let servers = Servers::connect(&options.target)?;
    let compacts = options.floods.contains(&Flood::Large);
    if compacts && !options.compact && !holds_only(&servers, KEY_PREFIX)? {
        let text = "the large flood compacts the store, which may hold other keys: pass --floods=small, or --compact to discard their history";
        return Err(BenchError::Options(text.into()));
    }

    let mut results = Vec::new();
    for &flood in &options.floods {
        let result = measure(options, flood, &servers, stop)?;
        printer::line(describe(&result));
        results.push(result);
    }
    let json = options.json.as_deref();
    json.map_or(Ok(()), |path| write(path, &to_json(&results)?))
}

fn measure(
    options: &BystanderOptions,
    flood: Flood,
    servers: &Servers,
    stop: &Arc<AtomicBool>,
) -> BenchResult<FloodResult> {
    let workload = workload(options, flood);
    let flooded = Servers::connect(&workload.run_options().target)?;
    // The flood comes first, because a server may favor the bystander for some seconds after its last put.
    let flood_alone = flood_rate(&workload, &flooded, stop)?;
    let bystander_alone = put_repeatedly(options, servers, Duration::ZERO, stop)?;
    let (bystander, flood_with_bystander) = std::thread::scope(|scope| {
        let bystander = scope.spawn(|| put_repeatedly(options, servers, WARM_UP, stop));
        let rate = flood_rate(&workload, &flooded, stop);
        (bystander.join(), rate)
    });
    let panicked = |_| BenchError::Partial("the bystander's thread panicked".into());
    Ok(FloodResult {
        flood,
        bystander_alone,
        flood_alone_puts_per_second: flood_alone,
        flood_with_bystander_puts_per_second: flood_with_bystander?,
        bystander_during_flood: bystander.map_err(panicked)??,
    })
}

fn workload(options: &BystanderOptions, flood: Flood) -> Workload {
    let shape = match flood {
        Flood::Small => "--clients=4000 --val-size=256",
        // Without compaction, this flood would exceed the space quota within seconds.
        Flood::Large => "--clients=500 --val-size=200000 --key-space-size=500 --compact-every=1s",
    };
    let line = format!("reeve-bench put --quiet --conns=20 {shape}");
    let parsed = Cli::try_parse_from(line.split(' ')).map(|cli| cli.command);
    let Ok(Command::Run(mut workload)) = parsed else {
        unreachable!("a flood must be a valid workload");
    };
    let run = workload.run_options_mut();
    (run.duration, run.warm_up) = (options.duration, Some(WARM_UP));
    run.target = options.target.clone();
    if !options.flood_endpoints.is_empty() {
        run.target.endpoints.clone_from(&options.flood_endpoints);
    }
    *workload
}

/// Runs a flood and returns its puts per second. A flood that is refused would flatter the bystander, so a failed put is an error.
fn flood_rate(workload: &Workload, servers: &Servers, stop: &Arc<AtomicBool>) -> BenchResult<f64> {
    let result = once(workload, servers, stop)?.result;
    let has_failed = result.operations.iter().any(|puts| puts.failures > 0);
    let errors: Vec<String> = result.errors.into_keys().collect();
    let error = has_failed.then(|| errors.join("; "));
    match result.ended_early.or(error) {
        Some(why) => Err(BenchError::Partial(format!("the flood failed: {why}"))),
        None => Ok(result.operations.first().map_or(0.0, |puts| puts.rate)),
    }
}

/// Waits for `delay`, and then sends one put at a time.
fn put_repeatedly(
    options: &BystanderOptions,
    servers: &Servers,
    delay: Duration,
    stop: &AtomicBool,
) -> BenchResult<Latency> {
    let begin = Instant::now() + delay;
    let mut client = servers.client()?;
    client.status()?;
    std::thread::sleep(begin.saturating_duration_since(Instant::now()));
    let mut latencies = Vec::new();
    while latencies.is_empty() || begin.elapsed() < options.duration {
        if stop.load(Ordering::Relaxed) {
            return Err(BenchError::Partial("interrupted".into()));
        }
        let sent_at = Instant::now();
        client.call(Method::Put, |out| {
            requests::put(out, b"bench/bystander", &[b'x'; 256], 0);
        })?;
        latencies.push(sent_at.elapsed());
        std::thread::sleep(options.pause);
    }
    latencies.sort_unstable();
    let percentile =
        |percent: usize| latencies[latencies.len() * percent / 100].as_secs_f64() * 1e3;
    Ok(Latency {
        puts: latencies.len(),
        p50_ms: percentile(50),
        p99_ms: percentile(99),
    })
}

fn describe(result: &FloodResult) -> String {
    let latency = |latency: &Latency| {
        let (p50, p99, puts) = (latency.p50_ms, latency.p99_ms, latency.puts);
        format!("p50 {p50:.2} ms, p99 {p99:.2} ms ({puts} puts)")
    };
    format!(
        "{:?} puts\n  bystander alone:         {}\n  bystander during flood:  {}\n  \
         flood alone:             {:.0} puts/s\n  flood with bystander:    {:.0} puts/s",
        result.flood,
        latency(&result.bystander_alone),
        latency(&result.bystander_during_flood),
        result.flood_alone_puts_per_second,
        result.flood_with_bystander_puts_per_second,
    )
}
