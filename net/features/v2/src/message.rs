//! HTTP requests and responses, independent of the connection that carries them.

use crate::json::to_json;
use futures_lite::Stream;
use serde::Serialize;
use std::pin::Pin;

pub(crate) const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

/// An HTTP request for a path below `/v2/`.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The HTTP method.
    pub method: &'a str,
    /// The path, still percent-encoded.
    pub path: &'a str,
    /// The query string, still percent-encoded.
    pub query: &'a str,
    /// The `Content-Type` header, or an empty string.
    pub content_type: &'a str,
    /// The `Authorization` header.
    pub authorization: Option<&'a str>,
    /// The body, or `None` if it exceeds [`Service::max_body_bytes`](crate::Service::max_body_bytes).
    pub body: Option<&'a [u8]>,
}

impl Request<'_> {
    /// The content type in lower case, without parameters.
    pub(crate) fn media_type(&self) -> String {
        let media_type = self.content_type.split(';').next().unwrap_or_default();
        media_type.trim().to_ascii_lowercase()
    }
}

/// The body of a response.
pub enum Body {
    /// A complete body.
    Full(Vec<u8>),
    /// The events of a watch (`wait=true`). The response headers must be sent immediately, without waiting for the first event.
    Events(Pin<Box<dyn Stream<Item = Vec<u8>>>>),
}

/// An HTTP response.
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The `Content-Type` header.
    pub content_type: Option<&'static str>,
    /// All other headers.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: Body,
}

impl Response {
    pub(crate) fn new(status: u16, content_type: Option<&'static str>, body: Body) -> Self {
        Response {
            status,
            content_type,
            headers: Vec::new(),
            body,
        }
    }

    pub(crate) fn json(status: u16, value: &impl Serialize) -> Self {
        Response::new(status, Some(JSON), Body::Full(to_json(value)))
    }

    /// JSON with a final newline.
    pub(crate) fn json_line(status: u16, value: &impl Serialize) -> Self {
        Response::new(status, Some(JSON), Body::Full(json_line(value)))
    }

    pub(crate) fn text(status: u16, text: impl Into<Vec<u8>>) -> Self {
        Response::new(status, Some(TEXT), Body::Full(text.into()))
    }

    pub(crate) fn method_not_allowed(allowed: &'static str) -> Self {
        Response::text(405, "Method Not Allowed\n").with("Allow", allowed)
    }

    pub(crate) fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.headers.push((name, value.to_string()));
        self
    }
}

pub(crate) fn json_line(value: &impl Serialize) -> Vec<u8> {
    let mut line = to_json(value);
    line.push(b'\n');
    line
}
