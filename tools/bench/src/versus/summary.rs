//! The table and the chart of all benchmarks, as text and as HTML.

use std::fmt::Write as _;

use serde::Serialize;

use crate::environment::Environment;
use crate::report::html::{banner, escape, page};
use crate::report::number::number;
use crate::report::table::{cost, figures, latency, size};
use crate::result::{Comparison, Figure};
use crate::threads::ThreadCosts;

/// The length of the longer bar of a pair, in characters.
const BAR_LENGTH: f64 = 40.0;

const COLUMNS: [&str; 6] = [
    "benchmark",
    "server",
    "requests/s",
    "p50",
    "p99",
    "CPU/request",
];

const CAVEAT: &str = "All members and the load generator share this host's cores and disk. CPU/request is the sum over all members.";

/// The results, which `--json` writes.
#[derive(Serialize)]
pub(super) struct Summary {
    /// The names of etcd and Reeve, which are A and B in each comparison.
    pub(super) servers: [String; 2],
    pub(super) members: u16,
    pub(super) environment: Environment,
    /// Set if Reeve is a development build.
    pub(super) warning: Option<String>,
    pub(super) benchmarks: Vec<BenchmarkResult>,
}

#[derive(Serialize)]
pub(super) struct BenchmarkResult {
    pub(super) name: &'static str,
    pub(super) command: String,
    /// `None` if the first round could not start.
    pub(super) comparison: Option<Comparison>,
    /// Reeve's threads in the last round.
    pub(super) thread_costs: ThreadCosts,
    pub(super) failures: Vec<String>,
}

impl BenchmarkResult {
    fn figure(&self, suffix: &str) -> Option<&Figure> {
        let mut figures = self.comparison.as_ref()?.figures.iter();
        figures.find(|figure| figure.name.ends_with(suffix))
    }
}

/// One server's throughput in one benchmark.
struct Bar<'a> {
    server: &'a str,
    /// Relative to the faster server.
    length: f64,
    label: String,
}

impl Summary {
    pub(super) fn heading(&self) -> String {
        let ([etcd, reeve], host) = (&self.servers, &self.environment);
        let fsync = host
            .flush
            .as_ref()
            .map_or(0.0, |probe| probe.overwrite_p50_us);
        format!(
            "{etcd} and {reeve}, clusters of {}, on {} cores with {} of memory; an fsync takes {}",
            self.members,
            host.processors,
            size(host.memory_bytes),
            latency(fsync)
        )
    }

    pub(super) fn failures(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for benchmark in &self.benchmarks {
            let failures = benchmark.failures.iter();
            lines.extend(failures.map(|failure| format!("{}: {failure}", benchmark.name)));
        }
        lines
    }

    /// One line for each benchmark that the sequencer, the load generator or the host limited.
    fn bottlenecks(&self) -> impl Iterator<Item = String> {
        self.benchmarks.iter().filter_map(|benchmark| {
            let sequencer = benchmark.thread_costs.limit.as_deref();
            let why = sequencer.or(benchmark.comparison.as_ref()?.bottleneck())?;
            Some(format!("{}: {why}", benchmark.name))
        })
    }

    fn rows(&self) -> Vec<[String; 6]> {
        let mut rows = Vec::new();
        for benchmark in &self.benchmarks {
            for (side, server) in self.servers.iter().enumerate() {
                let cell = |suffix, format: fn(f64) -> String| match benchmark.figure(suffix) {
                    Some(figure) => format([figure.a, figure.b][side]),
                    None => "-".to_owned(),
                };
                rows.push([
                    [benchmark.name, ""][side].to_owned(),
                    server.clone(),
                    cell("per second", number),
                    cell("p50 us", latency),
                    cell("p99 us", latency),
                    cell("server CPU us per request", cost),
                ]);
            }
        }
        rows
    }

    fn bars(&self) -> impl Iterator<Item = (&str, [Bar<'_>; 2])> {
        self.benchmarks.iter().filter_map(|benchmark| {
            let Figure { a, b, ratio, .. } = benchmark.figure("per second")?;
            let bar = |side: usize, rate: f64, remark: String| Bar {
                server: &self.servers[side],
                length: rate / a.max(*b),
                label: format!("{}/s{remark}", number(rate)),
            };
            let ratio = format!(" ({} times etcd's)", number(ratio.0));
            Some((
                benchmark.name,
                [bar(0, *a, String::new()), bar(1, *b, ratio)],
            ))
        })
    }

    pub(super) fn text(&self) -> String {
        let mut table = figures(&COLUMNS);
        table.add_rows(self.rows());
        let mut text = format!("\n{table}\n");
        let width = self.servers.iter().map(String::len).max().unwrap_or(0);
        for (name, bars) in self.bars() {
            let _ = writeln!(text, "{name}");
            for bar in bars {
                let blocks = "█".repeat((bar.length * BAR_LENGTH).ceil() as usize);
                let _ = writeln!(text, "  {:width$} {blocks} {}", bar.server, bar.label);
            }
        }
        for failure in self.failures() {
            let _ = writeln!(text, "NOT COUNTED: {failure}");
        }
        for note in self.bottlenecks() {
            let _ = writeln!(text, "NOTE: {note}");
        }
        if let Some(warning) = &self.warning {
            let _ = writeln!(text, "{warning}");
        }
        text + "\n" + CAVEAT
    }

    pub(super) fn html(&self) -> String {
        let mut body = format!("<p>{}. {}</p>", escape(&self.heading()), escape(CAVEAT));
        body.extend(self.warning.as_deref().map(banner));
        for failure in self.failures() {
            let _ = write!(body, "<p class=bad>Not counted: {}</p>", escape(&failure));
        }
        for note in self.bottlenecks() {
            let _ = write!(body, "<p class=note>{}</p>", escape(&note));
        }
        for (name, bars) in self.bars() {
            let _ = write!(body, "<h3>{name}</h3><svg viewBox=\"0 0 960 48\">");
            for (bar, (y, colour)) in bars.iter().zip([(0, "#999"), (24, "#1f77b4")]) {
                let (length, baseline) = (bar.length * 560.0, y + 16);
                let _ = write!(
                    body,
                    "<text y=\"{baseline}\">{}</text><rect x=\"130\" y=\"{y}\" width=\"{length:.0}\" height=\"20\" fill=\"{colour}\"/>\
                     <text x=\"{:.0}\" y=\"{baseline}\">{}</text>",
                    escape(bar.server),
                    length + 138.0,
                    escape(&bar.label),
                );
            }
            body += "</svg>";
        }
        let _ = write!(body, "<table><tr><th>{}</tr>", COLUMNS.join("<th>"));
        for row in self.rows() {
            let cells = row.map(|cell| escape(&cell));
            let _ = write!(body, "<tr><td>{}</tr>", cells.join("<td>"));
        }
        body += "</table>";
        page(&self.servers.join(" and "), &body)
    }
}
