//! Error messages in the wording of etcd's client.

use crate::escape_controls;
use std::error::Error;
use tonic::{Code, Status};

/// Go's message for an expired deadline.
const DEADLINE_EXCEEDED: &str = "context deadline exceeded";

/// Why a client could not be created.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// The endpoint list is empty.
    #[error("etcdclient: no available endpoints")]
    NoEndpoint,
    /// A setting is invalid, or a file cannot be read.
    #[error("{0}")]
    Settings(String),
    /// Authentication failed.
    #[error("{}", describe_status(.0))]
    Login(Status),
}

/// No endpoint was reachable before the deadline. Holds the last connection error.
#[derive(Debug, thiserror::Error)]
#[error("{DEADLINE_EXCEEDED} ({0})")]
pub(crate) struct Unreachable(pub(crate) String, #[source] pub(crate) Option<Incompatible>);

/// No endpoint was usable, and at least one responded with the wrong protocol or certificate.
#[derive(Debug, thiserror::Error)]
#[error("the handshake failed")]
pub(crate) struct Incompatible;

/// tonic's errors for a response that was cut off. They have no cause to match on.
const TRUNCATIONS: [&str; 2] = [
    "protocol error: missing grpc-status trailer",
    "Unexpected EOF decoding stream",
];

/// The codes of the errors that clients react to, by the start of their text.
const ETCD_CODES: [(&str, Code); 11] = [
    ("etcdserver: no leader", Code::Unavailable),
    ("etcdserver: leader changed", Code::Unavailable),
    ("etcdserver: request timed out", Code::Unavailable),
    ("etcdserver: server stopped", Code::Unavailable),
    ("etcdserver: request cancel", Code::Cancelled),
    ("etcdserver: invalid auth token", Code::Unauthenticated),
    ("etcdserver: permission denied", Code::PermissionDenied),
    ("etcdserver: requested lease not found", Code::NotFound),
    ("etcdserver: lease already exists", Code::FailedPrecondition),
    ("etcdserver: request is too large", Code::InvalidArgument),
    ("etcdserver: too many operations", Code::InvalidArgument),
];

/// Restores the code of an error that has passed etcd's gRPC proxy, or that was sent as text.
pub(crate) fn with_etcd_code(status: Status) -> Status {
    let mut codes = ETCD_CODES.iter();
    match codes.find(|(text, _)| status.message().starts_with(text)) {
        Some((_, code)) if status.code() == Code::Unknown => Status::new(*code, status.message()),
        _ => status,
    }
}

/// Whether the request failed because the server was unreachable or unavailable, or because the connection broke.
#[must_use]
pub fn is_unavailable(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled)
        || is_caused_by::<Unreachable>(status)
        || is_caused_by::<hyper::Error>(status)
        || is_caused_by::<tonic::transport::Error>(status)
        || TRUNCATIONS
            .iter()
            .any(|text| status.message().starts_with(text))
}

/// Formats a status as etcd's client does: etcd's own errors verbatim, and others with their gRPC code.
#[must_use]
pub fn describe_status(status: &Status) -> String {
    let text = escape_controls(status.message());
    let is_known = text.starts_with("etcdserver: ") && text != "etcdserver: unknown method";
    match status.code() {
        _ if is_known => text,
        Code::DeadlineExceeded if is_caused_by::<Unreachable>(status) => text,
        Code::DeadlineExceeded => DEADLINE_EXCEEDED.to_owned(),
        Code::OutOfRange => match oversized_message(&text) {
            Some((bytes, limit)) => format!(
                "rpc error: code = ResourceExhausted desc = grpc: received message larger than max ({bytes} vs. {limit})"
            ),
            None => format!("rpc error: code = OutOfRange desc = {text}"),
        },
        // tonic's message omits the cause.
        code if text == "transport error" => {
            let reason = escape_controls(&root_cause(status).to_string());
            format!("rpc error: code = {code:?} desc = {text}: {reason}")
        }
        code => format!("rpc error: code = {code:?} desc = {text}"),
    }
}

/// Extracts the size and the limit from tonic's error for an oversized response.
fn oversized_message(text: &str) -> Option<(&str, &str)> {
    let (_, numbers) = text.split_once("message length too large: found ")?;
    let (bytes, limit) = numbers.split_once(" bytes, the limit is: ")?;
    Some((bytes, limit.strip_suffix(" bytes")?))
}

/// Whether the status has an error of type `T` among its causes.
#[must_use]
pub fn is_caused_by<T: Error + 'static>(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<T>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// The innermost cause of an error.
pub(crate) fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let mut root_cause = error;
    while let Some(next) = root_cause.source() {
        root_cause = next;
    }
    root_cause
}
