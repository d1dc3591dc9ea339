//! HTTP responses and their HTTP/1.1 encoding.

use futures_lite::Stream;
use std::borrow::Cow;
use std::pin::Pin;
use std::time::SystemTime;

/// A streamed response body. Each piece is produced after the previous one has been sent.
pub(crate) type ResponseBodyStream = Pin<Box<dyn Stream<Item = Result<Vec<u8>, BodyAborted>>>>;

/// A response body cannot be completed. The client must be able to tell that it is truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the response body was aborted")]
pub(crate) struct BodyAborted;

/// How the end of a response body is signalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// By a `Content-Length` of this many bytes.
    Known(usize),
    /// By an empty chunk.
    Chunks,
    /// By closing the connection.
    UntilClosed,
}

/// An HTTP response.
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) content_type: Option<&'static str>,
    pub(crate) headers: Vec<(&'static str, Cow<'static, str>)>,
    pub(crate) body: Vec<u8>,
    /// A streamed body, which replaces `body`.
    pub(crate) body_stream: Option<ResponseBodyStream>,
}

impl std::fmt::Debug for Response {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("Response")
            .field("status", &self.status)
            .finish_non_exhaustive()
    }
}

const TEXT: &str = "text/plain; charset=utf-8";

impl Response {
    /// A response with a body.
    pub(crate) fn new(status: u16, content_type: &'static str, body: impl Into<Vec<u8>>) -> Self {
        let content_type = Some(content_type);
        Response {
            status,
            content_type,
            headers: Vec::new(),
            body: body.into(),
            body_stream: None,
        }
    }

    /// Switches the connection to another protocol, whose output is `body_stream`.
    pub(crate) fn upgrade(protocol: &'static str, body_stream: ResponseBodyStream) -> Self {
        let mut response = Response::empty(101);
        response.body_stream = Some(body_stream);
        response
            .with("Upgrade", protocol)
            .with("Connection", "Upgrade")
    }

    /// The streamed body, if there is one.
    pub(crate) fn body_stream_mut(&mut self) -> Option<&mut ResponseBodyStream> {
        self.body_stream.as_mut()
    }

    /// A response with a streamed body.
    pub(crate) fn stream(
        status: u16,
        content_type: &'static str,
        body_stream: ResponseBodyStream,
    ) -> Self {
        let mut response = Response::new(status, content_type, "");
        response.body_stream = Some(body_stream);
        response
    }

    /// An error response like that of Go's `http.Error`: one line of plain text, with content sniffing disabled.
    pub(crate) fn error(status: u16, text: &str) -> Self {
        let response = Response::new(status, TEXT, format!("{text}\n"));
        response.with("X-Content-Type-Options", "nosniff")
    }

    /// Adds a header.
    pub(crate) fn with(mut self, name: &'static str, value: impl Into<Cow<'static, str>>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// A response without a body.
    pub(crate) fn empty(status: u16) -> Self {
        Response {
            status,
            content_type: None,
            headers: Vec::new(),
            body: Vec::new(),
            body_stream: None,
        }
    }

    /// A 404 response.
    pub(crate) fn not_found() -> Self {
        Response::error(404, "404 page not found")
    }

    /// A 405 response that lists the `allowed` methods.
    pub(crate) fn method_not_allowed(allowed: &'static str) -> Self {
        Response::error(405, "Method Not Allowed").with("Allow", allowed)
    }

    /// Encodes a complete response. `close` adds `Connection: close`, and `head` omits the body for a HEAD request.
    pub(super) fn encode(&self, close: bool, head: bool, now: SystemTime) -> Vec<u8> {
        let mut out = self.encode_head(Framing::Known(self.body.len()), close, now);
        if !head {
            out.extend_from_slice(&self.body);
        }
        out
    }

    /// Encodes the status line and the headers.
    pub(super) fn encode_head(&self, framing: Framing, close: bool, now: SystemTime) -> Vec<u8> {
        let mut fields = self.fields(now);
        match framing {
            Framing::Known(length) => fields.push(("Content-Length", length.to_string())),
            Framing::Chunks => fields.push(("Transfer-Encoding", "chunked".to_owned())),
            Framing::UntilClosed => {}
        }
        if close {
            fields.push(("Connection", "close".to_owned()));
        }
        let mut out = format!("HTTP/1.1 {} {}\r\n", self.status, reason(self.status));
        for (name, value) in fields {
            for part in [name, ": ", &value, "\r\n"] {
                out.push_str(part);
            }
        }
        out.push_str("\r\n");
        out.into_bytes()
    }

    /// All headers except those for body framing and closing the connection.
    pub(crate) fn fields(&self, now: SystemTime) -> Vec<(&'static str, String)> {
        // Header values may contain user input, so remove control characters to prevent header injection.
        let clean = |value: &str| {
            value
                .chars()
                .filter(|character| !character.is_control())
                .collect()
        };
        let content_type = self.content_type.iter();
        let content_type = content_type.map(|value| ("Content-Type", clean(value)));
        let others = self.headers.iter();
        let others = others.map(|(name, value)| (*name, clean(value)));
        let date = ("Date", httpdate::fmt_http_date(now));
        content_type.chain(others).chain([date]).collect()
    }
}

fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        201 => "Created",
        204 => "No Content",
        101 => "Switching Protocols",
        301 => "Moved Permanently",
        307 => "Temporary Redirect",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        409 => "Conflict",
        412 => "Precondition Failed",
        413 => "Request Entity Too Large",
        415 => "Unsupported Media Type",
        421 => "Misdirected Request",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        499 => "status code 499",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        _ => "",
    }
}
