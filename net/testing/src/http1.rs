//! The simplest client of HTTP/1.1, so that tests see every byte.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// An answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    /// The lines of the header behind the first.
    pub headers: Vec<String>,
    pub body: String,
}

impl Answer {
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
    /// What has come and is not read.
    buffer: Vec<u8>,
}

impl Http {
    pub fn connect(endpoint: &str) -> Http {
        let socket = TcpStream::connect(endpoint).expect("the server listens");
        let patience = Some(Duration::from_secs(20));
        socket.set_read_timeout(patience).expect("a timeout");
        Http {
            socket,
            buffer: Vec::new(),
        }
    }

    /// Sends bytes as they are; whether the server still takes them.
    pub fn send(&mut self, bytes: &[u8]) -> bool {
        self.socket.write_all(bytes).is_ok()
    }

    /// Sends a request with a whole body.
    pub fn ask(&mut self, method: &str, path: &str, headers: &[&str], body: &str) -> Answer {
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
        self.answer(method)
    }

    /// The next answer.
    pub fn answer(&mut self, method: &str) -> Answer {
        let mut answer = self.head();
        let length = answer.header("content-length").map(str::to_owned);
        let bytes = if method == "HEAD" || matches!(answer.status, 101 | 204) {
            Vec::new()
        } else if answer.header("transfer-encoding") == Some("chunked") {
            let chunks = std::iter::from_fn(|| self.chunk());
            chunks.collect::<Vec<_>>().concat()
        } else if let Some(length) = length {
            self.take(length.parse().expect("a length"))
        } else {
            while self.more() {}
            std::mem::take(&mut self.buffer)
        };
        answer.body = String::from_utf8(bytes).expect("text");
        answer
    }

    /// The header of the next answer.
    pub fn head(&mut self) -> Answer {
        let first = self.line();
        let status = first.split(' ').nth(1).and_then(|it| it.parse().ok());
        let lines = std::iter::from_fn(|| Some(self.line()).filter(|line| !line.is_empty()));
        Answer {
            status: status.unwrap_or_else(|| panic!("no status in {first:?}")),
            headers: lines.collect(),
            body: String::new(),
        }
    }

    /// The next chunk of a body; `None` at its end.
    pub fn chunk(&mut self) -> Option<Vec<u8>> {
        let length = usize::from_str_radix(&self.line(), 16).expect("the length of a chunk");
        let chunk = self.take(length);
        // Trailers may follow the last chunk.
        while !self.line().is_empty() {
            assert_eq!(length, 0, "a chunk is longer than announced");
        }
        (length > 0).then_some(chunk)
    }

    /// The next line without its end.
    pub fn line(&mut self) -> String {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line = self.take(end + 1);
                return String::from_utf8(line).expect("text").trim_end().to_owned();
            }
            assert!(
                self.more(),
                "the connection ended within a line: {:?}",
                self.buffer
            );
        }
    }

    /// So many bytes.
    pub fn take(&mut self, length: usize) -> Vec<u8> {
        while self.buffer.len() < length {
            assert!(self.more(), "the connection ended");
        }
        let rest = self.buffer.split_off(length);
        std::mem::replace(&mut self.buffer, rest)
    }

    /// Reads more; false at the end.
    pub fn more(&mut self) -> bool {
        let mut piece = [0; 65_536];
        let count = self.socket.read(&mut piece).expect("an answer in time");
        self.buffer.extend_from_slice(&piece[..count]);
        count > 0
    }
}
