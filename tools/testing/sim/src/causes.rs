//! Checks that every change has a cause: each value was written by a request, and each deletion was requested by a client or is due
//! to a lease that had really expired.

use super::history::{Kind, Request, Response, values_of};
use super::log::{History, RevisionRecord};
use super::options::{MILLISECOND, SECOND};
use super::{SimResult, finding};
use std::collections::{BTreeMap, BTreeSet};

/// What clients know about a lease.
#[derive(Debug)]
struct Lease {
    seconds: i64,
    /// The send time of the grant request.
    grant_sent_at: u64,
    /// The send time of each successful keep-alive.
    keepalives_sent_at: Vec<u64>,
}

/// See [`check`].
struct Causes<'a> {
    requests: &'a [Request],
    by_value: BTreeMap<Vec<u8>, &'a Request>,
    /// Revisions of acknowledged deletes.
    deletions: BTreeSet<i64>,
    leases: BTreeMap<i64, Lease>,
    skew_permille: u64,
}

/// Checks the cluster's history against the clients' requests. Returns the number of keys deleted by lease expiry.
pub(crate) fn check(requests: &[Request], log: &History, skew_permille: u64) -> SimResult<u64> {
    let causes = Causes::new(requests, skew_permille);
    let expired = causes.check_log(log)?;
    causes.check_keepalives()?;
    Ok(expired)
}

impl<'a> Causes<'a> {
    fn new(requests: &'a [Request], skew_permille: u64) -> Self {
        let mut causes = Causes {
            requests,
            by_value: BTreeMap::new(),
            deletions: BTreeSet::new(),
            leases: BTreeMap::new(),
            skew_permille,
        };
        for request in requests {
            for value in values_of(request.number) {
                causes.by_value.insert(value, request);
            }
            match (&request.kind, &request.response) {
                (Kind::Delete { .. }, Response::Wrote { revision }) => {
                    causes.deletions.insert(*revision);
                }
                (Kind::Grant { seconds }, _) => {
                    let lease = Lease {
                        seconds: *seconds,
                        grant_sent_at: request.sent_at,
                        keepalives_sent_at: Vec::new(),
                    };
                    causes.leases.insert(request.number.cast_signed(), lease);
                }
                (Kind::KeepAlive { lease }, Response::KeptAlive { ttl: 1.. }) => {
                    if let Some(lease) = causes.leases.get_mut(lease) {
                        lease.keepalives_sent_at.push(request.sent_at);
                    }
                }
                _ => {}
            }
        }
        causes
    }

    fn check_log(&self, log: &History) -> SimResult<u64> {
        let mut expired = 0;
        let mut attached: BTreeMap<Vec<u8>, i64> = BTreeMap::new();
        for (revision, record) in log.iter() {
            for change in &record.changes {
                let Some(value) = &change.value else {
                    let lease = attached.remove(&change.key).unwrap_or(0);
                    if !self.is_client_delete(revision, &change.key, record) {
                        self.check_expiry(lease, revision, record.at)?;
                        expired += 1;
                    }
                    continue;
                };
                attached.insert(change.key.clone(), change.lease);
                let cause = self.by_value.get(value);
                if cause.is_none_or(|request| request.sent_at > record.at) {
                    return Err(finding!(
                        "revision {revision} matches no request: {change:?}"
                    ));
                }
            }
        }
        Ok(expired)
    }

    /// Whether a client deleted, or may have deleted, the key at this revision.
    fn is_client_delete(&self, revision: i64, key: &[u8], record: &RevisionRecord) -> bool {
        let may_be_cause = |request: &Request| {
            let deletes = matches!(&request.kind, Kind::Delete { key: deleted } if deleted == key);
            deletes && request.response == Response::Unknown && request.sent_at <= record.at
        };
        self.deletions.contains(&revision) || self.requests.iter().any(may_be_cause)
    }

    /// The minimum real lifetime of a lease with this TTL, given that the leader's clock may run fast.
    fn min_lifetime(&self, seconds: i64) -> u64 {
        let lifetime = seconds.unsigned_abs() * SECOND / (1000 + self.skew_permille) * 1000;
        lifetime.saturating_sub(5 * MILLISECOND)
    }

    /// The earliest time at which a lease may expire, given its grant and its acknowledged keep-alives.
    fn earliest_end(&self, lease: &Lease) -> u64 {
        let renewed = lease.keepalives_sent_at.iter().max().copied().unwrap_or(0);
        renewed.max(lease.grant_sent_at) + self.min_lifetime(lease.seconds)
    }

    fn check_expiry(&self, lease: i64, revision: i64, at: u64) -> SimResult {
        let Some(lease_state) = self.leases.get(&lease) else {
            return Err(finding!(
                "a key was deleted without a request or lease at revision {revision}"
            ));
        };
        let earliest = self.earliest_end(lease_state);
        if at < earliest {
            return Err(finding!(
                "lease {lease} expired {} ms too early, at revision {revision}: {lease_state:?}",
                (earliest - at) / MILLISECOND
            ));
        }
        Ok(())
    }

    /// Checks that no response reports a lease as expired too early, or with the wrong TTL.
    fn check_keepalives(&self) -> SimResult {
        for request in self.requests {
            let (Some(ended), Kind::KeepAlive { lease } | Kind::TimeToLive { lease }) =
                (request.ended, &request.kind)
            else {
                continue;
            };
            let Some(lease_state) = self.leases.get(lease) else {
                continue;
            };
            match request.response {
                Response::KeptAlive { ttl: 0 } | Response::TimeToLive { ttls: None } => {
                    let earliest = self.earliest_end(lease_state);
                    if ended < earliest {
                        return Err(finding!(
                            "lease reported as expired too early: {request:?}; lease: {lease_state:?}"
                        ));
                    }
                }
                Response::KeptAlive { ttl }
                | Response::TimeToLive {
                    ttls: Some((ttl, _)),
                } if ttl != lease_state.seconds => {
                    return Err(finding!(
                        "response has the wrong TTL: {request:?}; lease: {lease_state:?}"
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
