//! The results of a `kubernetes --nodes` run.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::api_servers::WriteStats;
use super::lists::ListStats;
use crate::messages::responses;
use crate::process::ProcessSample;
use crate::report::number::number;
use crate::servers::Servers;
use crate::threads::ThreadCosts;
use crate::thresholds::Thresholds;
use crate::verdict::Verdict;

/// The total resource usage of the local server processes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// The number of server processes that were found.
    pub(super) processes: usize,
    pub(crate) cpu_seconds: f64,
    pub(crate) anonymous_bytes: u64,
}

impl Usage {
    pub(crate) fn read(servers: &Servers) -> Self {
        let samples = servers.processes.iter();
        let samples = samples.filter_map(|(pid, _)| ProcessSample::read(*pid));
        samples.fold(Self::default(), |sum, sample| Self {
            processes: sum.processes + 1,
            cpu_seconds: sum.cpu_seconds + sample.cpu_seconds,
            anonymous_bytes: sum.anonymous_bytes + sample.anonymous_bytes,
        })
    }

    pub(super) fn since(&self, before: &Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds - before.cpu_seconds,
            ..*self
        }
    }
}

/// Results by name. A result that could not be measured, such as the CPU time of a remote server, is omitted.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report(BTreeMap<&'static str, f64>);

impl Report {
    pub(super) fn of_writes(
        stats: &WriteStats,
        duration: Duration,
        used: &Usage,
        listed: &ListStats,
    ) -> Self {
        let writes = stats.latency.len() as f64;
        let milliseconds = |nanoseconds: u64| nanoseconds as f64 / 1e6;
        let mut figures = BTreeMap::from([
            ("writes", writes),
            ("writes_per_second", writes / duration.as_secs_f64()),
            (
                "write_p50_ms",
                milliseconds(stats.latency.value_at_quantile(0.5)),
            ),
            (
                "write_p99_ms",
                milliseconds(stats.latency.value_at_quantile(0.99)),
            ),
            ("watch_events", stats.watch_lag.len() as f64),
            (
                "watch_lag_p99_ms",
                milliseconds(stats.watch_lag.value_at_quantile(0.99)),
            ),
            ("lists_during_writes", listed.lists as f64),
            ("lists_compacted", listed.compacted as f64),
        ]);
        let gets = &stats.consistent_gets;
        if !gets.is_empty() {
            figures.insert("consistent_gets", gets.len() as f64);
            figures.insert(
                "consistent_get_p50_ms",
                milliseconds(gets.value_at_quantile(0.5)),
            );
            figures.insert(
                "consistent_get_p99_ms",
                milliseconds(gets.value_at_quantile(0.99)),
            );
        }
        if used.processes > 0 && writes > 0.0 {
            figures.insert("server_cpu_us_per_write", used.cpu_seconds * 1e6 / writes);
        }
        Self(figures)
    }

    /// A failed request ends this workload, so a report has no errors.
    pub(super) fn verdict(&self, thresholds: &Thresholds, target_rate: Option<f64>) -> Verdict {
        let figure = |name| self.0.get(name).copied().unwrap_or(0.0);
        let p99s = [
            ("write", "write_p99_ms"),
            ("watch event", "watch_lag_p99_ms"),
            ("get", "consistent_get_p99_ms"),
        ];
        let breaches = thresholds.check_figures(
            p99s.map(|(name, key)| (name, figure(key) * 1e3)),
            figure("writes_per_second"),
            target_rate,
            0,
        );
        Verdict::new(None, breaches)
    }

    pub(super) fn add_disk_writes(&mut self, stats: &WriteStats, written_bytes: Option<u64>) {
        if let Some(written) = written_bytes.filter(|_| stats.bytes > 0) {
            self.0
                .insert("device_bytes_per_byte", written as f64 / stats.bytes as f64);
        }
    }

    pub(super) fn add_generator(&mut self, stats: &WriteStats, cpu_seconds: f64) {
        if !stats.latency.is_empty() {
            let cost = cpu_seconds * 1e6 / stats.latency.len() as f64;
            self.0.insert("generator_cpu_us_per_write", cost);
        }
    }

    pub(super) fn add_acknowledged(&mut self, objects: u64) {
        self.0.insert("acknowledged_objects_found", objects as f64);
    }

    pub(super) fn add_sequencer(&mut self, threads: &ThreadCosts) {
        if let Some(cost) = threads.sequencer_cpu_us() {
            self.0.insert("sequencer_cpu_us_per_write", cost);
        }
    }

    /// `status` is the server's response to a Status request.
    pub(super) fn add_sizes(&mut self, status: &[u8], anonymous_bytes: u64) {
        let megabytes = |field| responses::number_of(status, field) as f64 / 1e6;
        self.0.insert("database_mb", megabytes(3));
        self.0.insert("database_in_use_mb", megabytes(9));
        if anonymous_bytes > 0 {
            self.0
                .insert("server_anonymous_mb", anonymous_bytes as f64 / 1e6);
        }
    }

    /// `used` is the servers' usage during the list, if they were otherwise idle.
    pub(super) fn add_idle_list(&mut self, listed: &ListStats, used: Option<Usage>) {
        let gigabytes = listed.bytes as f64 / 1e9;
        self.0.insert("pods_checked", listed.keys as f64);
        self.0.insert("pods_gb", gigabytes);
        if let Some(used) = used.filter(|used| used.processes > 0 && listed.bytes > 0) {
            let seconds = used.cpu_seconds;
            self.0
                .insert("server_cpu_s_per_gb_listed", seconds / gigabytes);
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.0.iter();
        let lines = lines.map(|(name, value)| format!("{name:<28}{:>12}", number(*value)));
        formatter.write_str(&lines.collect::<Vec<_>>().join("\n"))
    }
}
