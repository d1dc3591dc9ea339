//! Free TCP ports for servers.

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};
use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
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
        if claim_block(port / BLOCK_PORTS) && probe(port).is_ok() {
            return Ok(port);
        }
    }
    Err(io::Error::new(io::ErrorKind::AddrInUse, "no free port"))
}

/// Binds a port without listening. Another thread's child holds a copy of the socket until it executes its program, and a copy
/// that listened would accept connections and keep the server from binding the port.
fn probe(port: u16) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC;
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, flags, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))?;
    Ok(socket)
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn an_inherited_probe_does_not_occupy_its_port() {
        let port = free_port().unwrap();
        let _inherited = probe(port).unwrap();
        assert!(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err());
        let _server = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert!(probe(port).is_err());
    }
}
