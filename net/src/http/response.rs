//! Answers of HTTP/1.1.

use futures_lite::Stream;
use std::borrow::Cow;
use std::pin::Pin;
use std::time::SystemTime;

/// Pieces of an answer; each is made when the one before has left.
pub(crate) type PieceStream = Pin<Box<dyn Stream<Item = Result<Vec<u8>, BodyAborted>>>>;

/// An answer cannot be completed: the client has to see that it is not whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the response body was aborted")]
pub(crate) struct BodyAborted;

/// How the client knows where an answer ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// It has so many bytes.
    Known(usize),
    /// After an empty chunk.
    Chunks,
    /// With the connection.
    UntilClosed,
}

/// An answer.
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) content_type: Option<&'static str>,
    pub(crate) headers: Vec<(&'static str, Cow<'static, str>)>,
    pub(crate) body: Vec<u8>,
    /// The body in place of `body`, if it comes in pieces.
    pub(crate) pieces: Option<PieceStream>,
    /// Nobody knows whether that will ever end.
    pub(crate) is_endless: bool,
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
    /// An answer with a body.
    pub(crate) fn new(status: u16, content_type: &'static str, body: impl Into<Vec<u8>>) -> Self {
        let content_type = Some(content_type);
        Response {
            status,
            content_type,
            headers: Vec::new(),
            body: body.into(),
            pieces: None,
            is_endless: false,
        }
    }

    /// The connection goes on with another protocol, and these are the bytes that it sends.
    pub(crate) fn upgrade(protocol: &'static str, pieces: PieceStream) -> Self {
        let mut response = Response::empty(101);
        response.pieces = Some(pieces);
        response.is_endless = true;
        response
            .with("Upgrade", protocol)
            .with("Connection", "Upgrade")
    }

    /// The pieces that follow the body.
    pub(crate) fn pieces_mut(&mut self) -> Option<&mut PieceStream> {
        self.pieces.as_mut()
    }

    /// An answer whose body comes in pieces.
    pub(crate) fn stream(status: u16, content_type: &'static str, pieces: PieceStream) -> Self {
        let mut response = Response::new(status, content_type, "");
        response.pieces = Some(pieces);
        response
    }

    /// The same, where nobody knows whether the pieces will ever end.
    pub(crate) fn endless(content_type: &'static str, pieces: PieceStream) -> Self {
        let mut response = Response::stream(200, content_type, pieces);
        response.is_endless = true;
        response
    }

    /// A text, as Go's `http.Error` writes it: a line, not to be taken for anything else.
    pub(crate) fn error(status: u16, text: &str) -> Self {
        let response = Response::new(status, TEXT, format!("{text}\n"));
        response.with("X-Content-Type-Options", "nosniff")
    }

    /// The answer with one more header.
    pub(crate) fn with(mut self, name: &'static str, value: impl Into<Cow<'static, str>>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// An answer without a body.
    pub(crate) fn empty(status: u16) -> Self {
        Response {
            status,
            content_type: None,
            headers: Vec::new(),
            body: Vec::new(),
            pieces: None,
            is_endless: false,
        }
    }

    /// There is nothing at this path.
    pub(crate) fn not_found() -> Self {
        Response::error(404, "404 page not found")
    }

    /// The path takes another method.
    pub(crate) fn method_not_allowed(allowed: &'static str) -> Self {
        Response::error(405, "Method Not Allowed").with("Allow", allowed)
    }

    /// The bytes of a whole answer. `close` announces the end of the connection; an answer to HEAD has no body.
    pub(super) fn encode(&self, close: bool, head: bool, now: SystemTime) -> Vec<u8> {
        let mut out = self.encode_head(Framing::Known(self.body.len()), close, now);
        if !head {
            out.extend_from_slice(&self.body);
        }
        out
    }

    /// The header of an answer.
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

    /// All headers but those that say where the answer and the connection end.
    pub(crate) fn fields(&self, now: SystemTime) -> Vec<(&'static str, String)> {
        // What users sent may come back in a header; it ends no line.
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
