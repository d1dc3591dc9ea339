//! Malformed and abusive HTTP/2. Each attack must be rejected or have its connection closed, while the server keeps serving another
//! client and uses little extra memory.

use std::time::Duration;

use reeve_testing::background_client::BackgroundClient;
use reeve_testing::http2::*;
use reeve_testing::process::resident_bytes;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::Random;
use reeve_testing::scheduler;
use reeve_testing::server::{Launch, Server};

/// Time limit for the server to close a connection after a protocol violation.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The allowed memory growth over all attacks.
const MAX_MEMORY_GROWTH: u64 = 64 << 20;
const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";

/// What an attack sends.
type SendFn = fn(&mut Connection);

/// One attack over one connection.
struct Attack {
    name: &'static str,
    /// Whether the server must close the connection.
    fatal: bool,
    run: SendFn,
}

const ATTACKS: &[Attack] = &[
    Attack {
        name: "data on stream 0",
        fatal: true,
        run: |connection| {
            connection.send(&frame(DATA, 0, 0, b"data"));
        },
    },
    Attack {
        name: "headers on an even stream",
        fatal: true,
        run: |connection| {
            connection.send(&frame(HEADERS, END_HEADERS, 2, &call_headers(RANGE)));
        },
    },
    Attack {
        name: "a decreasing stream ID",
        fatal: true,
        run: |connection| {
            connection.send(&frame(HEADERS, END_HEADERS, 9, &call_headers(RANGE)));
            connection.send(&frame(HEADERS, END_HEADERS, 3, &call_headers(RANGE)));
        },
    },
    Attack {
        name: "a frame longer than allowed",
        fatal: true,
        run: |connection| {
            connection.send(&frame(HEADERS, END_HEADERS, 1, &call_headers(PUT)));
            connection.send(&frame(DATA, 0, 1, &vec![0; 1 << 20]));
        },
    },
    Attack {
        name: "SETTINGS with an invalid length",
        fatal: true,
        run: |connection| {
            connection.send(&frame(SETTINGS, 0, 0, b"12345"));
        },
    },
    Attack {
        name: "SETTINGS with an invalid window size",
        fatal: true,
        run: |connection| {
            connection.send(&frame(SETTINGS, 0, 0, &[0, 4, 0xff, 0xff, 0xff, 0xff]));
        },
    },
    Attack {
        name: "PING with an invalid length",
        fatal: true,
        run: |connection| {
            connection.send(&frame(PING, 0, 0, b"1234"));
        },
    },
    Attack {
        name: "PUSH_PROMISE from a client",
        fatal: true,
        run: |connection| {
            connection.send(&frame(PUSH_PROMISE, END_HEADERS, 1, &[0, 0, 0, 2]));
        },
    },
    Attack {
        name: "CONTINUATION without HEADERS",
        fatal: true,
        run: |connection| {
            connection.send(&frame(CONTINUATION, END_HEADERS, 1, &call_headers(RANGE)));
        },
    },
    Attack {
        name: "another frame inside a header block",
        fatal: true,
        run: |connection| {
            connection.send(&frame(HEADERS, 0, 1, &call_headers(RANGE)));
            connection.send(&frame(PING, 0, 0, b"12345678"));
        },
    },
    Attack {
        name: "flow-control window overflow",
        fatal: true,
        run: |connection| {
            let max_increment = 0x7fff_ffff_u32.to_be_bytes();
            connection.send(&frame(WINDOW_UPDATE, 0, 0, &max_increment));
            connection.send(&frame(WINDOW_UPDATE, 0, 0, &max_increment));
        },
    },
    Attack {
        name: "padding longer than the frame",
        fatal: true,
        run: |connection| {
            connection.send(&frame(HEADERS, END_HEADERS, 1, &call_headers(PUT)));
            connection.send(&frame(DATA, PADDED, 1, &[200, 1, 2, 3]));
        },
    },
    Attack {
        name: "a header index that does not exist",
        fatal: true,
        run: |connection| {
            connection.send(&frame(HEADERS, END_HEADERS, 1, &[0xff, 0xff, 0x7f]));
        },
    },
    Attack {
        name: "an unterminated HPACK integer",
        fatal: true,
        run: |connection| {
            connection.send(&frame(HEADERS, END_HEADERS, 1, &[0xff; 64]));
        },
    },
    Attack {
        name: "a header table of 4 GB",
        fatal: true,
        run: |connection| {
            connection.send(&frame(
                HEADERS,
                END_HEADERS,
                1,
                &[0x3f, 0xe0, 0xff, 0xff, 0xff, 0x0f],
            ));
        },
    },
    Attack {
        name: "a flood of continuations",
        fatal: true,
        run: |connection| {
            connection.send(&frame(HEADERS, 0, 1, &call_headers(RANGE)));
            let field = header_block(&[("x-filler", &"x".repeat(16_000))]);
            let filler = frame(CONTINUATION, 0, 1, &field);
            (0..10_000).all(|_| connection.send(&filler));
        },
    },
    Attack {
        name: "a flood of empty continuations",
        fatal: true,
        run: |connection| {
            connection.send(&frame(HEADERS, 0, 1, &call_headers(RANGE)));
            let filler = frame(CONTINUATION, 0, 1, &[]).repeat(1000);
            (0..1000).all(|_| connection.send(&filler));
        },
    },
    Attack {
        name: "many small references to one large header",
        fatal: false,
        run: |connection| {
            // A literal that is added to the dynamic table, followed by many references to it (HPACK bomb).
            let mut block = call_headers(RANGE);
            block.extend_from_slice(&[0x40, 1, b'x', 127, 0x81, 0x1e]);
            block.extend(std::iter::repeat_n(b'x', 127 + 0x81 - 128 + 0x1e * 128));
            block.extend(std::iter::repeat_n(0xbe, 10_000));
            connection.send(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &block));
        },
    },
    Attack {
        name: "rapid resets",
        fatal: false,
        run: |connection| {
            for stream in (1..200_000).step_by(2) {
                let mut frames = frame(HEADERS, END_HEADERS, stream, &call_headers(RANGE));
                frames.extend(frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]));
                if !connection.send(&frames) {
                    return;
                }
            }
        },
    },
    Attack {
        name: "a flood of pings whose responses are not read",
        fatal: false,
        run: |connection| {
            let pings = frame(PING, 0, 0, b"12345678").repeat(1000);
            (0..2000).all(|_| connection.send(&pings));
        },
    },
    Attack {
        name: "a flood of settings whose responses are not read",
        fatal: false,
        run: |connection| {
            let settings = frame(SETTINGS, 0, 0, &[0, 3, 0, 0, 0, 100]).repeat(1000);
            (0..2000).all(|_| connection.send(&settings));
        },
    },
    Attack {
        name: "a flood of empty data",
        fatal: false,
        run: |connection| {
            connection.send(&frame(HEADERS, END_HEADERS, 1, &call_headers(PUT)));
            let data = frame(DATA, 0, 1, &[]).repeat(1000);
            (0..1000).all(|_| connection.send(&data));
        },
    },
    Attack {
        name: "a message of 4 GB announced",
        fatal: false,
        run: |connection| {
            connection.send(&frame(HEADERS, END_HEADERS, 1, &call_headers(PUT)));
            connection.send(&frame(DATA, 0, 1, &[0, 0xff, 0xff, 0xff, 0xff, 1, 2, 3]));
        },
    },
    Attack {
        name: "a compressed message without an encoding",
        fatal: false,
        run: |connection| {
            connection.send(&frame(HEADERS, END_HEADERS, 1, &call_headers(PUT)));
            connection.send(&frame(DATA, END_STREAM, 1, &[1, 0, 0, 0, 1, 0]));
        },
    },
    Attack {
        name: "a call without a path",
        fatal: false,
        run: |connection| {
            let block = header_block(&[(":method", "POST"), (":scheme", "http")]);
            connection.send(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &block));
        },
    },
    Attack {
        name: "a call that is not gRPC",
        fatal: false,
        run: |connection| {
            let block = header_block(&[
                (":method", "POST"),
                (":scheme", "http"),
                (":path", RANGE),
                (":authority", "localhost"),
                ("content-type", "text/plain"),
            ]);
            connection.send(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &block));
        },
    },
    Attack {
        name: "100 calls whose responses are not read",
        fatal: false,
        run: |connection| {
            // Set the initial window to zero. The key's value is a megabyte.
            connection.send(&frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]));
            for stream in (1..200).step_by(2) {
                connection.send(&frame(HEADERS, END_HEADERS, stream, &call_headers(RANGE)));
                let request = message(b"\x0a\x05large");
                connection.send(&frame(DATA, END_STREAM, stream, &request));
            }
        },
    },
];

/// Attacks that are not HTTP/2 at all.
const GARBAGE: &[(&str, SendFn)] = &[
    ("random bytes", |connection| {
        let bytes = Random::new(1).bytes(1 << 20);
        connection.send(&bytes);
    }),
    ("a preface and random bytes", |connection| {
        connection.send(PREFACE);
        let bytes = Random::new(2).bytes(1 << 20);
        connection.send(&bytes);
    }),
    ("zeros", |connection| {
        connection.send(&vec![0; 1 << 20]);
    }),
    ("an unterminated HTTP/1.1 header", |connection| {
        connection.send(b"GET /health HTTP/1.1\r\nHost: localhost\r\nX-Filler: ");
        let filler = vec![b'x'; 1 << 16];
        (0..1024).all(|_| connection.send(&filler));
    }),
    ("HTTP/1.1 headers without limit", |connection| {
        connection.send(b"GET /health HTTP/1.1\r\nHost: localhost\r\n");
        let filler = b"X-Filler: x\r\n".repeat(1000);
        (0..5000).all(|_| connection.send(&filler));
    }),
    ("HTTP/1.1 to an unknown path", |connection| {
        connection.send(b"BREW /pot HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    }),
    ("a TLS handshake", |connection| {
        connection.send(&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3]);
        connection.send(&[7; 505]);
    }),
];

fn server_with_a_large_value() -> Server {
    let server = Launch::under_test().start();
    reeve_testing::run(async {
        let mut client = reeve_testing::grpc::Client::connect(&server.endpoint()).await;
        client
            .put(b"large", &vec![b'v'; 1 << 20])
            .await
            .expect("put failed");
    });
    server
}

#[test]
fn invalid_frames() {
    let _permit = scheduler::shared();
    // etcd keeps some of these connections open.
    if !only_for_reeve("invalid_frames") {
        return;
    }
    let mut server = server_with_a_large_value();
    let background = BackgroundClient::start(server.endpoint());
    let before = resident_bytes(server.pid());
    let mut failures = Vec::new();
    let mut left_open = Vec::new();
    for attack in ATTACKS {
        let mut connection = Connection::open(&server.endpoint());
        (attack.run)(&mut connection);
        let timeout = if attack.fatal {
            CLOSE_TIMEOUT
        } else {
            Duration::from_millis(300)
        };
        let end = connection.drain(timeout);
        if attack.fatal && end == End::Open {
            failures.push(format!("{}: the connection is still open", attack.name));
        }
        assert!(
            server.is_running(),
            "{} crashed the server:\n{}",
            attack.name,
            server.printed()
        );
        let growth = resident_bytes(server.pid()).saturating_sub(before);
        if growth > MAX_MEMORY_GROWTH {
            failures.push(format!(
                "{}: memory has grown by {growth} bytes",
                attack.name
            ));
        }
        // Connections that may stay open are held until the end of the test.
        left_open.push(connection);
    }
    let stats = background.finish();
    if stats.slowest > Duration::from_secs(20) {
        failures.push(format!("another client waited: {stats:?}"));
    }
    assert!(
        failures.is_empty(),
        "{}\n{}",
        failures.join("\n"),
        server.printed()
    );
}

#[test]
fn garbage_instead_of_http2() {
    let _permit = scheduler::shared();
    // etcd keeps some of these connections open.
    if !only_for_reeve("garbage_instead_of_http2") {
        return;
    }
    let mut server = Launch::under_test().start();
    let background = BackgroundClient::start(server.endpoint());
    let before = resident_bytes(server.pid());
    let mut failures = Vec::new();
    for (name, attack) in GARBAGE {
        let mut connection = Connection::without_preface(&server.endpoint());
        attack(&mut connection);
        if connection.drain(CLOSE_TIMEOUT) == End::Open {
            failures.push(format!("{name}: the connection is still open"));
        }
        assert!(
            server.is_running(),
            "{name} crashed the server:\n{}",
            server.printed()
        );
        let growth = resident_bytes(server.pid()).saturating_sub(before);
        if growth > MAX_MEMORY_GROWTH {
            failures.push(format!("{name}: memory has grown by {growth} bytes"));
        }
    }
    background.finish();
    assert!(
        failures.is_empty(),
        "{}\n{}",
        failures.join("\n"),
        server.printed()
    );
}
