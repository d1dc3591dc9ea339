//! Ports for the members of temporary clusters.

use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use crate::error::{BenchError, BenchResult};

/// Reserves `count` free ports for a minute: those from `first` on, or any.
pub(crate) fn reserve_ports(first: Option<u16>, count: u16) -> BenchResult<Vec<u16>> {
    let ports = (0..count).map(|offset| {
        let port = first.map_or(0, |first| first + offset);
        let what = format!("choose another --first-port: cannot listen on 127.0.0.1:{port}");
        reserve(port).map_err(BenchError::local(what))
    });
    ports.collect()
}

/// Leaves a port in `TIME_WAIT`. A server can listen on it, but the kernel does not assign it to another socket, such as a
/// connection of a member that has started earlier.
fn reserve(port: u16) -> io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    let address = listener.local_addr()?;
    let _client = TcpStream::connect(address)?;
    // The end that closes first gets that state.
    drop(listener.accept()?);
    Ok(address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_cannot_take_a_reserved_port() {
        for port in reserve_ports(None, 4).unwrap() {
            let address = (Ipv4Addr::LOCALHOST, port).into();
            let client = tokio::net::TcpSocket::new_v4().unwrap();
            let error = client.bind(address).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        }
    }
}
