//! The results of replays, side by side, as text and as HTML: correctness, cost and capacity.

use std::fmt::Write as _;

use reeve_cli::counted;
use reeve_client::escape_controls;
use serde::Serialize;

use super::driver::{EVENT, OPERATIONS, READ, WRITE};
use super::playback::{Playback, Sample};
use super::script::Script;
use crate::error::{BenchError, BenchResult};
use crate::report::charts::{Axes, Line, lines};
use crate::report::html::{paragraph, table};
use crate::report::number::number;
use crate::report::table::{figures, latency, size};
use crate::result::{Point, ServerCost};

const LIMITS: &str = "A trace cannot hold the actual reads, failed comparisons, the watched ranges, lease renewals, or the history \
    before the recording. Reads are replayed as gets of single keys, and writes without their comparisons.";

/// A run at full speed that is shorter than this does not include a server's background work.
const MIN_SUSTAINED_SECONDS: f64 = 5.0;
const MAX_CHART_POINTS: usize = 120;

/// One server's results.
#[derive(Serialize)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// At the requested speed.
    pub(crate) run: Playback,
    /// A second replay, at the maximum speed.
    pub(crate) full_speed: Option<Playback>,
}

impl Column {
    fn runs(&self) -> impl Iterator<Item = &Playback> {
        [&self.run].into_iter().chain(&self.full_speed)
    }

    fn verdict(&self, violation: fn(&Playback) -> &Option<String>) -> Option<String> {
        let verdict = if self.runs().any(|run| violation(run).is_some()) {
            "NO"
        } else if self.run.outcome.result.ended_early.is_some() {
            "not checked"
        } else if self
            .runs()
            .any(|run| run.outcome.result.ended_early.is_some())
        {
            "yes, but not checked at full speed"
        } else {
            "yes"
        };
        Some(verdict.to_owned())
    }
}

#[derive(Serialize)]
pub(crate) struct Report<'a> {
    pub(crate) trace: &'a Script,
    pub(crate) servers: Vec<Column>,
}

type Rows = Vec<Vec<String>>;

impl Script {
    /// A sentence each about the trace, the added load and the recorded cluster.
    pub(crate) fn description(&self) -> String {
        let trace = &self.contents;
        let mut text = format!(
            "The trace has {} and {} in {:.1} s ({} in all), {} and {}",
            counted(trace.keys, "initial key"),
            counted(trace.revisions, "write"),
            trace.seconds,
            size(trace.bytes),
            counted(trace.compactions.len(), "compaction"),
            counted(trace.leases, "lease"),
        );
        if trace.longest_ttl > 0 {
            let _ = write!(text, " (TTL up to {} s)", trace.longest_ttl);
        }
        let _ = write!(
            text,
            ".\nThe replay adds {} reads/s and {}; each change goes to {} of them, at least one per endpoint.",
            number(self.read_rate),
            counted(self.watchers, "watcher"),
            self.active_watchers
        );
        let source = &trace.source;
        if source.bytes_in_use > 0 && source.cores > 0.0 {
            let _ = write!(
                text,
                "\nThe recorded cluster (version {}) had {} in use, and used {} cores including the recording.",
                escape_controls(&source.version),
                size(source.bytes_in_use),
                number(source.cores)
            );
        }
        text
    }

    /// The limits of this recording, and of every trace.
    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        let notes = self.contents.source.notes.iter();
        notes
            .map(|note| escape_controls(note))
            .chain([LIMITS.to_owned()])
    }
}

/// Says how long to record if a replay at full speed was too short. Both times are in seconds.
fn burst_note(recorded: f64, replayed: f64) -> Option<String> {
    let minutes = (recorded * MIN_SUSTAINED_SECONDS / replayed / 60.0)
        .ceil()
        .max(1.0);
    (replayed < MIN_SUSTAINED_SECONDS).then(|| {
        format!(
            "A replay at full speed took under {MIN_SUSTAINED_SECONDS} s, so it shows a burst. For a sustained rate, record for at least {}.",
            counted(minutes, "minute")
        )
    })
}

impl Report<'_> {
    fn problems(&self) -> impl Iterator<Item = BenchError> {
        self.servers.iter().flat_map(|column| {
            let names = [
                column.name.clone(),
                format!("{} at full speed", column.name),
            ];
            column
                .runs()
                .zip(names)
                .filter_map(|(run, name)| run.check(&name).err())
        })
    }

    /// Fails with the most serious problem.
    pub(crate) fn check(&self) -> BenchResult<()> {
        self.problems()
            .max_by_key(BenchError::exit_code)
            .map_or(Ok(()), Err)
    }

    /// The successful replay at the maximum speed, if it had any writes.
    fn fastest<'c>(&self, column: &'c Column) -> Option<&'c Playback> {
        let only = self
            .trace
            .options
            .speed
            .is_infinite()
            .then_some(&column.run);
        let run = column.full_speed.as_ref().or(only)?;
        (run.check("").is_ok() && self.trace.contents.revisions > 0).then_some(run)
    }

    /// `None` if no server has the figure.
    fn row(&self, name: &str, cell: impl Fn(&Column) -> Option<String>) -> Option<Vec<String>> {
        self.servers.iter().find_map(&cell)?;
        let cells = self
            .servers
            .iter()
            .map(|column| cell(column).unwrap_or_else(|| "-".to_owned()));
        Some([name.to_owned()].into_iter().chain(cells).collect())
    }

    fn cost_rows(&self) -> Rows {
        let total = |run: &Playback, pick: fn(&ServerCost) -> f64| {
            run.outcome
                .result
                .servers
                .iter()
                .map(pick)
                .reduce(|a, b| a + b)
        };
        let bytes = |bytes: f64| size(bytes as u64);
        let mut rows = Rows::new();
        // The figures of an incomplete replay are not comparable.
        let mut add = |name: &str, cell: &dyn Fn(&Playback) -> Option<String>| {
            rows.extend(self.row(name, |Column { run, .. }| {
                cell(run).filter(|_| run.outcome.result.ended_early.is_none())
            }));
        };
        add("CPU, cores", &|run| {
            Some(number(
                total(run, |server| server.cpu_seconds)? / run.outcome.result.seconds,
            ))
        });
        add("anonymous memory, peak", &|run| {
            let peak = run
                .samples
                .iter()
                .map(|sample| sample.anonymous_bytes)
                .max();
            peak.filter(|peak| *peak > 0).map(size)
        });
        add("RSS with mapped files, peak", &|run| {
            total(run, |server| server.rss_peak_bytes as f64).map(bytes)
        });
        add("written to disk", &|run| {
            total(run, |server| server.written_bytes as f64).map(bytes)
        });
        add("database size per member", &|run| {
            Some(size(run.samples.last()?.database_bytes))
        });
        add("database in use per member", &|run| {
            Some(size(run.samples.last()?.bytes_in_use))
        });
        for index in [WRITE, READ, EVENT] {
            add(
                &format!("{} latency, p50 / p99", OPERATIONS[index]),
                &|run| {
                    let operation = &run.outcome.result.operations[index];
                    let micros = operation.latency_us;
                    (operation.count > 0)
                        .then(|| format!("{} / {}", latency(micros.p50), latency(micros.p99)))
                },
            );
        }
        rows
    }

    fn sections(&self) -> impl Iterator<Item = (String, Rows)> {
        let correctness = [
            self.row("ended with the recorded keys and values", |column| {
                column.verdict(|run| &run.state_violation)
            }),
            self.row("delivered every event", |column| {
                column.verdict(|run| &run.event_violation)
            }),
        ];
        let per_second = |column: &Column, amount: f64| {
            Some(number(
                amount / self.fastest(column)?.outcome.result.seconds,
            ))
        };
        let trace = &self.trace.contents;
        let capacity = [
            self.row("times the recorded load", |column| {
                per_second(column, trace.seconds)
            }),
            self.row("writes per second", |column| {
                per_second(column, trace.revisions as f64)
            }),
        ];
        let cost = match self.trace.options.speed {
            1.0 => "Cost at the recorded speed".to_owned(),
            f64::INFINITY => "Cost at full speed".to_owned(),
            speed => format!("Cost at {speed} times the recorded speed"),
        };
        let sections = [
            (
                "Correctness".to_owned(),
                correctness.into_iter().flatten().collect(),
            ),
            (cost, self.cost_rows()),
            (
                "Capacity at full speed".to_owned(),
                capacity.into_iter().flatten().collect(),
            ),
        ];
        sections.into_iter().filter(|(_, rows)| !rows.is_empty())
    }

    fn notes(&self) -> Vec<String> {
        let trace = &self.trace.contents;
        let mut notes = Vec::new();
        if trace.revisions == 0 {
            notes.push("The trace has no writes, so capacity is not measured.".to_owned());
        }
        for column in &self.servers {
            let name = &column.name;
            // The report of a single run has these already.
            if self.servers.len() > 1 {
                let counters = column.run.outcome.result.counters.iter();
                notes
                    .extend(counters.map(|(counter, count)| format!("{name}: {counter}: {count}")));
                for (run, when) in column.runs().zip(["", " at full speed"]) {
                    let generator = &run.outcome.result.generator.was_the_limit;
                    let limits = run.thread_costs.limit.iter().chain(generator);
                    // The generator's advice names flags that a replay does not have.
                    let causes = limits.filter_map(|limit| limit.split(';').next());
                    notes.extend(causes.map(|cause| format!("{name}{when}: {cause}.")));
                }
            }
        }
        let fastest = self
            .servers
            .iter()
            .filter_map(|column| self.fastest(column));
        let shortest = fastest
            .map(|run| run.outcome.result.seconds)
            .fold(f64::INFINITY, f64::min);
        notes.extend(burst_note(trace.seconds, shortest));
        notes.extend(self.trace.notes());
        notes
    }

    fn header<'h>(&'h self, title: &'h str) -> Vec<&'h str> {
        [title]
            .into_iter()
            .chain(self.servers.iter().map(|column| &*column.name))
            .collect()
    }

    pub(crate) fn text(&self) -> String {
        let mut lines = Vec::from_iter(
            self.sections()
                .map(|(title, rows)| figures(&self.header(&title)).add_rows(rows).to_string()),
        );
        lines.extend(self.notes().iter().map(|note| format!("NOTE: {note}")));
        lines.extend(self.problems().map(|problem| format!("FAILED: {problem}")));
        lines.join("\n")
    }

    pub(crate) fn html(&self) -> String {
        let mut html = paragraph("", &self.trace.description());
        html.extend(
            self.problems()
                .map(|problem| paragraph("bad", &problem.to_string())),
        );
        html += "<style>.replay table{width:100%;table-layout:fixed;margin-top:0}.replay th:first-child{width:40%}.replay h2{margin-bottom:0}</style><div class=replay>";
        for (title, rows) in self.sections() {
            let _ = write!(html, "<h2>{title}</h2>{}", table(&self.header(""), &rows));
        }
        html.extend(self.notes().iter().map(|note| paragraph("note", note)));
        html + "</div><h2>Over time</h2>" + &self.charts()
    }

    fn charts(&self) -> String {
        let chart = |title, axes: Axes<'_>, points: &dyn Fn(&Playback) -> Vec<(f64, f64)>| {
            let line = |column: &Column| Line {
                name: column.name.clone(),
                points: points(&column.run),
            };
            lines(title, &axes, &Vec::from_iter(self.servers.iter().map(line)))
        };
        let plain = Axes {
            x: "seconds",
            y: "",
            log_y: false,
            x_marks: &[],
            x_text: |second| format!("{:.1}", second.abs()),
            y_text: |value| number(*value),
        };
        let bytes = Axes {
            y_text: |bytes| size(*bytes as u64),
            ..plain
        };
        let times = Axes {
            log_y: true,
            y_text: |micros| latency(*micros),
            ..plain
        };
        let rate = |points: &[Point]| {
            points.iter().map(|point| point.rate).sum::<f64>() / points.len() as f64
        };
        let slowest = |points: &[Point]| points.iter().map(|point| point.max).fold(0.0, f64::max);
        let cores = |a: &Sample, b: &Sample| {
            (b.cpu_seconds - a.cpu_seconds).max(0.0) / (b.second - a.second)
        };
        [
            chart("Writes per second", plain, &|run| write_series(run, rate)),
            chart("Slowest write", times, &|run| write_series(run, slowest)),
            chart("CPU, cores", plain, &|run| usage_series(run, cores)),
            chart("Anonymous memory", bytes, &|run| {
                usage_series(run, |_, sample| sample.anonymous_bytes as f64)
            }),
            chart("Database in use per member", bytes, &|run| {
                usage_series(run, |_, sample| sample.bytes_in_use as f64)
            }),
        ]
        .concat()
    }
}

fn write_series(run: &Playback, merge: fn(&[Point]) -> f64) -> Vec<(f64, f64)> {
    let series = &run.outcome.result.operations[WRITE].series;
    let chunks = series.chunks(series.len() / MAX_CHART_POINTS + 1);
    chunks
        .map(|points| (points[0].second, merge(points)))
        .collect()
}

/// `pick` gets the previous and the current sample.
fn usage_series(run: &Playback, pick: fn(&Sample, &Sample) -> f64) -> Vec<(f64, f64)> {
    let samples = run
        .samples
        .iter()
        .step_by(run.samples.len() / MAX_CHART_POINTS + 1);
    let pairs = samples.clone().zip(samples.skip(1));
    pairs
        .map(|(previous, sample)| (sample.second, pick(previous, sample)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_on_a_burst_says_how_long_to_record() {
        assert!(
            burst_note(60.0, 0.55)
                .unwrap()
                .ends_with("at least 10 minutes.")
        );
        assert_eq!(burst_note(600.0, 5.5), None);
    }
}
