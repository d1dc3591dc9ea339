//! The subset of the OTLP messages (opentelemetry.proto.collector.trace.v1) that is written here.

use crate::config::{REEVE_VERSION, Tracing};
use crate::protocols::grpc::Code;
use prost::{Message, Oneof};
use std::time::SystemTime;

/// The collector's export method.
pub(super) const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// OTLP's `SPAN_KIND_SERVER` and `STATUS_CODE_ERROR`.
const SERVER: i32 = 2;
const ERROR: i32 = 2;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Request {
    #[prost(message, repeated, tag = "1")]
    resources: Vec<ResourceSpans>,
}

/// None of the response's fields are needed.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Response {}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scopes: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<Attribute>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Clone, PartialEq, Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    version: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    started_at: u64,
    #[prost(fixed64, tag = "8")]
    ended: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<Attribute>,
    #[prost(message, optional, tag = "15")]
    status: Option<Outcome>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Outcome {
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Clone, PartialEq, Message)]
struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Value>,
}

#[derive(Clone, PartialEq, Message)]
struct Value {
    #[prost(oneof = "Kind", tags = "1, 3")]
    kind: Option<Kind>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Kind {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(int64, tag = "3")]
    Number(i64),
}

fn attribute(key: &str, kind: Kind) -> Attribute {
    Attribute {
        key: key.to_owned(),
        value: Some(Value { kind: Some(kind) }),
    }
}

fn text(key: &str, text: &str) -> Attribute {
    attribute(key, Kind::Text(text.to_owned()))
}

impl Request {
    /// An export request for spans of this server.
    pub(super) fn new(options: &Tracing, spans: Vec<Span>) -> Self {
        let mut attributes = vec![text("service.name", &options.service_name)];
        if !options.instance_id.is_empty() {
            attributes.push(text("service.instance.id", &options.instance_id));
        }
        let scope = Scope {
            name: "reeve".to_owned(),
            version: REEVE_VERSION.to_owned(),
        };
        Request {
            resources: vec![ResourceSpans {
                resource: Some(Resource { attributes }),
                scopes: vec![ScopeSpans {
                    scope: Some(scope),
                    spans,
                }],
            }],
        }
    }
}

impl Span {
    /// The span of an RPC that ended with `code`.
    pub(super) fn new(span: &super::Span, ended: SystemTime, code: Code) -> Self {
        let name = span.path.trim_start_matches('/');
        let (service, method) = name.split_once('/').unwrap_or((name, ""));
        let nanoseconds = |time: SystemTime| {
            let time = time.duration_since(SystemTime::UNIX_EPOCH);
            u64::try_from(time.unwrap_or_default().as_nanos()).unwrap_or(u64::MAX)
        };
        let is_server_error = matches!(
            code,
            Code::Unknown
                | Code::DeadlineExceeded
                | Code::Unimplemented
                | Code::Internal
                | Code::Unavailable
                | Code::DataLoss
        );
        Span {
            trace: span.trace.to_vec(),
            id: span.id.to_vec(),
            parent: span.parent.map_or_else(Vec::new, |parent| parent.to_vec()),
            name: name.to_owned(),
            kind: SERVER,
            started_at: nanoseconds(span.started_at),
            ended: nanoseconds(ended),
            attributes: vec![
                text("rpc.system", "grpc"),
                text("rpc.service", service),
                text("rpc.method", method),
                attribute("rpc.grpc.status_code", Kind::Number(code as i64)),
            ],
            status: is_server_error.then_some(Outcome { code: ERROR }),
        }
    }
}
