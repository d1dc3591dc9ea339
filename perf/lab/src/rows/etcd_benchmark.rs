//! Rows 17 and 19: etcd's own `benchmark` tool, as a cross-check that does not depend on `reeve-bench`.

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use reeve_bench::messages::requests;
use reeve_bench::method::Method;

use crate::build::{self, pinned};
use crate::error::{LabError, LabResult};
use crate::generator::operation;
use crate::measure::{Figure, Lab, figure};
use crate::server::{Kind, Server, Setup};

const MANY_CLIENTS: &str = "--conns=100 --clients=1000";
const ONE_CLIENT: &str = "--conns=1 --clients=1";
const PUT: &str = "put --key-size=32 --val-size=256 --key-space-size=100000";

const GET: &str = "range key";
const SEQUENTIAL_PUT: &str =
    "put --key-size=8 --val-size=256 --key-space-size=100000 --sequential-keys";

/// The loads of row 19: name, whether server and client have a core each, workload, clients, and number of requests.
#[rustfmt::skip]
const LOADS: [(&str, bool, &str, &str, u64); 7] = [
    ("put, a core each", true, SEQUENTIAL_PUT, MANY_CLIENTS, 20_000),
    ("get, a core each", true, GET, MANY_CLIENTS, 40_000),
    ("put, shared cores", false, SEQUENTIAL_PUT, MANY_CLIENTS, 40_000),
    ("get, shared cores", false, GET, MANY_CLIENTS, 40_000),
    ("put at 5,000/s", false, SEQUENTIAL_PUT, "--conns=100 --clients=1000 --rate=5000", 20_000),
    ("put, one client", false, SEQUENTIAL_PUT, ONE_CLIENT, 3000),
    ("get, one client", false, GET, ONE_CLIENT, 20_000),
];

/// The summary that `benchmark` prints.
#[derive(Debug, PartialEq)]
struct Summary {
    rate: f64,
    p50_seconds: f64,
    p99_seconds: f64,
}

/// Row 17: measures puts and gets with etcd's `benchmark` tool.
pub(super) fn puts_and_gets(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let server = server_with_key(lab, kind, None)?;
    let run = |clients: &str, workload: &str, total: u64| {
        benchmark(
            lab,
            &server,
            &format!("{clients} {workload} --total={total}"),
            None,
        )
    };
    let total = lab.scale.keys / 5;
    for (name, workload) in [("put", PUT), ("linearizable get", GET)] {
        // Warm-up.
        run(MANY_CLIENTS, workload, total / 10)?;
        let before = server.cpu_seconds()?;
        let summary = run(MANY_CLIENTS, workload, total)?;
        let cpu_us = (server.cpu_seconds()? - before) * 1e6 / total as f64;
        figures.extend([
            figure(&format!("{name}s/s, 1,000 clients"), summary.rate),
            figure(&format!("server CPU us per {name}"), cpu_us),
        ]);
    }
    let single = run(ONE_CLIENT, PUT, total / 40)?;
    figures.push(figure("put p50 us, one client", single.p50_seconds * 1e6));
    Ok(())
}

/// Row 19: runs each load with both tools, each on a new server, and reports the ratios of their results.
pub(super) fn agreement(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    for (name, is_split, workload, clients, total) in LOADS {
        // `benchmark` prints no p99 for very few requests.
        let total = (total / lab.scale.store_divisor).max(200);
        let arguments = format!("{workload} {clients} --total={total}");
        let (server_core, client_core) = is_split.then_some((0, 1)).unzip();
        let measure = |tool: &dyn Fn(&Server) -> LabResult<Summary>| {
            let server = server_with_key(lab, kind, server_core)?;
            // Warm-up.
            lab.generator.run(
                &server,
                &format!("{SEQUENTIAL_PUT} {ONE_CLIENT} --key-prefix= --total=500"),
            )?;
            let before = (server.cpu_seconds()?, client_cpu_seconds());
            let summary = tool(&server)?;
            LabResult::Ok([
                ("rate", summary.rate),
                ("p50", summary.p50_seconds),
                ("p99", summary.p99_seconds),
                ("server CPU", server.cpu_seconds()? - before.0),
                ("client CPU", client_cpu_seconds() - before.1),
            ])
        };
        let theirs = measure(&|server| benchmark(lab, server, &arguments, client_core))?;
        let ours = measure(&|server| {
            let prefix = if workload == GET { "" } else { "--key-prefix=" };
            let result = lab
                .generator
                .start(server, &format!("{arguments} {prefix}"), client_core)?
                .finish()?;
            let operation = operation(&result, if workload == GET { "range" } else { "put" })?;
            Ok(Summary {
                rate: operation.rate,
                p50_seconds: operation.latency_us.p50 / 1e6,
                p99_seconds: operation.latency_us.p99 / 1e6,
            })
        })?;
        for ((what, ours), (_, theirs)) in ours.into_iter().zip(theirs) {
            // A short run can use less CPU time than the kernel's tick.
            if theirs > 0.0 {
                figures.push(figure(
                    &format!("{name}: {what}, reeve-bench / benchmark"),
                    ours / theirs,
                ));
            }
        }
    }
    Ok(())
}

/// The CPU time of the child processes that have exited, which excludes a running server.
fn client_cpu_seconds() -> f64 {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN);
    usage.map_or(0.0, |usage| {
        (usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6
    })
}

/// Starts a server with the key that [`GET`] reads.
fn server_with_key(lab: &Lab, kind: Kind, processor: Option<usize>) -> LabResult<Server> {
    let setup = Setup {
        processor,
        ..Setup::default()
    };
    let server = lab.server_with(kind, setup, None)?;
    server.client()?.call(Method::Put, |out| {
        requests::put(out, b"key", &[b'v'; 256], 0)
    })?;
    Ok(server)
}

/// Runs `benchmark` with space-separated arguments, on one CPU if `processor` is set.
fn benchmark(
    lab: &Lab,
    server: &Server,
    arguments: &str,
    processor: Option<usize>,
) -> LabResult<Summary> {
    let endpoints = server.endpoints();
    let arguments = format!("--precise --dial-timeout=5s --endpoints={endpoints} {arguments}");
    let mut command = pinned(&lab.etcd_tool("benchmark")?, processor);
    parse(&build::run(command.args(arguments.split(' ')))?)
}

/// Parses the output of `benchmark`. A run with failed requests is an error.
fn parse(output: &str) -> LabResult<Summary> {
    if let Some((_, errors)) = output.split_once("Error distribution:") {
        return Err(LabError::Command(format!("benchmark: {}", errors.trim())));
    }
    let number_after = |label: &str| {
        let word = output
            .split_once(label)
            .and_then(|(_, rest)| rest.split_whitespace().next());
        word.and_then(|word| word.parse().ok())
            .ok_or_else(|| LabError::Command(format!("benchmark printed no {label:?}")))
    };
    Ok(Summary {
        rate: number_after("Requests/sec:")?,
        p50_seconds: number_after("50% in")?,
        p99_seconds: number_after("99% in")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_is_parsed_and_failed_requests_are_rejected() {
        let output = "Summary:\n  Requests/sec:\t1.5e+04\n\nLatency distribution:\n  25% in 0.001 secs.\n  50% in 0.0025 secs.\n  99% in 0.01 secs.\n";
        let expected = Summary {
            rate: 15_000.0,
            p50_seconds: 0.0025,
            p99_seconds: 0.01,
        };
        assert_eq!(parse(output).ok(), Some(expected));
        assert!(parse(&format!("{output}\nError distribution:\n  [3]\ttimeout\n")).is_err());
        assert!(parse("").is_err());
    }
}
