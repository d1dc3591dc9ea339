//! The results of replays, side by side, as text and as HTML: correctness, cost and capacity.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use reeve_cli::counted;
use reeve_client::escape_controls;
use serde::Serialize;

use super::driver::{EVENT, OPERATIONS, READ, WRITE};
use super::fidelity::Fidelity;
use super::playback::{Playback, Sample};
use super::script::Script;
use crate::error::BenchError;
use crate::figures::Measure;
use crate::options::RatioThresholds;
use crate::report::charts::{Axes, Line, server_lines};
use crate::report::document::{Better, Document, Grid, ratio_cells};
use crate::report::number::number;
use crate::report::table::{latency, size};
use crate::result::{Point, ServerCost};
use crate::summary::{Bottleneck, small_samples_warning};
use crate::verdict::Verdict;

const LIMITS: &str = "A trace cannot hold the actual reads, failed comparisons, the watched ranges, lease renewals, or the history \
    before the recording. Reads are replayed as gets or as lists of their mean size, and writes without their comparisons.";

/// A run at full speed that is shorter than this does not include a server's background work.
const MIN_SUSTAINED_SECONDS: f64 = 10.0;
const MAX_CHART_POINTS: usize = 120;

/// One server's results.
#[derive(Serialize)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// At the requested speed.
    pub(crate) run: Playback,
    /// A second replay, which repeats the trace at the maximum speed.
    pub(crate) full_speed: Option<Playback>,
}

impl Column {
    fn runs(&self) -> impl Iterator<Item = &Playback> {
        [&self.run].into_iter().chain(&self.full_speed)
    }

    fn correctness(&self, violation: fn(&Playback) -> &Option<String>) -> String {
        let answer = if self.runs().any(|run| violation(run).is_some()) {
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
        answer.to_owned()
    }
}

#[derive(Serialize)]
pub(crate) struct Report<'a> {
    pub(crate) trace: &'a Script,
    pub(crate) servers: Vec<Column>,
    #[serde(skip)]
    pub(crate) tls: bool,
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
            ".\nThe replay adds {} reads/s ({}) and {}; each change goes to {} of them, at least one per endpoint.",
            number(self.read_rate),
            self.list_bytes()
                .map_or("single keys".to_owned(), |bytes| format!(
                    "lists of {}",
                    size(bytes)
                )),
            counted(self.watchers, "watcher"),
            self.active_watchers
        );
        let source = &trace.source;
        if source.bytes_in_use > 0 && source.cores > 0.0 {
            let _ = write!(
                text,
                "\nThe recorded cluster ({}) had {} in use, and used {} cores including the recording.",
                escape_controls(if source.server.is_empty() {
                    &source.version
                } else {
                    &source.server
                }),
                size(source.bytes_in_use),
                number(source.cores)
            );
        }
        text
    }

    /// The limits of this recording, and of every trace. `tls` says whether the replay uses TLS.
    pub(crate) fn notes(&self, tls: bool) -> impl Iterator<Item = String> {
        let omits_tls = self.contents.source.tls && !tls;
        let tls_note =
            "The recorded cluster used TLS, and this replay does not; versus takes --tls.";
        let notes = self.contents.source.notes.iter();
        notes
            .map(|note| escape_controls(note))
            .chain(omits_tls.then(|| tls_note.to_owned()))
            .chain([LIMITS.to_owned()])
    }
}

/// Names what limited a replay at full speed.
fn limit(run: &Playback) -> &'static str {
    let result = &run.outcome.result;
    match Bottleneck::of(result) {
        _ if run.outcome.thread_costs.limit.is_some() => "its sequencer",
        Some(Bottleneck::Generator) => "the load generator",
        Some(Bottleneck::Host) => "the host's cores",
        None if run.serialized_writes * 2 > result.operations[WRITE].count => {
            "writes to the same keys"
        }
        None => "its response time",
    }
}

impl Report<'_> {
    fn problems(column: &Column) -> impl Iterator<Item = BenchError> {
        let names = [
            column.name.clone(),
            format!("{} at full speed", column.name),
        ];
        column
            .runs()
            .zip(names)
            .filter_map(|(run, name)| run.check(&name).err())
    }

    /// Applies the thresholds to the last server. A failure of etcd before it is a result, unless it is a violation. `unfinished` is
    /// why some replay did not run.
    pub(crate) fn verdict(
        &self,
        ratios: &RatioThresholds,
        unfinished: Option<BenchError>,
    ) -> Verdict {
        let Some((judged, others)) = self.servers.split_last() else {
            return Verdict::new(unfinished, Vec::new());
        };
        let of_others = Vec::from_iter(others.iter().flat_map(Self::problems));

        let mut breaches = self
            .trace
            .options
            .thresholds
            .check(&judged.run.outcome.result);
        breaches.extend(ratios.check(|measure| self.ratio(measure), !of_others.is_empty()));

        let violations = of_others
            .into_iter()
            .filter(|problem| matches!(problem, BenchError::Violation(_)));
        let worst = violations
            .chain(Self::problems(judged))
            .max_by_key(BenchError::exit_code);
        Verdict::new(worst.or(unfinished), breaches)
    }

    /// Reeve's figure divided by etcd's. Latencies are those of the writes, and the rate is the one at full speed.
    pub(crate) fn ratio(&self, measure: Measure) -> Option<f64> {
        let value = |column: &Column| {
            if measure == Measure::Rate {
                return Some(self.fastest(column)?.outcome.result.operations[WRITE].rate);
            }
            let result = &column.run.outcome.result;
            column.run.check("").ok()?;
            measure.of(result, Some(result.operations[WRITE].latency_us))
        };
        Some(value(self.servers.get(1)?)? / value(&self.servers[0])?)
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

    pub(crate) fn fidelity(&self) -> Fidelity {
        self.trace
            .fidelity(self.servers.iter().map(|column| &column.run.outcome.result))
    }

    fn names(&self) -> Vec<String> {
        self.servers
            .iter()
            .map(|column| column.name.clone())
            .collect()
    }

    fn text_row(&self, name: &str, cell: impl Fn(&Column) -> String) -> Vec<String> {
        [name.to_owned()]
            .into_iter()
            .chain(self.servers.iter().map(cell))
            .collect()
    }

    /// `None` if no server has the figure.
    fn row(
        &self,
        name: &str,
        better: Better,
        format: fn(f64) -> String,
        value: impl Fn(&Column) -> Option<f64>,
    ) -> Option<Vec<String>> {
        self.servers.iter().find_map(&value)?;
        let mut row = self.text_row(name, |column| value(column).map_or("-".to_owned(), format));
        if let [a, b] = &self.servers[..] {
            let counts = [a, b].iter().all(|column| column.run.check("").is_ok());
            let ratio = value(a)
                .zip(value(b))
                .filter(|_| counts)
                .map(|(a, b)| b / a);
            row.extend(ratio_cells(["etcd", "Reeve"], ratio, better));
        }
        Some(row)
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
        let mut add =
            |name: &str, format: fn(f64) -> String, value: &dyn Fn(&Playback) -> Option<f64>| {
                rows.extend(self.row(name, Better::Lower, format, |Column { run, .. }| {
                    value(run).filter(|_| run.outcome.result.ended_early.is_none())
                }));
            };

        add("CPU, cores", number, &|run| {
            Some(total(run, |server| server.cpu_seconds)? / run.outcome.result.seconds)
        });
        for index in [WRITE, READ, EVENT] {
            let micros = |run: &Playback| {
                let operation = &run.outcome.result.operations[index];
                (operation.count > 0).then_some(operation.latency_us)
            };
            let name = OPERATIONS[index];
            add(&format!("{name} p50"), latency, &|run| {
                Some(micros(run)?.p50)
            });
            add(&format!("{name} p99"), latency, &|run| {
                Some(micros(run)?.p99)
            });
        }

        add("anonymous memory, peak", bytes, &|run| {
            let sizes = run.samples.iter().map(|sample| sample.anonymous_bytes);
            Some(sizes.max().filter(|peak| *peak > 0)? as f64)
        });
        add("RSS with mapped files, peak", bytes, &|run| {
            total(run, |server| server.rss_peak_bytes as f64)
        });
        add("written to disk", bytes, &|run| {
            Some(run.outcome.result.disk_written_bytes? as f64)
        });
        add("database size per member", bytes, &|run| {
            Some(run.samples.last()?.database_bytes as f64)
        });
        add("database in use per member", bytes, &|run| {
            Some(run.samples.last()?.bytes_in_use as f64)
        });
        rows
    }

    fn capacity_rows(&self) -> Rows {
        let trace = &self.trace.contents;
        let multiple = |column: &Column| {
            let run = self.fastest(column)?;
            let seconds = run.outcome.result.seconds;
            let is_sustained = column.full_speed.is_some() || seconds >= MIN_SUSTAINED_SECONDS;
            (is_sustained && self.fidelity().allows_multiple())
                .then(|| trace.seconds * run.passes as f64 / seconds)
        };
        let writes =
            |column: &Column| Some(self.fastest(column)?.outcome.result.operations[WRITE].rate);

        let mut rows = Rows::new();
        rows.extend(self.row(
            "capacity, times the recorded load",
            Better::Higher,
            number,
            multiple,
        ));
        rows.extend(self.row(
            "writes per second at full speed",
            Better::Higher,
            number,
            writes,
        ));
        if !rows.is_empty() {
            rows.push(self.text_row("full speed was limited by", |column| {
                self.fastest(column).map_or("-", limit).to_owned()
            }));
        }
        rows
    }

    fn notes(&self) -> Vec<String> {
        let trace = &self.trace.contents;
        let mut notes = Vec::new();
        if trace.revisions == 0 {
            notes.push("The trace has no writes, so capacity is not measured.".to_owned());
        }
        let mut fastest = self
            .servers
            .iter()
            .filter_map(|column| self.fastest(column));
        if fastest.any(|run| run.outcome.result.seconds < MIN_SUSTAINED_SECONDS) {
            notes.push(format!("A replay at full speed took under {MIN_SUSTAINED_SECONDS} s, so it shows a burst. By default, versus repeats the trace for that long."));
        }

        let results = self.servers.iter().map(|column| &column.run.outcome.result);
        notes.extend(small_samples_warning(results, ""));

        // The report of a single run has these already.
        if let [a, b] = &self.servers[..] {
            let results = [a, b].map(|column| &column.run.outcome.result);
            let causes = BTreeSet::from_iter(results.into_iter().filter_map(Bottleneck::of));
            notes.extend(causes.iter().map(|cause| cause.warning("")));
            for ((a, b), when) in a.runs().zip(b.runs()).zip(["", " at full speed"]) {
                let counters = [a, b].map(|run| &run.outcome.result.counters);
                for name in BTreeSet::from_iter(counters.iter().flat_map(|all| all.keys())) {
                    let [a, b] = counters.map(|all| all.get(name).unwrap_or(&0));
                    notes.push(format!("{name}{when}: etcd {a}, Reeve {b}"));
                }
            }
        }
        notes.extend(self.trace.notes(self.tls));
        notes
    }

    pub(crate) fn document(&self, verdict: Verdict, mut conditions: Vec<String>) -> Document {
        let speed = match self.trace.options.speed {
            1.0 => "at the recorded speed".to_owned(),
            f64::INFINITY => "at full speed".to_owned(),
            speed => format!("at {speed} times the recorded speed"),
        };
        let mut answer = Grid {
            header: self.text_row(&speed, |column| column.name.clone()),
            rows: vec![
                self.text_row("ended with the recorded keys and values", |column| {
                    column.correctness(|run| &run.state_violation)
                }),
                self.text_row("delivered every event", |column| {
                    column.correctness(|run| &run.event_violation)
                }),
            ],
        };
        if self.servers.len() > 1 {
            answer
                .header
                .extend(["Reeve / etcd", "better"].map(str::to_owned));
        }
        answer.rows.extend(self.cost_rows());
        answer.rows.extend(self.capacity_rows());

        let fidelity = self.fidelity();
        conditions.extend(fidelity.alert().is_none().then(|| fidelity.to_string()));
        let failures = self
            .servers
            .iter()
            .flat_map(Self::problems)
            .map(|problem| format!("FAILED: {problem}"));
        Document {
            title: format!("Replay on {}", self.names().join(" and ")),
            verdict,
            sentences: Vec::new(),
            alerts: fidelity.alert().into_iter().chain(failures).collect(),
            answer,
            conditions,
            warnings: self.notes(),
            text_details: String::new(),
            html_details: crate::report::html::paragraph("", &self.trace.description())
                + &self.charts(),
        }
    }

    fn charts(&self) -> String {
        let chart = |title, axes: Axes<'_>, points: &dyn Fn(&Playback) -> Vec<(f64, f64)>| {
            let line = |column: &Column| Line {
                name: column.name.clone(),
                points: points(&column.run),
            };
            server_lines(title, &axes, &Vec::from_iter(self.servers.iter().map(line)))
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
            chart("CPU, cores", plain, &|run| usage_series(run, cores)),
            chart("Writes per second", plain, &|run| write_series(run, rate)),
            chart("Slowest write", times, &|run| write_series(run, slowest)),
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
