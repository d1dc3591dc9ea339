//! Finds the process that opened a connection, using sock_diag(7) and /proc/PID/fd (proc(5)).

use std::fs;
use std::io::{Read as _, Write as _};
use std::time::{Duration, Instant};

use socket2::{Socket, Type};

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
    // Without an inode, the connection is already closed.
    let inode = inode(port, proxy_port)?;
    // The first member can dial while the others are still being spawned. An unattributed connection would bypass all rules.
    let deadline = Instant::now() + REGISTRATION_TIMEOUT;
    while processes().contains(&None) && Instant::now() < deadline {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    for _ in 0..ATTEMPTS {
        let owns = |process: &Option<u32>| process.is_some_and(|process| owns(process, inode));
        if let Some(index) = processes().iter().position(owns) {
            return Some(index);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    None
}

/// The inode of the socket on 127.0.0.1 with these ports. Connections to different destinations can share a local port.
///
/// This asks for one socket. Reading /proc/net/tcp takes milliseconds, and members that redial a stopped peer would keep the proxy so
/// busy that their other connections time out.
fn inode(port: u16, remote_port: u16) -> Option<u32> {
    const AF_NETLINK: i32 = 16;
    const NETLINK_SOCK_DIAG: i32 = 4;
    const SOCK_DIAG_BY_FAMILY: [u8; 2] = 20_u16.to_ne_bytes();
    const NLM_F_REQUEST: [u8; 2] = 1_u16.to_ne_bytes();
    const LOOPBACK: [u8; 16] = [127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    /// The offset of `idiag_inode` in the response.
    const INODE: usize = 84;
    let header = [
        &72_u32.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY,
        &NLM_F_REQUEST,
        &[0; 8],
    ];
    // An `inet_diag_req_v2`: IPv4, TCP, any state, the addresses, any interface and no cookie.
    let kind = [2, 6, 0, 0, 0xff, 0xff, 0xff, 0xff];
    let (local, remote) = (port.to_be_bytes(), remote_port.to_be_bytes());
    let body = [
        &kind[..],
        &local,
        &remote,
        &LOOPBACK,
        &LOOPBACK,
        &[0; 4],
        &[0xff; 8],
    ];
    let socket = Socket::new(
        AF_NETLINK.into(),
        Type::DGRAM,
        Some(NETLINK_SOCK_DIAG.into()),
    );
    let mut socket = socket.expect("the kernel must support sock_diag");
    let request = [header.concat(), body.concat()].concat();
    socket.write_all(&request).expect("send failed");
    let mut response = [0; 1024];
    let length = socket.read(&mut response).expect("recv failed");
    let inode = u32::from_ne_bytes(*response[..length].get(INODE..)?.first_chunk()?);
    (response[4..6] == SOCK_DIAG_BY_FAMILY && inode != 0).then_some(inode)
}

fn owns(process: u32, inode: u32) -> bool {
    let name = format!("socket:[{inode}]");
    let Ok(descriptors) = fs::read_dir(format!("/proc/{process}/fd")) else {
        return false;
    };
    descriptors.flatten().any(|descriptor| {
        fs::read_link(descriptor.path()).is_ok_and(|target| target.as_os_str() == name.as_str())
    })
}
