//! Measures the CPU time, wakeups and memory of a set of processes.

use std::time::Instant;

use reeve_bench::process::{ProcessSample, tasks};

use crate::error::{LabError, LabResult};

/// What the processes have used in total over a period.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) seconds: f64,
    pub(crate) cpu_seconds: f64,
    /// Voluntary context switches. Those of threads that exit during the period are missed.
    pub(crate) wakeups: f64,
}

/// Runs `work` and measures the processes meanwhile.
pub(crate) fn during<T>(
    pids: &[u32],
    work: impl FnOnce() -> LabResult<T>,
) -> LabResult<(Usage, T)> {
    let (start, cpu_before, threads_before) = (Instant::now(), cpu_seconds(pids)?, wakeups(pids));
    let outcome = work()?;
    let since_start = |(thread, count): (u32, u64)| {
        let before = threads_before.iter().find(|(other, _)| *other == thread);
        count.saturating_sub(before.map_or(0, |(_, count)| *count))
    };
    let usage = Usage {
        seconds: start.elapsed().as_secs_f64(),
        cpu_seconds: cpu_seconds(pids)? - cpu_before,
        wakeups: wakeups(pids).into_iter().map(since_start).sum::<u64>() as f64,
    };
    Ok((usage, outcome))
}

fn cpu_seconds(pids: &[u32]) -> LabResult<f64> {
    let of_process = |pid: &u32| {
        let exited = || LabError::Server(format!("process {pid} has exited"));
        Ok(ProcessSample::read(*pid).ok_or_else(exited)?.cpu_seconds)
    };
    pids.iter().map(of_process).sum()
}

/// Each thread's ID and voluntary context switches.
fn wakeups(pids: &[u32]) -> Vec<(u32, u64)> {
    let threads = pids.iter().copied().flat_map(tasks);
    threads.map(|thread| (thread.id, thread.wakeups)).collect()
}

/// The total anonymous memory of the processes, in MB.
pub(crate) fn anonymous_mb(pids: &[u32]) -> f64 {
    let samples = pids.iter().copied().filter_map(ProcessSample::read);
    samples.map(|sample| sample.anonymous_bytes).sum::<u64>() as f64 / 1e6
}

/// The CPU time that Reeve's sequencer has used. It runs on the first reactor thread.
pub(crate) fn sequencer_seconds(pid: u32) -> LabResult<f64> {
    let missing = || LabError::Server(format!("process {pid} has no reactor thread"));
    let sequencer = tasks(pid).find(|thread| thread.name == "reactor");
    Ok(sequencer.ok_or_else(missing)?.cpu_seconds)
}
