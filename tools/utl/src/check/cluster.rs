//! The checks of a running cluster.

use super::trial::Trial;
use super::{Findings, http};
use crate::snapshot_file::SnapshotFile;
use futures_util::future::join_all;
use reeve_api::etcdserverpb::{self as pb, cluster_methods, maintenance_methods};
use reeve_cli::client::{Client, Connection, describe_status, save_snapshot};
use reeve_datadir::failure::Failure;
use reeve_import::Version;
use std::path::Path;

/// A member's status, and the URL at which it responded.
#[derive(Debug)]
struct Response {
    url: String,
    status: pb::StatusResponse,
}

/// Checks the members, and imports a snapshot.
pub(super) fn check(
    connection: &Connection,
    endpoints: &[String],
    findings: &mut Findings,
) -> Result<(), Failure> {
    check_members(connection, endpoints, findings)?;
    let trial = Trial::new()?;
    trial.check_space(findings.database_bytes, &[])?;
    download(connection, endpoints, &trial.snapshot())?;
    let file = SnapshotFile::open(&trial.snapshot())?;
    file.check_hash()?;
    trial.import(&file, findings)
}

fn with_client<T>(
    connection: &Connection,
    endpoints: &[String],
    work: impl AsyncFnOnce(Client) -> Result<T, String>,
) -> Result<T, Failure> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Arguments(error.to_string()))?;
    let done = runtime.block_on(async {
        let client = Client::connect(connection, endpoints).await;
        work(client.map_err(|error| error.to_string())?).await
    });
    done.map_err(|what| Failure::Source(format!("etcd at {}: {what}", endpoints.join(","))))
}

/// Saves a snapshot. Returns the ID of its cluster, if the endpoint reports one.
pub(super) fn download(
    connection: &Connection,
    endpoints: &[String],
    path: &Path,
) -> Result<Option<u64>, Failure> {
    with_client(connection, endpoints, async |client| {
        let request = pb::StatusRequest::default();
        let status = client.call_decoded(maintenance_methods::STATUS, &request);
        let status: Option<pb::StatusResponse> = status.await.ok();
        let header = status.and_then(|status| status.header);
        let saved = save_snapshot(&client.without_timeout(), path).await;
        saved
            .map(|()| header.map(|header| header.cluster_id))
            .map_err(|what| format!("cannot download a snapshot: {what}"))
    })
}

pub(super) fn check_members(
    connection: &Connection,
    endpoints: &[String],
    findings: &mut Findings,
) -> Result<(), Failure> {
    with_client(connection, endpoints, async |client| {
        let request = pb::MemberListRequest::default();
        let listed = client.call_decoded(cluster_methods::MEMBER_LIST, &request);
        let listed: pb::MemberListResponse =
            listed.await.map_err(|status| describe_status(&status))?;
        check_listed(connection, endpoints, &listed.members, findings).await;
        Ok(())
    })
}

async fn check_listed(
    connection: &Connection,
    endpoints: &[String],
    members: &[pb::Member],
    findings: &mut Findings,
) {
    findings.check_voters(members.iter().filter(|member| !member.is_learner).count());
    // The advertised URLs may not be reachable from this host, so the given endpoints count too.
    let advertised = members.iter().flat_map(|member| &member.client_ur_ls);
    let requests = endpoints.iter().chain(advertised);
    let responses = join_all(requests.map(|url| status(connection, url))).await;
    let responses: Vec<Response> = responses.into_iter().flatten().collect();
    let mut old_member = None;
    for member in members {
        let name = format!("member {:x} ({})", member.id, member.name);
        let is_own = |response: &&Response| {
            let header = response.status.header.as_ref();
            header.is_some_and(|header| header.member_id == member.id)
        };
        let Some(response) = responses.iter().find(is_own) else {
            // Another member's response at a URL that only this member advertises was forwarded.
            let advertisers = |url| {
                members
                    .iter()
                    .filter(move |other| other.client_ur_ls.contains(url))
            };
            let mut urls = responses.iter().map(|response| &response.url);
            if urls.any(|url| advertisers(url).map(|other| other.id).eq([member.id])) {
                findings.warnings.push(format!(
                    "{name} already runs Reeve, and forwards its clients"
                ));
                continue;
            }
            let what = format!(
                "{name} does not respond at [{}]",
                member.client_ur_ls.join(",")
            );
            if member.is_learner {
                findings.warnings.push(what);
            } else {
                findings.blockers.push(format!(
                    "{what}. While a voter is down, etcd loses its majority before Reeve has one. Start or remove the member, or \
                     add a URL that reaches it to --from"
                ));
            }
            continue;
        };
        check_status(&name, &response.status, findings);
        record_quota(connection, response, findings);
        let bytes = u64::try_from(response.status.db_size).unwrap_or(0);
        findings.database_bytes = findings.database_bytes.max(bytes);
        // etcd 3.6 removed the v2 API.
        if Version::parse(&response.status.version) < Some(Version::WITH_STORAGE_VERSION) {
            old_member = Some(response);
        }
        // A single member needs no peer connections.
        let urls = &member.peer_ur_ls;
        if members.len() > 1 && !urls.is_empty() && urls.iter().all(|url| http::is_proxy(url)) {
            findings.blockers.push(format!(
                "the peer URL {} of {name} leads to an HTTP reverse proxy, which cannot carry Reeve's peer protocol. Make the proxy \
                 forward TCP, or change the URL with `etcdctl member update`",
                urls.join(",")
            ));
        }
    }
    if let Some(response) = old_member {
        check_v2_keys(connection, &response.url, findings);
    }
}

async fn status(connection: &Connection, url: &str) -> Option<Response> {
    let url = url.to_owned();
    let client = Client::connect(connection, std::slice::from_ref(&url)).await;
    let (client, request) = (client.ok()?, pb::StatusRequest::default());
    let status = client.call_decoded(maintenance_methods::STATUS, &request);
    let status = status.await.ok()?;
    Some(Response { url, status })
}

fn check_status(name: &str, status: &pb::StatusResponse, findings: &mut Findings) {
    let (oldest, newest) = (Version::OLDEST, Version::NEWEST_READABLE);
    if !Version::parse(&status.version).is_some_and(|version| (oldest..=newest).contains(&version))
    {
        findings.blockers.push(format!(
            "{name} runs etcd {}, but Reeve imports versions {oldest} to {newest}",
            status.version
        ));
    }
    // A NOSPACE alarm is not imported, and the size is checked separately.
    let errors = status
        .errors
        .iter()
        .filter(|text| !text.contains("NOSPACE"));
    findings
        .blockers
        .extend(errors.map(|text| format!("{name} reports an error: {}", text.trim())));
}

/// Keeps the smallest quota. Before 3.6, etcd reports its quota only as a metric.
fn record_quota(connection: &Connection, response: &Response, findings: &mut Findings) {
    let from_metrics = || {
        let metrics = http::get(connection, &response.url, "/metrics")?;
        let mut lines = metrics.lines();
        let value = lines.find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes "))?;
        Some(value.parse::<f64>().ok()? as i64)
    };
    let quota = Some(response.status.db_size_quota).filter(|quota| *quota != 0);
    let quotas = quota.or_else(from_metrics).into_iter();
    // A negative quota is no limit.
    findings.reported_quota = quotas
        .chain(findings.reported_quota)
        .min_by_key(|quota| quota.cast_unsigned());
}

/// Snapshots do not include the v2 store.
fn check_v2_keys(connection: &Connection, url: &str, findings: &mut Findings) {
    let listing = http::get(connection, url, "/v2/keys/");
    let listing = listing.and_then(|text| serde_json::from_str::<serde_json::Value>(&text).ok());
    let subject = match listing.map(|listing| listing["node"]["nodes"].as_array().map(Vec::len)) {
        Some(None | Some(0)) => return,
        Some(Some(count)) => format!("etcd's v2 store has keys ({count} at its top level). They"),
        None => "etcd's v2 store could not be listed. Any keys in it".to_owned(),
    };
    findings.warnings.push(format!(
        "{subject} will be imported below {}, where v3 ranges and watches over / include them. A check on a member's host counts their size",
        reeve_v2::PREFIX
    ));
}
