//! Process and disk statistics from the kernel, signals and resource limits.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};

/// Current anonymous resident memory in bytes. Mapped files are excluded because the kernel can reclaim them.
pub fn resident_bytes(pid: u32) -> u64 {
    status_kilobytes(pid, "RssAnon:") * 1024
}

/// Peak resident memory in bytes, including mapped files.
pub fn peak_resident_bytes(pid: u32) -> u64 {
    status_kilobytes(pid, "VmHWM:") * 1024
}

fn status_kilobytes(pid: u32, field: &str) -> u64 {
    let status =
        fs::read_to_string(format!("/proc/{pid}/status")).expect("the process must be running");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix(field))
        .expect("no such field in /proc/PID/status");
    let number = line.split_whitespace().next().expect("not a number");
    number.parse().expect("not a number")
}

/// Sends a signal. The process may already have exited.
pub fn signal(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(pid as i32).expect("invalid PID");
    let _ = kill_process(pid, signal);
}

/// The sysfs directory of the disk that holds `path`, if there is one. A partition has neither flush counters nor I/O limits.
pub(crate) fn whole_disk(path: &Path) -> Option<PathBuf> {
    let device = rustix::fs::stat(path).expect("stat failed").st_dev;
    let numbers = format!(
        "{}:{}",
        rustix::fs::major(device),
        rustix::fs::minor(device)
    );
    let mut folder = fs::canonicalize(format!("/sys/dev/block/{numbers}")).ok()?;
    if folder.join("partition").exists() {
        folder.pop();
    }
    Some(folder)
}

/// The number of flush requests completed by the block device that holds `path`, or `None` if there is no such device.
pub fn completed_flushes(path: &Path) -> Option<u64> {
    let statistics = fs::read_to_string(whole_disk(path)?.join("stat")).ok()?;
    // The file has 11 fields for reads and writes and 4 for discards, followed by the completed flush requests (kernel iostats,
    // since 5.5).
    statistics.split_whitespace().nth(15)?.parse().ok()
}

/// Raises this process's open file limit to the hard limit, and returns the new limit.
pub fn raise_open_file_limit() -> u64 {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Lowers the open file limit of process `pid`, so that it can open only `more` additional files.
pub fn limit_open_files(pid: u32, more: u64) {
    use rustix::process::{Resource, Rlimit, prlimit};
    let open_descriptors =
        fs::read_dir(format!("/proc/{pid}/fd")).expect("/proc/PID/fd must be readable");
    let numbers = open_descriptors.flatten().map(|file| file.file_name());
    let open_descriptors: HashSet<u64> = numbers
        .filter_map(|name| name.to_str()?.parse().ok())
        .collect();
    // The limit applies to descriptor numbers, not to their count. The process may have inherited a high descriptor, with free
    // numbers below it.
    let free = |number: &u64| !open_descriptors.contains(number);
    let limit = (0..).filter(free).nth(more as usize);
    let limit = Rlimit {
        current: limit,
        maximum: limit,
    };
    let pid = Pid::from_raw(pid as i32).expect("invalid PID");
    prlimit(Some(pid), Resource::Nofile, limit).expect("prlimit failed");
}
