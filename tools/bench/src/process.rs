//! Reads the resource usage of our own threads and of local servers from `/proc`.

use std::collections::HashSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::time::clock_getcpuclockid;
use nix::unistd::{Pid, SysconfVar, sysconf};
use procfs_core::net::{TcpNetEntries, TcpState};
use procfs_core::process::{FDTarget, Io, Schedstat, Stat, StatM, Status};
use procfs_core::{ExplicitSystemInfo, FromRead as _, FromReadSI as _};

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
pub(crate) fn thread_times() -> (u64, u64) {
    let times = Schedstat::from_file("/proc/thread-self/schedstat");
    times.map_or((0, 0), |times| (times.sum_exec_runtime, times.run_delay))
}

/// CPU time of this process, user and system, in seconds.
#[must_use]
pub(crate) fn own_cpu_seconds() -> f64 {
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
    /// Bytes that the process has dirtied, in whole folios. This is an upper bound of the data that it has written.
    pub dirtied_bytes: u64,
    /// Bytes that the process caused to be read from storage.
    pub read_bytes: u64,
}

impl ProcessSample {
    /// Reads process `pid`; `None` when there is no such process.
    #[must_use]
    pub fn read(pid: u32) -> Option<Self> {
        // Not the file `status`, which the parser refuses under gVisor.
        let pages = StatM::from_file(format!("/proc/{pid}/statm")).ok();
        // A process that has exited has no memory, even before its parent has waited for it.
        let pages = pages.filter(|pages| pages.size > 0)?;
        let page_bytes = sysconf(SysconfVar::PAGE_SIZE).ok()??.unsigned_abs();
        // Only its owner may read this file.
        let io = Io::from_file(format!("/proc/{pid}/io")).ok();

        Some(Self {
            cpu_seconds: cpu_clock_seconds(pid)?,
            rss_bytes: pages.resident * page_bytes,
            anonymous_bytes: pages.resident.saturating_sub(pages.shared) * page_bytes,
            dirtied_bytes: io.map_or(0, |io| io.write_bytes),
            read_bytes: io.map_or(0, |io| io.read_bytes),
        })
    }
}

/// The CPU clock of process `pid`. `/proc` counts in ticks of 10 ms, which is more than a short run uses.
fn cpu_clock_seconds(pid: u32) -> Option<f64> {
    let clock = clock_getcpuclockid(Pid::from_raw(pid.try_into().ok()?)).ok()?;
    Some(Duration::from(clock.now().ok()?).as_secs_f64())
}

/// The name of process `pid`.
#[must_use]
pub fn command(pid: u32) -> String {
    let stat = Stat::from_file(format!("/proc/{pid}/stat"));
    stat.map(|stat| stat.comm).unwrap_or_default()
}

/// The numbers that name the entries of a directory, in the kernel's order.
pub(crate) fn numbered_entries(directory: &str) -> impl Iterator<Item = u32> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

/// A sample of one thread.
pub struct Task {
    /// The thread ID.
    pub id: u32,
    /// The thread's name.
    pub name: String,
    /// User and system CPU time, in seconds.
    pub cpu_seconds: f64,
    /// Voluntary context switches.
    pub wakeups: u64,
}

/// The threads of process `pid`, in the order of their creation.
pub fn tasks(pid: u32) -> impl Iterator<Item = Task> {
    numbered_entries(&format!("/proc/{pid}/task")).filter_map(move |id| {
        let status = Status::from_file(format!("/proc/{pid}/task/{id}/status")).ok()?;
        let times = Schedstat::from_file(format!("/proc/{pid}/task/{id}/schedstat")).ok()?;
        Some(Task {
            id,
            name: status.name,
            cpu_seconds: times.sum_exec_runtime as f64 / 1e9,
            wakeups: status.voluntary_ctxt_switches?,
        })
    })
}

/// The local process that accepts connections to `address`, if we have permission to inspect it. Several can use a port, each on its
/// own address.
pub(crate) fn listener_at(address: SocketAddr) -> Option<u32> {
    let mut sockets = listening_sockets(address.port(), |ip| ip == address.ip());
    if sockets.is_empty() {
        sockets = listening_sockets(address.port(), |ip| ip.is_unspecified());
    }
    if sockets.is_empty() {
        return None;
    }

    numbered_entries("/proc").find(|pid| {
        numbered_entries(&format!("/proc/{pid}/fd")).any(|descriptor| {
            let link = fs::read_link(format!("/proc/{pid}/fd/{descriptor}")).unwrap_or_default();
            let target = link.to_string_lossy().parse();
            matches!(target, Ok(FDTarget::Socket(inode)) if sockets.contains(&inode))
        })
    })
}

/// Inodes of the sockets that listen on `port` of an address that `is_wanted`.
fn listening_sockets(port: u16, is_wanted: impl Fn(IpAddr) -> bool) -> HashSet<u64> {
    // Only the byte order matters to these tables.
    let host = ExplicitSystemInfo {
        boot_time_secs: 0,
        ticks_per_second: 0,
        page_size: 0,
        is_little_endian: cfg!(target_endian = "little"),
    };
    let tables =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| TcpNetEntries::from_file(path, &host));

    let sockets = tables.into_iter().flatten().flat_map(|table| table.0);
    sockets
        .filter(|socket| socket.state == TcpState::Listen && socket.local_address.port() == port)
        .filter(|socket| is_wanted(socket.local_address.ip().to_canonical()))
        .map(|socket| socket.inode)
        .collect()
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
}
