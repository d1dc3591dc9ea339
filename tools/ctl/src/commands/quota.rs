//! `quota`: shows and changes the quotas of prefixes.

use super::setting::change;
use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::go_text::{printable_json, readable};
use crate::key_range::argument_bytes;
use crate::options::{Format, QuotaCommand};
use crate::output::{columns, print, print_stderr};
use bytes::Bytes;
use reeve_api::etcdserverpb::{StatusRequest, StatusResponse, maintenance_methods};
use reeve_api::quota::prefix_text;
use reeve_api::settingspb::{
    ClusterSettings, PrefixQuota, PrefixUsage, UsageRequest, UsageResponse, quotas_methods,
};
use reeve_client::human_bytes;
use serde_json::json;
use std::time::{Duration, Instant};

/// How long `set` waits for the existing keys to be counted, and how often it asks.
const COUNT_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn run(context: &Context, command: QuotaCommand) -> Result<(), Failure> {
    let (client, display) = context.connect().await?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }

    let all = fetch(&client).await?;
    let shown = match command {
        QuotaCommand::List => all,
        QuotaCommand::Set {
            prefix,
            bytes,
            keys,
        } => {
            let prefix = argument_bytes(&prefix);
            let old = find(all, &prefix).unwrap_or_default();
            let quota = PrefixQuota {
                prefix,
                bytes: bytes.unwrap_or(old.max_bytes),
                keys: keys.unwrap_or(old.max_keys),
            };
            Vec::from_iter(set(&client, quota).await?)
        }
        QuotaCommand::Remove { prefix } => {
            let prefix = argument_bytes(&prefix);
            remove(&client, &prefix, find(all, &prefix).is_some()).await?;
            if display.format == Format::Simple {
                print(format!("Removed the quota of {}", readable(&prefix)));
            }
            return Ok(());
        }
    };

    match display.format {
        Format::Json => print_json(&shown),
        _ => print_table(&shown),
    }
    Ok(())
}

async fn fetch(client: &Client) -> Result<Vec<PrefixUsage>, Failure> {
    let request = UsageRequest::default();
    let response = client.try_call(quotas_methods::USAGE, &request).await;
    let response = response.map_err(Failure::of_extension)?;
    Ok(response.read::<UsageResponse>()?.prefixes)
}

fn find(all: Vec<PrefixUsage>, prefix: &[u8]) -> Option<PrefixUsage> {
    all.into_iter().find(|usage| usage.prefix == prefix)
}

fn only(quota: PrefixQuota) -> ClusterSettings {
    ClusterSettings {
        prefix_quotas: vec![quota],
        ..ClusterSettings::default()
    }
}

/// Returns the quota's usage, unless another client has removed it meanwhile.
async fn set(client: &Client, quota: PrefixQuota) -> Result<Option<PrefixUsage>, Failure> {
    let prefix = quota.prefix.clone();
    let settings = change(client, ClusterSettings::default(), only(quota)).await?;
    warn_of_overcommitment(client, &settings.prefix_quotas).await?;

    let deadline = Instant::now() + COUNT_WAIT;
    while let Some(usage) = find(fetch(client).await?, &prefix) {
        if usage.is_pending && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        if usage.is_pending {
            print_stderr(
                "The existing keys are still being counted. `reevectl quota list` shows the progress.",
            );
        } else if usage.ratio() > 1.0 {
            print_stderr(
                "Warning: the prefix is already above its quota, so writes that add to it fail.",
            );
        }
        return Ok(Some(usage));
    }
    Ok(None)
}

async fn warn_of_overcommitment(client: &Client, quotas: &[PrefixQuota]) -> Result<(), Failure> {
    let status = client
        .call(maintenance_methods::STATUS, &StatusRequest {})
        .await?;
    let capacity = u64::try_from(status.read::<StatusResponse>()?.db_size_quota).unwrap_or(0);
    let sum = (quotas.iter()).fold(0, |sum: u64, quota| sum.saturating_add(quota.bytes));
    if capacity != 0 && sum > capacity {
        print_stderr(&format!(
            "Warning: the quotas add up to {}, but the store holds {}. It can fill before any prefix does, which stops all writers.",
            human_bytes(sum),
            human_bytes(capacity)
        ));
    }
    Ok(())
}

/// The change comes first, so that a caller without the root role is told that, whichever quotas it can see.
async fn remove(client: &Client, prefix: &Bytes, exists: bool) -> Result<(), Failure> {
    let quota = PrefixQuota {
        prefix: prefix.clone(),
        ..PrefixQuota::default()
    };
    change(client, only(quota), ClusterSettings::default()).await?;
    if exists {
        return Ok(());
    }
    Err(Failure::error(format!(
        "{} has no quota; `reevectl quota list` shows the prefixes that have one",
        readable(prefix)
    )))
}

fn print_table(shown: &[PrefixUsage]) {
    let row = |usage: &PrefixUsage| {
        let limit = |value: u64, text: String| if value == 0 { "-".to_owned() } else { text };
        let used = match usage.is_pending {
            true => "counting".to_owned(),
            false => format!("{:.0}%", usage.ratio() * 100.0),
        };
        [
            used,
            human_bytes(usage.bytes),
            limit(usage.max_bytes, human_bytes(usage.max_bytes)),
            usage.keys.to_string(),
            limit(usage.max_keys, usage.max_keys.to_string()),
            readable(&usage.prefix),
        ]
    };
    let rows = Vec::from_iter(shown.iter().map(row));
    columns(
        ["USED", "BYTES", "MAX BYTES", "KEYS", "MAX KEYS", "PREFIX"],
        &rows,
    )
    .print();
}

fn print_json(shown: &[PrefixUsage]) {
    let limit = |value: u64| (value != 0).then_some(value);
    let object = |usage: &PrefixUsage| {
        json!({
            "prefix": prefix_text(&usage.prefix),
            "bytes": usage.bytes,
            "max_bytes": limit(usage.max_bytes),
            "keys": usage.keys,
            "max_keys": limit(usage.max_keys),
            "counting": usage.is_pending,
        })
    };
    let quotas = Vec::from_iter(shown.iter().map(object));
    print(printable_json(&json!({ "quotas": quotas })));
}
