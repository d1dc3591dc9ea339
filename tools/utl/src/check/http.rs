//! Blocking HTTP/1 requests to etcd, for what its gRPC API does not report.

use bytes::Bytes;
use reeve_client::{Address, BlockingHttp, Connection, HttpSocket};
use reeve_tls::ClientOptions;
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;
use tonic::codegen::http::Request;

const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BODY_BYTES: usize = 16 << 20;

/// The end of the response of Go's HTTP server, and thus of etcd, to a request that it cannot parse.
const ETCD_BAD_REQUEST: &[u8] = b"Connection: close\r\n\r\n400 Bad Request";

/// The body of a successful response from a client URL.
pub(super) fn get(connection: &Connection, url: &str, path: &str) -> Option<String> {
    let address = Address::read(url, connection.is_secure).ok()?;
    let options = ClientOptions {
        ca_file: connection.cacert.clone(),
        identity: connection.identity.clone(),
        skip_verification: connection.skips_verification,
    };
    let tls = if address.is_secure {
        let config = Arc::new(options.config(&["http/1.1"]).ok()?);
        Some((config, address.host().to_owned().try_into().ok()?))
    } else {
        None
    };
    let socket = match &address.socket {
        Some(path) => HttpSocket::Unix(UnixStream::connect(path).ok()?),
        None => HttpSocket::Tcp(connect(&address.authority)?),
    };
    let http = BlockingHttp {
        socket,
        tls,
        timeout: TIMEOUT,
        max_body_bytes: MAX_BODY_BYTES,
    };
    let request = Request::get(path).header("host", &address.authority);
    let response = http.send(request.body(Bytes::new()).ok()?).ok()?;
    (response.status() == 200).then(|| String::from_utf8_lossy(response.body()).into_owned())
}

/// Whether something other than etcd or Reeve responds to the start of a peer connection. A proxy that is written in Go responds
/// like etcd, and `https` URLs need a peer certificate. The first member that runs Reeve detects those cases.
pub(super) fn is_proxy(peer_url: &str) -> bool {
    let exchange = || {
        let mut stream = connect(peer_url.strip_prefix("http://")?.trim_end_matches('/'))?;
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        let request = [&reeve_peer::MAGIC[..], b"reeveutl migrate --check\r\n\r\n"];
        stream.write_all(&request.concat()).ok()?;
        let mut response = Vec::new();
        // What has arrived before an error still counts.
        let _ = stream.take(4096).read_to_end(&mut response);
        Some(response)
    };
    exchange().is_some_and(|response| {
        !response.is_empty()
            && !response.starts_with(reeve_peer::MAGIC)
            && !response.ends_with(ETCD_BAD_REQUEST)
    })
}

fn connect(authority: &str) -> Option<TcpStream> {
    let mut addresses = authority.to_socket_addrs().ok()?;
    addresses.find_map(|address| TcpStream::connect_timeout(&address, TIMEOUT).ok())
}
