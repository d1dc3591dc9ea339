//! Tells health checks from other client connections by their first bytes, without terminating TLS. A member that is not ready
//! forwards its clients to etcd, but must respond to health checks itself.

use crate::runtime::reactor;
use crate::runtime::transport::Stream;
use rustix::net::{RecvFlags, recv};
use rustls::server::Acceptor;
use std::time::Duration;

/// Enough for a TLS ClientHello.
const PEEK_BYTES: usize = 8 << 10;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The paths of the health checks, and the prefixes of their single checks.
const HEALTH_PATHS: [&str; 3] = ["/health", "/livez", "/readyz"];

/// Waits for the first bytes, which stay unread. Returns whether the connection may be a health check, or `None` if it has closed.
pub(super) async fn may_be_health_check(stream: &mut Stream, is_secure: bool) -> Option<bool> {
    loop {
        let mut bytes = vec![0; PEEK_BYTES];
        match recv(
            &*stream,
            &mut bytes[..],
            RecvFlags::PEEK | RecvFlags::DONTWAIT,
        ) {
            Ok((0, _)) => return None,
            Ok((length, _)) => {
                let classify = if is_secure { by_alpn } else { by_request_line };
                let is_check = classify(&bytes[..length]);
                if is_check.is_some() || length == PEEK_BYTES {
                    return Some(is_check.unwrap_or(true));
                }
            }
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => {}
            Err(_) => return None,
        }
        drop(bytes);
        // Unread bytes keep a socket readable, so waiting for readiness would spin.
        reactor::sleep(POLL_INTERVAL).await;
    }
}

/// gRPC clients offer HTTP/2 without HTTP/1.1. curl and the kubelet offer HTTP/1.1, or no protocol.
fn by_alpn(mut bytes: &[u8]) -> Option<bool> {
    let mut acceptor = Acceptor::default();
    while !bytes.is_empty() {
        if acceptor.read_tls(&mut bytes).is_err() {
            return Some(true);
        }
        match acceptor.accept() {
            Ok(Some(accepted)) => {
                let hello = accepted.client_hello();
                let offers =
                    |name: &[u8]| hello.alpn().into_iter().flatten().any(|one| one == name);
                return Some(!offers(b"h2") || offers(b"http/1.1"));
            }
            Ok(None) => {}
            Err(_) => return Some(true),
        }
    }
    None
}

/// HTTP/2 starts with a request line too, whose path is `*`.
fn by_request_line(bytes: &[u8]) -> Option<bool> {
    let text = String::from_utf8_lossy(bytes);
    let path = text.split_once('\n')?.0.split(' ').nth(1).unwrap_or("");
    Some(HEALTH_PATHS.iter().any(|health| path.starts_with(health)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn client_hello(protocols: &[&str]) -> Vec<u8> {
        let mut config = reeve_client::insecure_tls_config(None).unwrap();
        config.alpn_protocols = protocols
            .iter()
            .map(|name| name.as_bytes().into())
            .collect();
        let name = "localhost".try_into().unwrap();
        let mut client = rustls::ClientConnection::new(Arc::new(config), name).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();
        hello
    }

    #[test]
    fn only_grpc_clients_are_forwarded_with_tls() {
        for (protocols, may_be_check) in [
            (&["h2"][..], false),
            (&["grpc-exp", "h2"], false),
            (&["h2", "http/1.1"], true),
            (&[], true),
        ] {
            let hello = client_hello(protocols);
            assert_eq!(by_alpn(&hello), Some(may_be_check), "{protocols:?}");
            assert_eq!(by_alpn(&hello[..hello.len() - 1]), None);
        }
        assert_eq!(by_alpn(b"GET / HTTP/1.1\r\n"), Some(true));
    }

    #[test]
    fn plaintext_health_checks_are_recognized_by_their_path() {
        assert_eq!(by_request_line(b"GET /readyz?verbose HT"), None);
        assert_eq!(by_request_line(b"HEAD /health HTTP/1.1\r\n"), Some(true));
        assert_eq!(
            by_request_line(b"POST /v3/kv/put HTTP/1.1\r\n"),
            Some(false)
        );
        assert_eq!(by_request_line(b"PRI * HTTP/2.0\r\n\r\nSM"), Some(false));
    }
}
