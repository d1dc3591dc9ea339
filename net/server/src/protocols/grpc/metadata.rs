//! gRPC request metadata.

use reeve_http2::RequestHead;
use std::rc::Rc;

/// The metadata of a call: its headers, except those that belong to HTTP/2 and gRPC themselves.
///
/// Calls that repeat the same headers share them, so holding the metadata usually costs only a reference count.
#[derive(Clone, Debug)]
pub(crate) struct Metadata {
    source: Source,
}

#[derive(Clone, Debug)]
enum Source {
    /// The headers of an HTTP/2 request.
    Head(Rc<RequestHead>),
    /// The names and values of a request from another transport, such as the JSON gateway.
    Fields(Rc<[(String, Vec<u8>)]>),
}

impl Metadata {
    /// The metadata in the headers of an HTTP/2 request.
    pub(crate) fn of(head: Rc<RequestHead>) -> Self {
        let source = Source::Head(head);
        Metadata { source }
    }

    /// Creates metadata from pairs of name and value. Names must be in lower case.
    pub(crate) fn of_fields(fields: Vec<(String, Vec<u8>)>) -> Self {
        let source = Source::Fields(fields.into());
        Metadata { source }
    }

    /// Whether the call arrived as gRPC.
    pub(crate) fn is_grpc(&self) -> bool {
        matches!(self.source, Source::Head(_))
    }

    /// The first value under `name` (lower case), if it is valid UTF-8.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.get_bytes(name)
            .and_then(|value| std::str::from_utf8(value).ok())
    }

    /// The first value under `name` (lower case), as raw bytes.
    pub(crate) fn get_bytes(&self, name: &str) -> Option<&[u8]> {
        match &self.source {
            Source::Head(head) => {
                let mut fields = head.metadata().iter();
                let field = fields.find(|field| field.name() == name.as_bytes())?;
                Some(field.value())
            }
            Source::Fields(fields) => {
                let (_, value) = fields.iter().find(|(known, _)| known == name)?;
                Some(value)
            }
        }
    }
}
