//! The requests that wait for a confirmation of the leadership: linearizable reads, auth confirmations and lease requests.

use crate::node::Node;
use crate::{AuthStamp, LeaseRequest, TooManyLeaseRequests};
use reeve_engine::disk::Disk;
use reeve_raft::{ReadError, ReadId};

impl<D: Disk> Node<D> {
    /// Requests a linearizable read. The ID appears in [`Turn::reads`](crate::Turn::reads) once the published root may serve it. It never appears if no
    /// leader is reachable, so the host must time the read out. IDs must be below 2^63.
    ///
    /// # Errors
    /// Too many reads are pending.
    pub fn read(&mut self, id: ReadId) -> Result<(), ReadError> {
        self.raft.read_index(id)
    }

    /// Like [`read`](Self::read), but `id` is returned as soon as the published root is known to contain every change to users,
    /// roles and the auth-enabled flag that was committed before this call. Keys and leases may still be stale.
    ///
    /// # Errors
    /// Too many reads are already pending.
    pub fn confirm_auth_state(&mut self, id: ReadId) -> Result<(), ReadError> {
        self.raft.read_index(id)?;
        self.reads.auth.add(id);
        Ok(())
    }

    /// Submits a lease request. The response appears in [`Turn::lease_responses`](crate::Turn::lease_responses) under
    /// `host_request_id`. There is no response if no leader is reachable or the revoke of an expired lease cannot be committed, so
    /// the host must time the request out.
    ///
    /// A request with a `stamp` is served only if the auth state has not changed after it. Otherwise its ID appears in
    /// [`take_refused_lease_requests`](Self::take_refused_lease_requests).
    ///
    /// # Errors
    /// Too many requests are pending.
    pub fn submit_lease_request(
        &mut self,
        host_request_id: u64,
        request: LeaseRequest,
        stamp: Option<AuthStamp>,
    ) -> Result<(), TooManyLeaseRequests> {
        self.leases.requests.submit(host_request_id, request, stamp)
    }

    /// Withdraws the pending lease requests whose IDs are no longer awaited, so that a client that has given up renews nothing.
    pub fn retain_lease_requests(&mut self, is_awaited: impl Fn(u64) -> bool) {
        self.leases.requests.retain(is_awaited);
    }

    /// Takes the IDs of the lease requests that were refused for their stamps. Call it after each turn.
    pub fn take_refused_lease_requests(&mut self) -> Vec<u64> {
        self.leases.requests.take_refused()
    }
}
