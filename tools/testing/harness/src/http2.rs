//! Hand-built HTTP/2 frames, valid and invalid, over a plaintext connection.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// The connection preface (RFC 9113, section 3.4).
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Frame types and flags (RFC 9113, section 6).
pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const PRIORITY: u8 = 2;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PUSH_PROMISE: u8 = 5;
pub const PING: u8 = 6;
pub const GOAWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;
pub const CONTINUATION: u8 = 9;
pub const ACK: u8 = 1;
pub const END_STREAM: u8 = 1;
pub const END_HEADERS: u8 = 4;
pub const PADDED: u8 = 8;
pub const WITH_PRIORITY: u8 = 0x20;

/// Encodes a frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    let mut out = Vec::with_capacity(payload.len() + 9);
    out.extend_from_slice(&length[1..]);
    out.extend_from_slice(&[kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
    out
}

/// Encodes a header block of literal fields without indexing (RFC 7541, section 6.2.2).
pub fn header_block(fields: &[(&str, &str)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in fields {
        out.push(0);
        for text in [name, value] {
            integer(&mut out, text.len());
            out.extend_from_slice(text.as_bytes());
        }
    }
    out
}

/// An integer with a prefix of 7 bits (RFC 7541, section 5.1).
fn integer(out: &mut Vec<u8>, value: usize) {
    if value < 127 {
        out.push(value as u8);
        return;
    }
    out.push(127);
    let mut rest = value - 127;
    while rest >= 128 {
        out.push((rest % 128 + 128) as u8);
        rest /= 128;
    }
    out.push(rest as u8);
}

/// The header block of a gRPC call.
pub fn call_headers(path: &str) -> Vec<u8> {
    header_block(&[
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "localhost"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ])
}

/// A gRPC message with its length prefix.
pub fn message(bytes: &[u8]) -> Vec<u8> {
    let mut out = vec![0];
    out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
    out
}

/// A raw TCP connection to the client port.
pub struct Connection {
    stream: TcpStream,
}

/// The state of a connection after [`Connection::drain`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The server has closed it.
    Closed,
    /// It is still open.
    Open,
}

impl Connection {
    /// Connects and sends nothing.
    pub fn without_preface(endpoint: &str) -> Connection {
        let stream = TcpStream::connect(endpoint).expect("failed to connect");
        stream.set_nodelay(true).expect("setsockopt failed");
        let timeout = Some(Duration::from_secs(10));
        stream
            .set_write_timeout(timeout)
            .expect("setsockopt failed");
        Connection { stream }
    }

    /// Connects and sends the preface and an empty SETTINGS frame.
    pub fn open(endpoint: &str) -> Connection {
        let mut connection = Connection::without_preface(endpoint);
        connection.send(PREFACE);
        connection.send(&frame(SETTINGS, 0, 0, &[]));
        connection
    }

    /// Sends raw bytes. Returns `false` if the write fails.
    pub fn send(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).is_ok()
    }

    /// Reads the next frame and returns its type and payload. Panics on timeout.
    pub fn frame(&mut self, timeout: Duration) -> (u8, Vec<u8>) {
        let timeout = Some(timeout);
        self.stream
            .set_read_timeout(timeout)
            .expect("failed to set the read timeout");
        let mut head = [0; 9];
        self.stream.read_exact(&mut head).expect("read failed");
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; length as usize];
        self.stream.read_exact(&mut payload).expect("read failed");
        (head[3], payload)
    }

    /// Discards incoming bytes until the server closes the connection or the timeout expires.
    pub fn drain(&mut self, timeout: Duration) -> End {
        let deadline = Instant::now() + timeout;
        let mut buffer = vec![0; 65536];
        loop {
            let time_left = deadline.saturating_duration_since(Instant::now());
            if time_left.is_zero() {
                return End::Open;
            }
            self.stream
                .set_read_timeout(Some(time_left))
                .expect("failed to set the read timeout");
            match self.stream.read(&mut buffer) {
                Ok(0) => return End::Closed,
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return End::Open,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return End::Closed,
            }
        }
    }
}
