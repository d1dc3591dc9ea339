//! The `get`, `put`, `del` and `compaction` commands.

use super::{Context, interval, is_serializable, lease, lease_id, removal, single_argument};
use crate::failure::Failure;
use crate::key_range::argument_bytes;
use crate::options::{Delete, Format, Get, Put};
use crate::output::{print, print_stderr};
use crate::response::RawResponse;
use crate::ttl::Seconds;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods};
use std::io::Read as _;
use std::time::Duration;

const PREFIX_FROM_KEY_CONFLICT: &str =
    "`--prefix` and `--from-key` cannot be set at the same time, choose one";
const TOO_MANY_ARGUMENTS: &str =
    "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";

pub(super) async fn get(context: &Context, get: &Get) -> Result<(), Failure> {
    let request = range(get)?;
    let (client, mut display) = context.connect().await?;
    let response = if get.stream {
        collect_range_stream(&client, &request).await?
    } else {
        client.call(kv_methods::RANGE, &request).await?
    };
    if get.count_only && display.format != Format::Fields {
        return Err(Failure::arguments(
            "--count-only is only for `--write-out=fields`",
        ));
    }
    if get.print_value_only && display.format != Format::Simple {
        return Err(Failure::arguments(
            "print-value-only is only for `--write-out=simple`",
        ));
    }
    display.value_only = get.print_value_only;
    display.show::<pb::RangeResponse>(&response)
}

/// Collects a `RangeStream` into a single response.
async fn collect_range_stream(
    client: &crate::client::Client,
    request: &pb::RangeRequest,
) -> Result<RawResponse, Failure> {
    let requests = tokio_stream::once(Bytes::from(request.encode_to_vec()));
    let mut chunks = client.stream(kv_methods::RANGE_STREAM, requests).await?;
    let mut merged = pb::RangeResponse::default();
    while let Some(bytes) = chunks.message().await? {
        let chunk = pb::RangeStreamResponse::decode(bytes);
        let chunk = chunk.map_err(|error| Failure::error(error.to_string()))?;
        let mut chunk = chunk.range_response.unwrap_or_default();
        merged.kvs.append(&mut chunk.kvs);
        merged = pb::RangeResponse {
            kvs: merged.kvs,
            ..chunk
        };
    }
    Ok(RawResponse {
        path: kv_methods::RANGE,
        bytes: merged.encode_to_vec().into(),
    })
}

/// Builds the range request from the flags.
pub(super) fn range(get: &Get) -> Result<pb::RangeRequest, Failure> {
    let Some(key) = get.args.first() else {
        let text = "get command needs one argument as key and an optional argument as range_end";
        return Err(Failure::arguments(text));
    };
    if get.prefix && get.from_key {
        return Err(Failure::arguments(PREFIX_FROM_KEY_CONFLICT));
    }
    if get.keys_only && get.count_only {
        let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
        return Err(Failure::arguments(text));
    }
    let serializable = is_serializable(&get.consistency)?;
    let (key, mut range_end) = interval(key, get.prefix, get.from_key);
    if let Some(end) = get.args.get(1) {
        if get.prefix || get.from_key {
            return Err(Failure::arguments(TOO_MANY_ARGUMENTS));
        }
        range_end = argument_bytes(end);
    }
    let (sort_target, sort_order) = sort_options(get)?;
    for (name, min, max) in [
        ("CreateRev", get.min_create_rev, get.max_create_rev),
        ("ModRev", get.min_mod_rev, get.max_mod_rev),
    ] {
        if max > 0 && min > max {
            let text = format!("getMin{name}(={min}) > getMax{name}(={max})");
            return Err(Failure::unsupported_value(text));
        }
    }
    Ok(pb::RangeRequest {
        key,
        range_end,
        limit: get.limit,
        revision: get.rev.max(0),
        sort_order: sort_order as i32,
        sort_target: sort_target as i32,
        serializable,
        keys_only: get.keys_only,
        count_only: get.count_only,
        min_mod_revision: get.min_mod_rev.max(0),
        max_mod_revision: get.max_mod_rev.max(0),
        min_create_revision: get.min_create_rev.max(0),
        max_create_revision: get.max_create_rev.max(0),
    })
}

fn sort_options(get: &Get) -> Result<(SortTarget, SortOrder), Failure> {
    let order = match get.order.to_uppercase().as_str() {
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        "" => SortOrder::None,
        _ => {
            return Err(Failure::unsupported_value(format!(
                "bad sort order {}",
                get.order
            )));
        }
    };
    let target = match get.sort_by.to_uppercase().as_str() {
        "CREATE" => SortTarget::Create,
        "KEY" | "" => SortTarget::Key,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => {
            return Err(Failure::unsupported_value(format!(
                "bad sort target {}",
                get.sort_by
            )));
        }
    };
    // This is the server's natural order. Requesting it explicitly would make the server read the whole range.
    let is_natural = target == SortTarget::Key && order == SortOrder::Ascend;
    Ok((target, if is_natural { SortOrder::None } else { order }))
}

pub(super) async fn put(context: &Context, put: &Put) -> Result<(), Failure> {
    let mut request = put_request(put)?;
    let (client, display) = context.connect().await?;
    if let Some(Seconds(ttl)) = put.ttl {
        let granted = lease::grant_lease(&client, ttl).await?;
        request.lease = granted.id;
        let text = lease::grant_message(&granted);
        match display.format {
            Format::Simple => print(text),
            // Keep stdout machine-readable.
            _ => print_stderr(&text),
        }
    }
    match client.call(kv_methods::PUT, &request).await {
        Ok(response) => display.show::<pb::PutResponse>(&response),
        Err(failure) => {
            if put.ttl.is_some() {
                // If this fails, the lease expires anyway.
                let request = pb::LeaseRevokeRequest { id: request.lease };
                let _ = client.call(lease_methods::LEASE_REVOKE, &request).await;
            }
            Err(failure)
        }
    }
}

/// Builds the put request from the flags. The caller grants the lease for `--ttl`.
pub(super) fn put_request(put: &Put) -> Result<pb::PutRequest, Failure> {
    let usage = "put command needs 1 argument and input from stdin or 2 arguments";
    let key = put.args.first().ok_or_else(|| Failure::arguments(usage))?;
    if put.ignore_value && put.args.len() > 1 {
        let text = "put command needs only 1 argument when 'ignore-value' is set";
        return Err(Failure::arguments(text));
    }
    let value = match put.args.get(1) {
        _ if put.ignore_value => Bytes::new(),
        Some(value) => argument_bytes(value),
        None => {
            let mut value = Vec::new();
            let read = std::io::stdin().read_to_end(&mut value);
            if read.is_err() || value.is_empty() {
                return Err(Failure::arguments(usage));
            }
            value.into()
        }
    };
    let lease = lease_id(&put.lease).map_err(|reason| {
        Failure::arguments(format!("bad lease ID ({reason}), expecting ID in Hex"))
    })?;
    Ok(pb::PutRequest {
        key: argument_bytes(key),
        value,
        lease,
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        ignore_lease: put.ignore_lease,
    })
}

pub(super) async fn delete(context: &Context, delete: &Delete) -> Result<(), Failure> {
    let request = delete_request(delete)?;
    let (client, display) = context.connect().await?;
    if delete.dry_run {
        return removal::show(&client, &request).await;
    }
    if !delete.yes {
        removal::confirm(&client, &request).await?;
    }
    let response = client.call(kv_methods::DELETE_RANGE, &request).await?;
    display.show::<pb::DeleteRangeResponse>(&response)
}

pub(super) fn delete_request(delete: &Delete) -> Result<pb::DeleteRangeRequest, Failure> {
    let (key, end) = match &delete.args[..] {
        [key] => (key, None),
        [key, end] => (key, Some(end)),
        _ => {
            let text =
                "del command needs one argument as key and an optional argument as range_end";
            return Err(Failure::arguments(text));
        }
    };
    if delete.prefix && delete.from_key {
        return Err(Failure::arguments(PREFIX_FROM_KEY_CONFLICT));
    }
    let (first, mut range_end) = interval(key, delete.prefix, delete.from_key);
    if let Some(end) = end {
        if delete.prefix || delete.from_key {
            return Err(Failure::arguments(TOO_MANY_ARGUMENTS));
        }
        if !delete.range && !delete.dry_run {
            print_stderr(&format!(
                "Warning: Keys between {key:?} and {end:?} will be deleted. Please interrupt the command within next 2 seconds \
                 to cancel. You can provide `--range` flag to avoid the delay."
            ));
            std::thread::sleep(Duration::from_secs(2));
        }
        range_end = argument_bytes(end);
    }
    Ok(pb::DeleteRangeRequest {
        key: first,
        range_end,
        prev_kv: delete.prev_kv,
    })
}

pub(super) async fn compact(
    context: &Context,
    physical: bool,
    args: &[String],
) -> Result<(), Failure> {
    let word = single_argument(args, "compaction command needs 1 argument")?;
    let revision: i64 = word.parse().map_err(|_| {
        Failure::error(format!(
            "strconv.ParseInt: parsing {word:?}: invalid syntax"
        ))
    })?;
    let (mut client, _) = context.connect().await?;
    if physical {
        client = client.for_whole_store(&context.globals);
    }
    let request = pb::CompactionRequest { revision, physical };
    client.call(kv_methods::COMPACT, &request).await?;
    print(format!("compacted revision {revision}"));
    Ok(())
}
