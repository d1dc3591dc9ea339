//! HTTP/1.1 requests. HTTP/2 requests other than gRPC are converted to the same type.

use bytes::Bytes;
use futures_lite::{Stream, StreamExt as _};
use percent_encoding::percent_decode_str;
use reeve_http2::RequestHead;
use reeve_platform::browser::Caller;
use std::io;
use std::pin::Pin;

/// The size limit of a request head (the request line and the headers).
pub(super) const MAX_HEADER_BYTES: usize = 64 * 1024;

/// The maximum number of headers in a request.
const MAX_HEADERS: usize = 100;

/// An unused request body up to this size is read and discarded, so that the connection can be reused.
pub(super) const MAX_BODY_BYTES: u64 = 64 * 1024;

/// The path prefix of the JSON gateway, and its legacy form.
const GATEWAY_PREFIX: &str = "/v3/";
const LEGACY_GATEWAY_PREFIX: &str = "/v3beta/";

/// The body of a request, as a stream of pieces.
pub(crate) type BodyStream = Pin<Box<dyn Stream<Item = io::Result<Bytes>>>>;

/// The framing of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Body {
    /// A body of this many bytes.
    Length(u64),
    /// Chunked transfer encoding.
    Chunked,
    /// The rest of the connection, after a protocol upgrade.
    UntilClosed,
}

/// The head of a request: its method, target and headers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// The path without the query, decoded.
    pub(crate) path: String,
    /// The path without the query, still percent-encoded.
    pub(crate) raw_path: String,
    /// The query string, still percent-encoded.
    pub(crate) raw_query: Option<String>,
    /// The decoded query parameters.
    pub(crate) query: Vec<(String, String)>,
    pub(super) body: Body,
    /// The client wants to reuse the connection.
    pub(super) keep_alive: bool,
    /// The client waits for `100 Continue` before it sends the body.
    pub(super) expects_continue: bool,
    /// The client accepts a chunked response.
    pub(super) accepts_chunked: bool,
    /// All headers, with their names in lower case.
    headers: Vec<(String, Vec<u8>)>,
}

/// Why a request head cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ParseError {
    /// More bytes are needed.
    Incomplete,
    /// The input is not HTTP.
    NotHttp,
    /// The request violates HTTP/1.1.
    Malformed,
    /// The head exceeds a size limit.
    TooLarge,
}

impl Request {
    /// Parses a request head. Returns it with its length in bytes.
    pub(crate) fn parse(bytes: &[u8]) -> Result<(Request, usize), ParseError> {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut parsed = httparse::Request::new(&mut headers);
        let length = match parsed.parse(bytes) {
            Ok(httparse::Status::Complete(length)) => length,
            Ok(httparse::Status::Partial) if bytes.len() < MAX_HEADER_BYTES => {
                return Err(ParseError::Incomplete);
            }
            Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                return Err(ParseError::TooLarge);
            }
            Err(_) => return Err(ParseError::NotHttp),
        };
        let (Some(method), Some(target)) = (parsed.method, parsed.path) else {
            return Err(ParseError::Malformed);
        };
        let (authority, target) = split_absolute_url(target);
        let mut request = Request::for_target(method, target);
        request.keep_alive = parsed.version == Some(1);
        request.accepts_chunked = parsed.version == Some(1);
        let mut hosts = 0;
        for header in parsed.headers {
            hosts += u32::from(header.name.eq_ignore_ascii_case("host"));
            request.add_header(header.name, header.value)?;
        }
        // HTTP/1.1 requires exactly one Host header.
        if hosts > 1 || (hosts == 0 && parsed.version == Some(1)) {
            return Err(ParseError::Malformed);
        }
        // The authority of an absolute URL overrides the Host header (RFC 9112, section 3.2.2).
        if let Some(authority) = authority {
            request.headers.retain(|(name, _)| name != "host");
            let host = ("host".to_owned(), authority.as_bytes().to_vec());
            request.headers.push(host);
        }
        Ok((request, length))
    }

    fn for_target(method: &str, target: &str) -> Request {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pairs = query
            .split('&')
            .filter(|pair| !pair.is_empty())
            .map(|pair| {
                let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
                [name, value]
                    .map(|text| decode(&text.replace('+', " ")))
                    .into()
            });
        Request {
            method: method.to_owned(),
            path: decode(path),
            raw_path: path.to_owned(),
            raw_query: target.split_once('?').map(|(_, query)| query.to_owned()),
            query: pairs.collect(),
            body: Body::Length(0),
            keep_alive: true,
            expects_continue: false,
            accepts_chunked: true,
            headers: Vec::new(),
        }
    }

    /// Converts the head of an HTTP/2 request.
    pub(crate) fn of_head(head: &RequestHead, timeout: Option<&[u8]>) -> Request {
        let text = |bytes| String::from_utf8_lossy(bytes);
        let mut request = Request::for_target(&text(head.method_name()), &text(head.path()));
        // `RequestHead` stores these headers separately from the other metadata.
        let separate = [
            ("host", head.authority()),
            ("content-type", head.content_type()),
            ("grpc-timeout", timeout),
        ];
        let separate = separate.into_iter();
        let separate =
            separate.filter_map(|(name, value)| Some((name.to_owned(), value?.to_vec())));
        let others = head
            .metadata()
            .iter()
            .filter(|field| field.name() != b"host");
        let others = others.map(|field| (text(field.name()).into_owned(), field.value().to_vec()));
        request.headers = separate.chain(others).collect();
        request.rewrite_legacy_path();
        request
    }

    /// Rewrites `/v3beta/` paths to `/v3/`.
    pub(super) fn rewrite_legacy_path(&mut self) {
        if let Some(tail) = self.path.strip_prefix(LEGACY_GATEWAY_PREFIX) {
            self.path = format!("{GATEWAY_PREFIX}{tail}");
        }
    }

    /// Whether the path belongs to the JSON gateway.
    pub(crate) fn is_for_gateway(&self) -> bool {
        self.path.starts_with(GATEWAY_PREFIX)
    }

    /// Whether the path belongs to the v2 API.
    pub(crate) fn is_for_v2(&self) -> bool {
        self.path.starts_with("/v2/")
    }

    /// A request that the server creates internally. Header names must be in lower case.
    pub(crate) fn synthetic<'a>(
        method: &str,
        path: &str,
        headers: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> Request {
        let mut request = Request::for_target(method, "");
        path.clone_into(&mut request.path);
        let kept = |(name, value): (&str, &str)| (name.to_owned(), value.as_bytes().to_vec());
        request.headers = headers.map(kept).collect();
        request
    }

    /// All headers, with their names in lower case.
    pub(crate) fn headers(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.headers.iter().map(|(name, value)| (&**name, &**value))
    }

    /// The first header with this name (lower case), if it is valid UTF-8.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers().find(|(known, _)| *known == name);
        found.and_then(|(_, value)| std::str::from_utf8(value).ok())
    }

    /// Where the request comes from.
    pub(crate) fn caller(&self) -> Caller<'_> {
        Caller::new(&self.method, |name| self.header(name))
    }

    /// The values of a query parameter.
    pub(crate) fn query_values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let pairs = self.query.iter().filter(move |(known, _)| known == name);
        pairs.map(|(_, value)| value.as_str())
    }

    /// The whole body; `None` if it is too large or incomplete.
    pub(crate) async fn read_body(&self, mut body: BodyStream) -> Option<Vec<u8>> {
        let is_small = |length: usize| length as u64 <= MAX_BODY_BYTES;
        if matches!(self.body, Body::Length(length) if length > MAX_BODY_BYTES) {
            return None;
        }
        let mut whole = Vec::new();
        while let Some(piece) = body.next().await {
            whole.extend_from_slice(&piece.ok()?);
            if !is_small(whole.len()) {
                return None;
            }
        }
        Some(whole)
    }

    fn add_header(&mut self, name: &str, value: &[u8]) -> Result<(), ParseError> {
        let kept = (name.to_ascii_lowercase(), value.trim_ascii().to_vec());
        self.headers.push(kept);
        let value = std::str::from_utf8(value).unwrap_or_default().trim();
        if name.eq_ignore_ascii_case("content-length") {
            let digits = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit());
            let length = value
                .parse()
                .ok()
                .filter(|_| digits)
                .ok_or(ParseError::Malformed)?;
            if self.body != Body::Length(0) && self.body != Body::Length(length) {
                return Err(ParseError::Malformed);
            }
            self.body = Body::Length(length);
        } else if name.eq_ignore_ascii_case("transfer-encoding") {
            self.body = Body::Chunked;
        } else if name.eq_ignore_ascii_case("connection") {
            for word in value.split(',').map(str::trim) {
                if word.eq_ignore_ascii_case("close") {
                    self.keep_alive = false;
                } else if word.eq_ignore_ascii_case("keep-alive") {
                    self.keep_alive = true;
                }
            }
        } else if name.eq_ignore_ascii_case("expect") {
            self.expects_continue = value.eq_ignore_ascii_case("100-continue");
        }
        Ok(())
    }
}

/// Splits an absolute URL, which clients send to proxies instead of a path, into its authority and the rest.
fn split_absolute_url(target: &str) -> (Option<&str>, &str) {
    let mut schemes = ["http://", "https://"].into_iter();
    let Some(rest) = schemes.find_map(|scheme| target.strip_prefix(scheme)) else {
        return (None, target);
    };
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at(end);
    (Some(authority), path)
}

/// Decodes `%XX`. An invalid escape is left unchanged.
fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
