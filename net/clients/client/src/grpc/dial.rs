//! TCP connections as grpc-go dials them: through the HTTP proxy in `HTTPS_PROXY`, for plaintext endpoints too, and with TCP
//! keepalive.

use super::address::host_and_port;
use super::no_proxy::is_direct;
use crate::Address;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tower::ServiceExt as _;

/// Go's default for the idle time before a keepalive probe, and between probes.
const TCP_KEEPALIVE: Duration = Duration::from_secs(15);

/// The maximum size of a proxy's response to `CONNECT`.
const MAX_RESPONSE_BYTES: usize = 16 << 10;

/// Connects to `authority` (`host:port`). `timeout` applies to connecting, and again to a proxy's response.
///
/// # Errors
/// The connection fails, or the proxy is invalid or refuses it. A direct connection is never the fallback.
pub async fn dial_tcp(authority: &str, timeout: Duration) -> io::Result<TcpStream> {
    let variable = |name: &str| {
        let names = [name.to_owned(), name.to_lowercase()];
        let mut values = names.iter().filter_map(|name| std::env::var(name).ok());
        values.find(|value| !value.is_empty())
    };
    let exclusions = || variable("NO_PROXY").unwrap_or_default();
    match variable("HTTPS_PROXY") {
        Some(url) if !is_direct(authority, &exclusions()) => {
            Proxy::parse(&url)?.tunnel(authority, timeout).await
        }
        _ => connect(authority, timeout).await,
    }
}

/// Connects directly, trying IPv4 and IPv6 addresses concurrently.
async fn connect(authority: &str, timeout: Duration) -> io::Result<TcpStream> {
    let uri = format!("http://{authority}").parse::<Uri>();
    let uri = uri.map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?;
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_keepalive(Some(TCP_KEEPALIVE));
    connector.set_keepalive_interval(Some(TCP_KEEPALIVE));
    connector.set_connect_timeout(Some(timeout));
    let connected = connector.oneshot(uri).await.map_err(|error| {
        // hyper's own message omits the cause.
        let cause = error.source().and_then(|cause| cause.downcast_ref());
        match cause.map(|cause: &io::Error| (cause.raw_os_error(), cause)) {
            Some((Some(number), _)) => io::Error::from_raw_os_error(number),
            Some((None, cause)) => io::Error::new(cause.kind(), cause.to_string()),
            None => io::Error::other(error.to_string()),
        }
    });
    Ok(connected?.into_inner())
}

/// An HTTP proxy. It has no `Debug`, because it may hold a password.
struct Proxy {
    authority: String,
    /// The `Proxy-Authorization` header line, or nothing.
    authorization: String,
}

impl Proxy {
    /// Parses `[http://][user:password@]host[:port]`.
    fn parse(url: &str) -> io::Result<Self> {
        let invalid = || {
            let text = "invalid HTTPS_PROXY: expected http://[USER:PASSWORD@]HOST[:PORT]";
            io::Error::new(ErrorKind::InvalidInput, text)
        };
        let (scheme, rest) = url.trim().split_once("://").unwrap_or(("http", url.trim()));
        let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        // grpc-go speaks plaintext to the proxy whatever the scheme is.
        let default_port = match &*scheme.to_ascii_lowercase() {
            "http" => 80,
            "https" => 443,
            _ => return Err(invalid()),
        };
        let mut authority = Address::read(host, false).map_err(|_| invalid())?.authority;
        if host_and_port(&authority).1.is_none() {
            authority = format!("{authority}:{default_port}");
        }
        let mut authorization = String::new();
        if !login.is_empty() {
            let (user, password) = login.split_once(':').unwrap_or((login, ""));
            let login = format!("{user}:{password}");
            let login: Vec<u8> = percent_encoding::percent_decode_str(&login).collect();
            authorization = format!("Proxy-Authorization: Basic {}\r\n", BASE64.encode(login));
        }
        Ok(Proxy {
            authority,
            authorization,
        })
    }

    /// Opens a tunnel. The proxy resolves the target's name.
    async fn tunnel(&self, target: &str, timeout: Duration) -> io::Result<TcpStream> {
        let opened = async {
            let mut stream = connect(&self.authority, timeout).await?;
            let exchange = self.request_tunnel(&mut stream, target);
            tokio::time::timeout(timeout, exchange).await??;
            Ok(stream)
        };
        opened.await.map_err(|error: io::Error| {
            let reason = crate::describe_io_error(&error);
            io::Error::new(error.kind(), format!("proxy {}: {reason}", self.authority))
        })
    }

    async fn request_tunnel(&self, stream: &mut TcpStream, target: &str) -> io::Result<()> {
        let invalid = |text: String| io::Error::new(ErrorKind::InvalidData, text);
        if !target.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(invalid(format!("invalid address {target:?}")));
        }
        let authorization = &self.authorization;
        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{authorization}\r\n");
        stream.write_all(request.as_bytes()).await?;
        // Read byte by byte, because the server's first bytes may follow the response immediately.
        let mut response = Vec::new();
        while !response.ends_with(b"\n\r\n") && !response.ends_with(b"\n\n") {
            if response.len() == MAX_RESPONSE_BYTES {
                return Err(invalid("the response to CONNECT is too long".to_owned()));
            }
            response.push(stream.read_u8().await?);
        }
        let response = String::from_utf8_lossy(&response);
        let status_line = response.lines().next().unwrap_or_default();
        let failure = format!("CONNECT failed: {status_line:.100?}");
        match status_line.split(' ').nth(1) {
            Some("200") => Ok(()),
            // The server may be starting, so this is worth retrying.
            Some("502" | "503" | "504") => Err(io::Error::other(failure)),
            _ => Err(invalid(failure)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// Opens a tunnel through a mock proxy. Returns the request that the proxy has received, and the tunnel's first byte.
    async fn tunnel(login: &str, response: &[u8]) -> (String, io::Result<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{login}{}/", listener.local_addr().unwrap());
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(response).await.unwrap();
            String::from_utf8(request).unwrap()
        };
        let dial = async {
            let (proxy, timeout) = (Proxy::parse(&url)?, Duration::from_secs(60));
            proxy.tunnel("db.test:1", timeout).await?.read_u8().await
        };
        tokio::join!(serve, dial)
    }

    #[tokio::test]
    async fn the_tunnel_keeps_the_servers_first_bytes() {
        let (request, first) = tunnel("ann:p%40ss@", b"HTTP/1.0 200 OK\r\n\r\nx").await;
        assert_eq!(
            request,
            "CONNECT db.test:1 HTTP/1.1\r\nHost: db.test:1\r\nProxy-Authorization: Basic YW5uOnBAc3M=\r\n\r\n"
        );
        assert_eq!(first.unwrap(), b'x');
    }

    #[tokio::test]
    async fn a_refusal_is_reported_without_the_password() {
        let (_, refused) = tunnel("ann:secret@", b"HTTP/1.1 407 Denied\r\n\r\n").await;
        let text = refused.unwrap_err().to_string().to_lowercase();
        assert!(
            text.contains("407 denied") && !text.contains("secret"),
            "{text}"
        );
        assert!(Proxy::parse("socks5://proxy.test:1").is_err());
        assert_eq!(
            Proxy::parse("proxy.test").unwrap().authority,
            "proxy.test:80"
        );
    }
}
