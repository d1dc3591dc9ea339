//! Checks that no lease expires before the TTL from its grant or last renewal has elapsed.

use crate::Violation;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Default)]
struct Lease {
    /// The lease must not expire before this time.
    promised_until: u64,
    /// A client has asked to revoke the lease.
    is_revoked: bool,
}

/// The earliest permitted end of each lease.
#[derive(Debug, Default)]
pub struct Leases(BTreeMap<i64, Lease>);

impl Leases {
    /// Records a grant or renewal, after which the lease must not expire before `until`.
    pub fn promise(&mut self, id: i64, until: u64) {
        let lease = self.0.entry(id).or_default();
        lease.promised_until = lease.promised_until.max(until);
    }

    /// Records that a client is about to revoke a lease.
    pub fn revoking(&mut self, id: i64) {
        self.0.entry(id).or_default().is_revoked = true;
    }

    /// Checks the observation that a lease had ended by `time`. Returns false if the lease was allowed to end at any time.
    ///
    /// # Errors
    /// If the lease was promised for longer.
    pub fn check_end(&self, id: i64, time: u64) -> Result<bool, Violation> {
        let Some(lease) = self.0.get(&id).filter(|lease| !lease.is_revoked) else {
            return Ok(false);
        };
        if time >= lease.promised_until {
            return Ok(true);
        }
        let [time, until] = [time, lease.promised_until].map(Duration::from_nanos);
        Err(Violation::Lease(format!(
            "lease {id} ended by {time:?}, but was promised until {until:?}"
        )))
    }
}
