//! Row 17: puts and gets from etcd's own `benchmark` tool, as a cross-check that does not depend on `reeve-bench`.

use std::process::Command;

use reeve_bench::messages::requests;
use reeve_bench::method::Method;

use crate::build;
use crate::error::{LabError, LabResult};
use crate::measure::{Figure, Lab, figure};
use crate::server::Kind;

const MANY_CLIENTS: &str = "--conns=100 --clients=1000";
const PUT: &str = "put --key-size=32 --val-size=256 --key-space-size=100000";

/// The summary that `benchmark` prints.
#[derive(Debug, PartialEq)]
struct Summary {
    rate: f64,
    p50_seconds: f64,
}

/// Row 17: measures puts and gets with etcd's `benchmark` tool.
pub(super) fn puts_and_gets(lab: &Lab, kind: Kind, figures: &mut Vec<Figure>) -> LabResult<()> {
    let binary = lab.etcd_tool("benchmark")?;
    let server = lab.server(kind)?;
    let run = |clients: &str, workload: &str, total: u64| {
        let endpoints = server.endpoints();
        let arguments = format!(
            "--precise --dial-timeout=5s --endpoints={endpoints} {clients} {workload} --total={total}"
        );
        parse(&build::run(
            Command::new(&binary).args(arguments.split(' ')),
        )?)
    };
    server.client()?.call(Method::Put, |out| {
        requests::put(out, b"key", &[b'v'; 256], 0)
    })?;
    let total = lab.scale.keys / 5;
    for (name, workload) in [("put", PUT), ("linearizable get", "range key")] {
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
    let single = run("--conns=1 --clients=1", PUT, total / 40)?;
    figures.push(figure("put p50 us, one client", single.p50_seconds * 1e6));
    Ok(())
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
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_is_parsed_and_failed_requests_are_rejected() {
        let output = "Summary:\n  Requests/sec:\t1.5e+04\n\nLatency distribution:\n  25% in 0.001 secs.\n  50% in 0.0025 secs.\n";
        let expected = Summary {
            rate: 15_000.0,
            p50_seconds: 0.0025,
        };
        assert_eq!(parse(output).ok(), Some(expected));
        assert!(parse(&format!("{output}\nError distribution:\n  [3]\ttimeout\n")).is_err());
        assert!(parse("").is_err());
    }
}
