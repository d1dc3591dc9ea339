//! Reads the resource usage of our own threads and of local servers from `/proc`.

use std::collections::HashSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::time::clock_getcpuclockid;
use nix::unistd::{Pid, SysconfVar, sysconf};

/// How a thread spent a period of time.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ThreadUsage {
    /// Share spent on a CPU, 0 to 1.
    pub busy: f64,
    /// Share spent waiting for a CPU, 0 to 1.
    pub waiting: f64,
}

/// Time the calling thread has spent on a CPU and waiting for one, in nanoseconds.
#[must_use]
pub fn thread_times() -> (u64, u64) {
    let text = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let mut numbers = text
        .split_ascii_whitespace()
        .map(|word| word.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

/// CPU time of this process, user and system, in seconds.
#[must_use]
pub fn own_cpu_seconds() -> f64 {
    let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) else {
        return 0.0;
    };
    let seconds =
        |time: nix::sys::time::TimeVal| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6;
    seconds(usage.user_time()) + seconds(usage.system_time())
}

/// A sample of a process's resource usage.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ProcessSample {
    /// User and system CPU time, in seconds.
    pub cpu_seconds: f64,
    /// Resident set in bytes.
    pub rss_bytes: u64,
    /// Anonymous part of the resident set, in bytes.
    pub anonymous_bytes: u64,
    /// Highest resident set so far in bytes.
    pub rss_peak_bytes: u64,
    /// Bytes that the process caused to be written to storage.
    pub written_bytes: u64,
    /// Bytes that the process caused to be read from storage.
    pub read_bytes: u64,
}

impl ProcessSample {
    /// Reads process `pid`; `None` when there is no such process.
    #[must_use]
    pub fn read(pid: u32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The command name may contain spaces, so the fields are counted from the last parenthesis.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        // A zombie has already exited.
        if matches!(fields.first(), Some(&("Z" | "X"))) {
            return None;
        }
        let ticks = |at: usize| fields.get(at).and_then(|word| word.parse::<f64>().ok());
        let per_second = sysconf(SysconfVar::CLK_TCK).ok().flatten().unwrap_or(100) as f64;
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
        Some(Self {
            cpu_seconds: cpu_clock_seconds(pid).unwrap_or((ticks(11)? + ticks(12)?) / per_second),
            rss_bytes: number_after_label(&status, "VmRSS:") * 1024,
            anonymous_bytes: number_after_label(&status, "RssAnon:") * 1024,
            rss_peak_bytes: number_after_label(&status, "VmHWM:") * 1024,
            written_bytes: number_after_label(&io, "write_bytes:"),
            read_bytes: number_after_label(&io, "read_bytes:"),
        })
    }
}

/// The CPU clock of process `pid`. `/proc` counts in ticks of 10 ms, which is more than a short run uses.
fn cpu_clock_seconds(pid: u32) -> Option<f64> {
    let clock = clock_getcpuclockid(Pid::from_raw(pid.try_into().ok()?)).ok()?;
    Some(Duration::from(clock.now().ok()?).as_secs_f64())
}

fn number_after_label(text: &str, label: &str) -> u64 {
    text.lines()
        .find_map(|line| line.strip_prefix(label))
        .and_then(|rest| rest.split_ascii_whitespace().next())
        .and_then(|word| word.parse().ok())
        .unwrap_or(0)
}

/// The name of process `pid`.
#[must_use]
pub fn command(pid: u32) -> String {
    fs::read_to_string(format!("/proc/{pid}/comm"))
        .unwrap_or_default()
        .trim()
        .to_owned()
}

/// The local process that listens on TCP `port`, if we have permission to inspect it.
#[must_use]
pub fn listener_on(port: u16) -> Option<u32> {
    owner(&listening_sockets(port, |_| true))
}

/// Like [`listener_on`], for the process that accepts connections to `address`. Several can use a port, each on its own address.
pub(crate) fn listener_at(address: SocketAddr) -> Option<u32> {
    let mut sockets = listening_sockets(address.port(), |ip| ip == address.ip());
    if sockets.is_empty() {
        sockets = listening_sockets(address.port(), |ip| ip.is_unspecified());
    }
    owner(&sockets)
}

/// The first process that has one of these socket inodes open.
fn owner(sockets: &HashSet<String>) -> Option<u32> {
    if sockets.is_empty() {
        return None;
    }
    let mut pids: Vec<u32> = fs::read_dir("/proc")
        .ok()?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .collect();
    pids.sort_unstable();
    pids.into_iter().find(|pid| {
        let Ok(files) = fs::read_dir(format!("/proc/{pid}/fd")) else {
            return false;
        };
        files
            .filter_map(|file| fs::read_link(file.ok()?.path()).ok())
            .any(|link: PathBuf| {
                let text = link.to_string_lossy();
                text.strip_prefix("socket:[")
                    .and_then(|rest| rest.strip_suffix(']'))
                    .is_some_and(|inode| sockets.contains(inode))
            })
    })
}

/// Inodes of the sockets that listen on `port` of an address that `is_wanted`.
fn listening_sockets(port: u16, is_wanted: impl Fn(IpAddr) -> bool) -> HashSet<String> {
    const LISTEN: &str = "0A";
    let suffix = format!(":{port:04X}");
    let mut inodes = HashSet::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        for line in fs::read_to_string(table)
            .unwrap_or_default()
            .lines()
            .skip(1)
        {
            let fields: Vec<&str> = line.split_ascii_whitespace().collect();
            if let (Some(local), Some(&LISTEN), Some(inode)) =
                (fields.get(1), fields.get(3), fields.get(9))
                && local
                    .strip_suffix(&suffix)
                    .and_then(parse_ip)
                    .is_some_and(&is_wanted)
            {
                inodes.insert((*inode).to_owned());
            }
        }
    }
    inodes
}

/// Parses an address of `/proc/net/tcp` or `tcp6`, which print it as 32-bit words in the host's byte order.
fn parse_ip(hex: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for start in (0..hex.len()).step_by(8) {
        let word = u32::from_str_radix(hex.get(start..start + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    match <[u8; 4]>::try_from(&*bytes) {
        Ok(v4) => Some(v4.into()),
        Err(_) => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_listener_is_found_only_at_its_own_address() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut address = listener.local_addr().unwrap();
        assert_eq!(listener_at(address), Some(std::process::id()));
        address.set_ip([127, 0, 0, 2].into());
        assert_eq!(listener_at(address), None);

        let wildcard = TcpListener::bind("0.0.0.0:0").unwrap();
        address.set_port(wildcard.local_addr().unwrap().port());
        assert_eq!(listener_at(address), Some(std::process::id()));
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn ipv6_addresses_are_parsed() {
        for (hex, ip) in [
            ("00000000000000000000000001000000", "::1"),
            ("0000000000000000FFFF00000200007F", "127.0.0.2"),
        ] {
            assert_eq!(parse_ip(hex), ip.parse().ok());
        }
    }
}
