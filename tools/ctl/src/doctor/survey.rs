//! Collects the state of each member.

use super::certificates;
use super::http::{Http, Page};
use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::go_text::readable;
use reeve_api::etcdserverpb::{self as pb, cluster_methods, maintenance_methods};
use reeve_api::spacepb::{MetricsRequest, MetricsResponse, space_methods};
use reeve_cli::client;
use reeve_doctor::{ClusterState, Member};
use std::time::{Duration, Instant, SystemTime};

/// `pages` are the HTTP endpoints to read.
pub(super) async fn survey(
    context: &Context,
    client: &Client,
    pages: &[&'static str],
) -> Result<ClusterState, Failure> {
    // A serializable request, so that a cluster without a leader can respond.
    let request = pb::MemberListRequest::default();
    let response = client.call(cluster_methods::MEMBER_LIST, &request).await;
    let response =
        response.map_err(|failure| failure.with_context("no endpoint returned the member list"))?;
    let list: pb::MemberListResponse = response.read()?;
    // A proxy lists itself, without an ID. It would look like a cluster that has lost its quorum.
    if list.members.iter().any(|member| member.id == 0) {
        return Err(Failure::error(
            "the endpoint is a gRPC proxy, which hides the members: pass the URL of a member in --endpoints",
        ));
    }

    // Prefer the configured endpoints, because advertised URLs may be unreachable from here, as with containers.
    let mut configured = Vec::new();
    for endpoint in &context.globals.endpoints {
        if let Ok(status) = status(context, endpoint).await {
            let id = status.header.map_or(0, |header| header.member_id);
            configured.push((id, endpoint.clone(), status));
        }
    }
    let mut members = Vec::new();
    for member in list.members {
        let configured = configured.iter().find(|(id, _, _)| *id == member.id);
        members.push(query_member(context, member, configured, pages).await);
    }
    // Query the followers again after the leader, so that entries committed in between do not count as lag.
    for member in &mut members {
        if member
            .status
            .as_ref()
            .is_ok_and(|status| status.leader != member.id)
        {
            member.status = status(context, &member.endpoint).await;
        }
    }

    let mut cluster_state = ClusterState {
        members,
        alarms: Vec::new(),
        own_certificates: certificates::own(&context.globals),
    };
    cluster_state.alarms = cluster_state.alarms_in_statuses();
    Ok(cluster_state)
}

async fn status(context: &Context, endpoint: &str) -> Result<pb::StatusResponse, String> {
    let response = async {
        let client = Client::for_member(&context.globals, &[endpoint.to_owned()]).await?;
        let request = pb::StatusRequest::default();
        let response = client.call(maintenance_methods::STATUS, &request).await?;
        response.read::<pb::StatusResponse>()
    };
    response.await.map_err(|failure| failure.text)
}

async fn query_member(
    context: &Context,
    member: pb::Member,
    configured: Option<&(u64, String, pb::StatusResponse)>,
    pages: &[&'static str],
) -> Member {
    let mut observed = Member::new(member.id, &member.name, member.is_learner);
    observed.label = readable(member.name.as_bytes());
    if let Some((_, endpoint, status)) = configured {
        (observed.endpoint, observed.status) = (endpoint.clone(), Ok(status.clone()));
    } else {
        for url in member.client_ur_ls {
            let found = status(context, &url).await;
            observed.status = found.and_then(|found| match found.header {
                Some(header) if header.member_id != member.id => Err(format!(
                    "{url} belongs to another member: add a URL of this member to --endpoints"
                )),
                _ => Ok(found),
            });
            observed.endpoint = url;
            if observed.status.is_ok() {
                break;
            }
        }
    }
    if observed.status.is_ok() {
        let http = Http::new(&context.globals, &observed.endpoint);
        read_pages(http, pages, &mut observed).await;
        let endpoint = [observed.endpoint.clone()];
        if observed.metrics().is_none()
            && let Ok(client) = Client::for_member(&context.globals, &endpoint).await
        {
            read_metrics_by_grpc(client.inner(), &mut observed).await;
        }
    }
    observed
}

/// With `--listen-client-http-urls`, the advertised URL serves only gRPC. If the member lacks this method, the error of HTTP stays.
pub(crate) async fn read_metrics_by_grpc(client: &client::Client, member: &mut Member) {
    let mut pages = member.http_responses.iter_mut();
    let Some((_, page @ Err(_))) = pages.find(|(name, _)| *name == "metrics") else {
        return;
    };
    match (client.call_decoded(space_methods::METRICS, &MetricsRequest {})).await {
        Ok(MetricsResponse { text }) => *page = Ok(text),
        Err(status) if status.code() == tonic::Code::PermissionDenied => {
            *page = Err("it serves them here only over gRPC, which needs the root role".to_owned());
        }
        Err(_) => {}
    }
}

/// Reads a member's certificates, its clock and the named HTTP endpoints.
pub(crate) async fn read_pages(
    http: Result<Http, String>,
    names: &[&'static str],
    member: &mut Member,
) {
    let http = match http {
        Ok(http) => http,
        Err(reason) => return member.http_responses.push(("metrics", Err(reason))),
    };
    member.certificates = http.certificates().await;
    for &name in names {
        let started = (SystemTime::now(), Instant::now());
        let page = http.get(&format!("/{name}")).await;
        if let Ok(Page {
            date: Some(date), ..
        }) = &page
            && let Some(offset) = clock_offset(*date, started.0, started.1.elapsed())
        {
            member.clock_offset_seconds = Some(offset);
        }
        member
            .http_responses
            .push((name, page.map(|page| page.body)));
    }
}

/// Estimates the offset of a member's clock. The member read the time `reported`, truncated to seconds, at some point during a
/// request that was sent at `sent` and lasted `took`. Returns `None` for a slow request, whose delay would look like an offset.
fn clock_offset(reported: SystemTime, sent: SystemTime, took: Duration) -> Option<f64> {
    if took > Duration::from_secs(1) {
        return None;
    }
    let middle = sent + took / 2;
    let reported = reported + Duration::from_millis(500);
    Some(match reported.duration_since(middle) {
        Ok(ahead) => ahead.as_secs_f64(),
        Err(behind) => -behind.duration().as_secs_f64(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_response_is_not_a_clock_offset() {
        let sent = SystemTime::UNIX_EPOCH;
        let reported = sent + Duration::from_secs(5);
        assert_eq!(clock_offset(reported, sent, Duration::ZERO), Some(5.5));
        assert_eq!(clock_offset(reported, sent, Duration::from_secs(5)), None);
    }
}
