//! `/v2/members` and `/v2/machines`, implemented with the v3 Cluster service.

use crate::backend::{RpcError, Session};
use crate::json::{Member, MemberList};
use crate::message::{Body, JSON, Request, Response};
use reeve_api::etcdserverpb::{self as pb, cluster_methods};
use serde_json::json;

/// The limit on a request body, which holds a few URLs.
const MAX_BODY_BYTES: usize = 64 * 1024;

/// An error of the members or stats API.
pub(crate) fn http_error(status: u16, message: &str) -> Response {
    Response::json(status, &json!({"message": message}))
}

pub(crate) fn rpc_error(error: &RpcError) -> Response {
    match error {
        RpcError::Denied(_) | RpcError::InvalidToken(_) => {
            http_error(401, "Insufficient credentials")
        }
        RpcError::PeerUrlExists(_) => http_error(409, "membership: peerURL exists"),
        RpcError::MemberExists(_) => http_error(409, "membership: ID exists"),
        RpcError::InvalidMemberUrls(message) => http_error(400, message),
        _ => http_error(500, &error.to_string()),
    }
}

pub(crate) async fn list(session: &Session) -> Result<Vec<Member>, RpcError> {
    let request = pb::MemberListRequest::default();
    let mut response: pb::MemberListResponse =
        session.call(cluster_methods::MEMBER_LIST, &request).await?;
    response.members.sort_by_key(|member| member.id);
    Ok(response.members.into_iter().map(to_v2).collect())
}

fn to_v2(member: pb::Member) -> Member {
    Member {
        id: format!("{:x}", member.id),
        name: member.name,
        peer_urls: member.peer_ur_ls,
        client_urls: member.client_ur_ls,
    }
}

pub(crate) async fn machines(session: &Session) -> Result<Response, RpcError> {
    let members = list(session).await?.into_iter();
    let mut urls: Vec<String> = members.flat_map(|member| member.client_urls).collect();
    urls.sort();
    Ok(Response::text(200, urls.join(", ")))
}

/// Serves a request under `/v2/members`. `name` is the rest of the path after `/v2/members/`.
pub(crate) async fn respond(
    session: &Session,
    request: &Request<'_>,
    name: &str,
) -> Result<Response, RpcError> {
    match (request.method, name) {
        ("GET", "") => {
            let members = list(session).await?;
            Ok(Response::json_line(200, &MemberList { members }))
        }
        ("GET", "leader") => {
            let members = list(session).await?;
            let leader = format!("{:x}", session.backend.status().leader);
            Ok(match members.iter().find(|member| member.id == leader) {
                Some(member) => Response::json_line(200, member),
                None => http_error(503, "During election"),
            })
        }
        ("GET", _) => Ok(http_error(404, "Not found")),
        ("POST", _) => add(session, request).await,
        (_, "") => Ok(Response::text(405, "Method Not Allowed\n")),
        _ => update_or_remove(session, request, name).await,
    }
}

async fn add(session: &Session, request: &Request<'_>) -> Result<Response, RpcError> {
    let add = match peer_urls(request) {
        Ok(urls) => pb::MemberAddRequest {
            peer_ur_ls: urls,
            is_learner: false,
        },
        Err((status, message)) => return Ok(http_error(status, &message)),
    };
    let added: pb::MemberAddResponse = session.call(cluster_methods::MEMBER_ADD, &add).await?;
    let member = to_v2(added.member.unwrap_or_default());
    Ok(Response::json_line(201, &member))
}

async fn update_or_remove(
    session: &Session,
    request: &Request<'_>,
    name: &str,
) -> Result<Response, RpcError> {
    let not_found = || Ok(http_error(404, &format!("No such member: {name}")));
    let Ok(id) = u64::from_str_radix(name, 16) else {
        return not_found();
    };
    // `()` decodes any message and ignores its fields.
    let result: Result<(), RpcError> = if request.method == "DELETE" {
        let remove = pb::MemberRemoveRequest { id };
        session.call(cluster_methods::MEMBER_REMOVE, &remove).await
    } else {
        let update = match peer_urls(request) {
            Ok(peer_ur_ls) => pb::MemberUpdateRequest { id, peer_ur_ls },
            Err((status, message)) => return Ok(http_error(status, &message)),
        };
        session.call(cluster_methods::MEMBER_UPDATE, &update).await
    };
    match result {
        Ok(()) => Ok(Response::new(204, None, Body::Full(Vec::new()))),
        Err(RpcError::MemberNotFound(_)) => not_found(),
        Err(error) => Err(error),
    }
}

/// Parses the peer URLs in the request body. The error is an HTTP status and a message.
fn peer_urls(request: &Request<'_>) -> Result<Vec<String>, (u16, String)> {
    let media_type = request.media_type();
    if media_type != JSON {
        return Err((415, format!("Bad Content-Type {media_type}, accept {JSON}")));
    }
    let body = request.body.filter(|body| body.len() <= MAX_BODY_BYTES);
    let body = body.ok_or((413, format!("body is larger than {MAX_BODY_BYTES} bytes")))?;
    let member: Member = serde_json::from_slice(body).map_err(|error| (400, error.to_string()))?;
    if member.peer_urls.is_empty() {
        return Err((400, "no valid URLs given".to_owned()));
    }
    Ok(member.peer_urls)
}
