//! Checks that no lease expires before the TTL from its grant or last renewal has elapsed.

use crate::report::{self, fail};
use crate::scheduler::{MILLISECOND, SECOND};
use std::collections::BTreeMap;

#[derive(Default)]
struct Lease {
    /// The lease must not expire before this time.
    promised_until: u64,
    /// A client has asked to revoke the lease.
    is_revoked: bool,
}

#[derive(Default)]
pub(crate) struct Leases(BTreeMap<i64, Lease>);

impl Leases {
    /// Records a successful grant or renewal whose request was sent at `sent_at`.
    pub(crate) fn renewed(&mut self, id: i64, sent_at: u64, ttl: i64) {
        // A member's clock may be up to one percent fast.
        let until = sent_at + ttl.unsigned_abs() * SECOND / 100 * 99;
        let lease = self.0.entry(id).or_default();
        lease.promised_until = lease.promised_until.max(until);
    }

    /// Records that a client is about to revoke a lease.
    pub(crate) fn revoking(&mut self, id: i64) {
        self.0.entry(id).or_default().is_revoked = true;
    }

    /// Checks the observation that a lease had ended by `time`.
    pub(crate) fn ended(&self, id: i64, time: u64) {
        let Some(lease) = self.0.get(&id).filter(|lease| !lease.is_revoked) else {
            return;
        };
        report::count("lease expiries checked");
        if time < lease.promised_until {
            let (time, until) = (time / MILLISECOND, lease.promised_until / MILLISECOND);
            fail!(
                Lease,
                "lease {id} ended by {time} ms, but was promised until {until} ms"
            );
        }
    }
}
