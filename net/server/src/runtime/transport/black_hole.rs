//! A TCP address that silently drops connection attempts, like an unreachable host. For tests.

use socket2::{Domain, Socket, Type};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// A listener with a full accept queue, so that the kernel drops all SYNs sent to it.
pub(crate) struct BlackHole {
    _listener: Socket,
    _waiting: Vec<TcpStream>,
}

impl BlackHole {
    /// Listens at `address`, and connects to it until further attempts time out.
    pub(crate) fn at(address: SocketAddr) -> BlackHole {
        let listener = Socket::new(Domain::for_address(address), Type::STREAM, None).unwrap();
        listener.set_reuse_address(true).unwrap();
        listener.bind(&address.into()).unwrap();
        listener.listen(0).unwrap();
        let mut waiting = Vec::new();
        while let Ok(stream) = TcpStream::connect_timeout(&address, Duration::from_millis(300)) {
            waiting.push(stream);
            assert!(waiting.len() < 20, "the accept queue never fills");
        }
        BlackHole {
            _listener: listener,
            _waiting: waiting,
        }
    }
}
