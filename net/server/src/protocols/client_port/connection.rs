//! The start of a client connection: the TLS handshake and protocol detection.

use super::encryption::Handshake;
use super::requests::Requests;
use super::server::Server;
use crate::protocols::grpc::ConnectionInfo;
use crate::protocols::http;
use crate::protocols::http2::{self, PREFACE};
use crate::runtime::budget::budget;
use crate::runtime::client_load::{Carrier, ClientLoad, Origin};
use crate::runtime::transport::{Arrival, RemoteAddress, Socket, Traffic, TransportStream};
use std::io;
use std::rc::{Rc, Weak};
use std::time::Instant;

/// Serves one connection until it closes.
pub(super) async fn serve(server: Rc<Server>, arrival: Arrival) {
    let Arrival {
        stream,
        remote,
        mut is_secure,
        detects_tls,
        traffic,
        slot,
    } = arrival;
    let socket = Rc::new(Socket::new(stream));
    // Setting an option fails only if the connection is already closed, which the first read reports.
    let _ = socket.limit_unsent(budget().unsent_limit());
    if detects_tls {
        is_secure = starts_with_tls(&server, &socket).await;
    }
    let stream = if is_secure {
        match tls_handshake(&server, socket, &remote, traffic).await {
            Some(stream) => stream,
            None => return,
        }
    } else {
        TransportStream::plain(socket)
    };
    let load = ClientLoad::new(server.reactor);
    let stream = Rc::new(stream.counted_in(&load.usage));
    if let Some(acceptor) = &server.encryption {
        stream.close_when_revoked(&acceptor.credentials);
    }
    let info = Rc::new(ConnectionInfo {
        remote,
        reactor: server.reactor,
        certificate_name: server
            .encryption
            .as_ref()
            .filter(|acceptor| acceptor.authenticates_clients())
            .and_then(|_| stream.certificate_name()),
        load,
        read_observer: Default::default(),
    });
    let connection = http::Connection::new(&stream, server.limits.handshake_timeout);
    let directory = &server.router.directory;
    let _registration = directory.register(&info.load, origin(&server, &info));
    (info.load).add_carrier(Rc::downgrade(&connection) as Weak<dyn Carrier>);

    let connections = &server.connections;
    connections.supervise(http::Connection::supervised(&connection));
    match sniff(&stream).await {
        Ok((Protocol::Http2, first)) if traffic != Traffic::Http || is_secure => {
            drop(connection);
            // As in etcd, HTTP/2 without TLS serves only gRPC.
            let traffic = if is_secure { traffic } else { Traffic::Grpc };
            let service = http2::Service {
                limits: Rc::clone(&server.limits),
                router: Rc::clone(&server.router),
                connections: Rc::clone(connections),
                traffic,
                http_handler: Requests::new(&server, &info, is_secure),
            };
            http2::serve(service, stream, info, first).await;
        }
        Ok((Protocol::Http1, first)) if traffic != Traffic::Grpc => {
            let requests = Requests::new(&server, &info, is_secure);
            let timeout = server.limits.header_timeout;
            http::serve(connections, &connection, first, &*requests, timeout).await;
        }
        // The client disconnected, timed out, or uses a protocol that this port does not serve.
        Ok(_) | Err(_) => {}
    }
    drop(slot);
}

fn origin(server: &Server, info: &ConnectionInfo) -> Origin {
    Origin {
        socket: match info.remote {
            RemoteAddress::Ip(socket) => Some(socket),
            RemoteAddress::Unix(_) => None,
        },
        address: info.remote.to_string(),
        common_name: info.certificate_name.clone().unwrap_or_default(),
        opened_at: Instant::now(),
        max_calls: server.limits.max_concurrent_streams,
    }
}

/// Whether the client begins with a TLS handshake record. A silent client is disconnected after the handshake timeout.
async fn starts_with_tls(server: &Server, socket: &Rc<Socket>) -> bool {
    let pending_handshake = Handshake::new(socket, server.limits.handshake_timeout);
    server
        .connections
        .supervise(Handshake::supervised(&pending_handshake));
    socket.starts_with_tls().await
}

async fn tls_handshake(
    server: &Server,
    socket: Rc<Socket>,
    remote: &RemoteAddress,
    traffic: Traffic,
) -> Option<TransportStream> {
    // On a port without HTTP, etcd applies gRPC's longer timeout.
    let timeout = match traffic {
        Traffic::Grpc => server.limits.handshake_timeout,
        Traffic::Http | Traffic::Any => server.limits.encryption_timeout,
    };
    let handshake = Handshake::new(&socket, timeout);
    server
        .connections
        .supervise(Handshake::supervised(&handshake));
    server
        .encryption
        .as_ref()?
        .tls_handshake(socket, remote, &handshake)
        .await
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Http2,
    Http1,
    Nothing,
}

/// Reads until the bytes either match the HTTP/2 preface or cannot match it.
async fn sniff(stream: &TransportStream) -> io::Result<(Protocol, Vec<u8>)> {
    let mut first = Vec::new();
    let mut buffer = [0; 512];
    loop {
        let count = stream.read(&mut buffer).await?;
        if count == 0 {
            return Ok((Protocol::Nothing, first));
        }
        first.extend_from_slice(&buffer[..count]);
        if first.starts_with(PREFACE) {
            return Ok((Protocol::Http2, first));
        }
        if !PREFACE.starts_with(&first) {
            return Ok((Protocol::Http1, first));
        }
    }
}
