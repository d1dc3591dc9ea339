//! `client list`, `client show` and `client limits`.

use super::members::Members;
use super::print::{Row, details, limit_json, limits_table, rows_table};
use crate::commands::lease_id;
use crate::context::Context;
use crate::failure::Failure;
use crate::options::{ClientOrder, ListClients};
use reeve_api::clientspb::{self as pb, clients_methods, list_request::Order};
use reeve_cli::counted;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::time::Duration;

const INTERVALS: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(60);

pub(super) async fn list(context: &Context, options: &ListClients) -> Result<(), Failure> {
    if !INTERVALS.contains(&options.interval.0) {
        return Err(Failure::arguments(
            "--interval must be between 100ms and 1m",
        ));
    }
    let lease = options.lease.as_deref().map(lease_id).transpose();
    let lease = lease.map_err(Failure::arguments)?;
    if lease == Some(0) {
        return Err(Failure::arguments("0 is not a lease ID"));
    }

    let order = match options.sort {
        ClientOrder::Load => Order::Load,
        ClientOrder::Watchers => Order::Watchers,
        ClientOrder::Lag => Order::Lag,
    };
    let request = pb::ListRequest {
        milliseconds: options.interval.0.as_millis() as u32,
        limit: options.limit,
        order: order.into(),
        watched_key: options.watching.clone().unwrap_or_default().into(),
        lease: lease.unwrap_or(0),
        ..pb::ListRequest::default()
    };
    print_connections(context, &request).await
}

pub(super) async fn show(
    context: &Context,
    client: pb::Selector,
    limit: u32,
) -> Result<(), Failure> {
    let request = pb::ListRequest {
        milliseconds: 1000,
        limit,
        client: Some(client),
        details: true,
        ..pb::ListRequest::default()
    };
    print_connections(context, &request).await
}

async fn print_connections(context: &Context, request: &pb::ListRequest) -> Result<(), Failure> {
    let mut members = Members::connect(context).await?;
    let interval = Duration::from_millis(request.milliseconds.into());
    let lists = members.call::<pb::ListResponse>(clients_methods::LIST, request, interval);

    let (mut rows, mut unlisted) = (Vec::new(), 0);
    for (member, list) in lists.await? {
        unlisted += list.unlisted;
        rows.extend(list.connections.into_iter().map(|connection| Row {
            member: member.clone(),
            interval: Duration::from_micros(list.microseconds.max(1)),
            connection,
        }));
    }
    rows.sort_by_cached_key(|row| Reverse(row.connection.rank(request.order(), row.interval)));
    unlisted += rows.len().saturating_sub(request.limit as usize) as u64;
    rows.truncate(request.limit as usize);

    let mut text = if rows.is_empty() {
        "No connections.".to_owned()
    } else if request.details {
        Vec::from_iter(rows.iter().map(details)).join("\n")
    } else {
        rows_table(&rows)
    };
    if unlisted > 0 {
        let more = counted(unlisted, "more connection");
        text.push_str(&format!("({more}: raise --limit to see them)"));
    }
    let connections = Value::from_iter(rows.iter().map(|row| row.json(request.details)));
    members.print(
        &text,
        json!({ "connections": connections, "unlisted": unlisted }),
    );
    Ok(())
}

pub(super) async fn limits(context: &Context) -> Result<(), Failure> {
    let mut members = Members::connect(context).await?;
    let request = pb::LimitsRequest {};
    let lists =
        members.call::<pb::LimitsResponse>(clients_methods::LIMITS, &request, Duration::ZERO);

    let mut limits = Vec::new();
    for (member, list) in lists.await? {
        limits.extend(list.limits.into_iter().map(|limit| (member.clone(), limit)));
    }
    let text = if limits.is_empty() {
        "No limits.".to_owned()
    } else {
        limits_table(&limits)
    };
    let json = Value::from_iter(
        limits
            .iter()
            .map(|(member, limit)| limit_json(member, limit)),
    );
    members.print(&text, json!({ "limits": json }));
    Ok(())
}
