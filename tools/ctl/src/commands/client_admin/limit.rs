//! `client limit` and `client unlimit`. A temporary limit is sent to each member, and a permanent one is a setting of the cluster.

use super::control::{Reach, seconds};
use super::members::Members;
use crate::client::Client;
use crate::commands::setting;
use crate::context::Context;
use crate::failure::Failure;
use crate::options::LimitClient;
use crate::output::print_stderr;
use reeve_api::clientspb::{self as pb, clients_methods};
use reeve_api::settingspb::{ClusterSettings, GetRequest, GetResponse, settings_methods};
use reeve_cli::counted;
use reeve_platform::duration::format_duration;
use serde_json::json;
use std::time::Duration;

fn settings(client_limits: Vec<pb::Limit>) -> ClusterSettings {
    ClusterSettings {
        client_limits,
        ..ClusterSettings::default()
    }
}

/// The permanent ones among the limits that are on `client`, or on any client.
fn permanent_on(
    client: Option<&pb::Selector>,
    limits: impl IntoIterator<Item = pb::Limit>,
) -> Vec<pb::Limit> {
    let is_selected = |limit: &pb::Limit| client.is_none() || limit.client.as_ref() == client;
    let permanent = limits.into_iter().filter(pb::Limit::is_permanent);
    permanent.filter(is_selected).collect()
}

/// Lifts the temporary limit of a client, or all. Returns the most that a member had.
async fn lift_temporary(
    members: &mut Members,
    client: Option<pb::Selector>,
) -> Result<u64, Failure> {
    let request = pb::LiftLimitRequest { client };
    let responses = members.call::<pb::LiftLimitResponse>(
        clients_methods::LIFT_LIMIT,
        &request,
        Duration::ZERO,
    );
    let responses = responses.await?;
    let lifted = responses.iter().map(|(_, response)| response.lifted);
    Ok(lifted.max().unwrap_or(0))
}

/// The permanent limit of a client, or all.
async fn read_permanent(
    cluster: &Client,
    client: Option<&pb::Selector>,
) -> Result<Vec<pb::Limit>, Failure> {
    let request = GetRequest::default();
    let response = cluster.try_call(settings_methods::GET, &request).await;
    let response = response.map_err(Failure::of_extension)?;
    let current = response.read::<GetResponse>()?.cluster.unwrap_or_default();
    Ok(permanent_on(client, current.client_limits))
}

/// Lifts the permanent limit of a client, or all. Returns their number.
async fn lift_permanent(context: &Context, client: Option<&pb::Selector>) -> Result<u64, Failure> {
    let (cluster, _) = context.connect().await?;
    let lifted = read_permanent(&cluster, client).await?;
    let count = lifted.len() as u64;
    setting::change(&cluster, settings(lifted), ClusterSettings::default()).await?;
    Ok(count)
}

pub(super) async fn set(context: &Context, options: &LimitClient) -> Result<(), Failure> {
    let client = options.client.selector();
    let rate = |per_second| pb::Rate { per_second };
    let mut limit = pb::Limit {
        client: Some(client.clone()),
        requests: options.requests.map(rate),
        bytes: options.bytes.map(|bytes| rate(bytes.0)),
        ..pb::Limit::default()
    };
    let seconds = seconds(options.duration.0)?;
    if seconds == 0 {
        let text = "--for must be at least 1s: `reevectl client unlimit` lifts a limit";
        return Err(Failure::arguments(text));
    }

    let mut members = Members::connect(context).await?;
    let reach = Reach::of(&mut members, &client, true).await?;
    if options.permanent {
        let (cluster, _) = context.connect().await?;
        if let Some(old) = read_permanent(&cluster, Some(&client)).await?.pop() {
            limit.requests = limit.requests.or(old.requests);
            limit.bytes = limit.bytes.or(old.bytes);
        }
        let set = settings(vec![limit.clone()]);
        setting::change(&cluster, ClusterSettings::default(), set).await?;
        // A temporary limit would keep the new one from taking effect.
        lift_temporary(&mut members, Some(client.clone())).await?;
    } else {
        limit.seconds = seconds;
        let request = pb::SetLimitRequest {
            limit: Some(limit.clone()),
        };
        let set = members.call::<pb::SetLimitResponse>(
            clients_methods::SET_LIMIT,
            &request,
            Duration::ZERO,
        );
        set.await?;
    }

    // The members refuse an unknown user, but cannot know which addresses and certificates exist.
    if reach.connections == 0 && client.user.is_empty() {
        print_stderr(&format!(
            "Warning: the {client} is not connected: check its spelling."
        ));
    }

    let connections = reach.text();
    if options.permanent {
        // A member that was missed gets the limit from the Raft log.
        let text = format!("The {limit} on every member, permanently. It has {connections} now.");
        members.print(&text, reach.json());
        return Ok(());
    }
    let text = format!(
        "The {limit} for {} on {}. It has {connections} now.\nA member that restarts forgets the limit, unless it is set with --permanent.",
        format_duration(options.duration.0),
        members.names(),
    );
    members.report_change(&text, reach.json())
}

pub(super) async fn lift(
    context: &Context,
    client: Option<pb::Selector>,
    includes_permanent: bool,
) -> Result<(), Failure> {
    let mut members = Members::connect(context).await?;
    let mut lifted = lift_temporary(&mut members, client.clone()).await?;

    let mut kept = 0;
    if includes_permanent {
        lifted += lift_permanent(context, client.as_ref()).await?;
    } else {
        let request = pb::LimitsRequest {};
        let lists =
            members.call::<pb::LimitsResponse>(clients_methods::LIMITS, &request, Duration::ZERO);
        for (_, list) in lists.await? {
            kept = kept.max(permanent_on(client.as_ref(), list.limits).len());
        }
    }

    if let Some(client) = client.filter(|_| lifted == 0 && kept > 0) {
        let text = format!("the limit on the {client} is permanent: add --permanent to lift it");
        return Err(Failure::error(text));
    }
    let mut lines = vec![match (lifted, kept) {
        (0, 0) => "No such limit is in force. `reevectl client limits` lists them.".to_owned(),
        _ => format!(
            "Lifted {} on {}.",
            counted(lifted, "limit"),
            members.names()
        ),
    }];
    if kept > 0 {
        let kept = counted(kept, "permanent limit");
        lines.push(format!("Kept {kept}, which only --permanent lifts."));
    }
    members.report_change(&lines.join("\n"), json!({ "lifted": lifted, "kept": kept }))
}
