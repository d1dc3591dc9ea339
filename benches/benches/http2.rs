//! Microbenchmarks of server-side HTTP/2 without sockets: parsing and responding to batches of unary calls, decoding several styles
//! of header block, and sending events on an open stream.
#![allow(missing_docs, clippy::unwrap_used)]

use std::hint::black_box;
use std::time::Duration;

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use httlib_hpack::Encoder;
use reeve_http2::grpc::Messages;
use reeve_http2::{Config, Connection, Event, PREFACE, StreamHandle};
use reeve_testing::http2::frame;

/// Calls per connection.
const CALLS: u32 = 2_000;
/// Maximum message size in bytes.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// How a client encodes its request headers.
#[derive(Clone, Copy, PartialEq)]
enum HeaderStyle {
    /// Every field is indexed, as grpc-go and h2load do.
    Indexed,
    /// The path is a literal in every request, as with Rust's h2.
    LiteralPath,
    /// Like `Indexed`, plus a unique `grpc-timeout` that is added to the HPACK table, as grpc-go does for requests with deadlines.
    Timeouts,
    /// No field is indexed, so every string is Huffman-decoded in every request.
    Literals,
}

const STYLES: [(&str, HeaderStyle); 4] = [
    ("indexed", HeaderStyle::Indexed),
    ("literal path", HeaderStyle::LiteralPath),
    ("timeouts", HeaderStyle::Timeouts),
    ("literals", HeaderStyle::Literals),
];

fn block(encoder: &mut Encoder<'_>, style: HeaderStyle, call: u32) -> Vec<u8> {
    const HUFFMAN: u8 = Encoder::HUFFMAN_NAME | Encoder::HUFFMAN_VALUE;
    const INDEXED: u8 = Encoder::BEST_FORMAT | Encoder::WITH_INDEXING | HUFFMAN;
    let (all, path) = match style {
        HeaderStyle::LiteralPath => (INDEXED, INDEXED & !Encoder::WITH_INDEXING),
        HeaderStyle::Literals => (HUFFMAN, HUFFMAN),
        _ => (INDEXED, INDEXED),
    };
    let timeout = format!("{}u", 1_000_000 - call);
    let mut fields = vec![
        (":method", "POST", INDEXED),
        (":scheme", "http", INDEXED),
        (":path", "/etcdserverpb.KV/Range", path),
        (":authority", "127.0.0.1:2379", all),
        ("content-type", "application/grpc", all),
        ("user-agent", "grpc-go/1.79.0", all),
        ("te", "trailers", all),
    ];
    if style == HeaderStyle::Timeouts {
        fields.push(("grpc-timeout", &timeout, INDEXED));
    }
    let mut block = Vec::new();
    for (name, value, flags) in fields {
        let field = (name.as_bytes().to_vec(), value.as_bytes().to_vec(), flags);
        assert!(encoder.encode(field, &mut block).is_ok());
    }
    block
}

/// The client's connection preface, with flow-control windows large enough never to be exhausted.
fn preface() -> Vec<u8> {
    let window = 1_u32 << 30;
    let window_setting = [&[0, 4][..], &window.to_be_bytes()].concat();
    let parts = [
        PREFACE.to_vec(),
        frame(4, 0, 0, &window_setting),
        frame(8, 0, 0, &window.to_be_bytes()),
    ];
    parts.concat()
}

/// The client's bytes, split into socket reads of `per_read` calls with `payload`-byte messages.
fn calls(style: HeaderStyle, payload: usize, per_read: u32) -> Vec<Vec<u8>> {
    let mut encoder = Encoder::with_dynamic_size(4_096);
    let message = [&[0][..], &(payload as u32).to_be_bytes(), &vec![7; payload]].concat();
    let read = |first: u32| {
        let mut read = Vec::new();
        for call in first..first + per_read {
            let stream = 2 * call + 1;
            read.extend(frame(1, 4, stream, &block(&mut encoder, style, call)));
            read.extend(frame(0, 1, stream, &message));
        }
        read
    };
    (0..CALLS).step_by(per_read as usize).map(read).collect()
}

fn open_connection() -> Connection {
    let mut connection = Connection::new(Config::default(), Duration::ZERO);
    let received = connection.receive(Duration::ZERO, &preface(), &mut Vec::new());
    assert_eq!(received, Ok(()));
    drain(&mut connection);
    connection
}

/// Drops the output, as if it had been written.
fn drain(connection: &mut Connection) {
    let output = connection.output();
    black_box(output.first_slice());
    output.written(output.len());
}

/// Extracts the message of every request whose final DATA frame is in `input`, and calls `each` with its stream. Returns the number
/// of requests.
fn handle_requests(
    events: &mut Vec<Event>,
    input: &[u8],
    mut each: impl FnMut(StreamHandle),
) -> u32 {
    let mut count = 0;
    for event in events.drain(..) {
        if let Event::Data {
            stream,
            end_stream: true,
            piece,
        } = event
        {
            let mut body = &input[piece.range()];
            let message = Messages::default().next(&mut body, MAX_MESSAGE_BYTES);
            black_box(message.unwrap().unwrap().as_slice());
            each(stream);
            count += 1;
        }
    }
    count
}

/// Parses unary calls and responds to them.
fn unary(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("http2/unary call");
    group.throughput(Throughput::Elements(u64::from(CALLS)));
    let shapes = [(0, 10), (256, 1), (256, 10), (256, 100)];
    for (name, style) in STYLES {
        for (payload, per_read) in shapes {
            // Vary the calls per read for only one style, because that number has little effect on header decoding.
            if style != HeaderStyle::Indexed && per_read != 10 {
                continue;
            }
            let reads = calls(style, payload, per_read);
            let response = vec![1; payload];
            let mut events = Vec::new();
            let name = format!("{name}, {payload} B, {per_read} requests per read");
            group.bench_function(name, |bencher| {
                bencher.iter_batched(
                    open_connection,
                    |mut connection| {
                        let mut response_count = 0;
                        for read in &reads {
                            let received = connection.receive(Duration::ZERO, read, &mut events);
                            assert_eq!(received, Ok(()));
                            response_count += handle_requests(&mut events, read, |stream| {
                                let sent = connection.respond_unary(stream, &[&response]);
                                assert_eq!(sent, Ok(true));
                            });
                            drain(&mut connection);
                        }
                        assert_eq!(response_count, CALLS);
                        connection
                    },
                    BatchSize::SmallInput,
                );
            });
        }
    }
    group.finish();
}

/// Only the request side: parsing frames, headers and messages.
fn requests(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("http2/request");
    group.throughput(Throughput::Elements(u64::from(CALLS)));
    for (name, style) in STYLES {
        let reads = calls(style, 256, 10);
        let mut events = Vec::new();
        group.bench_function(format!("{name}, 256 B"), |bencher| {
            bencher.iter_batched(
                open_connection,
                |mut connection| {
                    let mut request_count = 0;
                    for read in &reads {
                        let received = connection.receive(Duration::ZERO, read, &mut events);
                        assert_eq!(received, Ok(()));
                        request_count += handle_requests(&mut events, read, |_| {});
                    }
                    assert_eq!(request_count, CALLS);
                    connection
                },
                BatchSize::SmallInput,
            );
        });
    }
    group.finish();
}

/// A connection with one open streaming call.
fn open_watch_stream() -> (Connection, StreamHandle) {
    let mut connection = open_connection();
    let mut encoder = Encoder::with_dynamic_size(4_096);
    let message = [0, 0, 0, 0, 1, 7];
    let request = [
        frame(1, 4, 1, &block(&mut encoder, HeaderStyle::Indexed, 0)),
        frame(0, 0, 1, &message),
    ];
    let mut events = Vec::new();
    let received = connection.receive(Duration::ZERO, &request.concat(), &mut events);
    assert_eq!(received, Ok(()));
    let stream = events.iter().find_map(|event| match event {
        Event::Request { stream, .. } => Some(*stream),
        _ => None,
    });
    (connection, stream.unwrap())
}

/// Sends watch events on an open stream, ten per socket write.
fn stream(criterion: &mut Criterion) {
    const PER_WRITE: u32 = 10;
    let mut group = criterion.benchmark_group("http2/message on a stream");
    group.throughput(Throughput::Elements(u64::from(CALLS)));
    for payload in [64, 400] {
        let message = vec![1; payload];
        group.bench_function(format!("{payload} B"), |bencher| {
            bencher.iter_batched(
                open_watch_stream,
                |(mut connection, stream)| {
                    for number in 0..CALLS {
                        assert_eq!(connection.send_message(stream, &[&message]), Ok(true));
                        if number % PER_WRITE == PER_WRITE - 1 {
                            drain(&mut connection);
                        }
                    }
                    connection
                },
                BatchSize::SmallInput,
            );
        });
    }
    group.finish();
}

criterion_group!(benches, unary, requests, stream);
criterion_main!(benches);
