//! Tests of HTTP/1 request parsing and response encoding, without a socket.

use super::request::{Body, ParseError, Request};
use super::response::Response;
use std::time::SystemTime;

fn parse(text: &str) -> Result<Request, ParseError> {
    Request::parse(text.as_bytes()).map(|(request, length)| {
        assert_eq!(length, text.len());
        request
    })
}

#[test]
fn requests_are_parsed() {
    let request =
        parse("GET /health?exclude=NOSPACE&exclude=A%2BB+C&x HTTP/1.1\r\nHost: a\r\n\r\n");
    let request = request.unwrap();
    assert_eq!((&*request.method, &*request.path), ("GET", "/health"));
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let expected = [
        pair("exclude", "NOSPACE"),
        pair("exclude", "A+B C"),
        pair("x", ""),
    ];
    assert_eq!(request.query, expected);
    assert!(request.keep_alive);
    assert!(!parse("GET / HTTP/1.0\r\n\r\n").unwrap().keep_alive);
    assert!(
        !parse("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
            .unwrap()
            .keep_alive
    );
    let post = parse("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 12\r\n\r\n").unwrap();
    assert_eq!(post.body, Body::Length(12));
}

#[test]
fn an_absolute_url_is_accepted_as_the_target() {
    let parsed = |target: &str| {
        let request = parse(&format!("GET {target} HTTP/1.1\r\nHost: proxy\r\n\r\n")).unwrap();
        let host = request.header("host").map(str::to_owned);
        (request.path, host.unwrap(), request.query.len())
    };
    let expected_parts = |path: &str, host: &str, pairs| (path.to_owned(), host.to_owned(), pairs);
    assert_eq!(parsed("/health?a=b"), expected_parts("/health", "proxy", 1));
    assert_eq!(
        parsed("http://a:1/health?a=b"),
        expected_parts("/health", "a:1", 1)
    );
    assert_eq!(parsed("https://a"), expected_parts("", "a", 0));
    assert_eq!(
        parsed("/http://a/b"),
        expected_parts("/http://a/b", "proxy", 0)
    );
}

#[test]
fn bad_requests_are_refused() {
    for bad in [
        "GET / HTTP/1.1\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: -1\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: +1\r\n\r\n",
        "GET / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
    ] {
        assert_eq!(parse(bad), Err(ParseError::Malformed), "{bad:?}");
    }
    assert_eq!(parse("\0\0\0\r\n\r\n"), Err(ParseError::NotHttp));
    let many = format!("GET / HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(101));
    assert_eq!(parse(&many), Err(ParseError::TooLarge));
    let long = format!("GET /{}", "x".repeat(70_000));
    assert_eq!(parse(&long), Err(ParseError::TooLarge));
    assert_eq!(parse("GET / HT"), Err(ParseError::Incomplete));
}

#[test]
fn responses_are_framed() {
    let response = Response::error(404, "404 page not found");
    let text = String::from_utf8(response.encode(true, true, SystemTime::UNIX_EPOCH)).unwrap();
    assert!(text.starts_with("HTTP/1.1 404 Not Found\r\n"));
    assert!(text.contains("Content-Length: 19\r\n"));
    assert!(text.contains("Date: Thu, 01 Jan 1970 00:00:00 GMT\r\n"));
    assert!(text.ends_with("Connection: close\r\n\r\n"));
}
