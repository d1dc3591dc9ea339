//! The Quotas service, which shows how much of its quota each prefix uses, and the metrics with the same figures.

use crate::metrics::{Exposition, Kind};
use crate::protocols::grpc::{Code, RequestContext, Router, Status};
use crate::replica::failure::Failure;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::yield_if_needed;
use prost::Message as _;
use reeve_api::prefix_end;
use reeve_api::quota::prefix_text;
use reeve_api::settingspb::{
    ClusterSettings, PrefixQuota, PrefixUsage, UsageRequest, UsageResponse, quotas_methods,
};
use reeve_engine::auth::Need;
use reeve_engine::command::{Amount, Interval};
use reeve_engine::mvcc::State;
use reeve_engine::quota::QuotaTable;
use reeve_engine::settings::StoredSettings;
use std::rc::Rc;

/// Registers the service.
pub(super) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let handle = Rc::clone(handle);
    router.unary_message(quotas_methods::USAGE, move |context, request| {
        usage(Rc::clone(&handle), context, request)
    });
}

async fn usage(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: UsageRequest,
) -> Result<UsageResponse, Status> {
    if !request.serializable {
        handle.linearizable().await?;
    }
    let (revision, all) = read(&handle).await?;

    let mut prefixes = Vec::new();
    for usage in all {
        if has_access(&handle, &context, &usage.prefix).await? {
            prefixes.push(usage);
        }
        yield_if_needed().await;
    }
    let header = Some(handle.header(revision));
    Ok(UsageResponse { header, prefixes })
}

/// Whether the caller may read or write all keys of the prefix.
async fn has_access(
    handle: &SequencerHandle,
    context: &RequestContext,
    prefix: &[u8],
) -> Result<bool, Status> {
    let end = prefix_end(prefix);
    let keys = Interval::new(prefix, &end);
    for need in [Need::Read(keys), Need::Write(keys)] {
        match handle.require(context, &[need]).await {
            Err(status) if status.code == Code::PermissionDenied => {}
            outcome => return outcome.map(|()| true),
        }
    }
    Ok(false)
}

/// The current revision, and the usage of each quota in the cluster's settings.
async fn read(handle: &SequencerHandle) -> Result<(i64, Vec<PrefixUsage>), Failure> {
    let stored = handle.read(|reader| {
        let view = reader.view();
        Ok((
            State::load(&view)?,
            StoredSettings::load(&view)?,
            QuotaTable::load(&view)?,
        ))
    });
    let (state, settings, table) = stored.await?;
    let settings = ClusterSettings::decode(settings.encoded().clone()).unwrap_or_default();

    let usage = |PrefixQuota {
                     prefix,
                     bytes,
                     keys,
                 }| {
        let counted = table.get(&prefix);
        let used = counted.map(|quota| quota.used).unwrap_or_default();
        let limit = Amount { bytes, keys };
        PrefixUsage {
            is_pending: !counted.is_some_and(|quota| quota.is_counted() && quota.limit == limit),
            prefix,
            bytes: used.bytes,
            max_bytes: bytes,
            keys: used.keys,
            max_keys: keys,
        }
    };
    Ok((
        state.revision,
        settings.prefix_quotas.into_iter().map(usage).collect(),
    ))
}

/// Writes the metrics. They are omitted if the store cannot be read.
#[rustfmt::skip]
pub(super) async fn expose(handle: &SequencerHandle, to: &mut Exposition) {
    let Ok((_, all)) = read(handle).await else {
        return;
    };
    let labels = Vec::from_iter(all.iter().map(|usage| prefix_text(&usage.prefix)));
    let mut family = |name, help, value: fn(&PrefixUsage) -> Option<f64>| {
        to.family(Kind::Gauge, name, help);
        for (usage, label) in all.iter().zip(&labels) {
            if let Some(value) = value(usage) {
                to.sample(name, &[("prefix", label)], value);
            }
        }
    };

    family("reeve_prefix_used_bytes", "Bytes that count against the quota of each prefix.", |usage| Some(usage.bytes as f64));
    family("reeve_prefix_used_keys", "Keys of each prefix that has a quota.", |usage| Some(usage.keys as f64));
    family("reeve_prefix_quota_bytes", "The limit on the bytes of each prefix that has one.", |usage| limit(usage.max_bytes));
    family("reeve_prefix_quota_keys", "The limit on the keys of each prefix that has one.", |usage| limit(usage.max_keys));
    family(reeve_doctor::QUOTA_RATIO_METRIC, "The used share of whichever limit of a prefix is closer to being reached.", |usage| Some(usage.ratio()));
}

fn limit(value: u64) -> Option<f64> {
    (value != 0).then_some(value as f64)
}
