//! The HTTP endpoints of the peer port, which etcd's members and tools use, in etcd's formats.
//!
//! ```text
//! GET  /members               the members, as JSON
//! POST /members/promote/<id>  promote a learner (decimal ID); needs root's token in `Authorization` if auth is enabled
//! GET  /members/hashkv        the hash of the history up to the revision in the JSON body
//! GET  /members/report        status, metrics and certificate expiry for the console (Reeve only)
//! GET  /members/last-entry    the term and index of the last Raft entry (Reeve only)
//! POST /members/clients/<id>  a call of the Clients service from another member's console (Reeve only)
//! GET  /version               the server, cluster and storage versions
//! GET  /downgrade/enabled     whether a downgrade is in progress
//! GET  /raft/stream/...       410 for an etcd process whose member has been migrated to Reeve, otherwise 404
//! ```

mod client;
mod listing;
mod relay;
mod serve;

#[cfg(test)]
mod http_test;

pub(crate) use client::{PeerClient, PeerClientError, PeerResponse};
pub(crate) use listing::{read_listing, write_listing};
pub(crate) use relay::relayed_request;
pub(crate) use serve::handler;

use crate::protocols::endpoints::Versions;
use crate::protocols::http::{Request, Response};
use crate::protocols::survey::RelayedCall;
use bytes::Bytes;
use reeve_import::origin::Origin;
use reeve_node::MemberRecord;
use reeve_raft::LogPoint;
use std::future::Future;
use std::pin::Pin;

/// The header with the cluster ID, set on the same responses as in etcd. This is Go's capitalization; header names are
/// case-insensitive.
pub(crate) const CLUSTER_ID: &str = "X-Etcd-Cluster-Id";

/// The header with the Reeve release, by which a joining member distinguishes Reeve from etcd.
pub(crate) const REEVE_VERSION: &str = "X-Reeve-Version";

/// The header that marks a response from a member in standby during a migration from etcd.
pub(crate) const STANDBY: &str = "X-Reeve-Switch";

/// The header of `/members` with the [`Origin`] of a cluster that was migrated from etcd.
pub(crate) const ORIGIN: &str = "X-Reeve-Origin";

/// The header of `/members` that marks a cluster whose log begins with restored or imported data.
pub(crate) const RESTORED: &str = "X-Reeve-Restored";

/// A hash of the key-value history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerHash {
    /// CRC-32C.
    pub(crate) hash: u32,
    /// The compact revision at the time of hashing; -1 if there is none.
    pub(crate) compact_revision: i64,
    /// The last revision included in the hash.
    pub(crate) hash_revision: i64,
    /// The current revision.
    pub(crate) revision: i64,
}

/// An HTTP error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerRefusal {
    /// The HTTP status.
    pub(crate) status: u16,
    /// The response body.
    pub(crate) text: String,
}

/// The future result of a request.
pub(crate) type PeerOutcome<T> = Pin<Box<dyn Future<Output = Result<T, PeerRefusal>>>>;

/// The data source behind the endpoints.
pub(crate) trait PeerSource {
    /// The cluster ID.
    fn cluster(&self) -> u64;
    /// The versions for `/version`.
    fn versions(&self) -> Versions;
    /// This member's report for the console, as JSON.
    fn report(&self) -> PeerOutcome<String>;
    /// Serves a call from another member's console, which was meant for the member with the ID `_member`.
    fn call_clients(&self, _member: u64, _call: RelayedCall) -> PeerOutcome<Bytes> {
        let (status, text) = (503, "it does not serve clients".to_owned());
        Box::pin(std::future::ready(Err(PeerRefusal { status, text })))
    }
    /// The members, sorted by ID.
    fn members(&self) -> PeerOutcome<Vec<MemberRecord>>;
    /// The cluster's origin, if it was migrated from etcd.
    fn origin(&self) -> PeerOutcome<Option<Origin>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Whether the log begins with restored or imported data.
    fn is_restored(&self) -> PeerOutcome<bool> {
        Box::pin(std::future::ready(Ok(false)))
    }
    /// Promotes a learner, authorized by `token`, and returns the new member list. A request that was already forwarded is not
    /// forwarded again.
    fn promote(
        &self,
        id: u64,
        is_forwarded: bool,
        token: Option<String>,
    ) -> PeerOutcome<Vec<MemberRecord>>;
    /// Checks, on the leader, that a learner may be promoted. Changes nothing.
    fn check_promotion(&self, id: u64) -> PeerOutcome<()>;
    /// The hash up to `revision`, or up to the current revision if it is 0.
    fn hash(&self, revision: i64) -> PeerOutcome<PeerHash>;
    /// The end of the Raft log, committed or not.
    fn last_entry(&self) -> PeerOutcome<LogPoint>;
    /// Whether a downgrade is in progress, determined by a linearizable read.
    fn downgrade_enabled(&self) -> PeerOutcome<bool>;
}

/// The path of a member's report for the console.
pub(crate) const REPORT: &str = "/members/report";

/// The path of the term and index of a member's last Raft entry.
pub(crate) const LAST_ENTRY: &str = "/members/last-entry";

const PROMOTE: &str = "/members/promote/";

/// The query parameter that marks a request as forwarded to the leader.
const FORWARDED: &str = "forwarded";

/// The query parameter that marks a dry run of a promotion. Success is status 202.
const CHECK_ONLY: &str = "check-only";

/// The URL path with which a member asks the leader to promote a learner or, with `check_only`, to check that the learner can be
/// promoted.
pub(crate) fn forwarded_promotion(id: u64, check_only: bool) -> String {
    let path = format!("{PROMOTE}{id}?{FORWARDED}=true");
    if check_only {
        format!("{path}&{CHECK_ONLY}=true")
    } else {
        path
    }
}

const JSON: &str = "application/json";

async fn respond(source: &dyn PeerSource, request: &Request, body: &[u8]) -> Response {
    if request.path.starts_with("/raft/stream/") {
        return etcd_stream(source, request).await;
    }
    let response = match request.path.as_str() {
        "/members" => require_method("GET", request, members(source)).await,
        "/members/hashkv" => require_method("GET", request, hash(source, request, body)).await,
        REPORT => require_method("GET", request, report(source)).await,
        LAST_ENTRY => require_method("GET", request, last_entry(source)).await,
        "/version" => require_method("GET", request, async { source.versions().respond() }).await,
        "/downgrade/enabled" => require_method("GET", request, downgrade(source)).await,
        path if path.starts_with(relay::PATH) => {
            require_method("POST", request, relay::respond(source, request, body)).await
        }
        path => match path.strip_prefix(PROMOTE) {
            Some(id) => require_method("POST", request, promote(source, request, id)).await,
            None => return Response::not_found(),
        },
    };
    response.with(REEVE_VERSION, crate::config::REEVE_VERSION.to_owned())
}

/// Adds the cluster ID header.
fn with_cluster_id(response: Response, source: &dyn PeerSource) -> Response {
    response.with(CLUSTER_ID, format!("{:x}", source.cluster()))
}

/// Responds with 405 unless the request uses `method`.
async fn require_method(
    method: &'static str,
    request: &Request,
    answer: impl Future<Output = Response>,
) -> Response {
    if request.method == method {
        answer.await
    } else {
        Response::method_not_allowed(method)
    }
}

async fn report(source: &dyn PeerSource) -> Response {
    match source.report().await {
        Ok(report) => with_cluster_id(Response::new(200, JSON, report), source),
        Err(refusal) => refused(&refusal),
    }
}

async fn last_entry(source: &dyn PeerSource) -> Response {
    match source.last_entry().await {
        Ok(LogPoint { index, term }) => {
            let body = format!(r#"{{"term":{term},"index":{index}}}"#);
            with_cluster_id(Response::new(200, JSON, body), source)
        }
        Err(refusal) => refused(&refusal),
    }
}

async fn members(source: &dyn PeerSource) -> Response {
    let response = match (source.members().await, source.origin().await) {
        (Ok(members), Ok(None)) => Response::new(200, JSON, write_listing(&members)),
        (Ok(members), Ok(Some(origin))) => {
            Response::new(200, JSON, write_listing(&members)).with(ORIGIN, origin.to_json())
        }
        (Err(refusal), _) | (_, Err(refusal)) => refused(&refusal),
    };
    let response = match source.is_restored().await {
        Ok(true) => response.with(RESTORED, "1"),
        Ok(false) => response,
        Err(refusal) => refused(&refusal),
    };
    with_cluster_id(response, source)
}

/// Stops an etcd process that runs on an old copy of a migrated member's data directory, because it could give etcd a quorum
/// again. etcd exits when it receives status 410.
///
/// Members that were never replaced keep running. They are too few for a quorum, and on status 410 etcd advises the operator to
/// delete the data directory, which they still need in order to join.
async fn etcd_stream(source: &dyn PeerSource, request: &Request) -> Response {
    let id_in = |header: &str| u64::from_str_radix(request.header(header)?, 16).ok();
    let sender =
        id_in("x-server-from").filter(|_| id_in("x-etcd-cluster-id") == Some(source.cluster()));
    let (Some(sender), Ok(Some(origin))) = (sender, source.origin().await) else {
        return Response::not_found();
    };
    let members = source.members().await.unwrap_or_default();
    let has_joined = |member: &MemberRecord| member.id == sender && !member.client_urls.is_empty();
    if !origin.supporters.contains(&sender) && !members.iter().any(has_joined) {
        return Response::not_found();
    }
    // etcd ignores the status of a response without a version.
    Response::error(410, "this member has been migrated to Reeve")
        .with("X-Server-Version", crate::config::ETCD_VERSION)
}

async fn promote(source: &dyn PeerSource, request: &Request, id: &str) -> Response {
    let has = |parameter| request.query.iter().any(|(name, _)| name == parameter);
    let token = request.header("authorization").map(str::to_owned);
    let response = match id.parse() {
        Ok(id) if has(CHECK_ONLY) => match source.check_promotion(id).await {
            Ok(()) => Response::empty(202),
            Err(refusal) => refused(&refusal),
        },
        Ok(id) => match source.promote(id, has(FORWARDED), token).await {
            Ok(members) => Response::new(200, JSON, write_listing(&members)),
            Err(refusal) => refused(&refusal),
        },
        Err(_) => Response::error(404, &format!("member {id} not found in cluster")),
    };
    with_cluster_id(response, source)
}

async fn hash(source: &dyn PeerSource, request: &Request, body: &[u8]) -> Response {
    let own = format!("{:x}", source.cluster());
    let requested = request.header("x-etcd-cluster-id");
    if requested.is_some_and(|cluster| cluster != own) {
        return Response::error(412, "cluster ID mismatch");
    }
    let requested: Result<serde_json::Value, _> = serde_json::from_slice(body);
    let revision = match &requested {
        Ok(serde_json::Value::Object(fields)) => match fields.get("revision") {
            None => Some(0),
            Some(revision) => revision.as_i64(),
        },
        _ => None,
    };
    let Some(revision) = revision else {
        return Response::error(400, "error unmarshalling request");
    };
    match source.hash(revision).await {
        // The fields are in etcd's order.
        Ok(hash) => {
            let body = format!(
                r#"{{"header":{{"revision":{}}},"hash":{},"compact_revision":{},"hash_revision":{}}}"#,
                hash.revision, hash.hash, hash.compact_revision, hash.hash_revision
            );
            with_cluster_id(Response::new(200, JSON, body), source)
        }
        Err(refusal) => refused(&refusal),
    }
}

async fn downgrade(source: &dyn PeerSource) -> Response {
    let response = match source.downgrade_enabled().await {
        Ok(enabled) => Response::new(200, "text/plain", enabled.to_string()),
        Err(refusal) => refused(&PeerRefusal {
            status: 500,
            text: format!("failed linearized read: {}", refusal.text),
        }),
    };
    with_cluster_id(response, source)
}

fn refused(refusal: &PeerRefusal) -> Response {
    Response::error(refusal.status, &refusal.text)
}
