//! `POST /members/clients/<id>`: a call of the Clients service from another member's console. The request is JSON, and the response
//! is the method's protobuf message.

use super::{CLUSTER_ID, PeerSource, refused};
use crate::protocols::http::{Request, Response};
use crate::protocols::survey::RelayedCall;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

pub(super) const PATH: &str = "/members/clients/";

/// The path and the body of a call to the member with this ID.
pub(crate) fn relayed_request(member: u64, call: &RelayedCall) -> (String, String) {
    let body = json!({
        "method": call.method,
        "request": STANDARD.encode(&call.request),
        "token": call.token,
        "certificate_name": call.certificate_name,
    });
    (format!("{PATH}{member}"), body.to_string())
}

fn parse(body: &[u8]) -> Option<RelayedCall> {
    let json: Value = serde_json::from_slice(body).ok()?;
    let text = |name: &str| Some(json.get(name)?.as_str()?.to_owned());
    Some(RelayedCall {
        method: text("method")?,
        request: STANDARD.decode(text("request")?).ok()?.into(),
        token: text("token"),
        certificate_name: text("certificate_name"),
    })
}

pub(super) async fn respond(source: &dyn PeerSource, request: &Request, body: &[u8]) -> Response {
    let cluster = request.header(&CLUSTER_ID.to_ascii_lowercase());
    if cluster != Some(&format!("{:x}", source.cluster())) {
        return Response::error(412, "cluster ID mismatch");
    }
    let member = request.path.strip_prefix(PATH);
    let (Some(Ok(member)), Some(call)) = (member.map(str::parse), parse(body)) else {
        return Response::error(400, "invalid request");
    };

    match source.call_clients(member, call).await {
        Ok(message) => Response::new(200, "application/protobuf", message),
        Err(refusal) => refused(&refusal),
    }
}
