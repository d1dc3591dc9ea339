//! The `endpoint` and `defrag` commands, which address each endpoint separately.

use super::Context;
use crate::client::Client;
use crate::failure::{Failure, describe_status};
use crate::go_json::{self, OrderedObject};
use crate::go_text::quoted;
use crate::options::{EndpointCommand, Format};
use crate::output::{Text, header, print, print_stderr, table};
use crate::response::RawResponse;
use reeve_api::etcdserverpb::{self as pb, cluster_methods, kv_methods, maintenance_methods};
use reeve_api::schema::method;
use reeve_cli::{human_bytes, join_all};
use std::time::Instant;

const STATUS_HEADER: [&str; 16] = [
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
];

pub(super) async fn run(
    context: &Context,
    cluster: bool,
    command: EndpointCommand,
) -> Result<(), Failure> {
    match command {
        EndpointCommand::Health { .. } => health(context, cluster).await,
        EndpointCommand::Status { .. } => status(context, cluster).await,
        EndpointCommand::Hashkv { rev, .. } => hash(context, cluster, rev).await,
    }
}

/// The endpoints from the flags, or those of all members with `--cluster`.
async fn endpoints(context: &Context, cluster: bool) -> Result<Vec<String>, Failure> {
    Ok(endpoints_and_cluster_id(context, cluster).await?.0)
}

/// Like [`endpoints`], with the cluster ID if the endpoints come from a member list that has one.
async fn endpoints_and_cluster_id(
    context: &Context,
    cluster: bool,
) -> Result<(Vec<String>, Option<u64>), Failure> {
    if !cluster {
        return Ok((context.globals.endpoints.clone(), None));
    }
    let (client, _) = context.connect().await?;
    let request = pb::MemberListRequest { linearizable: true };
    let response = client.call(cluster_methods::MEMBER_LIST, &request).await;
    let response = response.map_err(|failure| {
        let text = "failed to fetch endpoints from etcd cluster member list";
        Failure::error(format!("{text}: {}", failure.text))
    })?;
    let list: pb::MemberListResponse = response.read()?;
    let members = list.members.into_iter();
    let urls = members.flat_map(|member| member.client_ur_ls).collect();
    Ok((urls, list.header.map(|header| header.cluster_id)))
}

/// Fails if the client's endpoint is not in the `expected` cluster, as can happen with an advertised URL such as `localhost:2379`.
async fn check_cluster_id(client: &Client, expected: u64) -> Result<(), Failure> {
    let request = pb::StatusRequest::default();
    let response = client.call(maintenance_methods::STATUS, &request).await?;
    let status: pb::StatusResponse = response.read()?;
    match status.header.map(|header| header.cluster_id) {
        Some(found) if found != expected => Err(Failure::error(format!(
            "the URL leads to another cluster, {found:x}: use --endpoints instead of --cluster"
        ))),
        _ => Ok(()),
    }
}

pub(super) async fn client(context: &Context, endpoint: &str) -> Result<Client, Failure> {
    Client::for_member(&context.globals, &[endpoint.to_owned()]).await
}

/// A client of one of `count` endpoints. As in etcdctl, a failed login at the only endpoint ends the command, which is the outer error.
/// Among several, it must not keep the others from being served.
async fn client_among(
    context: &Context,
    endpoint: &str,
    count: usize,
) -> Result<Result<Client, Failure>, Failure> {
    match client(context, endpoint).await {
        Err(failure) if count == 1 => Err(failure),
        client => Ok(client),
    }
}

/// The result of one endpoint's health check.
struct Health {
    endpoint: String,
    took: String,
    error: String,
}

async fn health(context: &Context, cluster: bool) -> Result<(), Failure> {
    let display = context.display()?;
    let endpoints = endpoints(context, cluster).await?;
    let all = join_all(
        endpoints
            .into_iter()
            .map(|endpoint| check_health(context, endpoint)),
    )
    .await;
    display.render(|text| {
        write_health(display.format, &all, text).map_err(|()| display.unsupported())
    })?;
    if all.iter().any(|health| !health.error.is_empty()) {
        Err(Failure::error("unhealthy cluster"))
    } else {
        Ok(())
    }
}

async fn check_health(context: &Context, endpoint: String) -> Health {
    let started = Instant::now();
    let outcome = async {
        let client = client(context, &endpoint)
            .await
            .map_err(|failure| failure.text)?;
        let request = pb::RangeRequest {
            key: "health".into(),
            ..pb::RangeRequest::default()
        };
        // A permission error still proves that the endpoint responds.
        let response = client.try_call(kv_methods::RANGE, &request).await;
        let took = reeve_platform::duration::format_duration(started.elapsed());
        match response {
            Err(status) if status.code() != tonic::Code::PermissionDenied => {
                return Ok((took, describe_status(&status)));
            }
            _ => {}
        }
        let request = pb::AlarmRequest::default();
        let alarms = client.call(maintenance_methods::ALARM, &request);
        let Ok(alarms) = alarms
            .await
            .and_then(|response| response.read::<pb::AlarmResponse>())
        else {
            return Ok((took, "Unable to fetch the alarm list".to_owned()));
        };
        let name = |alarm: &pb::AlarmMember| match pb::AlarmType::try_from(alarm.alarm) {
            Ok(pb::AlarmType::Nospace) => "NOSPACE ",
            Ok(pb::AlarmType::Corrupt) => "CORRUPT ",
            _ => "UNKNOWN ",
        };
        let names: Vec<&str> = alarms.alarms.iter().map(name).collect();
        let error = if names.is_empty() {
            String::new()
        } else {
            format!("Active Alarm(s): {}", names.concat())
        };
        Ok((took, error))
    };
    let (took, error) = outcome
        .await
        .unwrap_or_else(|error: String| (String::new(), error));
    Health {
        endpoint,
        took,
        error,
    }
}

fn write_health(format: Format, all: &[Health], text: &mut Text) -> Result<(), ()> {
    let is_healthy = |health: &Health| health.error.is_empty();
    match format {
        Format::Simple => {
            for health in all {
                let endpoint = &health.endpoint;
                if is_healthy(health) {
                    text.line(format!(
                        "{endpoint} is healthy: successfully committed proposal: took = {}",
                        health.took
                    ))
                } else {
                    print_stderr(&format!(
                        "{endpoint} is unhealthy: failed to commit proposal: {}",
                        health.error
                    ))
                }
            }
        }
        Format::Fields => {
            for health in all {
                text.line(format!(
                    "\"Endpoint\" : {}",
                    quoted(health.endpoint.as_bytes())
                ));
                text.line(format!("\"Health\" : {}", is_healthy(health)));
                text.line(format!("\"Took\" : {}", health.took));
                text.line(format!("\"Error\" : {}", health.error));
                text.line("");
            }
        }
        Format::Json => {
            let json = |health: &Health| {
                let object = OrderedObject::default()
                    .with(
                        "endpoint",
                        go_json::escaped(&health.endpoint.as_str().into()),
                    )
                    .with("health", is_healthy(health))
                    .with("took", go_json::escaped(&health.took.as_str().into()));
                if is_healthy(health) {
                    object.to_string()
                } else {
                    let error = go_json::escaped(&health.error.as_str().into());
                    object.with("error", error).to_string()
                }
            };
            let objects: Vec<String> = all.iter().map(json).collect();
            text.line(format!("[{}]", objects.join(",")));
        }
        Format::Table => {
            let row = |health: &Health| {
                let parts = [health.endpoint.clone(), is_healthy(health).to_string()];
                [&parts[..], &[health.took.clone(), health.error.clone()]].concat()
            };
            let rows: Vec<Vec<String>> = all.iter().map(row).collect();
            let header = ["endpoint", "health", "took", "error"];
            text.0.extend_from_slice(table(&header, &rows).as_bytes());
        }
        Format::Protobuf => return Err(()),
    }
    Ok(())
}

async fn call_endpoint(
    context: &Context,
    mut client: Client,
    path: &'static str,
    request: &impl prost::Message,
) -> Result<RawResponse, Failure> {
    if path == maintenance_methods::HASH_KV {
        client = client.for_whole_store(&context.globals);
    }
    client.call(path, request).await
}

/// Sends a request to each endpoint and reports failures on stderr. Returns the responses and the last failure.
async fn call_each(
    context: &Context,
    cluster: bool,
    path: &'static str,
    request: &impl prost::Message,
    what: &str,
) -> Result<(Vec<(String, RawResponse)>, Option<Failure>), Failure> {
    let (mut responses, mut failed) = (Vec::new(), None);
    let endpoints = endpoints(context, cluster).await?;
    let calls = endpoints.iter().map(async |endpoint| {
        Ok::<_, Failure>(
            match client_among(context, endpoint, endpoints.len()).await? {
                Ok(client) => call_endpoint(context, client, path, request).await,
                Err(failure) => Err(failure),
            },
        )
    });
    let results = join_all(calls).await;
    for (endpoint, response) in endpoints.into_iter().zip(results) {
        match response? {
            Ok(response) => responses.push((endpoint, response)),
            Err(failure) => {
                let text = &failure.text;
                print_stderr(&format!(
                    "Failed to get the {what} of endpoint {endpoint} ({text})"
                ));
                failed = Some(failure);
            }
        }
    }
    Ok((responses, failed))
}

/// Formats the responses as a JSON array.
fn json(responses: &[(String, RawResponse)], name: &str) -> Result<String, Failure> {
    let mut objects = Vec::new();
    for (endpoint, response) in responses {
        let object = go_json::decode_response(response.path, &response.bytes)?;
        let Some(method) = method(response.path) else {
            continue;
        };
        let object = OrderedObject::default()
            .with("Endpoint", go_json::escaped(&endpoint.as_str().into()))
            .with(name, go_json::text(&object, method.response));
        objects.push(object.to_string());
    }
    // Go encodes a nil slice as `null`.
    Ok(if objects.is_empty() {
        "null".to_owned()
    } else {
        format!("[{}]", objects.join(","))
    })
}

async fn status(context: &Context, cluster: bool) -> Result<(), Failure> {
    let display = context.display()?;
    let path = maintenance_methods::STATUS;
    let request = pb::StatusRequest::default();
    let (responses, failed) = call_each(context, cluster, path, &request, "status").await?;
    let mut rows = Vec::new();
    for (endpoint, response) in &responses {
        rows.push((endpoint, response.read::<pb::StatusResponse>()?));
    }
    let cells = || {
        rows.iter()
            .map(|(endpoint, status)| status_row(endpoint, status))
    };
    display.render(|text| {
        match display.format {
            Format::Simple => cells().for_each(|row| text.line(row.join(", "))),
            Format::Table => {
                let rows: Vec<_> = cells().collect();
                text.0
                    .extend_from_slice(table(&STATUS_HEADER, &rows).as_bytes());
            }
            Format::Json => text.line(json(&responses, "Status")?),
            Format::Fields => {
                for (endpoint, status) in &rows {
                    header(&display, &status.header, text);
                    status_fields(endpoint, status)
                        .iter()
                        .for_each(|field| text.line(field));
                }
            }
            Format::Protobuf => return Err(display.unsupported()),
        }
        Ok(())
    })?;
    failed.map_or(Ok(()), |_| Err(Failure::silent(1)))
}

fn status_row(endpoint: &str, status: &pb::StatusResponse) -> Vec<String> {
    let bytes = |bytes: i64| human_bytes(bytes.unsigned_abs());
    let member = status.header.as_ref().map_or(0, |header| header.member_id);
    let used = status.db_size_in_use.saturating_mul(100) / status.db_size.max(1);
    let downgrade = status.downgrade_info.clone().unwrap_or_default();
    vec![
        endpoint.to_owned(),
        format!("{member:x}"),
        status.version.clone(),
        status.storage_version.clone(),
        bytes(status.db_size),
        bytes(status.db_size_in_use),
        format!("{}%", 100 - used),
        // The quota is -1 if it is disabled, which etcdctl shows as 18 EB.
        human_bytes(status.db_size_quota.cast_unsigned()),
        (status.leader == member).to_string(),
        status.is_learner.to_string(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        status.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}

fn status_fields(endpoint: &str, status: &pb::StatusResponse) -> Vec<String> {
    let downgrade = status.downgrade_info.clone().unwrap_or_default();
    let text = |text: &str| quoted(text.as_bytes());
    vec![
        format!("\"Version\" : {}", text(&status.version)),
        format!("\"StorageVersion\" : {}", text(&status.storage_version)),
        format!("\"DBSize\" : {}", status.db_size),
        format!("\"DBSizeInUse\" : {}", status.db_size_in_use),
        format!("\"DBSizeQuota\" : {}", status.db_size_quota),
        format!("\"Leader\" : {}", status.leader),
        format!("\"IsLearner\" : {}", status.is_learner),
        format!("\"RaftIndex\" : {}", status.raft_index),
        format!("\"RaftAppliedIndex\" : {}", status.raft_applied_index),
        format!("\"Errors\" : [{}]", status.errors.join(" ")),
        format!("\"Endpoint\" : {}", text(endpoint)),
        format!(
            "\"DowngradeTargetVersion\" : {}",
            text(&downgrade.target_version)
        ),
        format!("\"DowngradeEnabled\" : {}", downgrade.enabled),
        String::new(),
    ]
}

async fn hash(context: &Context, cluster: bool, revision: i64) -> Result<(), Failure> {
    let display = context.display()?;
    let path = maintenance_methods::HASH_KV;
    let request = pb::HashKvRequest { revision };
    let (responses, failed) = call_each(context, cluster, path, &request, "hash").await?;
    let mut hashes = Vec::new();
    for (endpoint, response) in &responses {
        hashes.push((endpoint, response.read::<pb::HashKvResponse>()?));
    }
    let row = |(endpoint, hash): &(&String, pb::HashKvResponse)| {
        let numbers = [hash.hash.to_string(), hash.hash_revision.to_string()];
        [&[endpoint.to_string()][..], &numbers].concat()
    };
    display.render(|text| {
        match display.format {
            Format::Simple => hashes
                .iter()
                .for_each(|hash| text.line(row(hash).join(", "))),
            Format::Table => {
                let rows: Vec<_> = hashes.iter().map(row).collect();
                let header = ["endpoint", "hash", "hash_revision"];
                text.0.extend_from_slice(table(&header, &rows).as_bytes());
            }
            Format::Json => text.line(json(&responses, "HashKV")?),
            Format::Fields => {
                for (endpoint, hash) in &hashes {
                    header(&display, &hash.header, text);
                    text.line(format!("\"Endpoint\" : {}", quoted(endpoint.as_bytes())));
                    text.line(format!("\"Hash\" : {}", hash.hash));
                    text.line(format!("\"HashRevision\" : {}", hash.hash_revision));
                    text.line("");
                }
            }
            Format::Protobuf => return Err(display.unsupported()),
        }
        Ok(())
    })?;
    failed.map_or(Ok(()), Err)
}

pub(super) async fn defragment(context: &Context, cluster: bool) -> Result<(), Failure> {
    let mut failures = 0;
    let (urls, cluster_id) = endpoints_and_cluster_id(context, cluster).await?;
    for endpoint in &urls {
        let client = client_among(context, endpoint, urls.len()).await?;
        let started = Instant::now();
        let request = pb::DefragmentRequest::default();
        let done = async {
            let client = client?;
            if let Some(expected) = cluster_id {
                check_cluster_id(&client, expected).await?;
            }
            let client = client.for_whole_store(&context.globals);
            client.call(maintenance_methods::DEFRAGMENT, &request).await
        };
        let done = done.await;
        let took = reeve_platform::duration::format_duration(started.elapsed());
        match done {
            Ok(_) => print(format!(
                "Finished defragmenting etcd member[{endpoint}]. took {took}"
            )),
            Err(failure) => {
                let text = failure.text;
                print_stderr(&format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({text})"
                ));
                failures += 1;
            }
        }
    }
    match failures {
        0 => Ok(()),
        _ => Err(Failure::silent(1)),
    }
}

/// Finds the leader among the configured endpoints. Returns a client for it and its member ID.
pub(super) async fn leader(context: &Context) -> Result<Option<(Client, u64)>, Failure> {
    for endpoint in &context.globals.endpoints {
        let client = client(context, endpoint).await?;
        if let Some(member) = id_if_leader(&client).await? {
            return Ok(Some((client, member)));
        }
    }
    Ok(None)
}

/// Like [`leader`], for the given endpoints, skipping those that are unreachable.
pub(super) async fn find_leader_among(
    context: &Context,
    endpoints: &[String],
) -> Option<(Client, u64)> {
    for endpoint in endpoints {
        let Ok(client) = client(context, endpoint).await else {
            continue;
        };
        if let Ok(Some(member)) = id_if_leader(&client).await {
            return Some((client, member));
        }
    }
    None
}

/// The member's ID, if it is the leader.
async fn id_if_leader(client: &Client) -> Result<Option<u64>, Failure> {
    let request = pb::StatusRequest::default();
    let response = client.call(maintenance_methods::STATUS, &request).await?;
    let status: pb::StatusResponse = response.read()?;
    let member = status.header.map_or(0, |header| header.member_id);
    Ok((member == status.leader).then_some(member))
}
