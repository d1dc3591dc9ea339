//! Valid requests and responses.

use crate::support::*;
use bytes::Bytes;
use reeve_http2::{Config, ContentKind, ErrorCode, Event, FieldKind, Method, StreamClosed};

fn unary(stream: u32, payload: &[u8]) -> Vec<u8> {
    let headers = frame(HEADERS, END_HEADERS, stream, &header_block(&CALL));
    [headers, frame(DATA, END_STREAM, stream, &message(payload))].concat()
}

#[test]
fn a_unary_call_produces_two_events_and_three_response_frames() {
    let mut client = Client::new();
    let events = client.ok(&unary(1, b"question"));
    let [
        Event::Request {
            stream,
            head,
            timeout: None,
            end_stream: false,
        },
        Event::Data {
            stream: same,
            piece,
            end_stream: true,
        },
    ] = &events[..]
    else {
        panic!("{events:?}");
    };
    assert_eq!(stream, same);
    assert_eq!((head.method(), head.path()), (Method::Post, PUT.as_bytes()));
    assert_eq!(
        (head.content_kind(), head.te_trailers()),
        (ContentKind::Grpc, true)
    );
    assert_eq!(head.authority(), Some(&b"localhost:2379"[..]));
    assert_eq!(client.input[piece.range()], message(b"question"));

    assert_eq!(
        client.connection.respond_unary(*stream, &[b"ans", b"wer"]),
        Ok(true)
    );
    assert_eq!(
        client.connection.respond_unary(*stream, &[b"again"]),
        Err(StreamClosed)
    );
    let frames = client.output();
    let kinds: Vec<_> = frames
        .iter()
        .map(|frame| (frame.kind, frame.flags))
        .collect();
    assert_eq!(
        kinds,
        [
            (HEADERS, END_HEADERS),
            (DATA, 0),
            (HEADERS, END_HEADERS | END_STREAM)
        ]
    );
    assert_eq!(frames[1].payload, message(b"answer"));
    assert_eq!(client.connection.open_streams(), 0);
}

#[test]
fn input_may_be_split_anywhere() {
    let whole = [
        PREFACE.to_vec(),
        frame(SETTINGS, 0, 0, &[]),
        unary(1, b"one"),
        unary(3, b"two"),
    ];
    let whole = whole.concat();
    for size in 1..whole.len() {
        let mut client = Client::before_preface(Config::default());
        let mut bodies: [Vec<u8>; 2] = Default::default();
        let (mut requests, mut ended_streams) = (0, 0);
        for chunk in whole.chunks(size) {
            for event in client.ok(chunk) {
                match event {
                    Event::Request { .. } => requests += 1,
                    Event::Data {
                        stream,
                        piece,
                        end_stream,
                    } => {
                        bodies[stream.id() as usize / 2].extend(&chunk[piece.range()]);
                        ended_streams += u32::from(end_stream);
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        assert_eq!(
            (requests, ended_streams),
            (2, 2),
            "input split into {size}-byte chunks"
        );
        assert_eq!(bodies, [message(b"one"), message(b"two")]);
    }
}

#[test]
fn later_responses_use_one_byte_per_header_field() {
    let mut client = Client::new();
    for (stream, lengths) in [(1, (19, 15)), (3, (2, 1)), (5, (2, 1))] {
        let handle = client.call(stream, true);
        assert!(client.connection.respond_unary(handle, &[]).unwrap());
        let frames = client.output();
        assert_eq!((frames[0].payload.len(), frames[2].payload.len()), lengths);
    }
}

#[test]
fn equal_requests_share_one_head_whatever_their_timeout() {
    let mut client = Client::new();
    let mut heads = Vec::new();
    for (stream, timeout) in [(1, "1S"), (3, "1S"), (5, "2S")] {
        let block = header_block(&[&CALL[..], &[("grpc-timeout", timeout)]].concat());
        let events = client.ok(&frame(HEADERS, END_HEADERS, stream, &block));
        let [
            Event::Request {
                head,
                timeout: Some(field),
                ..
            },
        ] = &events[..]
        else {
            panic!("{events:?}");
        };
        assert_eq!(field.value(), timeout.as_bytes());
        assert_eq!(head.find(FieldKind::GrpcTimeout), None);
        head.set_memo(head.memo() + 1);
        heads.push(head.clone());
    }
    assert_eq!(heads[0].memo(), 3, "the requests must share one memo");
    assert!(std::rc::Rc::ptr_eq(&heads[0], &heads[1]));
    assert!(std::rc::Rc::ptr_eq(&heads[0], &heads[2]));
}

#[test]
fn an_immediate_failure_is_a_trailers_only_response() {
    let mut client = Client::new();
    let handle = client.call(1, true);
    client
        .connection
        .send_trailers(handle, 5, "etcdserver: nö 100 %")
        .unwrap();
    let frames = client.output();
    assert_eq!(frames.len(), 1);
    assert_eq!(frames[0].flags, END_HEADERS | END_STREAM);
    let text = frames[0].payload.escape_ascii().to_string();
    assert!(text.contains("grpc-status\\x015"), "{text}");
    assert!(text.contains("etcdserver: n%C3%B6 100 %25"), "{text}");
}

#[test]
fn a_long_status_message_is_truncated() {
    let mut client = Client::new();
    let handle = client.call(1, true);
    client
        .connection
        .send_trailers(handle, 2, &"ä".repeat(20_000))
        .unwrap();
    let frames = client.output();
    assert_eq!(frames.len(), 1);
    assert_eq!(
        (frames[0].kind, frames[0].flags),
        (HEADERS, END_STREAM | END_HEADERS)
    );
    // Each character is encoded as six bytes, and none is split.
    let text = frames[0].payload.escape_ascii().to_string();
    assert_eq!(text.matches("%C3%A4").count(), 7 * 1024 / 6);
    assert!(frames[0].payload.len() < 8 * 1024);
}

#[test]
fn headers_longer_than_a_frame_are_continued() {
    let mut client = Client::new();
    let handle = client.call(1, true);
    let long = [b'~'; 20_000];
    client
        .connection
        .send_headers(handle, 200, &[("x-long", &long)], true)
        .unwrap();
    let frames = client.output();
    let kinds: Vec<_> = frames.iter().map(|frame| frame.kind).collect();
    assert_eq!(kinds, [HEADERS, CONTINUATION]);
    assert_eq!(
        (frames[0].flags, frames[1].flags),
        (END_STREAM, END_HEADERS)
    );
    assert_eq!(frames[0].payload.len(), 16_384);
}

#[test]
fn plain_requests_are_delivered_as_well() {
    let mut client = Client::new();
    let fields = [
        (":method", "GET"),
        (":scheme", "http"),
        (":path", "/health"),
        ("host", "h"),
    ];
    let events = client.ok(&frame(
        HEADERS,
        END_HEADERS | END_STREAM,
        1,
        &header_block(&fields),
    ));
    let [
        Event::Request {
            stream,
            head,
            end_stream: true,
            ..
        },
    ] = &events[..]
    else {
        panic!("{events:?}");
    };
    assert_eq!(
        (head.method(), head.content_kind()),
        (Method::Get, ContentKind::None)
    );
    assert_eq!(head.authority(), Some(&b"h"[..]));
    let connection = &mut client.connection;
    connection
        .send_headers(*stream, 503, &[("content-type", b"text/plain")], false)
        .unwrap();
    let mut text = Bytes::from_static(b"not well");
    assert_eq!(connection.send_data(*stream, &mut text, true), Ok(8));
    let frames = client.output();
    assert_eq!(frames[0].payload[..6], *b"\x08\x03503\x00");
    assert_eq!(
        (frames[1].flags, &frames[1].payload[..]),
        (END_STREAM, &b"not well"[..])
    );
}

#[test]
fn an_early_response_resets_the_request() {
    let mut client = Client::new();
    let handle = client.call(1, false);
    client.connection.send_trailers(handle, 3, "no").unwrap();
    let frames = client.output();
    assert_eq!((frames[1].kind, frames[1].number()), (RST_STREAM, 0));
    // Data and trailers that were already in flight are not errors.
    assert!(client.ok(&frame(DATA, 0, 1, &[0; 100])).is_empty());
    let trailers = header_block(&[("x", "y")]);
    assert!(
        client
            .ok(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &trailers))
            .is_empty()
    );
}

#[test]
fn request_trailers_end_the_request() {
    let mut client = Client::new();
    let handle = client.call(1, false);
    let trailers = header_block(&[("x-checksum", "1")]);
    let events = client.ok(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &trailers));
    let [
        Event::Data {
            stream,
            piece,
            end_stream: true,
        },
    ] = events[..]
    else {
        panic!("{events:?}");
    };
    assert_eq!(stream, handle);
    assert!(piece.is_empty());
}

#[test]
fn padding_is_stripped_and_its_window_is_returned() {
    let mut client = Client::new();
    let handle = client.call(1, false);
    let mut payload = vec![200];
    payload.extend(b"hello");
    payload.extend([0; 200]);
    for _ in 0..400 {
        let events = client.ok(&frame(DATA, PADDED, 1, &payload));
        let [
            Event::Data {
                piece,
                end_stream: false,
                ..
            },
        ] = events[..]
        else {
            panic!("{events:?}");
        };
        assert_eq!(client.input[piece.range()], *b"hello");
        client.connection.consumed(handle, 5).unwrap();
    }
    let events = client.ok(&frame(DATA, PADDED | END_STREAM, 1, &[3, 0, 0, 0]));
    assert!(
        matches!(
            events[..],
            [Event::Data {
                end_stream: true,
                ..
            }]
        ),
        "{events:?}"
    );
}

#[test]
fn graceful_shutdown_serves_requests_in_flight() {
    let mut client = Client::new();
    let first = client.call(1, true);
    client.connection.shut_down();
    let frames = client.output();
    assert_eq!(
        (frames[0].kind, &frames[0].payload[..4]),
        (GOAWAY, &[0x7f, 255, 255, 255][..])
    );
    assert_eq!(frames[1].kind, PING);
    let second = client.call(3, true);
    client.ok(&frame(PING, ACK, 0, &frames[1].payload));
    let frames = client.output();
    assert_eq!(
        (frames[0].kind, &frames[0].payload[..4]),
        (GOAWAY, &[0, 0, 0, 3][..])
    );
    assert!(
        client
            .ok(&frame(HEADERS, END_HEADERS, 5, &header_block(&CALL)))
            .is_empty()
    );
    assert!(client.ok(&frame(DATA, END_STREAM, 5, &[0; 9])).is_empty());
    assert!(client.output().is_empty());
    for stream in [first, second] {
        assert!(!client.connection.is_drained());
        client.connection.respond_unary(stream, &[]).unwrap();
    }
    assert!(client.connection.is_drained());
    assert!(client.connection.error().is_none());
}

#[test]
fn pings_are_acknowledged_and_pongs_reported() {
    let mut client = Client::new();
    assert!(client.ok(&frame(PING, 0, 0, b"12345678")).is_empty());
    let frames = client.output();
    assert_eq!(
        (frames[0].flags, &frames[0].payload[..]),
        (ACK, &b"12345678"[..])
    );
    client.connection.ping(*b"abcdefgh");
    assert_eq!(client.output()[0].payload, b"abcdefgh");
    let events = client.ok(&frame(PING, ACK, 0, b"abcdefgh"));
    assert!(matches!(events[..], [Event::Pong { payload }] if &payload == b"abcdefgh"));
}

#[test]
fn a_reset_is_reported_and_invalidates_the_handle() {
    let mut client = Client::new();
    let handle = client.call(1, true);
    let events = client.ok(&frame(RST_STREAM, 0, 1, &8_u32.to_be_bytes()));
    assert!(
        matches!(
            events[..],
            [Event::Reset {
                code: ErrorCode::CANCEL,
                ..
            }]
        ),
        "{events:?}"
    );
    assert_eq!(
        client.connection.send_message(handle, &[b"late"]),
        Err(StreamClosed)
    );
    assert_eq!(
        client.connection.send_trailers(handle, 0, ""),
        Err(StreamClosed)
    );
    assert_eq!(
        client.connection.reset(handle, ErrorCode::CANCEL),
        Err(StreamClosed)
    );
    assert!(client.output().is_empty());
}

#[test]
fn a_client_goaway_is_reported() {
    let mut client = Client::new();
    let handle = client.call(1, true);
    let events = client.ok(&frame(GOAWAY, 0, 0, &[0, 0, 0, 0, 0, 0, 0, 2, b'x']));
    assert!(matches!(
        events[..],
        [Event::PeerGoAway {
            code: ErrorCode::INTERNAL_ERROR
        }]
    ));
    assert!(client.connection.respond_unary(handle, &[]).unwrap());
}

/// The stream and payload length of each DATA frame.
fn data_frames(frames: &[Frame]) -> Vec<(u32, usize)> {
    let data = frames.iter().filter(|frame| frame.kind == DATA);
    data.map(|frame| (frame.stream, frame.payload.len()))
        .collect()
}

#[test]
fn consecutive_messages_of_a_stream_share_data_frames() {
    let mut client = Client::new();
    let stream = client.call(1, false);
    let mut expected = Vec::new();
    for number in 0..2000_u32 {
        let payload = [&number.to_be_bytes()[..], b"renewed"];
        assert_eq!(client.connection.send_message(stream, &payload), Ok(true));
        expected.extend(message(&payload.concat()));
    }
    // This piece is large enough to be shared instead of copied.
    let mut piece = Bytes::from(vec![7; 500 + reeve_http2::limits::COPY_BYTES]);
    let frames = client.output();
    assert_eq!(data_frames(&frames), [(1, 16_384), (1, 15_616)]);
    assert_eq!(body(&frames), expected);

    let expected = [&message(b"a"), &piece[..], &message(b"b")].concat();
    assert_eq!(client.connection.send_message(stream, &[b"a"]), Ok(true));
    let length = piece.len();
    let sent = client.connection.send_data(stream, &mut piece, false);
    assert_eq!(sent, Ok(length));
    assert_eq!(client.connection.send_message(stream, &[b"b"]), Ok(true));
    let frames = client.output();
    assert_eq!(data_frames(&frames), [(1, expected.len())]);
    assert_eq!(body(&frames), expected);
}

#[test]
fn a_data_frame_is_not_extended_after_another_frame_or_a_partial_write() {
    let mut client = Client::new();
    let streams = [client.call(1, false), client.call(3, false)];
    let send = |client: &mut Client, index: usize| {
        let sent = client.connection.send_message(streams[index], &[b"x"]);
        assert_eq!(sent, Ok(true));
    };
    for index in [0, 1, 0, 0] {
        send(&mut client, index);
    }
    client.ok(&frame(PING, 0, 0, &[0; 8]));
    send(&mut client, 0);
    let frames = client.output();
    assert_eq!(data_frames(&frames), [(1, 6), (3, 6), (1, 12), (1, 6)]);

    // The SETTINGS acknowledgement replaces the nine written bytes, so the length of the output does not reveal the write.
    send(&mut client, 0);
    let mut bytes = client.output_bytes(9);
    client.ok(&frame(SETTINGS, 0, 0, &[]));
    send(&mut client, 0);
    bytes.extend(client.output_bytes(usize::MAX));
    assert_eq!(data_frames(&parse(&bytes)), [(1, 6), (1, 6)]);
}
