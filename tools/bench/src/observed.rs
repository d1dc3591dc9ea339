//! Samples the resource usage of the server processes during the measurement period.

use super::process::ProcessSample;
use super::result::ServerCost;

/// The samples of one process.
struct ObservedProcess {
    pid: u32,
    command: String,
    before: Option<ProcessSample>,
    latest: Option<ProcessSample>,
    rss_peak_bytes: u64,
    ended: bool,
}

/// The sampled processes. A process that exits keeps its last sample.
pub(super) struct ObservedServers(Vec<ObservedProcess>);

impl ObservedServers {
    /// Starts sampling `processes`, given as process IDs and command names.
    pub(super) fn new(processes: &[(u32, String)]) -> Self {
        let observed = processes.iter().map(|(pid, command)| ObservedProcess {
            pid: *pid,
            command: command.clone(),
            before: None,
            latest: None,
            rss_peak_bytes: 0,
            ended: false,
        });
        Self(observed.collect())
    }

    /// Samples every process. The first sample is the baseline.
    pub(super) fn sample(&mut self) {
        for process in self.0.iter_mut().filter(|process| !process.ended) {
            let Some(sample) = ProcessSample::read(process.pid) else {
                process.ended = true;
                continue;
            };
            process.before.get_or_insert(sample);
            process.latest = Some(sample);
            process.rss_peak_bytes = process.rss_peak_bytes.max(sample.rss_bytes);
        }
    }

    /// The resource usage of each process, given the number of `completed` requests.
    pub(super) fn costs(&self, completed: u64) -> Vec<ServerCost> {
        self.0
            .iter()
            .filter_map(|process| process.cost(completed))
            .collect()
    }
}

impl ObservedProcess {
    fn cost(&self, completed: u64) -> Option<ServerCost> {
        let (before, latest) = (self.before?, self.latest?);
        let cpu_seconds = (latest.cpu_seconds - before.cpu_seconds).max(0.0);
        // If the process exited, it did not serve all requests, so its CPU time per request is unknown.
        let requests_served = if self.ended { 0 } else { completed };
        Some(ServerCost {
            pid: self.pid,
            command: self.command.clone(),
            ended: self.ended,
            cpu_seconds,
            cpu_us_per_request: per_request(cpu_seconds, requests_served),
            rss_bytes: latest.rss_bytes,
            rss_peak_bytes: self.rss_peak_bytes,
            dirtied_bytes: latest.dirtied_bytes.saturating_sub(before.dirtied_bytes),
            read_bytes: latest.read_bytes.saturating_sub(before.read_bytes),
        })
    }
}

/// CPU microseconds per request; 0 if no request completed.
pub(super) fn per_request(cpu_seconds: f64, completed: u64) -> f64 {
    if completed == 0 {
        return 0.0;
    }
    cpu_seconds * 1e6 / completed as f64
}
