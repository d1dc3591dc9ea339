//! Tests of plain HTTP requests over HTTP/2.

use super::{
    calls::ReadyCall,
    plain::ResponseHead,
    test_host::{DATA, END_STREAM, GRPC, HEADERS, Host, RESET, STREAMING, body},
};
use crate::protocols::grpc::{CallId, Code, Status};
use bytes::Bytes;
use std::task::Poll;

const RESPONSE: ResponseHead<'_> = ResponseHead {
    status: 200,
    fields: &[("content-type", b"text/plain")],
    has_body: true,
};

/// Starts a request. Returns its call and path, or `None` if it did not reach the HTTP handler.
fn request(host: &mut Host, stream: u32, path: &str, flags: u8) -> Option<(CallId, String)> {
    host.headers(stream, path, &[("content-type", "text/plain")], flags);
    match host.ready.pop() {
        Some(ReadyCall::Plain { call, request }) => Some((call, request.path)),
        other => {
            assert!(other.is_none(), "{other:?}");
            None
        }
    }
}

#[test]
fn request_and_response_bodies_are_delivered() {
    let mut host = Host::with_http();
    let (call, path) = request(&mut host, 1, "/v3beta/kv/put?a=b", 0).unwrap();
    assert_eq!(path, "/v3/kv/put");
    host.frame(DATA, 0, 1, b"bo");
    host.frame(DATA, END_STREAM, 1, b"dy");
    for piece in [Some("bo"), Some("dy"), None] {
        let Poll::Ready(Ok(found)) = host.poll_message(call) else {
            panic!("expected the body piece {piece:?}");
        };
        assert_eq!(found, piece.map(Bytes::from));
    }
    host.calls.begin_plain(call, &RESPONSE).unwrap();
    for piece in ["an", "swer"] {
        host.calls.send(call, None, Bytes::from(piece)).unwrap();
    }
    host.calls.end_plain(call);
    let frames = host.written();
    let head = frames.iter().find(|frame| frame.kind == HEADERS).unwrap();
    assert_eq!(
        host.fields(head),
        [":status: 200", "content-type: text/plain"]
    );
    assert_eq!(body(&frames, 1), b"answer");
    assert_eq!(frames.last().unwrap().flags & END_STREAM, END_STREAM);
    host.calls.assert_empty();
}

#[test]
fn grpc_requests_bypass_the_http_handler() {
    let mut host = Host::with_http();
    host.headers(1, STREAMING, &[GRPC], 0);
    assert!(matches!(
        host.ready.pop(),
        Some(ReadyCall::Streaming { .. })
    ));
    // The content type resembles gRPC's but is invalid.
    host.headers(
        3,
        STREAMING,
        &[("content-type", "application/grpcx")],
        END_STREAM,
    );
    let frames = host.written();
    assert_eq!(host.fields(&frames[0])[0], ":status: 415");
}

#[test]
fn open_requests_per_connection_are_limited() {
    let mut host = Host::with_http();
    let streams = (0..250).map(|number| 2 * number + 1);
    let calls: Vec<_> = streams
        .map(|stream| request(&mut host, stream, "/", END_STREAM).unwrap().0)
        .collect();
    host.written();
    assert!(request(&mut host, 501, "/", END_STREAM).is_none());
    let frames = host.written();
    assert_eq!(host.fields(&frames[0])[0], ":status: 429");
    host.calls.reset_stream(calls[0]);
    assert!(request(&mut host, 503, "/", END_STREAM).is_some());
}

#[test]
fn an_aborted_request_gets_no_grpc_trailers() {
    let mut host = Host::with_http();
    let (call, _) = request(&mut host, 1, "/v3/kv/put", END_STREAM).unwrap();
    let status = Status::new(Code::ResourceExhausted, "too many");
    host.calls.finish(call, Err(status));
    let kinds: Vec<u8> = host.written().iter().map(|frame| frame.kind).collect();
    assert_eq!(kinds, [RESET]);
    host.calls.assert_empty();
}
