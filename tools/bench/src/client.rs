//! A blocking client for requests that are not measured, such as checks before a run and maintenance requests.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::error::{BenchError, BenchResult};
use super::http2::{Connection, Event, Status};
use super::messages::requests;
use super::messages::responses::{self, ServerStatus};
use super::method::Method;
use super::target::{Endpoint, Target};

/// Set by SIGINT and SIGTERM, which must end a blocking call.
pub(crate) static STOP_REQUESTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// A connection that makes one call at a time.
pub struct Client {
    socket: TcpStream,
    tls: Option<Box<rustls::ClientConnection>>,
    connection: Connection,
    target: Target,
    endpoint: Endpoint,
    /// Generation number of the auth token in use.
    token_number: u64,
    input: Vec<u8>,
    has_read: bool,
}

impl Client {
    /// Connects to `endpoint`. `timeout` applies to each socket read and write.
    ///
    /// # Errors
    /// [`BenchError::Unreachable`] if the connection cannot be established.
    pub fn connect(target: &Target, endpoint: &Endpoint, timeout: Duration) -> BenchResult<Self> {
        let unreachable = |error: io::Error| {
            BenchError::Unreachable(format!("cannot connect to {}: {error}", endpoint.authority))
        };
        let socket = TcpStream::connect_timeout(&endpoint.address, target.dial_timeout)
            .map_err(unreachable)?;
        socket.set_nodelay(true).map_err(unreachable)?;
        socket
            .set_read_timeout(Some(timeout))
            .map_err(unreachable)?;
        socket
            .set_write_timeout(Some(timeout))
            .map_err(unreachable)?;
        let tls = target.tls_session(endpoint)?;
        let token = target.login.as_ref().map(|login| login.token());
        let token_number = token.as_ref().map_or(0, |token| token.number);
        let text = token.map(|token| token.text);
        let connection = Connection::new(endpoint.secure, endpoint.authority.clone(), text);
        Ok(Self {
            socket,
            tls,
            connection,
            target: target.clone(),
            endpoint: endpoint.clone(),
            token_number,
            input: Vec::new(),
            has_read: false,
        })
    }

    /// Makes a unary call and returns the encoded response.
    ///
    /// # Errors
    /// [`BenchError::Refused`] with the server's status, or [`BenchError::Unreachable`] if the connection fails or the peer does
    /// not speak gRPC.
    pub fn call(
        &mut self,
        method: Method,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> BenchResult<Vec<u8>> {
        let mut response = Vec::new();
        self.call_stream(method, encode, |message| response = message.to_vec())?;
        Ok(response)
    }

    /// Makes a server-streaming call and passes each message to `each`. If the server rejects the auth token, logs in again and
    /// retries once.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub(crate) fn call_stream(
        &mut self,
        method: Method,
        encode: impl FnOnce(&mut Vec<u8>),
        mut each: impl FnMut(&[u8]),
    ) -> BenchResult<()> {
        let mut request = Vec::new();
        encode(&mut request);
        let write = |out: &mut Vec<u8>| out.extend_from_slice(&request);
        self.connection.call(method, 0, true, write);
        let mut status = self.receive_response(&mut each)?;
        if let Some(login) = self.target.login.clone().filter(|_| status.refuses_token()) {
            let token = login.renew(&self.target, self.token_number)?;
            self.token_number = token.number;
            self.connection.set_token(Some(token.text));
            self.connection.call(method, 0, true, write);
            status = self.receive_response(each)?;
        }
        if !status.is_ok() {
            return Err(BenchError::Refused {
                what: method.path().to_owned(),
                status,
            });
        }
        Ok(())
    }

    /// Runs a watch. `message` receives each response and returns the newest revision seen. `should_continue` is called with that
    /// revision after each read, and at least once per read timeout.
    ///
    /// # Errors
    /// [`BenchError::Unreachable`] if the connection fails or the server ends the stream.
    pub fn watch(
        &mut self,
        create: impl FnOnce(&mut Vec<u8>),
        mut message: impl FnMut(&[u8]) -> i64,
        mut should_continue: impl FnMut(i64) -> bool,
    ) -> BenchResult<()> {
        self.connection.call(Method::Watch, 0, false, create);
        let authority = self.endpoint.authority.clone();
        let unreachable =
            |error: String| BenchError::Unreachable(format!("endpoint {authority}: {error}"));
        let mut newest = 0;
        while should_continue(newest) {
            self.flush()
                .map_err(|error| unreachable(error.to_string()))?;
            match self.read() {
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
                    ) =>
                {
                    continue;
                }
                other => other.map_err(|error| unreachable(describe(&error)))?,
            }
            let mut offset = 0;
            loop {
                let event = self.connection.next_event(&self.input, &mut offset);
                match event.map_err(|error| unreachable(error.to_string()))? {
                    Some(Event::Message { payload, .. }) => {
                        if responses::watch_head(&payload).canceled {
                            return Err(unreachable("the server cancelled the watch".into()));
                        }
                        newest = message(&payload);
                    }
                    Some(Event::Ended { status, .. }) => {
                        return Err(unreachable(status.to_string()));
                    }
                    Some(_) => {}
                    None => break,
                }
            }
            self.input.drain(..offset);
        }
        Ok(())
    }

    fn receive_response(&mut self, mut each: impl FnMut(&[u8])) -> BenchResult<Status> {
        let authority = self.endpoint.authority.clone();
        let unreachable =
            |error: String| BenchError::Unreachable(format!("endpoint {authority}: {error}"));
        let mut offset = 0;
        loop {
            self.flush()
                .map_err(|error| unreachable(error.to_string()))?;
            loop {
                let event = self.connection.next_event(&self.input, &mut offset);
                match event.map_err(|error| unreachable(error.to_string()))? {
                    Some(Event::Message { payload, .. }) => each(&payload),
                    Some(Event::Ended { status, .. }) => {
                        self.input.drain(..offset);
                        self.flush()
                            .map_err(|error| unreachable(error.to_string()))?;
                        return Ok(status);
                    }
                    Some(Event::GoingAway { reason, .. }) => {
                        return Err(unreachable(format!("the server is going away {reason}")));
                    }
                    Some(Event::Ready) => {}
                    None => break,
                }
            }
            self.input.drain(..offset);
            offset = 0;
            self.flush()
                .map_err(|error| unreachable(error.to_string()))?;
            self.read().map_err(|error| unreachable(describe(&error)))?;
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let out = self.connection.output();
        match &mut self.tls {
            None => self.socket.write_all(out)?,
            Some(tls) => {
                tls.writer().write_all(out)?;
                while tls.wants_write() {
                    uninterrupted(|| tls.write_tls(&mut self.socket))?;
                }
            }
        }
        out.clear();
        Ok(())
    }

    fn read(&mut self) -> io::Result<()> {
        let mut chunk = [0; 16 << 10];
        let count = match &mut self.tls {
            None => uninterrupted(|| self.socket.read(&mut chunk))?,
            Some(tls) => {
                if uninterrupted(|| tls.read_tls(&mut self.socket))? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                crate::tls::process_packets(tls, &mut self.socket)?;
                match tls.reader().read_to_end(&mut self.input) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    other => drop(other?),
                }
                return Ok(());
            }
        };
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if !std::mem::replace(&mut self.has_read, true) {
            reeve_client::check_not_tls(&chunk[..count])?;
        }
        self.input.extend_from_slice(&chunk[..count]);
        Ok(())
    }

    /// Authenticates and returns the token.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn authenticate(&mut self, name: &str, password: &str) -> BenchResult<String> {
        let response = self.call(Method::Authenticate, |out| {
            requests::authenticate(out, name, password);
        })?;
        Ok(String::from_utf8_lossy(responses::bytes_of(&response, 2)).into_owned())
    }

    /// Requests the server's status.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn status(&mut self) -> BenchResult<ServerStatus> {
        let response = self.call(Method::Status, |_| {})?;
        Ok(ServerStatus::read(&response))
    }

    /// The number of keys in `[key, end)`, and the current revision.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn count(&mut self, key: &[u8], end: &[u8]) -> BenchResult<(i64, i64)> {
        let request = requests::Range {
            key,
            end,
            count_only: true,
            ..Default::default()
        };
        let response = self.call(Method::Range, |out| request.write(out))?;
        Ok((
            responses::range_count(&response),
            responses::revision(&response),
        ))
    }
}

/// Describes an I/O error for the user.
#[must_use]
pub fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "the server closed the connection".into(),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            "timed out waiting for a response".into()
        }
        _ => reeve_tls::describe_io(error),
    }
}

/// Repeats an interrupted call. Linux interrupts a call on a socket with a timeout when the process is suspended and resumed.
fn uninterrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error)
                if error.kind() == io::ErrorKind::Interrupted
                    && !STOP_REQUESTED.load(Ordering::Relaxed) => {}
            result => return result,
        }
    }
}
