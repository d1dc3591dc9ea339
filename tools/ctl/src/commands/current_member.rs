//! Chooses the member that a snapshot is taken from. A partitioned member still serves snapshots, but of outdated data.

use super::Context;
use crate::client::Client;
use crate::doctor::Http;
use crate::failure::Failure;
use reeve_api::etcdserverpb::{
    RangeRequest, RangeResponse, StatusRequest, StatusResponse, kv_methods, maintenance_methods,
};
use reeve_api::journalpb::{LineageRequest, LineageResponse, lineage_methods};
use reeve_backup::Freshness;
use reeve_cli::client::{Connection, is_unavailable};
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};
use tonic::Code;

/// Part of etcd's error for a request that only voters serve.
const NOT_FOR_LEARNER: &str = "not supported for learner";

/// A linearizable read, which learners serve too. A full store is no obstacle to a backup.
const HEALTH: &str = "/health?exclude=NOSPACE";

/// The pause before a failed read is repeated, as during an election.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Connects to one endpoint whose member has applied all writes that were acknowledged before this call. If none can confirm that,
/// it connects to the one that has applied the most.
pub(super) async fn choose(context: &Context) -> Result<(Client, Freshness), Failure> {
    let mut endpoints = context.globals.endpoints.clone();
    // Spread the load of scheduled backups over the members.
    let random = RandomState::new();
    endpoints.sort_by_key(|endpoint| random.hash_one(endpoint));

    let (mut reasons, mut unconfirmed) = (Vec::new(), Vec::new());
    for endpoint in &endpoints {
        // A client with several endpoints could switch to another member after the read.
        let failure = match Client::new(&context.globals, std::slice::from_ref(endpoint)).await {
            Ok(client) => match confirm(context, &client, endpoint).await {
                Ok(revision) => return Ok((client, Freshness::Confirmed { revision })),
                Err(failure) => {
                    unconfirmed.push(client);
                    failure
                }
            },
            Err(failure) if endpoints.len() == 1 => return Err(failure),
            Err(failure) => failure,
        };
        reasons.push(format!("{endpoint}: {}", failure.text));
    }

    let reason = format!(
        "no member can confirm that its data is current ({})",
        reasons.join("; ")
    );
    match most_advanced(unconfirmed).await {
        Some(client) => Ok((client, Freshness::Unconfirmed { reason })),
        None => Err(Failure::error(reason)),
    }
}

/// Like [`choose`], but fails if no member can confirm that it is current.
pub(super) async fn connect(context: &Context) -> Result<Client, Failure> {
    match choose(context).await? {
        (client, Freshness::Confirmed { .. }) => Ok(client),
        (_, Freshness::Unconfirmed { reason }) => Err(Failure::error(reason)),
    }
}

async fn most_advanced(mut clients: Vec<Client>) -> Option<Client> {
    if clients.len() == 1 {
        return clients.pop();
    }

    let statuses = futures_util::future::join_all(clients.iter().map(status)).await;
    let responding = clients.into_iter().zip(statuses);
    let applied =
        responding.filter_map(|(client, status)| Some((client, status.ok()?.raft_applied_index)));
    Some(applied.max_by_key(|(_, index)| *index)?.0)
}

async fn status(client: &Client) -> Result<StatusResponse, Failure> {
    let response = client.call(maintenance_methods::STATUS, &StatusRequest {});
    response.await?.read()
}

/// A revision that includes every write that was acknowledged before this call, and that the member has applied.
async fn confirm(context: &Context, client: &Client, endpoint: &str) -> Result<i64, Failure> {
    let request = RangeRequest {
        key: "health".into(),
        count_only: true,
        ..RangeRequest::default()
    };
    let timeout = context.globals.command_timeout;
    let timeout = timeout.map_or(Connection::default().limit, |timeout| timeout.0);

    let started = Instant::now();
    loop {
        let failure = match client.try_call(kv_methods::RANGE, &request).await {
            Ok(response) => {
                let header = response.read::<RangeResponse>()?.header;
                return Ok(header.unwrap_or_default().revision);
            }
            Err(refusal) if refusal.message().contains(NOT_FOR_LEARNER) => {
                match confirm_learner(context, client, endpoint).await {
                    Ok(revision) => return Ok(revision),
                    Err(failure) => failure,
                }
            }
            Err(error) if is_unavailable(&error) => error.into(),
            Err(error) => return Err(error.into()),
        };
        if started.elapsed() + RETRY_INTERVAL >= timeout {
            return Err(failure);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// A learner does not list the voters, and the client may not reach them. But it serves one linearizable method, which needs no HTTP.
async fn confirm_learner(
    context: &Context,
    client: &Client,
    endpoint: &str,
) -> Result<i64, Failure> {
    let request = LineageRequest {};
    match client.try_call(lineage_methods::GET, &request).await {
        Ok(response) => {
            let header = response.read::<LineageResponse>()?.header;
            Ok(header.unwrap_or_default().revision)
        }
        Err(refusal)
            if refusal.code() == Code::Unimplemented
                || refusal.message().contains(NOT_FOR_LEARNER) =>
        {
            confirm_by_health_check(context, client, endpoint).await
        }
        Err(error) => Err(error.into()),
    }
}

/// For a learner of etcd or of Reeve 0.8.0. Its health check asks the leader for the commit index and waits until that is applied.
async fn confirm_by_health_check(
    context: &Context,
    client: &Client,
    endpoint: &str,
) -> Result<i64, Failure> {
    let failed = |what: &str| {
        let what = reeve_cli::escape_controls(what.trim());
        Failure::error(format!("the learner's health check has failed: {what}"))
    };
    let http = Http::new(&context.globals, endpoint).map_err(|what| failed(&what))?;
    let unreadable = |what| {
        failed(&format!(
            "{what}; if it has --listen-client-http-urls, add a voter to --endpoints"
        ))
    };
    let body = http.get(HEALTH).await.map_err(unreadable)?.body;
    let health: serde_json::Value = serde_json::from_str(&body).unwrap_or_default();
    if health["health"] != "true" {
        return Err(failed(health["reason"].as_str().unwrap_or("not healthy")));
    }

    Ok(status(client).await?.header.unwrap_or_default().revision)
}
