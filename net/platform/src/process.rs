//! The resource usage and limits of this process.

use crate::metrics::{Exposition, Kind};
use procfs_core::process::Stat;
use procfs_core::{ExplicitSystemInfo, FromRead as _, FromReadSI as _, KernelStats};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs;
use std::sync::OnceLock;

/// USER_HZ: Linux reports CPU time in hundredths of a second, whatever the kernel's tick rate.
const TICKS_PER_SECOND: u64 = 100;

/// The resident set size.
pub fn resident_bytes() -> u64 {
    memory().1
}

/// The file descriptor limit.
pub fn open_file_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the soft limit on open files to the hard limit, and returns the limit in effect.
pub fn raise_open_file_limit() -> u64 {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    // This fails only if a security policy forbids it. The old limit then remains.
    let _ = setrlimit(Resource::Nofile, raised);
    open_file_limit()
}

/// The number of open file descriptors.
fn open_files() -> u64 {
    // Subtract the descriptor that `read_dir` itself has open.
    fs::read_dir("/proc/self/fd").map_or(0, |files| files.count().saturating_sub(1) as u64)
}

/// Virtual and resident bytes.
fn memory() -> (u64, u64) {
    memory_in(&fs::read_to_string("/proc/self/status").unwrap_or_default())
}

/// `procfs_core` refuses the whole file if it lacks the signal masks, as it does under gVisor.
fn memory_in(status: &str) -> (u64, u64) {
    let bytes = |name: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(name))?;
        let kibibytes: u64 = value.trim().strip_suffix(" kB")?.parse().ok()?;
        Some(kibibytes << 10)
    };
    (bytes("VmSize:").unwrap_or(0), bytes("VmRSS:").unwrap_or(0))
}

/// Bytes received and sent. As in the Go client, this covers the whole network namespace. `procfs_core` has no parser
/// for this file.
fn network_bytes() -> (u64, u64) {
    let text = fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
    // A line of names is followed by a line of values.
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let names = lines.next().unwrap_or_default().split(' ');
    let values: Vec<(&str, &str)> = names
        .zip(lines.next().unwrap_or_default().split(' '))
        .collect();
    let of = |name: &str| {
        let found = values.iter().find(|(known, _)| *known == name);
        found.and_then(|(_, value)| value.parse().ok()).unwrap_or(0)
    };
    (of("InOctets"), of("OutOctets"))
}

/// The CPU time in seconds, the number of threads, and the start time as Unix time.
fn times() -> (f64, i64, f64) {
    static BOOT_TIME: OnceLock<f64> = OnceLock::new();

    let Ok(stat) = Stat::from_file("/proc/self/stat") else {
        return (0.0, 0, 0.0);
    };
    let seconds = |ticks: u64| ticks as f64 / TICKS_PER_SECOND as f64;
    let started = BOOT_TIME.get_or_init(boot_time) + seconds(stat.starttime);
    (seconds(stat.utime + stat.stime), stat.num_threads, started)
}

/// When the machine was booted, as Unix time.
fn boot_time() -> f64 {
    // The parser of this file uses only the tick rate.
    let system = ExplicitSystemInfo {
        ticks_per_second: TICKS_PER_SECOND,
        boot_time_secs: 0,
        page_size: 0,
        is_little_endian: cfg!(target_endian = "little"),
    };
    match KernelStats::from_file("/proc/stat", &system) {
        Ok(kernel) => kernel.btime as f64,
        // systemd's `ProcSubset=pid` hides that file.
        Err(_) => {
            let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
            now.as_secs() as f64 - rustix::system::sysinfo().uptime as f64
        }
    }
}

/// Writes `process_*` and `os_fd_*`.
#[rustfmt::skip]
pub fn write_metrics(to: &mut Exposition) {
    let (cpu_seconds, threads, started) = times();
    let (virtual_bytes, resident) = memory();
    let (received, sent) = network_bytes();
    let max_virtual = getrlimit(Resource::As).current.unwrap_or(u64::MAX);
    let (open, limit) = (open_files() as f64, open_file_limit() as f64);
    for (kind, name, help, value) in [
        (Kind::Counter, "process_cpu_seconds_total", "CPU time used, in seconds.", cpu_seconds),
        (Kind::Gauge, "process_max_fds", "File descriptor limit.", limit),
        (Kind::Counter, "process_network_receive_bytes_total", "Bytes received in the process's network namespace.", received as f64),
        (Kind::Counter, "process_network_transmit_bytes_total", "Bytes sent in the process's network namespace.", sent as f64),
        (Kind::Gauge, "process_open_fds", "Open file descriptors.", open),
        (Kind::Gauge, "process_resident_memory_bytes", "Resident memory, in bytes.", resident as f64),
        (Kind::Gauge, "process_start_time_seconds", "Unix time at which the process started.", started),
        (Kind::Gauge, "process_threads", "Threads of the process.", threads as f64),
        (Kind::Gauge, "process_virtual_memory_bytes", "Virtual memory size, in bytes.", virtual_bytes as f64),
        (Kind::Gauge, "process_virtual_memory_max_bytes", "Virtual memory limit, in bytes.", max_virtual as f64),
        (Kind::Gauge, "os_fd_limit", "File descriptor limit.", limit),
        (Kind::Gauge, "os_fd_used", "Open file descriptors.", open),
    ] {
        to.single(kind, name, help, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_read_from_a_status_that_lacks_other_fields() {
        let status = "Name:\treeve\nVmSize:\t11100 kB\nVmRSS:\t    3688 kB\nThreads:\t1\n";
        assert_eq!(memory_in(status), (11_100 << 10, 3_688 << 10));
        assert_eq!(memory_in(""), (0, 0));
    }

    #[test]
    fn the_kernels_figures_are_read() {
        let (virtual_bytes, resident) = memory();
        assert!(resident > 100 << 10 && virtual_bytes > resident);

        let (_, threads, started) = times();
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
        assert!(threads >= 1);
        assert!((now - started).abs() < 86_400.0, "{started} at {now}");
    }
}
