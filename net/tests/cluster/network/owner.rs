//! Finds the process that opened a connection, using /proc/net/tcp and /proc/PID/fd (proc(5)).

use std::fs;
use std::time::{Duration, Instant};

/// A member's process ID is registered shortly after it starts, so the lookup is retried.
const ATTEMPTS: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Time limit for all members of a new cluster to be spawned and registered.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The index in `processes` of the process that opened a connection from `port` to `proxy_port`, or `None` if none of them did.
pub async fn find(
    port: u16,
    proxy_port: u16,
    processes: impl Fn() -> Vec<Option<u32>>,
) -> Option<usize> {
    // Reading the socket table is slow when tests have left thousands of sockets, and must not block other connections.
    // A read can miss an entry while other sockets are closing, so a miss is retried once.
    let lookup = move || inode(port, proxy_port).or_else(|| inode(port, proxy_port));
    let inode = tokio::task::spawn_blocking(lookup).await;
    // Without an inode, the connection is already closed.
    let inode = inode.ok()??;
    // The first member can dial while the others are still being spawned. An unattributed connection would bypass all rules.
    let deadline = Instant::now() + REGISTRATION_TIMEOUT;
    while processes().contains(&None) && Instant::now() < deadline {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    for _ in 0..ATTEMPTS {
        let owns = |process: &Option<u32>| process.is_some_and(|process| owns(process, &inode));
        if let Some(index) = processes().iter().position(owns) {
            return Some(index);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    None
}

/// The inode of the socket on 127.0.0.1 with these ports. Connections to different destinations can share a local port.
fn inode(port: u16, remote_port: u16) -> Option<String> {
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    let local = format!("0100007F:{port:04X}");
    let remote = format!("0100007F:{remote_port:04X}");
    table.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let inode = *fields.get(9)?;
        (fields[1] == local && fields[2] == remote && inode != "0").then(|| inode.to_string())
    })
}

fn owns(process: u32, inode: &str) -> bool {
    let name = format!("socket:[{inode}]");
    let Ok(descriptors) = fs::read_dir(format!("/proc/{process}/fd")) else {
        return false;
    };
    descriptors.flatten().any(|descriptor| {
        fs::read_link(descriptor.path()).is_ok_and(|target| target.as_os_str() == name.as_str())
    })
}
