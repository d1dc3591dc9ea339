//! The leases of a mirror's copies.
//!
//! Each lease of the source has its own lease at the destination. Deletions arrive through the watch, so that lease expires only when
//! the mirror or the source is gone. It then frees the locks and registrations whose owners can no longer reach the copies.

use crate::client::Client;
use crate::failure::{Failure, describe_status};
use crate::output::print_stderr;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods};
use reeve_api::mvccpb::KeyValue;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};
use tonic::Code;

/// The lowest TTL of a copy, in seconds. It outlasts an election or a restart of the mirror.
const MIN_TTL: i64 = 60;

/// A copy outlives the source by nearly its whole TTL, as the original would.
const RENEWALS_PER_TTL: u32 = 20;

/// A lease of the destination.
struct Lease {
    id: i64,
    /// The TTL in seconds. `None` if the source was unreachable: the lease has [`MIN_TTL`], and is replaced when the source is back.
    ttl: Option<i64>,
    renewed_at: Instant,
}

impl Lease {
    fn is_due(&self) -> bool {
        let ttl = Duration::from_secs(self.ttl.unwrap_or(MIN_TTL).unsigned_abs());
        self.renewed_at.elapsed() >= ttl / RENEWALS_PER_TTL
    }
}

/// The copy of a leased key.
struct LeasedCopy {
    /// The ID at the destination.
    lease: i64,
    /// The revision at the source.
    mod_revision: i64,
}

pub(super) struct Leases<'a> {
    source: &'a Client,
    destination: &'a Client,
    /// A key that the mirror may read at the source.
    readable_key: Bytes,
    /// By their ID at the source.
    leases: HashMap<i64, Lease>,
    /// By their key at the source.
    copies: HashMap<Bytes, LeasedCopy>,
    /// Some copies may refer to a lease that is no longer in `leases`.
    has_lost_leases: bool,
    reaches_source: bool,
}

impl<'a> Leases<'a> {
    pub(super) fn new(source: &'a Client, destination: &'a Client, readable_key: Bytes) -> Self {
        Leases {
            source,
            destination,
            readable_key,
            leases: HashMap::new(),
            copies: HashMap::new(),
            has_lost_leases: false,
            reaches_source: true,
        }
    }

    /// The destination's lease for a lease of the source, which is granted if necessary. Both IDs are 0 for a key without a lease.
    pub(super) async fn counterpart(&mut self, original: i64) -> Result<i64, Failure> {
        if original == 0 {
            return Ok(0);
        }
        if let Some(lease) = self.leases.get(&original) {
            return Ok(lease.id);
        }

        let ttl = self.ttl_for(original).await?;
        let request = pb::LeaseGrantRequest {
            ttl: ttl.unwrap_or(MIN_TTL),
            id: 0,
        };
        // If the request is repeated, the spare lease expires unused.
        let path = lease_methods::LEASE_GRANT;
        let response = self.destination.call_with_retry(path, &request, usize::MAX);
        let id = response.await?.read::<pb::LeaseGrantResponse>()?.id;

        let renewed_at = Instant::now();
        let lease = Lease {
            id,
            ttl,
            renewed_at,
        };
        self.leases.insert(original, lease);
        Ok(id)
    }

    /// Does not wait for the source, because the changes that were received before its loss must still reach the destination.
    async fn ttl_for(&mut self, id: i64) -> Result<Option<i64>, Failure> {
        if !self.reaches_source {
            return Ok(None);
        }

        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let path = lease_methods::LEASE_TIME_TO_LIVE;
        match self.source.try_call(path, &request).await {
            Err(status) if self.source.inner().should_retry(&status) => {
                self.reaches_source = false;
                Ok(None)
            }
            // A lease that has already ended reports 0, and the deletions of its keys follow.
            response => {
                let found: pb::LeaseTimeToLiveResponse = response?.read()?;
                Ok(Some(found.granted_ttl.max(MIN_TTL)))
            }
        }
    }

    /// Notes that the destination has applied this put or deletion.
    pub(super) fn record(&mut self, kv: &KeyValue) {
        let Some(lease) = self.leases.get(&kv.lease) else {
            self.copies.remove(&kv.key);
            return;
        };
        let copy = LeasedCopy {
            lease: lease.id,
            mod_revision: kv.mod_revision,
        };
        // The key shares its buffer with a whole response.
        self.copies.insert(Bytes::copy_from_slice(&kv.key), copy);
    }

    /// Gives up the counterpart of a lease of the source, because it may have expired.
    pub(super) fn forget(&mut self, original: i64) {
        self.has_lost_leases |= self.leases.remove(&original).is_some();
    }

    /// Renews the leases that are due, if the source has a quorum.
    pub(super) async fn renew(&mut self) -> Result<(), Failure> {
        self.release_unused().await?;
        if self.copies.is_empty() && self.reaches_source {
            return Ok(());
        }

        let request = pb::RangeRequest {
            key: self.readable_key.clone(),
            count_only: true,
            ..pb::RangeRequest::default()
        };
        let read = self.source.try_call(kv_methods::RANGE, &request).await;
        self.reaches_source = read.is_ok();
        if !self.reaches_source {
            return Ok(());
        }

        let mut due = Vec::new();
        for lease in self.leases.values_mut().filter(|lease| lease.is_due()) {
            lease.renewed_at = Instant::now();
            due.push(lease.id);
        }
        let client = self.destination.inner();
        let expired = client.retry(async || client.renew_leases(&due).await);
        let expired = match expired.await {
            // Tools change a permission with a revoke and a grant, and the leases outlast such a gap.
            Err(status) if status.code() == Code::PermissionDenied => {
                let reason = describe_status(&status);
                print_stderr(&format!(
                    "Warning: the destination has refused to renew the leases of the copies: {reason}"
                ));
                return Ok(());
            }
            expired => expired?,
        };

        let count = self.leases.len();
        self.leases
            .retain(|_, lease| lease.ttl.is_some() && !expired.contains(&lease.id));
        self.has_lost_leases |= self.leases.len() < count;
        Ok(())
    }

    /// Drops the leases without keys. Short ones expire by themselves, and long ones would pile up.
    async fn release_unused(&mut self) -> Result<(), Failure> {
        let used: HashSet<i64> = self.copies.values().map(|copy| copy.lease).collect();
        let unused = self.leases.extract_if(|_, lease| !used.contains(&lease.id));
        let long = Vec::from_iter(unused.filter(|(_, lease)| lease.ttl > Some(MIN_TTL)));

        for (_, lease) in long {
            let request = pb::LeaseRevokeRequest { id: lease.id };
            let path = lease_methods::LEASE_REVOKE;
            let response = self.destination.call_with_retry(path, &request, usize::MAX);
            if let Err(status) = response.await
                && status.code() != Code::NotFound
            {
                return Err(status.into());
            }
        }
        Ok(())
    }

    /// The keys whose copies have lost their lease, each with its revision. There are none while the source cannot supply them.
    pub(super) fn take_expired(&mut self) -> BTreeMap<Bytes, i64> {
        if !self.reaches_source || !std::mem::take(&mut self.has_lost_leases) {
            return BTreeMap::new();
        }

        let live: HashSet<i64> = self.leases.values().map(|lease| lease.id).collect();
        self.copies
            .extract_if(|_, copy| !live.contains(&copy.lease))
            .map(|(key, copy)| (key, copy.mod_revision))
            .collect()
    }
}
