//! Converts HTTP request headers to gRPC metadata, as grpc-gateway does.

use crate::protocols::grpc::{Code, Metadata, Status};
use crate::protocols::http::Request;
use crate::runtime::transport::RemoteAddress;
use std::time::Duration;

/// The headers in IANA's permanent registry that grpc-gateway forwards. They get the prefix `grpcgateway-`, so that they cannot be
/// mistaken for gRPC's own headers.
const PERMANENT_HEADERS: [&str; 24] = [
    "accept",
    "accept-charset",
    "accept-language",
    "accept-ranges",
    "authorization",
    "cache-control",
    "content-type",
    "cookie",
    "date",
    "expect",
    "from",
    "host",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-schedule-tag-match",
    "if-unmodified-since",
    "max-forwards",
    "origin",
    "pragma",
    "referer",
    "user-agent",
    "via",
    "warning",
];

/// The metadata of a call.
pub(super) fn metadata(request: &Request, remote: &RemoteAddress) -> Metadata {
    let mut fields: Vec<(String, Vec<u8>)> = Vec::new();
    for (name, value) in request.headers() {
        if name == "authorization" {
            fields.push((name.to_owned(), value.to_vec()));
        }
        if let Some(own) = name.strip_prefix("grpc-metadata-") {
            fields.push((own.to_owned(), value.to_vec()));
        } else if PERMANENT_HEADERS.contains(&name) && name != "host" {
            fields.push((format!("grpcgateway-{name}"), value.to_vec()));
        }
    }
    let host = ["x-forwarded-host", "host"].map(|name| request.header(name));
    if let Some(host) = host.into_iter().flatten().next() {
        fields.push(("x-forwarded-host".to_owned(), host.into()));
    }
    if let RemoteAddress::Ip(address) = remote {
        let mut forwarded_for = address.ip().to_string();
        if let Some(before) = request.header("x-forwarded-for") {
            forwarded_for = format!("{before}, {forwarded_for}");
        }
        fields.push(("x-forwarded-for".to_owned(), forwarded_for.into_bytes()));
    }
    Metadata::of_fields(fields)
}

/// Parses `Grpc-Timeout`. Unlike in gRPC itself, it may have any number of digits.
pub(super) fn timeout(request: &Request) -> Result<Option<Duration>, Status> {
    let Some(text) = request
        .header("grpc-timeout")
        .filter(|value| !value.is_empty())
    else {
        return Ok(None);
    };
    let parsed = || {
        let (at, unit) = text.char_indices().next_back()?;
        let amount: i64 = text.get(..at)?.parse().ok()?;
        let nanoseconds: i64 = match unit {
            'H' => 3_600_000_000_000,
            'M' => 60_000_000_000,
            'S' => 1_000_000_000,
            'm' => 1_000_000,
            'u' => 1_000,
            'n' => 1,
            _ => return None,
        };
        Some(amount.saturating_mul(nanoseconds))
    };
    let nanoseconds = parsed().ok_or_else(|| {
        let text = format!("invalid grpc-timeout: {text}");
        Status::new(Code::InvalidArgument, text)
    })?;
    // Zero means no timeout, and a negative timeout has already expired.
    Ok((nanoseconds != 0).then(|| Duration::from_nanos(nanoseconds.max(0) as u64)))
}
