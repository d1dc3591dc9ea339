//! Process metrics from the kernel.

use super::text::{Exposition, Kind};
use rustix::process::{Resource, getrlimit};
use std::{fs, sync::OnceLock};

/// The resident set size.
pub(crate) fn resident_bytes() -> u64 {
    memory().1
}

/// The file descriptor limit.
pub(crate) fn open_file_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The number of open file descriptors.
fn open_files() -> u64 {
    // Subtract the descriptor that `read_dir` itself has open.
    fs::read_dir("/proc/self/fd").map_or(0, |files| files.count().saturating_sub(1) as u64)
}

/// Virtual and resident bytes.
fn memory() -> (u64, u64) {
    let text = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bytes = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        let number = line.and_then(|text| text.trim().strip_suffix(" kB"));
        number
            .and_then(|text| text.parse::<u64>().ok())
            .unwrap_or(0)
            * 1024
    };
    (bytes("VmSize:"), bytes("VmRSS:"))
}

/// Bytes received and sent. As in the Go client, this covers the whole network namespace.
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

/// USER_HZ: Linux reports CPU time in hundredths of a second, whatever the kernel's tick rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// The CPU time in seconds, the number of threads, and the start time as Unix time.
fn times() -> (f64, u64, f64) {
    let text = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The command name in parentheses may contain any character.
    let fields = text.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let field = |number: usize| {
        let text = fields.split(' ').nth(number - 3);
        text.and_then(|text| text.parse::<u64>().ok()).unwrap_or(0)
    };
    let cpu_seconds = (field(14) + field(15)) as f64 / TICKS_PER_SECOND;
    static BOOT_TIME: OnceLock<f64> = OnceLock::new();
    let boot_time = BOOT_TIME.get_or_init(|| {
        let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
        let line = stat.lines().find_map(|line| line.strip_prefix("btime "));
        // systemd's `ProcSubset=pid` hides that file.
        line.and_then(|text| text.parse().ok()).unwrap_or_else(|| {
            let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
            now.as_secs() as f64 - rustix::system::sysinfo().uptime as f64
        })
    });
    (
        cpu_seconds,
        field(20),
        boot_time + field(22) as f64 / TICKS_PER_SECOND,
    )
}

/// Writes `process_*` and `os_fd_*`.
#[rustfmt::skip]
pub(super) fn write(to: &mut Exposition) {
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
