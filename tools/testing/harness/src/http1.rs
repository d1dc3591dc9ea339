//! A minimal HTTP/1.1 client that lets tests see every byte.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// A parsed response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpResponse {
    pub status: u16,
    /// The header lines, without the status line.
    pub headers: Vec<String>,
    pub body: String,
}

impl HttpResponse {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut pairs = self.headers.iter().filter_map(|line| line.split_once(": "));
        let found = pairs.find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value)
    }
}

/// One connection.
pub struct Http {
    socket: TcpStream,
    /// Bytes that have been received but not consumed.
    buffer: Vec<u8>,
}

impl Http {
    pub fn connect(endpoint: &str) -> Http {
        let socket = TcpStream::connect(endpoint).expect("failed to connect");
        let timeout = Some(Duration::from_secs(20));
        socket
            .set_read_timeout(timeout)
            .expect("failed to set the read timeout");
        Http {
            socket,
            buffer: Vec::new(),
        }
    }

    /// Sets how long a read may wait.
    pub fn set_timeout(&mut self, timeout: Duration) {
        let socket = &self.socket;
        socket
            .set_read_timeout(Some(timeout))
            .expect("failed to set the read timeout");
    }

    /// Sends raw bytes. Returns `false` if the write fails.
    pub fn send(&mut self, bytes: &[u8]) -> bool {
        self.socket.write_all(bytes).is_ok()
    }

    /// Sends a request and reads its response.
    pub fn request(
        &mut self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: &str,
    ) -> HttpResponse {
        let mut head = format!(
            "{method} {path} HTTP/1.1\r\nContent-Length: {}\r\n",
            body.len()
        );
        if !headers.iter().any(|line| line.starts_with("Host:")) {
            head += "Host: localhost\r\n";
        }
        headers
            .iter()
            .for_each(|line| head += &format!("{line}\r\n"));
        self.send(format!("{head}\r\n{body}").as_bytes());
        self.response(method)
    }

    /// Reads the next response.
    pub fn response(&mut self, method: &str) -> HttpResponse {
        let mut response = self.head();
        let length = response.header("content-length").map(str::to_owned);
        let bytes = if method == "HEAD" || matches!(response.status, 101 | 204) {
            Vec::new()
        } else if response.header("transfer-encoding") == Some("chunked") {
            let chunks = std::iter::from_fn(|| self.chunk());
            chunks.collect::<Vec<_>>().concat()
        } else if let Some(length) = length {
            self.take(length.parse().expect("invalid length"))
        } else {
            while self.fill_buffer() {}
            std::mem::take(&mut self.buffer)
        };
        response.body = String::from_utf8(bytes).expect("invalid UTF-8");
        response
    }

    /// Reads the status line and headers of the next response.
    pub fn head(&mut self) -> HttpResponse {
        let first = self.line();
        let status = first.split(' ').nth(1).and_then(|code| code.parse().ok());
        let lines = std::iter::from_fn(|| Some(self.line()).filter(|line| !line.is_empty()));
        HttpResponse {
            status: status.unwrap_or_else(|| panic!("no status in {first:?}")),
            headers: lines.collect(),
            body: String::new(),
        }
    }

    /// The next chunk of a body; `None` at its end.
    pub fn chunk(&mut self) -> Option<Vec<u8>> {
        let length = usize::from_str_radix(&self.line(), 16).expect("invalid hex number");
        let chunk = self.take(length);
        // Trailers may follow the last chunk.
        while !self.line().is_empty() {
            assert_eq!(length, 0, "a chunk is longer than announced");
        }
        (length > 0).then_some(chunk)
    }

    /// Reads the next line, without its terminator.
    pub fn line(&mut self) -> String {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line = self.take(end + 1);
                return String::from_utf8(line)
                    .expect("invalid UTF-8")
                    .trim_end()
                    .to_owned();
            }
            assert!(
                self.fill_buffer(),
                "the connection ended within a line: {:?}",
                self.buffer
            );
        }
    }

    /// Reads exactly `length` bytes.
    pub fn take(&mut self, length: usize) -> Vec<u8> {
        while self.buffer.len() < length {
            assert!(self.fill_buffer(), "the connection ended");
        }
        let rest = self.buffer.split_off(length);
        std::mem::replace(&mut self.buffer, rest)
    }

    /// Reads more bytes into the buffer. Returns `false` at end of stream.
    pub fn fill_buffer(&mut self) -> bool {
        let mut piece = [0; 65_536];
        let count = self
            .socket
            .read(&mut piece)
            .expect("cannot read the response");
        self.buffer.extend_from_slice(&piece[..count]);
        count > 0
    }
}
