//! The pages that a member serves beside gRPC, and the certificates that it shows.

use super::certificates::{self, Certificate};
use crate::options::Globals;
use reeve_utl::client::{Address, anybody};
use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The longest page that is read.
const LONGEST: u64 = 16 << 20;

/// For each step of a page.
const LIMIT: Duration = Duration::from_secs(5);

pub(crate) struct Page {
    pub(crate) body: String,
    /// What the clock of the member says, in whole seconds.
    pub(super) date: Option<SystemTime>,
}

/// A connection, of whichever kind.
trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

/// A member's address.
pub(crate) struct Http {
    address: Address,
    tls: Option<Arc<rustls::ClientConfig>>,
    limit: Duration,
}

impl Http {
    pub(crate) fn new(globals: &Globals, endpoint: &str) -> Result<Self, String> {
        let address = Address::read(endpoint, globals.is_secure_by_itself())?;
        let tls = address.is_secure.then(|| certificates::config(globals));
        let tls = tls.transpose()?;
        Ok(Http {
            address,
            tls,
            limit: globals.dial_timeout.0.max(Duration::from_millis(100)),
        })
    }

    fn connect(&self) -> Result<Box<dyn Stream>, String> {
        let text = |error: std::io::Error| error.to_string();
        if let Some(socket) = &self.address.socket {
            let stream = UnixStream::connect(socket).map_err(text)?;
            stream.set_read_timeout(Some(LIMIT)).map_err(text)?;
            stream.set_write_timeout(Some(LIMIT)).map_err(text)?;
            return Ok(Box::new(stream));
        }
        let mut error = format!("{} has no address", self.address.host());
        for address in self.address.authority.to_socket_addrs().map_err(text)? {
            match TcpStream::connect_timeout(&address, self.limit) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(LIMIT)).map_err(text)?;
                    stream.set_write_timeout(Some(LIMIT)).map_err(text)?;
                    return Ok(Box::new(stream));
                }
                Err(failed) => error = failed.to_string(),
            }
        }
        Err(error)
    }

    fn secured(&self, tls: &Arc<rustls::ClientConfig>) -> Result<ClientConnection, String> {
        let name = ServerName::try_from(self.address.host().to_owned());
        let name = name.map_err(|it| it.to_string())?;
        ClientConnection::new(Arc::clone(tls), name).map_err(|it| it.to_string())
    }

    /// The certificates that the member shows, whether they are to be trusted or not.
    pub(super) fn certificates(&self) -> Vec<Certificate> {
        if self.tls.is_none() {
            return Vec::new();
        }
        let shown = || {
            let mut stream = self.connect()?;
            let mut connection = self.secured(&Arc::new(anybody(None)?))?;
            // It may want a certificate of ours, and end with an error; it has shown its own by then.
            let _ = connection.complete_io(&mut stream);
            let shown = connection.peer_certificates().unwrap_or_default();
            Ok::<_, String>(certificates::read(shown))
        };
        shown().unwrap_or_default()
    }

    pub(crate) fn get(&self, path: &str) -> Result<Page, String> {
        let stream = self.connect()?;
        match &self.tls {
            None => exchange(stream, &self.address.authority, path),
            Some(tls) => {
                let stream = rustls::StreamOwned::new(self.secured(tls)?, stream);
                exchange(stream, &self.address.authority, path)
            }
        }
    }
}

/// HTTP/1.0: the answer is whole, and the end of the connection is its end.
fn exchange(mut stream: impl Read + Write, host: &str, path: &str) -> Result<Page, String> {
    let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n");
    let sent = stream.write_all(request.as_bytes());
    sent.map_err(|error| reeve_tls::describe_io(&error))?;
    let mut answer = Vec::new();
    let read = stream.take(LONGEST).read_to_end(&mut answer);
    // Some end a connection over TLS without a word.
    if let Err(error) = read
        && (answer.is_empty() || error.kind() != std::io::ErrorKind::UnexpectedEof)
    {
        return Err(reeve_tls::describe_io(&error));
    }
    page(&answer)
}

fn page(answer: &[u8]) -> Result<Page, String> {
    let answer = String::from_utf8_lossy(answer);
    let (head, body) = answer
        .split_once("\r\n\r\n")
        .ok_or("the response is not HTTP")?;
    let mut lines = head.lines();
    let status = lines.next().and_then(|line| line.split(' ').nth(1));
    // An ill member says so with 503.
    if !matches!(status, Some("200" | "503")) {
        return Err(format!(
            "unexpected response: {}",
            status.unwrap_or("no HTTP")
        ));
    }
    let date = lines.find_map(|line| {
        let (name, value) = line.split_once(':')?;
        let is_date = name.eq_ignore_ascii_case("date");
        is_date.then(|| httpdate::parse_http_date(value.trim()).ok())?
    });
    Ok(Page {
        body: body.to_owned(),
        date,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_a_body_and_the_time() {
        let answer = b"HTTP/1.0 200 OK\r\ndate: Sun, 06 Nov 1994 08:49:37 GMT\r\n\r\n{}";
        let found = page(answer).ok().unwrap();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_777);
        assert_eq!((&*found.body, found.date), ("{}", Some(time)));
        assert!(page(b"HTTP/1.0 404 Not Found\r\n\r\n").is_err());
        assert!(page(b"\x16\x03").is_err());
    }
}
