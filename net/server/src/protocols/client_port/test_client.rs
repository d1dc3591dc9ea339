//! A minimal blocking HTTP/2 client for tests, which reads and writes raw frames.

use httlib_hpack::Decoder;
use reeve_testing::http2;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// A received frame.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
    pub(super) payload: Vec<u8>,
}

/// The complete response to a call.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) status: String,
    pub(super) message: String,
    pub(super) body: Vec<u8>,
}

pub(super) struct Client {
    pub(super) socket: TcpStream,
    headers: Decoder<'static>,
}

impl Client {
    /// Connects and sends the preface. `window` is the receive window of each stream.
    pub(super) fn connect(to: SocketAddr, window: u32) -> Client {
        let socket = TcpStream::connect(to).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_secs(10)))
            .unwrap();
        socket.set_nodelay(true).unwrap();
        let mut client = Client {
            socket,
            headers: Decoder::default(),
        };
        client.write(http2::PREFACE);
        let mut settings = vec![0, 4];
        settings.extend(window.to_be_bytes());
        client.frame(4, 0, 0, &settings);
        client.window_update(0, 0x7fff_0000 - 65_535);
        client
    }

    pub(super) fn write(&mut self, bytes: &[u8]) {
        self.socket.write_all(bytes).unwrap();
    }

    pub(super) fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.write(&http2::frame(kind, flags, stream, payload));
    }

    pub(super) fn window_update(&mut self, stream: u32, increment: u32) {
        self.frame(8, 0, stream, &increment.to_be_bytes());
    }

    /// Sends the headers of a call.
    pub(super) fn headers(&mut self, stream: u32, path: &str, more: &[(&str, &str)]) {
        let fields = [(":path", path), ("content-type", "application/grpc")];
        let mut block = vec![0x83, 0x86];
        block.extend(http2::header_block(&[&fields, more].concat()));
        self.frame(1, 4, stream, &block);
    }

    /// Sends one message in as many frames as it needs. `end` ends the request.
    pub(super) fn message(&mut self, stream: u32, message: &[u8], end: bool) {
        let bytes = http2::message(message);
        let mut pieces = bytes.chunks(16_384).peekable();
        while let Some(piece) = pieces.next() {
            let last = pieces.peek().is_none();
            self.frame(0, u8::from(end && last), stream, piece);
        }
    }

    /// Makes a unary call.
    pub(super) fn call(&mut self, stream: u32, path: &str, message: &[u8]) -> Response {
        self.headers(stream, path, &[]);
        self.message(stream, message, true);
        self.response(stream)
    }

    /// The next frame; None at the end of the connection.
    pub(super) fn next(&mut self) -> Option<Frame> {
        let mut header = [0; 9];
        self.socket.read_exact(&mut header).ok()?;
        let [a, b, c, kind, flags, d, e, f, g] = header;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        self.socket.read_exact(&mut payload).ok()?;
        Some(Frame {
            kind,
            flags,
            stream: u32::from_be_bytes([d, e, f, g]),
            payload,
        })
    }

    /// Reads until a frame of this kind.
    pub(super) fn until(&mut self, kind: u8) -> Frame {
        loop {
            let frame = self.next().expect("the connection closed unexpectedly");
            if frame.kind == kind {
                return frame;
            }
        }
    }

    /// Reads the complete response on one stream. Frames of other streams are dropped, but their headers are decoded to keep the
    /// HPACK state.
    pub(super) fn response(&mut self, stream: u32) -> Response {
        let mut response = Response::default();
        loop {
            let frame = self.next().expect("the connection closed unexpectedly");
            let own = frame.stream == stream;
            match frame.kind {
                0 if own => response.body.extend(&frame.payload),
                1 => self.decode(&frame.payload, own.then_some(&mut response)),
                3 if own => panic!("the call was reset: {:?}", frame.payload),
                7 => panic!("GOAWAY: {}", String::from_utf8_lossy(&frame.payload[8..])),
                _ => {}
            }
            if own && frame.kind <= 1 && frame.flags & 1 != 0 {
                return response;
            }
        }
    }

    pub(super) fn decode(&mut self, block: &[u8], mut into: Option<&mut Response>) {
        let mut fields = Vec::new();
        self.headers
            .decode(&mut block.to_vec(), &mut fields)
            .unwrap();
        for (name, value, _) in fields {
            let text = String::from_utf8_lossy(&value).into_owned();
            match (&*name, &mut into) {
                (b"grpc-status", Some(response)) => response.status = text,
                (b"grpc-message", Some(response)) => response.message = text,
                _ => {}
            }
        }
    }
}
