//! Measures the CPU time, wakeups and memory of a set of processes.

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;
use reeve_bench::process::ProcessSample;

use crate::error::{LabError, LabResult};
use crate::files;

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
    let since_start = |(thread, count): (String, u64)| {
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

/// Reads the processes' CPU clocks. The 10 ms ticks of `/proc/PID/stat` are too coarse for an idle server.
fn cpu_seconds(pids: &[u32]) -> LabResult<f64> {
    let of_process = |pid: &u32| {
        let time = clock_getcpuclockid(Pid::from_raw(pid.cast_signed())).and_then(|id| id.now());
        let time = time.map_err(|error| LabError::Server(format!("process {pid}: {error}")))?;
        Ok(time.tv_sec() as f64 + time.tv_nsec() as f64 / 1e9)
    };
    pids.iter().map(of_process).sum()
}

/// Each thread's ID and voluntary context switches.
fn wakeups(pids: &[u32]) -> Vec<(String, u64)> {
    let lists = pids
        .iter()
        .flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")));
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        let mut lines = status.lines();
        let count = lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        let id = thread.file_name().into_string().ok()?;
        Some((id, count.trim().parse().ok()?))
    };
    lists.flatten().flatten().filter_map(of_thread).collect()
}

/// The total anonymous memory of the processes, in MB.
pub(crate) fn anonymous_mb(pids: &[u32]) -> f64 {
    let samples = pids.iter().copied().filter_map(ProcessSample::read);
    samples.map(|sample| sample.anonymous_bytes).sum::<u64>() as f64 / 1e6
}

/// The CPU time that Reeve's sequencer has used. It runs on the first reactor thread.
pub(crate) fn sequencer_seconds(pid: u32) -> LabResult<f64> {
    let tasks = PathBuf::from(format!("/proc/{pid}/task"));
    let threads = fs::read_dir(&tasks).map_err(LabError::file(&tasks))?;
    let reactors = threads.flatten().filter(|thread| {
        fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == "reactor\n")
    });
    let ids = reactors.filter_map(|thread| thread.file_name().to_str()?.parse::<u32>().ok());
    let missing = || LabError::Server(format!("process {pid} has no reactor thread"));
    let times = files::read(&tasks.join(format!("{}/schedstat", ids.min().ok_or_else(missing)?)))?;
    let nanoseconds = times.split(' ').next().and_then(|time| time.parse().ok());
    let nanoseconds: f64 = nanoseconds.ok_or_else(missing)?;
    Ok(nanoseconds / 1e9)
}
