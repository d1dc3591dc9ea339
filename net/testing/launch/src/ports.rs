//! Free TCP ports for servers.

use std::collections::VecDeque;
use std::io;
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};

/// The start of the port range. The range is below the ephemeral ports, so no outgoing connection can take a port before the server
/// binds it.
const FIRST_PORT: u32 = 12_000;
const PORT_COUNT: u32 = 18_000;

/// A process claims ports in blocks of this size, and keeps its latest claims.
const BLOCK_PORTS: u16 = 100;
const KEPT_BLOCKS: usize = 30;

static NEXT_OFFSET: AtomicU32 = AtomicU32::new(0);

/// Returns a free port on 127.0.0.1 that this process has not returned recently.
///
/// # Errors
/// If all ports of the range are in use.
pub fn free_port() -> io::Result<u16> {
    // Concurrent test processes start at different offsets.
    let start = std::process::id().wrapping_mul(97);
    for _ in 0..PORT_COUNT {
        let step = NEXT_OFFSET.fetch_add(1, Ordering::Relaxed);
        let port = (FIRST_PORT + start.wrapping_add(step) % PORT_COUNT) as u16;
        if claim_block(port / BLOCK_PORTS) && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return Ok(port);
        }
    }
    Err(io::Error::new(io::ErrorKind::AddrInUse, "no free port"))
}

/// Claims a block of ports against other test processes. A port is unbound before its server starts and while that server is
/// stopped, so binding it does not show that it is free. The claim is an abstract Unix socket, which ends with the process.
fn claim_block(block: u16) -> bool {
    static CLAIMS: Mutex<VecDeque<(u16, UnixDatagram)>> = Mutex::new(VecDeque::new());
    let mut claims = CLAIMS.lock().unwrap_or_else(PoisonError::into_inner);
    if claims.iter().any(|(claimed, _)| *claimed == block) {
        return true;
    }
    let name = SocketAddr::from_abstract_name(format!("reeve-test-ports-{block}"));
    let Ok(socket) = name.and_then(|name| UnixDatagram::bind_addr(&name)) else {
        return false;
    };
    if claims.len() == KEPT_BLOCKS {
        claims.pop_front();
    }
    claims.push_back((block, socket));
    true
}
