//! Replaces port 0 with a free port before a member starts, because its ID and its peers depend on its URLs.

use super::Error;
use crate::config::{Config, Url};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::SocketAddr;

/// Sockets that are bound but do not listen. The kernel gives their ports to no other socket that asks for a free one, and refuses
/// connections to them. The member can still listen on them, because both sockets have `SO_REUSEADDR`.
#[derive(Debug, Default)]
pub(super) struct ReservedPorts(Vec<Socket>);

impl ReservedPorts {
    /// Reserves a port for each listen URL with port 0, and puts it into that URL and into the advertised ones.
    pub(super) fn assign(config: &mut Config) -> Result<Self, Error> {
        let mut ports = ReservedPorts::default();
        let clients = ports.assign_to(&mut config.listeners.listen_client_urls)?;
        advertise(&mut config.cluster.advertise_client_urls, &clients)?;
        let peers = ports.assign_to(&mut config.listeners.listen_peer_urls)?;
        advertise(&mut config.cluster.initial_advertise_peer_urls, &peers)?;
        ports.assign_to(&mut config.listeners.listen_client_http_urls)?;
        ports.assign_to(&mut config.listeners.listen_metrics_urls)?;
        Ok(ports)
    }

    /// Returns the URLs that have been changed.
    fn assign_to(&mut self, urls: &mut [Url]) -> Result<Vec<Url>, Error> {
        let mut assigned = Vec::new();
        for url in urls.iter_mut().filter(|url| has_port_zero(url)) {
            let host = url.bind_address().ok_or(io::ErrorKind::InvalidInput.into());
            let port = host.and_then(|host| self.reserve(SocketAddr::new(host, 0)));
            let port = port.map_err(|error| Error::Failed(format!("listen {url}: {error}")))?;
            *url = with_port(url, port)?;
            assigned.push(url.clone());
        }
        Ok(assigned)
    }

    fn reserve(&mut self, address: SocketAddr) -> io::Result<u16> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        let bound = socket.local_addr()?.as_socket();
        self.0.push(socket);
        Ok(bound.ok_or(io::ErrorKind::InvalidData)?.port())
    }
}

pub(super) fn has_port_zero(url: &Url) -> bool {
    !url.is_unix() && url.port == Some(0)
}

/// Gives each advertised URL with port 0 the port of a listener with the same scheme, preferably on the same host.
fn advertise(urls: &mut [Url], assigned: &[Url]) -> Result<(), Error> {
    for url in urls.iter_mut().filter(|url| has_port_zero(url)) {
        let listeners = assigned.iter().filter(|other| other.scheme == url.scheme);
        let listener = listeners.min_by_key(|other| other.host != url.host);
        let port = listener.and_then(|listener| listener.port).ok_or_else(|| {
            Error::Config(format!(
                "{url} is advertised, but no listen URL with that scheme has port 0"
            ))
        })?;
        *url = with_port(url, port)?;
    }
    Ok(())
}

fn with_port(url: &Url, port: u16) -> Result<Url, Error> {
    let text = url.to_string();
    let scheme_and_host = text.rsplit_once(':').map_or(&*text, |(start, _)| start);
    Url::parse(&format!("{scheme_and_host}:{port}"))
        .map_err(|error| Error::Config(error.to_string()))
}
