//! Verifies that Kubernetes' garbage collector will not delete restored objects.
//!
//! The collector remembers the last 500 owners that it found to be missing (`absentOwnerCache`), and never looks them up again.
//! So it can delete the dependents of a restored owner, in any order of writes. The cache is in the memory of the leading
//! kube-controller-manager, which starts its controllers when it acquires its Lease and exits when it loses it. Each process has
//! its own `holderIdentity`. The cache therefore lacks an owner if the owner and its dependents were gone when the Lease got its
//! current holder, or if no process renews the Lease.

use super::kubernetes::Root;
use super::object::{LeaseSpec, Object};
use super::replay::replay;
use crate::client::Client;
use crate::commands::past_events::reports_progress_reliably;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::output::print;
use bytes::Bytes;
use reeve_api::etcdserverpb::watch_create_request::FilterType;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::mvccpb::{Event, KeyValue};
use std::collections::HashSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const LEASE: &str = "leases/kube-system/kube-controller-manager";

/// The default of `--leader-elect-lease-duration`, for a Lease that is encrypted.
const DEFAULT_LEASE_SECONDS: u32 = 15;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Why no order of writes is safe while the controllers run. The first reason that applies is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum StopReason {
    #[error("has a cycle among its owners")]
    Cycle,
    #[error("is encrypted or CBOR, so its owners are unknown")]
    Unreadable,
    #[error("is still terminating")]
    Terminating,
    #[error("defines a resource that the garbage collector cannot look up yet")]
    Definition,
    #[error("changes its UID or returns while it has dependents")]
    LiveDependents,
    /// For example, a StatefulSet would get new, empty claims.
    #[error("would get new dependents from its controller before the old ones are back")]
    Competition,
}

#[derive(Default)]
pub(super) struct Precondition {
    /// The key that requires the controller manager to be stopped.
    pub(super) stop: Option<(StopReason, Bytes)>,
    /// The restored owners, which the collector must not remember as missing.
    pub(super) owners: HashSet<String>,
    /// The keys of those owners and their dependents.
    pub(super) keys: HashSet<Bytes>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "cannot check kube-controller-manager, because {0} does not exist. Check --kubernetes-prefix. If it runs without leader \
         election, stop it and pass --ignore-garbage-collector"
    )]
    NoLease(String),
    #[error(
        "kube-controller-manager is running, and could delete restored objects. Stop it on all control plane nodes, and start \
         it again after the undo"
    )]
    Running,
    #[error(
        "the garbage collector of kube-controller-manager may remember the deleted owners, and would delete their restored \
         dependents. Restart its leader ({0}), and repeat the undo before the next compaction"
    )]
    NotRestarted(String),
}

impl Precondition {
    /// The requirement, for the preview.
    pub(super) fn describe(&self) -> Option<String> {
        match &self.stop {
            Some((reason, key)) => Some(format!(
                "kube-controller-manager must be stopped, because {} {reason}",
                readable(key)
            )),
            None if self.owners.is_empty() => None,
            None => Some(
                "kube-controller-manager must have been restarted since the deletion".to_owned(),
            ),
        }
    }

    /// Waits for up to twice the duration of the Lease.
    pub(super) async fn check(
        &self,
        client: &Client,
        root: &Root,
    ) -> Result<Option<Refusal>, Failure> {
        if self.stop.is_none() && self.owners.is_empty() {
            return Ok(None);
        }
        let key = format!("{root}{LEASE}");
        let accepts_restart = self.stop.is_none() && reports_progress_reliably(client).await;
        if self.stop.is_none() && !accepts_restart {
            print(
                "This etcd release cannot prove a restart, so kube-controller-manager must be stopped",
            );
        }
        let mut last_holder = None;
        loop {
            let (Some(lease), revision) = get(client, &key).await? else {
                return Ok(Some(Refusal::NoLease(key)));
            };
            let spec = LeaseSpec::parse(&lease.value);
            let seconds = spec.as_ref().and_then(|spec| spec.lease_duration_seconds);
            let holder = spec
                .map(|spec| spec.holder_identity)
                .filter(|_| accepts_restart);
            if holder.is_some() && self.has_new_leader(client, root, &lease, revision).await? {
                return Ok(None);
            }
            // A second renewal by the same process shows that it is still running.
            if last_holder.replace(holder.clone()).as_ref() == Some(&holder) {
                let named = |holder: String| Refusal::NotRestarted(readable(holder.as_bytes()));
                return Ok(Some(holder.map_or(Refusal::Running, named)));
            }
            // A standby or a restarted process acquires the Lease some time after it has expired. Its cache is empty, but its
            // controllers run.
            let durations = if self.stop.is_some() { 2 } else { 1 };
            let seconds = durations * u64::from(seconds.unwrap_or(DEFAULT_LEASE_SECONDS));
            print(format!(
                "Waiting up to {seconds}s to see whether kube-controller-manager renews its Lease"
            ));
            let expiry = Instant::now() + Duration::from_secs(seconds);
            loop {
                let has_expired = Instant::now() >= expiry;
                if get(client, &key).await?.0.as_ref() != Some(&lease) {
                    break;
                } else if has_expired {
                    return Ok(None);
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Whether the history up to `revision` proves that the holder of the Lease has seen none of the owners or their dependents
    /// disappear. They may have been deleted after its last renewal.
    async fn has_new_leader(
        &self,
        client: &Client,
        root: &Root,
        lease: &KeyValue,
        revision: i64,
    ) -> Result<bool, Failure> {
        let request = pb::WatchCreateRequest {
            key: lease.key.clone(),
            start_revision: 1,
            ..pb::WatchCreateRequest::default()
        };
        let (tenure, _) = replay(client, request, lease.mod_revision, Tenure::observe).await?;
        let Some(acquired_at) = tenure.acquired_at else {
            return Ok(false);
        };
        let (key, range_end) = root.range();
        let request = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: acquired_at,
            filters: vec![FilterType::Noput.into()],
            prev_kv: true,
            ..pb::WatchCreateRequest::default()
        };
        let observe = |has_seen: &mut bool, event: &Event| {
            let deleted = event
                .prev_kv
                .as_ref()
                .and_then(|kv| Object::parse(&kv.key, &kv.value));
            *has_seen |= event
                .kv
                .as_ref()
                .is_some_and(|kv| self.keys.contains(&kv.key))
                || deleted
                    .is_some_and(|object| object.owner_ids().any(|id| self.owners.contains(id)));
        };
        let (has_seen, first_revision) = replay(client, request, revision, observe).await?;
        Ok(!has_seen && first_revision == acquired_at)
    }
}

/// The last holder of the Lease.
#[derive(Default)]
struct Tenure {
    holder: Option<String>,
    /// `None` if the revision at which the holder acquired the Lease is compacted.
    acquired_at: Option<i64>,
}

impl Tenure {
    fn observe(&mut self, event: &Event) {
        // A leader whose Lease is deleted creates it again and keeps running, so only a change of the holder counts.
        let Some(kv) = &event.kv else { return };
        let Some(spec) = LeaseSpec::parse(&kv.value) else {
            return;
        };
        if self
            .holder
            .as_ref()
            .is_some_and(|holder| *holder != spec.holder_identity)
        {
            self.acquired_at = Some(kv.mod_revision);
        }
        self.holder = Some(spec.holder_identity);
    }
}

/// Returns a key and the current revision.
async fn get(client: &Client, key: &str) -> Result<(Option<KeyValue>, i64), Failure> {
    let request = pb::RangeRequest {
        key: key.to_owned().into(),
        ..pb::RangeRequest::default()
    };
    let response = client
        .call_with_retry(kv_methods::RANGE, &request, usize::MAX)
        .await?;
    let mut found: pb::RangeResponse = response.read()?;
    Ok((found.kvs.pop(), found.header.unwrap_or_default().revision))
}
