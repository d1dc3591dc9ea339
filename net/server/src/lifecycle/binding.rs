//! Binds the listen URLs, and derives the limits of the connections that they accept.

use crate::config::{Config, Url};
use crate::protocols::http2::{DEFAULT_CONCURRENT_STREAMS, Limits};
use crate::runtime::transport::{BindError, ListenAddress, Listener, Traffic, UrlListener};
use std::time::Duration;

/// Binds all client URLs. `--listen-client-urls` serve only gRPC if `--listen-client-http-urls` is set.
pub(super) fn bind_clients(config: &Config) -> Result<Vec<UrlListener>, BindError> {
    let (traffic, http) = if config.listeners.listen_client_http_urls.is_empty() {
        (Traffic::Any, Vec::new())
    } else {
        let http = bind(
            &config.listeners.listen_client_http_urls,
            Traffic::Http,
            Port::Client,
            config,
        )?;
        (Traffic::Grpc, http)
    };
    let mut listeners = bind(
        &config.listeners.listen_client_urls,
        traffic,
        Port::Client,
        config,
    )?;
    listeners.extend(http);
    Ok(listeners)
}

/// Binds the URLs that serve only metrics and health checks.
pub(super) fn bind_metrics(config: &Config) -> Result<Vec<UrlListener>, BindError> {
    bind(
        &config.listeners.listen_metrics_urls,
        Traffic::Http,
        Port::Metrics,
        config,
    )
}

/// Binds every peer URL.
///
/// # Errors
/// An address cannot be bound.
pub(crate) fn bind_peers(config: &Config) -> Result<Vec<UrlListener>, BindError> {
    bind(
        &config.listeners.listen_peer_urls,
        Traffic::Any,
        Port::Peer,
        config,
    )
}

/// Binds a list of URLs. An address that occurs twice, such as `localhost` and `127.0.0.1`, is bound once.
///
/// On the client ports, a TCP address may occur both with and without TLS. The two listeners then share one socket.
fn bind(
    urls: &[Url],
    traffic: Traffic,
    port: Port,
    config: &Config,
) -> Result<Vec<UrlListener>, BindError> {
    let mut bound: Vec<(ListenAddress, UrlListener)> = Vec::new();
    for is_secure in [false, true] {
        let urls = urls.iter().filter(|url| url.is_secure() == is_secure);
        for address in urls.filter_map(listen_address) {
            let earlier = bound.iter().rfind(|(known, _)| *known == address);
            let listener = match earlier.map(|(_, earlier)| (earlier.is_secure, &earlier.listener))
            {
                Some((was_secure, _)) if was_secure == is_secure => continue,
                Some((_, Listener::Tcp(socket))) if port == Port::Client => {
                    let address = address.clone();
                    Listener::Tcp(
                        socket
                            .try_clone()
                            .map_err(|source| BindError::Other { address, source })?,
                    )
                }
                _ => bind_with_retries(&address, config.listeners.socket_reuse_port, || {
                    std::thread::sleep(BIND_RETRY_INTERVAL)
                })?,
            };
            bound.push((
                address,
                UrlListener {
                    listener,
                    is_secure,
                    traffic,
                },
            ));
        }
    }
    Ok(bound.into_iter().map(|(_, listener)| listener).collect())
}

/// The purpose of a list of URLs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Port {
    Client,
    Metrics,
    Peer,
}

pub(super) fn limits(config: &Config) -> Limits {
    Limits {
        max_message_bytes: config.max_message_bytes(),
        max_concurrent_streams: match config.api.max_concurrent_streams {
            // As in etcd, 0 means no configured limit.
            0 => DEFAULT_CONCURRENT_STREAMS,
            wanted => wanted.min(DEFAULT_CONCURRENT_STREAMS),
        },
        ping_min_interval: config.listeners.grpc_keepalive_min_time,
        ping_after_idle: config.listeners.grpc_keepalive_interval,
        ping_timeout: config.listeners.grpc_keepalive_timeout,
        ..Limits::default()
    }
}

/// How many times, and at what interval, an address in use is retried: one second in total.
const BIND_ATTEMPTS: u32 = 50;
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Binds an address, retrying briefly while it is in use. The kernel tears down the io_uring of a killed process only after the
/// process has exited, and a pending operation on the listening socket keeps that socket open until the teardown (under 50 ms,
/// measured under load).
fn bind_with_retries(
    address: &ListenAddress,
    reuse_port: bool,
    mut pause: impl FnMut(),
) -> Result<Listener, BindError> {
    for _ in 1..BIND_ATTEMPTS {
        match Listener::bind(address, reuse_port) {
            Err(BindError::InUse { .. }) => pause(),
            done => return done,
        }
    }
    Listener::bind(address, reuse_port)
}

/// The listen address for a URL. Validation of the configuration has ensured that there is one.
fn listen_address(url: &Url) -> Option<ListenAddress> {
    if url.is_unix() {
        return Some(ListenAddress::Unix(url.path.clone()));
    }
    url.socket_address().map(ListenAddress::Tcp)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    fn occupied_address() -> (TcpListener, ListenAddress) {
        let holder = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = ListenAddress::Tcp(holder.local_addr().unwrap());
        (holder, address)
    }

    #[test]
    fn binding_succeeds_once_the_address_is_free() {
        let (holder, address) = occupied_address();
        let mut pauses = 0;
        let bound = bind_with_retries(&address, false, || {
            pauses += 1;
            if pauses == 3 {
                // Closing it would not suffice, because another test's child may hold a copy.
                let holder = socket2::SockRef::from(&holder);
                holder.shutdown(std::net::Shutdown::Both).unwrap();
            }
        });
        assert!(bound.is_ok(), "{:?}", bound.err());
        assert_eq!(pauses, 3);
    }

    #[test]
    fn binding_fails_soon_if_the_address_stays_in_use() {
        let (_holder, address) = occupied_address();
        let mut pauses = 0;
        let bound = bind_with_retries(&address, false, || pauses += 1);
        assert!(matches!(bound.err(), Some(BindError::InUse { .. })));
        assert!(
            BIND_RETRY_INTERVAL * pauses <= Duration::from_secs(1),
            "too many retries: {pauses}"
        );
    }
}
