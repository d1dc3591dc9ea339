//! Tests of calls without a socket: rejections, flow control, deadlines and shutdown.

use super::{calls::ReadyCall, limits::STREAM_WINDOW, test_host::*};
use crate::protocols::grpc::{Code, Status, compress};
use bytes::Bytes;
use reeve_http2::grpc::{compressed_prefix, prefix};
use std::{task::Poll, time::Duration};

#[test]
fn a_unary_call_completes() {
    let mut host = Host::new();
    host.headers(1, UNARY, &[GRPC, ("token", "x.7")], 0);
    assert!(host.ready.is_empty());
    host.frame(DATA, END_STREAM, 1, &message(b"request"));
    let Some(ReadyCall::Unary {
        call,
        context,
        request,
        ..
    }) = host.ready.pop()
    else {
        panic!("expected a ready unary call")
    };
    assert_eq!(request.message, b"request"[..]);
    assert_eq!(context.path(), UNARY);
    assert_eq!(context.metadata().get("token"), Some("x.7"));
    assert_eq!(context.metadata().get("other"), None);
    host.calls.finish(call, Ok(Some(Bytes::from("answer"))));
    let frames = host.written();
    assert_eq!(body(&frames, 1), message(b"answer"));
    assert_eq!(
        host.fields(&frames[0]),
        [":status: 200", "content-type: application/grpc"]
    );
    assert_eq!(host.fields(&frames[2]), ["grpc-status: 0"]);
    assert!(!host.calls.is_open(call));
}

/// etcd's clients can be configured to compress requests.
#[test]
fn compressed_requests_get_compressed_responses() {
    let mut host = Host::new();
    let text = b"compressible ".repeat(50);
    let compressed = compress(&text).unwrap();
    let framed = [&compressed_prefix(compressed.len() as u32)[..], &compressed].concat();
    host.headers(1, UNARY, &[GRPC, ("grpc-encoding", "gzip")], 0);
    host.frame(DATA, END_STREAM, 1, &framed);
    let ready = host.ready.pop().unwrap();
    let call = ready.call();
    assert_eq!(host.serve(ready).unwrap(), text);
    host.calls.finish(call, Ok(Some(Bytes::from(text.clone()))));
    let frames = host.written();
    let headers = [
        ":status: 200",
        "content-type: application/grpc",
        "grpc-encoding: gzip",
    ];
    assert_eq!(host.fields(&frames[0]), headers);
    assert_eq!(body(&frames, 1), framed);
    assert_eq!(host.fields(frames.last().unwrap()), ["grpc-status: 0"]);
    // Responses on a stream are compressed too, except for small messages.
    host.headers(3, STREAMING, &[GRPC, ("grpc-encoding", "gzip")], 0);
    host.frame(DATA, 0, 3, &framed);
    let Some(ReadyCall::Streaming { call, .. }) = host.ready.pop() else {
        panic!("expected a ready streaming call")
    };
    assert!(host.poll_message(call) == Poll::Ready(Ok(Some(text.clone().into()))));
    for response in [Bytes::from(text), Bytes::from("short")] {
        let before = Some(prefix(response.len() as u32));
        host.calls.send(call, before, response).unwrap();
    }
    let frames = host.written();
    assert_eq!(host.fields(&frames[0]), headers);
    assert_eq!(body(&frames, 3), [framed, message(b"short")].concat());
}

#[test]
fn invalid_calls_get_the_errors_of_grpc_go() {
    let mut host = Host::new();
    let mut stream = 1;
    let mut refused = |path, more: &[_], expected: &[&str]| {
        host.headers(stream, path, more, END_STREAM);
        let frames = host.written();
        assert_eq!(host.fields(&frames[0]), expected);
        assert!(frames.last().unwrap().flags & END_STREAM != 0);
        assert!(host.ready.is_empty());
        stream += 2;
        body(&frames, stream - 2)
    };
    let grpc = "content-type: application/grpc";
    let plain = "content-type: text/plain; charset=utf-8";
    let text = refused(UNARY, &[], &[":status: 415", plain]);
    assert_eq!(text, b"invalid gRPC request content-type \"\"\n");
    let text = refused(
        UNARY,
        &[("content-type", "text/html")],
        &[":status: 415", plain],
    );
    assert_eq!(text, b"invalid gRPC request content-type \"text/html\"\n");
    let failure =
        "grpc-message: malformed grpc-timeout: transport: timeout unit is not recognized: \"5x\"";
    refused(
        UNARY,
        &[GRPC, ("grpc-timeout", "5x")],
        &[":status: 400", grpc, "grpc-status: 13", failure],
    );
    let failure = "grpc-message: context deadline exceeded";
    refused(
        UNARY,
        &[GRPC, ("grpc-timeout", "0n")],
        &[":status: 200", grpc, "grpc-status: 4", failure],
    );
    let failure = "grpc-message: unknown method X for service a.B";
    refused(
        "/a.B/X",
        &[GRPC],
        &[":status: 200", grpc, "grpc-status: 12", failure],
    );
    let failure = "grpc-message: the request has no message";
    refused(
        UNARY,
        &[GRPC],
        &[":status: 200", grpc, "grpc-status: 13", failure],
    );
    // A gRPC request with the method GET.
    let block = header_block(UNARY, &[GRPC]);
    let block = [&[0x82], &block[1..]].concat();
    host.frame(HEADERS, END_HEADERS | END_STREAM, stream, &block);
    let frames = host.written();
    let failure =
        "grpc-message: Received a HEADERS frame with :method \"GET\" which should be POST";
    assert_eq!(
        host.fields(&frames[0]),
        [":status: 405", grpc, "grpc-status: 13", failure]
    );
}

#[test]
fn a_request_that_is_not_grpc_is_answered_when_it_is_complete() {
    let mut host = Host::new();
    host.headers(1, UNARY, &[], 0);
    host.frame(DATA, 0, 1, b"{}");
    assert!(host.written().is_empty());
    host.frame(DATA, END_STREAM, 1, b"{}");
    let frames = host.written();
    assert_eq!(frames.last().unwrap().flags & END_STREAM, END_STREAM);
}

#[test]
fn rapid_reset_starts_no_handler_and_is_cut_off() {
    // The HTTP/2 Rapid Reset attack, CVE-2023-44487.
    let mut host = Host::new();
    let mut rounds = 0;
    while !host.calls.is_finished() {
        let stream = 2 * rounds + 1;
        let attack = [
            frame(HEADERS, END_HEADERS, stream, &header_block(UNARY, &[GRPC])),
            frame(DATA, END_STREAM, stream, &message(b"")),
            frame(RESET, 0, stream, &[0; 4]),
        ];
        host.feed(&attack.concat());
        for ready in host.ready.drain(..) {
            assert!(!host.calls.is_open(ready.call()));
        }
        rounds += 1;
        assert!(rounds < 50_000, "the attack was not stopped");
    }
}

#[test]
fn responses_wait_for_their_stream_window() {
    // CVE-2019-9517 and 9511: the client opens no window.
    let mut host = Host::with_window(0);
    let response = vec![7; 100_000];
    let calls: Vec<_> = (0..50).map(|call| host.call(2 * call + 1, UNARY)).collect();
    for call in calls {
        host.calls
            .finish(call, Ok(Some(Bytes::from(response.clone()))));
    }
    assert_eq!(host.calls.unsent(), 50 * 100_005);
    assert!(body(&host.written(), 1).is_empty());
    // One byte of window lets one byte of the response through.
    host.frame(WINDOW_UPDATE, 0, 1, &[0, 0, 0, 1]);
    let mut got = body(&host.written(), 1);
    assert_eq!(got.len(), 1);
    assert_eq!(host.calls.unsent(), 50 * 100_005 - 1);
    host.frame(WINDOW_UPDATE, 0, 1, &1_000_000_u32.to_be_bytes());
    let frames = host.written();
    got.extend(body(&frames, 1));
    assert_eq!(got, message(&response));
    assert_eq!(frames.last().unwrap().flags & END_STREAM, END_STREAM);
    assert_eq!(host.calls.unsent(), 49 * 100_005);
    // A reset discards the unsent data.
    host.frame(RESET, 0, 3, &[0, 0, 0, 8]);
    assert_eq!(host.calls.unsent(), 48 * 100_005);
}

#[test]
fn a_response_sent_in_pieces_arrives_complete() {
    let mut host = Host::with_window(1 << 20);
    let call = host.call(1, UNARY);
    let response: Vec<u8> = (0..300_000_u32).map(|byte| byte as u8).collect();
    let begun = host
        .calls
        .send(call, Some(prefix(response.len() as u32)), Bytes::new());
    begun.unwrap();
    for piece in response.chunks(70_001) {
        host.calls
            .send(call, None, Bytes::copy_from_slice(piece))
            .unwrap();
    }
    assert!(host.calls.is_open(call));
    host.calls.finish(call, Ok(None));
    let frames = host.written();
    assert_eq!(body(&frames, 1), message(&response));
    assert_eq!(host.fields(frames.last().unwrap()), ["grpc-status: 0"]);
    assert!(host.calls.send(call, None, Bytes::new()).is_err());
}

/// Sends `bytes` on a stream while respecting the windows. Returns the number of bytes sent.
fn send_within_windows(host: &mut Host, stream: u32, bytes: &[u8]) -> usize {
    let (mut sent, mut window) = (0, STREAM_WINDOW as usize);
    while sent < bytes.len() && window > 0 {
        let piece = &bytes[sent..(sent + window.min(16_384)).min(bytes.len())];
        let last = sent + piece.len() == bytes.len();
        host.frame(DATA, u8::from(last), stream, piece);
        sent += piece.len();
        window -= piece.len();
        for frame in host.written() {
            if frame.kind == WINDOW_UPDATE && frame.stream == stream {
                window += frame.number() as usize;
            }
        }
    }
    sent
}

#[test]
fn a_message_larger_than_the_window_arrives_complete() {
    let mut host = Host::new();
    let large = vec![3; 2_000_000];
    host.headers(1, UNARY, &[GRPC], 0);
    let bytes = message(&large);
    assert_eq!(send_within_windows(&mut host, 1, &bytes), bytes.len());
    let ready = host.ready.pop().unwrap();
    assert_eq!(host.serve(ready).unwrap(), large);
}

#[test]
fn a_stalled_handler_applies_back_pressure() {
    let mut host = Host::new();
    let call = host.call(1, STREAMING);
    let one = message(&[1; 995]);
    let sent = send_within_windows(&mut host, 1, &one.repeat(1_000));
    assert!(
        sent < 2 * STREAM_WINDOW as usize,
        "{sent} bytes were accepted"
    );
    let mut taken = 0;
    while let Poll::Ready(Ok(Some(message))) = host.poll_message(call) {
        assert_eq!(message, [1; 995][..]);
        taken += 1;
    }
    assert_eq!(taken, sent / one.len());
    // Consuming messages replenishes the window.
    let opened: u32 = host.written().iter().map(Frame::number).sum();
    assert!(opened >= STREAM_WINDOW / 2);
}

/// Clients report trailers in the middle of a message as "unexpected EOF".
#[test]
fn a_message_that_cannot_be_finished_resets_its_stream() {
    const INTERNAL_ERROR: u32 = 2;
    const REFUSED_STREAM: u32 = 7;
    const CANCEL: u32 = 8;
    let mut host = Host::with_window(1000);
    let late = host.call(1, UNARY);
    host.calls.finish(late, Ok(Some(vec![0; 5000].into())));
    host.calls.abort(late, Status::deadline_exceeded());
    let last = host.written().pop().unwrap();
    assert_eq!((last.kind, last.number()), (RESET, CANCEL));
    let failed = host.call(3, UNARY);
    host.calls
        .send(failed, Some(prefix(5000)), vec![0; 10].into())
        .unwrap();
    host.calls
        .finish(failed, Err(Status::internal("cannot read")));
    let last = host.written().pop().unwrap();
    assert_eq!((last.kind, last.number()), (RESET, INTERNAL_ERROR));

    let read = host.call(5, UNARY);
    host.calls
        .send(read, Some(prefix(5000)), vec![0; 10].into())
        .unwrap();
    let compacted = Status::new(Code::OutOfRange, "compacted");
    host.calls.finish(read, Err(compacted));
    let last = host.written().pop().unwrap();
    assert_eq!((last.kind, last.number()), (RESET, REFUSED_STREAM));
}

#[test]
fn pings_are_restricted_only_on_a_port_without_http() {
    for (mut host, is_restricted) in [(Host::new(), true), (Host::with_http(), false)] {
        for _ in 0..10 {
            host.frame(PING, 0, 0, &[0; 8]);
        }
        assert_eq!(host.calls.is_finished(), is_restricted);
    }
}

#[test]
fn calls_expire_in_deadline_order() {
    let mut host = Host::new();
    let begin = host.now;
    let mut calls = Vec::new();
    for (stream, timeout) in [(1, "300m"), (3, "100m"), (5, "200m"), (7, "1H")] {
        host.headers(stream, STREAMING, &[GRPC, ("grpc-timeout", timeout)], 0);
        calls.push(host.ready.pop().unwrap().call());
    }
    for (passed, open) in [(99, 4), (100, 3), (250, 2), (300, 1)] {
        let now = begin + Duration::from_millis(passed);
        host.calls.tick(now, false);
        let left = calls.iter().filter(|call| host.calls.is_open(**call));
        assert_eq!(left.count(), open, "after {passed} ms");
    }
    let frames = host.written();
    let first = frames.iter().find(|frame| frame.kind == HEADERS).unwrap();
    assert_eq!(first.stream, 3);
    assert_eq!(host.fields(first)[2], "grpc-status: 4");
}

#[test]
fn shutdown_serves_started_calls() {
    let mut host = Host::new();
    let unary = host.call(1, UNARY);
    let streaming = host.call(3, STREAMING);
    host.calls.drain(host.now);
    let frames = host.written();
    assert_eq!(
        frames.iter().map(|frame| frame.kind).collect::<Vec<_>>(),
        [GOAWAY, PING]
    );
    // These calls start before the client has acknowledged the GOAWAY.
    let late = host.call(5, UNARY);
    let late_streaming = host.call(7, STREAMING);
    host.frame(PING, ACK, 0, &frames[1].payload);
    host.headers(9, UNARY, &[GRPC], 0);
    host.frame(DATA, END_STREAM, 9, &message(b""));
    assert!(host.ready.is_empty());
    for call in [unary, late, streaming, late_streaming] {
        assert!(!host.calls.is_finished());
        host.calls.finish(call, Ok(Some(Bytes::new())));
    }
    assert!(host.calls.is_finished());
    let frames = host.written();
    let error = frames.iter().find(|frame| frame.kind == GOAWAY).unwrap();
    assert_eq!(error.payload, [0, 0, 0, 7, 0, 0, 0, 0]);
}

#[test]
fn shutdown_does_not_wait_long_for_a_silent_client() {
    let mut host = Host::new();
    host.calls.drain(host.now);
    host.calls.tick(host.now, true);
    assert!(!host.calls.is_finished());
    host.calls.tick(host.now + Duration::from_secs(1), false);
    assert!(host.calls.is_finished());
}

#[test]
fn a_broken_connection_ends_its_calls() {
    let mut host = Host::new();
    let call = host.call(1, STREAMING);
    host.frame(DATA, 0, 0, b"on no stream");
    assert!(host.calls.is_finished());
    assert!(!host.calls.is_open(call));
    let Poll::Ready(Err(status)) = host.poll_message(call) else {
        panic!("the handler must see the error")
    };
    assert_eq!(status.code, Code::Canceled);
}

#[test]
fn unread_empty_messages_apply_back_pressure() {
    let mut host = Host::new();
    let call = host.call(1, STREAMING);
    let many = message(b"").repeat(3_000);
    let opened = |frames: &[Frame]| {
        let of_stream = |frame: &Frame| frame.kind == WINDOW_UPDATE && frame.stream == 1;
        frames.iter().any(of_stream)
    };
    for _ in 0..10 {
        host.frame(DATA, 0, 1, &many);
    }
    assert!(!opened(&host.written()));
    let mut taken = 0;
    while let Poll::Ready(Ok(Some(_))) = host.poll_message(call) {
        taken += 1;
    }
    assert_eq!(taken, 30_000);
    assert!(opened(&host.written()));
}
