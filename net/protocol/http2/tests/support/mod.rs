//! A test client that sends raw frames, for byte-exact control of the server's input.
#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    clippy::unwrap_used,
    reason = "each test binary includes it and uses its own part"
)]

use reeve_http2::{Config, Connection, ConnectionError, ErrorCode, Event, StreamHandle};
use std::time::Duration;

pub use reeve_testing::http2::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, PADDED, PING, PREFACE,
    PRIORITY, PUSH_PROMISE, RST_STREAM, SETTINGS, WINDOW_UPDATE, WITH_PRIORITY, frame,
    header_block, message,
};

/// A frame as the client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
    pub payload: Vec<u8>,
}

impl Frame {
    pub fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The last four bytes as a number: the code of RST_STREAM, the increment of WINDOW_UPDATE.
    pub fn number(&self) -> u32 {
        let (_, last) = self.payload.split_last_chunk::<4>().unwrap();
        u32::from_be_bytes(*last)
    }
}

pub fn setting(name: u16, value: u32) -> Vec<u8> {
    [&name.to_be_bytes()[..], &value.to_be_bytes()].concat()
}

pub const PUT: &str = "/etcdserverpb.KV/Put";

pub const CALL: [(&str, &str); 6] = [
    (":method", "POST"),
    (":scheme", "http"),
    (":path", PUT),
    (":authority", "localhost:2379"),
    ("te", "trailers"),
    ("content-type", "application/grpc"),
];

/// `CALL` with more fields.
pub fn call_with(more: &[(&'static str, &'static str)]) -> Vec<u8> {
    header_block(&[&CALL[..], more].concat())
}

pub struct Client {
    pub connection: Connection,
    pub now: Duration,
    pub events: Vec<Event>,
    /// The input of the last `receive` call.
    pub input: Vec<u8>,
}

impl Client {
    /// A connection before the preface.
    pub fn before_preface(config: Config) -> Client {
        let now = Duration::from_secs(1_000);
        Client {
            connection: Connection::new(config, now),
            now,
            events: vec![],
            input: vec![],
        }
    }

    /// A connection after the handshake, with its output drained.
    pub fn with(config: Config, settings: &[(u16, u32)]) -> Client {
        let mut client = Client::before_preface(config);
        let settings: Vec<u8> = settings
            .iter()
            .flat_map(|(name, value)| setting(*name, *value))
            .collect();
        client.send(PREFACE).unwrap();
        client.send(&frame(SETTINGS, 0, 0, &settings)).unwrap();
        client.send(&frame(SETTINGS, ACK, 0, &[])).unwrap();
        client.output();
        client
    }

    pub fn new() -> Client {
        Client::with(Config::default(), &[])
    }

    pub fn send(&mut self, bytes: &[u8]) -> Result<(), ConnectionError> {
        self.input = bytes.to_vec();
        self.connection
            .receive(self.now, &self.input, &mut self.events)
    }

    /// Sends valid input and returns the events.
    pub fn ok(&mut self, bytes: &[u8]) -> Vec<Event> {
        self.send(bytes).unwrap();
        std::mem::take(&mut self.events)
    }

    /// Sends input that must close the connection. Returns the error code and clears the events.
    pub fn expect_close(&mut self, bytes: &[u8]) -> ErrorCode {
        let error = self.send(bytes).unwrap_err();
        let frames = self.output();
        let last = frames.last().unwrap();
        assert_eq!(last.kind, GOAWAY);
        assert_eq!(last.payload[4..8], error.code.0.to_be_bytes());
        assert_eq!(&last.payload[8..], error.reason.as_bytes());
        assert_eq!(
            self.send(&[0]),
            Err(error.clone()),
            "the error must be sticky"
        );
        self.events.clear();
        error.code
    }

    /// Sends input that must cause exactly one stream reset. Returns the error code.
    pub fn expect_reset(&mut self, bytes: &[u8]) -> ErrorCode {
        self.send(bytes).unwrap();
        let frames: Vec<Frame> = self
            .output()
            .into_iter()
            .filter(|frame| frame.kind == RST_STREAM)
            .collect();
        assert_eq!(frames.len(), 1, "expected one RST_STREAM: {frames:?}");
        ErrorCode(frames[0].number())
    }

    /// Opens a gRPC call.
    pub fn call(&mut self, stream: u32, end_stream: bool) -> StreamHandle {
        let flags = END_HEADERS | u8::from(end_stream);
        let events = self.ok(&frame(HEADERS, flags, stream, &header_block(&CALL)));
        match events[..] {
            [
                Event::Request {
                    stream: handle,
                    end_stream: ended,
                    ..
                },
            ] => {
                assert_eq!((handle.id(), ended), (stream, end_stream));
                handle
            }
            _ => panic!("one request expected: {events:?}"),
        }
    }

    /// Everything in the output, as frames.
    pub fn output(&mut self) -> Vec<Frame> {
        let bytes = self.output_bytes(usize::MAX);
        parse(&bytes)
    }

    /// Takes up to `max_bytes` bytes of the output.
    pub fn output_bytes(&mut self, max_bytes: usize) -> Vec<u8> {
        let output = self.connection.output();
        let mut bytes = Vec::new();
        while bytes.len() < max_bytes && !output.is_empty() {
            let slice = output.first_slice();
            let count = slice.len().min(max_bytes - bytes.len());
            bytes.extend(&slice[..count]);
            output.written(count);
        }
        bytes
    }

    /// Calls `resume`, and returns its events together with any that are still pending.
    pub fn turn(&mut self) -> Vec<Event> {
        self.connection.resume(&mut self.events);
        std::mem::take(&mut self.events)
    }
}

pub fn parse(mut bytes: &[u8]) -> Vec<Frame> {
    let mut frames = Vec::new();
    while !bytes.is_empty() {
        let length = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]) as usize;
        frames.push(Frame {
            kind: bytes[3],
            flags: bytes[4],
            stream: u32::from_be_bytes(bytes[5..9].try_into().unwrap()),
            payload: bytes[9..9 + length].to_vec(),
        });
        bytes = &bytes[9 + length..];
    }
    frames
}

/// The concatenated DATA payloads of `frames`, including message prefixes.
pub fn body(frames: &[Frame]) -> Vec<u8> {
    let data = frames.iter().filter(|frame| frame.kind == DATA);
    data.flat_map(|frame| frame.payload.clone()).collect()
}
