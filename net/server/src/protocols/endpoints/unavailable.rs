//! The responses of a member that cannot serve HTTP clients for the moment. Each kind of client must try another member.

use crate::protocols::http::{BodyAborted, Request, Response};
use serde_json::json;

const JSON: &str = "application/json";

pub(super) fn respond(request: &Request, reason: &str) -> Response {
    if !request.is_for_v2() {
        // gRPC's code Unavailable, as the JSON gateway reports it.
        let body = json!({"code": 14, "message": reason, "error": reason});
        return Response::new(503, JSON, body.to_string());
    }
    // Go's v2 client tries another member after status 503, but python-etcd and Patroni only after a broken connection.
    let body =
        json!({"errorCode": 300, "message": "Raft Internal Error", "cause": reason, "index": 0});
    let pieces = [Ok(body.to_string().into_bytes()), Err(BodyAborted)];
    Response::stream(503, JSON, Box::pin(futures_lite::stream::iter(pieces)))
}
