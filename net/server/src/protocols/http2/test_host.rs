//! A test harness that drives `Calls` without a socket: it feeds in bytes and parses the output into frames.

use super::calls::{Calls, ReadyCall};
use super::limits::Limits;
use crate::protocols::grpc::{CallId, ConnectionInfo, Router, Status};
use crate::runtime::budget::MemoryBudget;
use crate::runtime::transport::{RemoteAddress, Traffic};
use bytes::Bytes;
use httlib_hpack::Decoder;
use reeve_http2::PREFACE;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

pub(super) use reeve_testing::http2::{
    ACK, DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, PING, RST_STREAM as RESET, SETTINGS,
    WINDOW_UPDATE, frame, message,
};

pub(super) const UNARY: &str = "/a.B/C";
pub(super) const STREAMING: &str = "/a.B/S";

/// A frame that the server wrote.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
    pub(super) payload: Vec<u8>,
}

impl Frame {
    pub(super) fn number(&self) -> u32 {
        let last = self.payload.last_chunk().copied();
        u32::from_be_bytes(last.unwrap())
    }
}

pub(super) struct Host {
    pub(super) calls: Calls,
    pub(super) router: Router,
    pub(super) now: Instant,
    pub(super) ready: Vec<ReadyCall>,
    pub(super) headers: Decoder<'static>,
}

pub(super) fn header_block(path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let mut block = vec![0x83, 0x86, 4, path.len() as u8];
    block.extend(path.bytes());
    block.extend(reeve_testing::http2::header_block(more));
    block
}

pub(super) const GRPC: (&str, &str) = ("content-type", "application/grpc");

/// A budget that no other test shares.
pub(super) fn budget_for(memory: usize) -> &'static MemoryBudget {
    Box::leak(Box::new(MemoryBudget::for_memory(memory)))
}

impl Host {
    /// Simulates a handler that does not respond. Returns the request if the call is unary and still open.
    pub(super) fn serve(&mut self, ready: ReadyCall) -> Option<Bytes> {
        let ReadyCall::Unary { call, request, .. } = ready else {
            return None;
        };
        let message = self.calls.begin_service(call, request)?;
        self.calls.release_request(message.len());
        Some(message)
    }

    /// A connection after the handshake, with this window for each stream and a large connection window.
    pub(super) fn with_window(window: u32) -> Host {
        Host::build(window, Traffic::Grpc, budget_for(8 << 30), Duration::ZERO)
    }

    /// A connection that also accepts plain HTTP requests.
    pub(super) fn with_http() -> Host {
        Host::build(65_535, Traffic::Any, budget_for(8 << 30), Duration::ZERO)
    }

    /// A connection that shares a memory budget with others.
    pub(super) fn with_budget(budget: &'static MemoryBudget) -> Host {
        Host::at_distance(budget, Duration::ZERO)
    }

    /// A connection whose handshake took `round_trip`.
    pub(super) fn at_distance(budget: &'static MemoryBudget, round_trip: Duration) -> Host {
        Host::build(65_535, Traffic::Grpc, budget, round_trip)
    }

    fn build(
        window: u32,
        traffic: Traffic,
        budget: &'static MemoryBudget,
        round_trip: Duration,
    ) -> Host {
        let remote = RemoteAddress::Ip(SocketAddr::from(([127, 0, 0, 1], 1)));
        let info = ConnectionInfo {
            remote,
            reactor: 0,
            certificate_name: None,
            load: Rc::default(),
            read_observer: Default::default(),
        };
        let mut router = Router::new();
        router.unary(UNARY, |_, message| async move { Ok(message) });
        router.streaming(STREAMING, |_, _, _| async { Ok(()) });
        let now = Instant::now();
        let mut host = Host {
            calls: Calls::new(
                Rc::new(Limits::default()),
                budget,
                Rc::new(info),
                traffic,
                now,
            ),
            router,
            now,
            ready: Vec::new(),
            headers: Decoder::default(),
        };
        host.feed(PREFACE);
        let window = [&[0, 4][..], &window.to_be_bytes()].concat();
        host.frame(SETTINGS, 0, 0, &window);
        host.frame(WINDOW_UPDATE, 0, 0, &0x4000_0000_u32.to_be_bytes());
        host.now += round_trip;
        host.frame(SETTINGS, ACK, 0, &[]);
        host.written();
        host
    }

    pub(super) fn new() -> Host {
        Host::with_window(65_535)
    }

    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.calls
            .receive(bytes, &self.router, self.now, &mut self.ready);
    }

    pub(super) fn frame(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.feed(&frame(kind, flags, stream, payload));
    }

    pub(super) fn headers(&mut self, stream: u32, path: &str, more: &[(&str, &str)], flags: u8) {
        let block = header_block(path, more);
        self.frame(HEADERS, END_HEADERS | flags, stream, &block);
    }

    /// Starts a call. For a unary call, also sends the whole request.
    pub(super) fn call(&mut self, stream: u32, path: &str) -> CallId {
        self.headers(stream, path, &[GRPC], 0);
        if path == UNARY {
            self.frame(DATA, END_STREAM, stream, &message(b"request"));
        }
        self.ready.pop().expect("the call must be ready").call()
    }

    /// Drains the output and returns it as bytes.
    pub(super) fn written_bytes(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        loop {
            self.calls.resume();
            let output = self.calls.output();
            if output.is_empty() {
                return bytes;
            }
            let slice = output.first_slice();
            bytes.extend(slice);
            let count = slice.len();
            output.written(count);
        }
    }

    pub(super) fn written(&mut self) -> Vec<Frame> {
        let bytes = self.written_bytes();
        let (mut rest, mut frames) = (&bytes[..], Vec::new());
        while let Some((&[a, b, c, kind, flags, d, e, f, g], after)) = rest.split_first_chunk() {
            let (payload, after) = after.split_at(u32::from_be_bytes([0, a, b, c]) as usize);
            frames.push(Frame {
                kind,
                flags,
                stream: u32::from_be_bytes([d, e, f, g]),
                payload: payload.to_vec(),
            });
            rest = after;
        }
        assert!(rest.is_empty());
        frames
    }

    pub(super) fn fields(&mut self, frame: &Frame) -> Vec<String> {
        let mut fields = Vec::new();
        let mut block = frame.payload.clone();
        self.headers.decode(&mut block, &mut fields).unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        let joined = |(name, value, _)| format!("{}: {}", text(name), text(value));
        fields.into_iter().map(joined).collect()
    }

    pub(super) fn poll_message(&mut self, call: CallId) -> Poll<Result<Option<Bytes>, Status>> {
        let mut cx = Context::from_waker(Waker::noop());
        self.calls.poll_message(call, &mut cx)
    }
}

/// The body of one stream.
pub(super) fn body(frames: &[Frame], stream: u32) -> Vec<u8> {
    let data = |frame: &&Frame| frame.kind == DATA && frame.stream == stream;
    let payloads = frames.iter().filter(data).map(|frame| &frame.payload[..]);
    payloads.collect::<Vec<_>>().concat()
}
