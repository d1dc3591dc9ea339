//! The queue of keys behind a lock or an election, in which the oldest key wins.
//!
//! Like etcdctl, this uses only reads, writes and watches. A Lock or Campaign request cannot be repeated safely, because the member
//! that loses the connection deletes the key, possibly after another member has granted the lock.

use super::watch::reason;
use crate::client::Client;
use crate::failure::Failure;
use crate::response::RawResponse;
use bytes::Bytes;
use reeve_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use reeve_api::etcdserverpb::watch_create_request::FilterType;
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request};
use reeve_api::mvccpb::{KeyValue, event::EventType};
use reeve_client::Watch;
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause before a holder's key is read again, if the cluster has refused to read or watch it.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Queue<'a> {
    pub(super) client: &'a Client,
    pub(super) name: &'a str,
}

impl Queue<'_> {
    pub(super) fn key(&self, lease: i64) -> String {
        format!("{}/{lease:x}", self.name)
    }

    fn all_keys(&self) -> pb::RangeRequest {
        pb::RangeRequest {
            key: format!("{}/", self.name).into(),
            range_end: format!("{}0", self.name).into(),
            ..pb::RangeRequest::default()
        }
    }

    async fn read(&self, request: &pb::RangeRequest) -> Result<RawResponse, Failure> {
        Ok(self
            .client
            .call_with_retry(kv_methods::RANGE, request, usize::MAX)
            .await?)
    }

    /// Adds the lease's key and waits until it is the oldest. Returns a read of that key, or `None` if it was deleted meanwhile.
    pub(super) async fn acquire(
        &self,
        lease: i64,
        value: &str,
    ) -> Result<Option<RawResponse>, Failure> {
        let own = pb::RangeRequest {
            key: self.key(lease).into(),
            ..pb::RangeRequest::default()
        };
        self.enter(&own.key, lease, value).await?;

        // The create revision before which the queue was found empty.
        let mut first_revision = None;
        loop {
            let response = self.read(&own).await?;
            let Some(kv) = response.read::<pb::RangeResponse>()?.kvs.pop() else {
                return Ok(None);
            };
            if first_revision == Some(kv.create_revision) {
                return Ok(Some(response));
            }
            self.wait_for_older_keys(kv.create_revision).await?;
            first_revision = Some(kv.create_revision);
        }
    }

    /// The comparison makes it harmless to repeat the request.
    async fn enter(&self, key: &Bytes, lease: i64, value: &str) -> Result<(), Failure> {
        let put = pb::PutRequest {
            key: key.clone(),
            value: value.to_owned().into(),
            lease,
            ..pb::PutRequest::default()
        };
        let request = pb::TxnRequest {
            compare: vec![pb::Compare {
                key: key.clone(),
                target: CompareTarget::Create.into(),
                target_union: Some(TargetUnion::CreateRevision(0)),
                ..pb::Compare::default()
            }],
            success: vec![pb::RequestOp {
                request: Some(Request::RequestPut(put)),
            }],
            failure: Vec::new(),
        };

        self.client
            .call_with_retry(kv_methods::TXN, &request, usize::MAX)
            .await?;
        Ok(())
    }

    async fn wait_for_older_keys(&self, create_revision: i64) -> Result<(), Failure> {
        // Each client watches only the key before its own, so that a release wakes one of them.
        let previous = pb::RangeRequest {
            limit: 1,
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Create.into(),
            max_create_revision: create_revision - 1,
            ..self.all_keys()
        };

        loop {
            let mut found: pb::RangeResponse = self.read(&previous).await?.read()?;
            let Some(kv) = found.kvs.pop() else {
                return Ok(());
            };

            self.watch_deletion(kv.key, found.header).await?;
        }
    }

    /// Waits for news of a key that a read with this header has found. Returns true if it was deleted, and false if it must be
    /// read again.
    async fn watch_deletion(
        &self,
        key: Bytes,
        header: Option<pb::ResponseHeader>,
    ) -> Result<bool, Failure> {
        let request = pb::WatchCreateRequest {
            key,
            // Some etcd releases drop a deletion at the compact revision. An earlier start reports that compaction.
            start_revision: header.unwrap_or_default().revision,
            filters: vec![FilterType::Noput.into()],
            ..pb::WatchCreateRequest::default()
        };
        let update = Watch::new(self.client.inner(), request).next().await?;
        if update.canceled && update.compact_revision == 0 {
            return Err(Failure::error(reason(&update)));
        }
        let mut events = update.events.iter();
        Ok(events.any(|event| event.r#type() == EventType::Delete))
    }

    /// Resolves once a holder's key is gone, which passes the lock on even if the lease is alive. A failure proves nothing.
    pub(super) async fn loss_of(&self, held: &KeyValue) {
        let own = pb::RangeRequest {
            key: held.key.clone(),
            ..pb::RangeRequest::default()
        };
        let is_gone = async || -> Result<bool, Failure> {
            let found: pb::RangeResponse = self.read(&own).await?.read()?;
            match found.kvs.first() {
                Some(kv) if kv.create_revision == held.create_revision => {
                    self.watch_deletion(kv.key.clone(), found.header).await
                }
                _ => Ok(true),
            }
        };

        loop {
            match is_gone().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(_) => tokio::time::sleep(REFUSAL_PAUSE).await,
            }
        }
    }

    /// Calls `show` once for each leader, and for each value that it proclaims. Returns only on failure.
    pub(super) async fn observe(
        &self,
        show: impl Fn(pb::ResponseHeader, &KeyValue) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut shown = None;
        let mut show_if_new = |header, candidates: &BTreeMap<Bytes, KeyValue>| match candidates
            .values()
            .min_by_key(|kv| kv.create_revision)
        {
            Some(leader) if shown.as_ref() != Some(leader) => {
                show(header, shown.insert(leader.clone()))
            }
            _ => Ok(()),
        };

        let range = self.all_keys();
        let found: pb::RangeResponse = self.read(&range).await?.read()?;
        let header = found.header.unwrap_or_default();
        let mut candidates = found
            .kvs
            .into_iter()
            .map(|kv| (kv.key.clone(), kv))
            .collect();
        show_if_new(header, &candidates)?;

        let request = pb::WatchCreateRequest {
            key: range.key,
            range_end: range.range_end,
            start_revision: header.revision + 1,
            ..pb::WatchCreateRequest::default()
        };
        let mut watch = Watch::new(self.client.inner(), request);
        loop {
            let update = watch.next().await?;
            if update.canceled {
                return Err(Failure::error(reason(&update)).with_context("elect: observer lost"));
            }

            // A candidate that is deleted together with the leader has never led.
            for events in super::watch::by_revision(&update.events) {
                let mut header = update.header.unwrap_or_default();
                for event in events {
                    let kv = event.kv.clone().unwrap_or_default();
                    header.revision = kv.mod_revision;
                    match event.r#type() {
                        EventType::Put => candidates.insert(kv.key.clone(), kv),
                        EventType::Delete => candidates.remove(&kv.key),
                    };
                }
                show_if_new(header, &candidates)?;
            }
        }
    }
}
