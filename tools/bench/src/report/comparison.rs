//! The report of `compare` and `versus`.

use reeve_cli::counted;

use super::document::{Better, Document, Grid, TIE_RATIO, conditions, date_and_host, ratio_cells};
use super::html::escape;
use super::number::{number, spread};
use super::sentences::sentence;
use super::table::{latency, size, value_sizes};
use crate::figures::Measure;
use crate::metrics::product;
use crate::result::{RunResult, WATCH_EVENT};
use crate::sessions::mix::{KEYS_READ, LOST_RACES, MISSED_DELETIONS, MISSED_GETS};
use crate::summary::{Bottleneck, Case, small_samples_warning};
use crate::verdict::Verdict;

#[derive(Default)]
pub(crate) struct Report<'a> {
    pub(crate) workload: String,
    /// Each server's product and version.
    pub(crate) names: [String; 2],
    pub(crate) cases: &'a [Case],
    pub(crate) conditions: Vec<String>,
    pub(crate) alerts: Vec<String>,
    pub(crate) notes: Vec<String>,
    pub(crate) verdict: Verdict,
}

/// A row of the first table.
struct Headline<'a> {
    /// `None` for a figure of the whole run.
    operation: Option<&'a str>,
    measure: Measure,
    values: [Option<f64>; 2],
    ratio: Option<f64>,
}

pub(super) fn format_figure(measure: Measure, value: f64) -> String {
    match measure {
        Measure::Rate | Measure::Swaps => number(value),
        Measure::Memory => size(value as u64),
        Measure::Cpu | Measure::GeneratorCpu => number(value) + " us",
        _ => latency(value),
    }
}

impl<'a> Report<'a> {
    /// The report on the running servers A and B.
    pub(crate) fn of_endpoints(cases: &'a [Case; 1], tls: Option<[bool; 2]>) -> Self {
        let mut report = Self {
            workload: cases[0].name.clone(),
            cases,
            ..Self::default()
        };
        let Some((a, b)) = cases[0].runs(0).zip(cases[0].runs(1)).next() else {
            return report;
        };
        let endpoints = format!("endpoints: {} and {}", a.endpoints.len(), b.endpoints.len());
        report.conditions = vec![
            conditions(&endpoints, tls, &a.environment),
            date_and_host(a.started, &a.environment),
            report.load(),
        ];

        for (side, (letter, run)) in [("A", a), ("B", b)].into_iter().enumerate() {
            report.names[side] = format!("{} ({letter})", run.server_name());
            // The processes may be proxies, such as a container's port forwarder, or only some of the members.
            let processes = Vec::from_iter(
                run.servers
                    .iter()
                    .map(|one| format!("{} ({})", one.command, one.pid)),
            );
            let mut line = format!("{letter}: {}", run.endpoints.join(","));
            if !processes.is_empty() {
                line += &format!("; CPU and RSS of {}", processes.join(", "));
            }
            report.conditions.push(line);
        }
        report
    }

    fn runs(&self, side: usize) -> impl Iterator<Item = &RunResult> {
        self.cases.iter().flat_map(move |case| case.runs(side))
    }

    /// Describes the workload, if all cases share it.
    pub(crate) fn load(&self) -> String {
        let range = |count: fn(&RunResult) -> usize, noun| {
            let counts = || self.runs(0).chain(self.runs(1)).map(count);
            let (min, max) = (counts().min().unwrap_or(0), counts().max().unwrap_or(0));
            let from = (min < max).then(|| format!("{min} to "));
            from.unwrap_or_default() + &counted(max, noun)
        };
        let clients = range(|run| run.shape.clients, "client");
        let connections = range(|run| run.shape.conns, "connection");

        let longest = self
            .runs(0)
            .chain(self.runs(1))
            .map(|run| run.seconds)
            .fold(0.0, f64::max);
        let values = self.runs(1).next().map(value_sizes).unwrap_or_default();
        format!(
            "{}: runs of up to {longest:.1} s{values}, {clients}, {connections} in all",
            self.workload
        )
    }

    /// The shortest names that distinguish the servers.
    fn labels(&self) -> [&str; 2] {
        match self.names.each_ref().map(|name| product(name)) {
            labels @ (["etcd", "Reeve"] | ["Reeve", "etcd"]) => labels,
            _ => ["A", "B"],
        }
    }

    fn cost_unit(&self) -> &str {
        self.runs(0).next().map_or("request", RunResult::cost_unit)
    }

    pub(super) fn label(&self, measure: Measure) -> String {
        let is_contention = self.runs(0).any(|run| run.acquisitions().is_some());
        let subject = if is_contention { "acquisition " } else { "" };
        match measure {
            Measure::Rate => "requests/s".to_owned(),
            Measure::Swaps => "successful swaps/s".to_owned(),
            Measure::P50 => format!("{subject}p50"),
            Measure::P99 => format!("{subject}p99"),
            Measure::P999 => format!("{subject}p99.9"),
            Measure::EventP99 => "watch event p99".to_owned(),
            Measure::Cpu => format!("CPU per {}", self.cost_unit()),
            Measure::Memory => "peak RSS".to_owned(),
            Measure::Stall => "longest time without a response".to_owned(),
            Measure::GeneratorCpu => format!("generator CPU per {}", self.cost_unit()),
        }
    }

    /// The answer must fit on one screen, but never by omitting a figure that etcd wins.
    fn headlines(&self, case: &'a Case) -> Vec<Headline<'a>> {
        let first_wins =
            |values: [Option<f64>; 2]| matches!(values, [Some(a), Some(b)] if b >= a * TIE_RATIO);
        let mut figures = Vec::new();
        for measure in Measure::SUMMARY {
            let values = case.values(measure);
            let is_shown = match measure {
                Measure::Rate => true,
                Measure::Swaps => case
                    .runs(0)
                    .chain(case.runs(1))
                    .any(|run| run.counters.contains_key(LOST_RACES)),
                Measure::P50 | Measure::P999 | Measure::Memory if self.cases.len() > 1 => {
                    first_wins(values)
                }
                _ => values != [None; 2],
            };
            figures.extend(is_shown.then_some(Headline {
                operation: None,
                ratio: case.ratio(measure),
                measure,
                values,
            }));
        }

        // The percentiles of all requests together can hide an operation, such as a rare list.
        for figure in &case.details {
            let (operation, values) = (figure.operation.as_deref(), figure.values.map(Some));
            if figure.measure == Measure::P99
                && operation != Some(WATCH_EVENT)
                && case.has_ratio(figure.measure)
                && first_wins(values)
                && !first_wins(case.values(Measure::P99))
            {
                figures.push(Headline {
                    operation,
                    measure: figure.measure,
                    ratio: Some(figure.ratio.0),
                    values,
                });
            }
        }
        figures
    }

    fn answer(&self) -> Grid {
        let [first, second] = self.labels();
        let mut grid = Grid::new(&[
            "",
            "",
            &self.names[0],
            &self.names[1],
            &format!("{second} / {first}"),
            "better",
        ]);
        for case in self.cases {
            let mut name = case.name.clone();
            for Headline {
                operation,
                measure,
                values,
                ratio,
            } in self.headlines(case)
            {
                let label = match operation {
                    Some(operation) => format!("{operation} p99"),
                    None => self.label(measure),
                };
                let [a, b] = [0, 1].map(|side| match values[side] {
                    Some(value) => format_figure(measure, value),
                    None if case.has_failed(side) => "failed".to_owned(),
                    None => "-".to_owned(),
                });
                let direction = match measure {
                    Measure::Rate | Measure::Swaps => Better::Higher,
                    _ => Better::Lower,
                };
                let [ratio, mut better] = ratio_cells(self.labels(), ratio, direction);
                // A server exceeds the target only by catching up on the warm-up, which is no advantage.
                let both_held = (0..2).all(|side| case.reaches_target(side) == Some(true));
                if measure == Measure::Rate && case.has_ratio(measure) && both_held {
                    "equal".clone_into(&mut better);
                }
                grid.rows
                    .push(vec![std::mem::take(&mut name), label, a, b, ratio, better]);
            }
        }
        grid
    }

    /// Names the cases that a warning applies to. It is empty for all of them, and `None` for none.
    fn scope(&self, applies: impl Fn(&Case) -> bool) -> Option<String> {
        let cases = self.cases.iter().filter(|case| applies(case));
        let names = Vec::from_iter(cases.map(|case| case.name.as_str()));
        match names.len() {
            0 => None,
            count if count == self.cases.len() => Some(String::new()),
            _ => Some(format!(" ({})", names.join("; "))),
        }
    }

    pub(crate) fn bottlenecks(&self) -> Vec<String> {
        let warning = |cause: Bottleneck| {
            let is_limited = |run: &RunResult| Bottleneck::of(run) == Some(cause);
            let scope = self.scope(|case| case.runs(0).chain(case.runs(1)).any(is_limited))?;
            Some(cause.warning(&scope))
        };
        [Bottleneck::Host, Bottleneck::Generator]
            .into_iter()
            .filter_map(warning)
            .collect()
    }

    pub(crate) fn overloads(&self) -> Vec<String> {
        let skipped = self.scope(|case| case.comparison.is_none());
        let mut warnings =
            Vec::from_iter(skipped.map(|scope| format!("No round completed{scope}.")));
        for (side, name) in self.names.iter().enumerate() {
            let failed = self.scope(|case| case.has_failed(side));
            warnings.extend(
                failed.map(|scope| format!("{name} failed{scope}, and has no figures there.")),
            );

            let overloaded = self.scope(|case| case.reaches_target(side) == Some(false));
            warnings.extend(overloaded.map(|scope| format!("{name} fell behind the target rate{scope}, so its latency includes the backlog and has no ratio, or is omitted if the backlog remained.")));
        }
        warnings
    }

    fn small_samples(&self) -> Option<String> {
        let is_small = |run: &RunResult| run.small_samples().next().is_some();
        let scope = self.scope(|case| case.runs(0).chain(case.runs(1)).any(is_small))?;
        small_samples_warning(self.runs(0).chain(self.runs(1)), &scope)
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = self.bottlenecks();
        let sequencer = self.scope(|case| case.thread_costs.limit.is_some());
        warnings.extend(sequencer.map(|scope| {
            format!("Reeve's sequencer, the thread that applies all writes, was the limit{scope}.")
        }));
        warnings.extend(self.overloads());
        warnings.extend(self.small_samples());
        let differs = |case: &Case| {
            case.rate.is_none() && case.has_ratio(Measure::Rate) && !case.has_ratio(Measure::P99)
        };
        warnings.extend(self.scope(differs).map(|scope| {
            format!("The latencies have no ratio{scope}, because the servers had different loads; compare them with --rate.")
        }));

        // Requests that find no key or lose a race are cheaper than the others, and one server may have more of them.
        let [first, second] = self.labels();
        let count = |side, name: &str| -> u64 {
            self.runs(side)
                .filter_map(|run| run.counters.get(name))
                .sum()
        };
        for name in [MISSED_GETS, MISSED_DELETIONS, LOST_RACES] {
            let [a, b] = [0, 1].map(|side| count(side, name));
            warnings.extend(
                (a + b > 0)
                    .then(|| format!("the figures include {name}: {first} {a}, {second} {b}")),
            );
        }

        // Ranges include keys that the workload has not written, so the servers may do unequal work, or none.
        let [a, b] = [0, 1].map(|side| {
            let requests = self.runs(side).flat_map(RunResult::requests);
            count(side, KEYS_READ) as f64 / requests.map(|one| one.count).sum::<u64>().max(1) as f64
        });
        if a.max(b) > a.min(b) * TIE_RATIO || self.workload == "range" {
            warnings.push(format!(
                "{KEYS_READ}, per request: {first} {a:.1}, {second} {b:.1}"
            ));
        }
        warnings.extend(self.notes.clone());
        warnings
    }

    /// Every figure of every operation.
    fn details(&self, case: &Case, rounds: usize) -> Grid {
        let counted = case.counted_rounds();
        let rounds = format!("{counted} of {rounds} rounds counted");
        let [a, b] = self.labels();
        let mut grid = Grid::new(&[&rounds, a, b, &format!("{b} / {a}"), "spread"]);

        for figure in &case.details {
            let (ratio, min, max) = figure.ratio;
            let [ratio, spread] = match counted {
                _ if !case.has_ratio(figure.measure) => ["-", "-"].map(str::to_owned),
                1 => [number(ratio), "-".to_owned()],
                _ => [number(ratio), spread(min, max)],
            };
            let named = figure.named(self.cost_unit());
            grid.rows.push(vec![
                named.name,
                number(named.a),
                number(named.b),
                ratio,
                spread,
            ]);
        }
        grid
    }

    pub(crate) fn document(&self) -> Document {
        // The first chart shows what can be trusted. In an open loop, both servers have the same rate.
        let is_limited = !self.bottlenecks().is_empty();
        let is_open_loop = self.cases.iter().any(|case| case.rate.is_some());
        let has_cpu = self
            .cases
            .iter()
            .any(|case| !case.values(Measure::Cpu).contains(&None));
        let (bars, html_bars) = self.bars(if has_cpu && (is_limited || is_open_loop) {
            Measure::Cpu
        } else {
            Measure::Rate
        });
        let mut html_details = if is_limited {
            html_bars + &self.latency_chart()
        } else {
            self.latency_chart() + &html_bars
        };
        let mut text_details = format!("\n{bars}");

        let mut alerts = self.alerts.clone();
        for case in self.cases {
            alerts.extend(
                case.failures
                    .iter()
                    .map(|why| format!("NOT COUNTED: {why} ({})", case.name)),
            );
            let Some(comparison) = &case.comparison else {
                continue;
            };
            let rounds = comparison.rounds.len();
            if case.counted_rounds() == 0 {
                alerts.push(format!(
                    "0 of {rounds} rounds counted ({}), so there are no ratios.",
                    case.name
                ));
                continue;
            }

            let details = self.details(case, rounds);
            html_details += &format!("<h2>{}</h2>{}", escape(&case.name), details.html());
            html_details += &self.round_charts(comparison);
            if self.cases.len() == 1 {
                text_details = details.text();
            }
        }

        let named_sentence = |side: usize| {
            Some(format!(
                "{} {}.",
                self.names[side],
                sentence(self.cases, side)?
            ))
        };
        Document {
            verdict: self.verdict.clone(),
            sentences: (0..2).filter_map(named_sentence).collect(),
            title: format!("{} on {}", self.workload, self.names.join(" and ")),
            alerts,
            answer: self.answer(),
            conditions: self.conditions.clone(),
            warnings: self.warnings(),
            text_details,
            html_details,
        }
    }
}
