//! The cost of puts at fixed rates, next to the floor.

use reeve_bench::report::number::number;
use reeve_bench::result::RunResult;

use super::{Benchmark, DEFAULTS};
use crate::bench::{Bench, server_cpu};
use crate::error::{LabError, LabResult};
use crate::lab::Product;
use crate::results::{Better, Figure, Measurement, lower, neutral};
use crate::server::Setup;
use crate::table;

pub(super) const RATES: Benchmark = Benchmark {
    name: "rates",
    title: "puts at fixed rates, next to a server that only syncs and answers",
    method: "Each rate gets new servers, which receive puts of 256 bytes on 100 connections, spread over all members, without TLS or \
        compaction. After a warm-up of 1 s, 10,000 puts/s are measured for 5 s and the other rates for 3 s, which is too short to \
        show a server's periodic work. A server holds a rate if it serves 98 % of it without an error; otherwise its latency \
        would only measure its backlog. Latency counts from a put's due time. CPU time and memory are sums over the members.",
    products: &[Product::Etcd, Product::Reeve, Product::Floor],
    guards_regressions: true,
    has_tail_latency: true,
    shown: &[
        "One member, 10,000 puts/s: CPU",
        "One member, 10,000 puts/s: p50",
        "One member, 10,000 puts/s: peak RSS",
        "One member, 50,000 puts/s: puts/s",
        "Three members, 10,000 puts/s: CPU",
        "Three members, 10,000 puts/s: peak RSS",
    ],
    seconds: 42,
    measure: rates,
    ..DEFAULTS
};

/// The rate that the page and the README answer for.
const HEADLINE_RATE: u64 = 10_000;

/// The members, and the puts per second.
const LOADS: [(usize, u64); 7] = [
    (1, 500),
    (1, 2_000),
    (1, HEADLINE_RATE),
    (1, 20_000),
    (1, 50_000),
    (3, 2_000),
    (3, HEADLINE_RATE),
];

const SERVED: &str = "puts/s served";
const CPU: &str = "CPU per put, µs";
const P50: &str = "p50, ms";
const P99: &str = "p99, ms";
const RSS: &str = "peak RSS, MB";

fn cluster(members: usize) -> &'static str {
    if members == 1 {
        "One member"
    } else {
        "Three members"
    }
}

fn name((members, rate): (usize, u64), figure: &str) -> String {
    format!(
        "{}, {} puts/s: {figure}",
        cluster(members),
        number(rate as f64)
    )
}

fn rates(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let mut figures = Vec::new();
    // Deleting a server's data can stall the disk, so that waits until the last rate has been measured.
    let mut finished = Vec::new();

    for load @ (members, rate) in LOADS {
        // The floor does not replicate.
        if bench.product == Product::Floor && members > 1 {
            continue;
        }
        let mut server = bench.start(Setup::members(members))?;
        let timing = bench.timing(1, if rate == HEADLINE_RATE { 5 } else { 3 });
        // As in `versus`, the clients suffice for a latency of 200 ms.
        let rate = bench.count(rate);
        let clients = (rate / 5).max(256);
        let workload = format!("put --conns=100 --clients={clients} --rate={rate} {timing}");

        figures.extend(figures_of(
            load,
            rate as f64,
            &bench.run(&server, &workload)?,
        )?);
        server.kill();
        finished.push(server);
    }
    Ok(figures)
}

fn figures_of(load: (usize, u64), target: f64, result: &RunResult) -> LabResult<[Figure; 5]> {
    let no_puts = || LabError::WrongResult("the run has no puts".into());
    let puts = result.operations.first().ok_or_else(no_puts)?;
    let latency = |figure, micros: f64| {
        if result.holds(target) {
            lower(name(load, figure), micros / 1e3)
        } else {
            Figure::failed(name(load, figure), Better::Lower, "rate not held")
        }
    };
    let rss: u64 = result.servers.iter().map(|one| one.rss_peak_bytes).sum();

    Ok([
        neutral(name(load, SERVED), puts.rate),
        lower(name(load, CPU), server_cpu(result)?),
        latency(P50, puts.latency_us.p50),
        latency(P99, puts.latency_us.p99),
        lower(name(load, RSS), rss as f64 / 1e6),
    ])
}

/// A paragraph on the headline rate on this many members: Reeve's cost as a ratio to etcd's, and whether each server holds the rate.
pub(crate) fn answer(measurements: &[Measurement], members: usize) -> String {
    let rows = table::rows(measurements, RATES.name);
    let row = |figure| {
        rows.iter()
            .find(|row| row.name == name((members, HEADLINE_RATE), figure))
    };

    let sentence = |(product, subject)| {
        let median = |figure| Some(number(row(figure)?.median(product)?));
        Some(match row(P50)?.successes(product) {
            (0, _) => format!(
                "{subject} did not hold the rate, and served {} puts/s.",
                median(SERVED)?
            ),
            (held, all) => {
                let rounds = if held < all {
                    format!(" in {held} of {all} rounds")
                } else {
                    String::new()
                };
                format!(
                    "{subject} held the rate{rounds}, with a p50 of {} ms and a p99 of {} ms.",
                    median(P50)?,
                    median(P99)?
                )
            }
        })
    };

    let ratio = |figure| Some(number(row(figure)?.ratio(Product::Etcd)?));
    let cost = ratio(CPU).zip(ratio(RSS)).map(|(cpu, memory)| {
        format!(": {cpu} times etcd's CPU time per put, and {memory} times its memory")
    });

    let servers = [(Product::Reeve, "Reeve"), (Product::Etcd, "etcd")];
    let sentences = Vec::from_iter(servers.into_iter().filter_map(sentence));
    format!(
        "**{} durable puts per second on {}{}.**\n{}",
        number(HEADLINE_RATE as f64),
        cluster(members).to_lowercase(),
        cost.unwrap_or_default(),
        sentences.join("\n")
    )
}

#[cfg(test)]
mod tests {
    use reeve_bench::result::{Latency, OperationResult, ServerCost};

    use super::*;
    use crate::results::tests::run_of;

    fn measured(rate: f64, cpu_us_per_request: f64) -> Vec<Figure> {
        let puts = OperationResult {
            name: "put".into(),
            count: 1,
            rate,
            failures: 0,
            longest_silence_ms: 0.0,
            latency_us: Latency {
                p50: 500.0,
                p99: 2_000.0,
                ..Latency::default()
            },
            curve: Vec::new(),
            series: Vec::new(),
        };
        let member = ServerCost {
            cpu_us_per_request,
            rss_peak_bytes: 50_000_000,
            ..ServerCost::default()
        };
        let result = RunResult {
            operations: vec![puts],
            servers: vec![member; 3],
            ..RunResult::default()
        };
        figures_of((3, HEADLINE_RATE), 1e4, &result).unwrap().into()
    }

    #[test]
    fn the_answer_says_in_which_rounds_each_server_held_the_rate() {
        let run = run_of(vec![
            ("rates", Product::Etcd, 1, measured(7_000.0, 80.0)),
            ("rates", Product::Reeve, 1, measured(10_000.0, 20.0)),
            ("rates", Product::Reeve, 2, measured(9_700.0, 20.0)),
        ]);
        assert_eq!(
            Vec::from_iter(answer(&run.measurements, 3).lines()),
            [
                "**10,000 durable puts per second on three members: 0.25 times etcd's CPU time per put, and 1.00 times its memory.**",
                "Reeve held the rate in 1 of 2 rounds, with a p50 of 0.50 ms and a p99 of 2.00 ms.",
                "etcd did not hold the rate, and served 7,000 puts/s.",
            ]
        );
    }
}
