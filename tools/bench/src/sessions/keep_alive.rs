//! Lease keep-alives: each client holds a lease and renews it over its connection's stream.

use std::collections::HashMap;

use crate::http2::Status;
use crate::messages::{requests, responses};
use crate::method::Method;
use crate::pool::ConnectionId;
use crate::session::{Caller, Next, Session};

/// The clients of one worker.
pub(crate) struct KeepAliveSession {
    ttl: i64,
    leases: Vec<i64>,
    /// Every lease so far, including those that a client gave up after a failed renewal.
    granted: Vec<i64>,
    clients_of: HashMap<i64, u32>,
    open: Vec<bool>,
    expired: u64,
}

impl KeepAliveSession {
    /// Operation index of the lease grant, made once per client.
    pub(crate) const GRANT: usize = 0;
    /// Operation index of the renewal.
    pub(crate) const KEEP_ALIVE: usize = 1;

    /// Creates `clients` clients on `connection_count` connections, with leases of `ttl` seconds.
    #[must_use]
    pub(crate) fn new(ttl: i64, clients: usize, connection_count: usize) -> Self {
        Self {
            ttl,
            leases: vec![0; clients],
            granted: Vec::new(),
            clients_of: HashMap::new(),
            open: vec![false; connection_count],
            expired: 0,
        }
    }
}

impl Session for KeepAliveSession {
    fn begin(&mut self, client: u32, caller: &mut Caller<'_>) -> usize {
        let lease = self.leases[client as usize];
        if lease == 0 {
            caller.unary(Method::LeaseGrant, |out| {
                requests::lease_grant(out, self.ttl)
            });
            return Self::GRANT;
        }
        let open = !std::mem::replace(&mut self.open[caller.connection()], true);
        caller.on_stream(Method::LeaseKeepAlive, open, |out| {
            requests::lease(out, lease)
        });
        Self::KEEP_ALIVE
    }

    fn message(&mut self, client: u32, payload: &[u8]) {
        let lease = responses::lease(payload).0;
        self.leases[client as usize] = lease;
        self.clients_of.insert(lease, client);
        self.granted.push(lease);
    }

    fn answered(&mut self, _client: u32, status: &Status, _caller: &mut Caller<'_>) -> Next {
        if status.is_ok() {
            Next::Done
        } else {
            Next::Failed
        }
    }

    fn streamed(&mut self, _connection: ConnectionId, payload: &[u8]) -> Option<u32> {
        let (lease, ttl) = responses::lease(payload);
        let client = *self.clients_of.get(&lease)?;
        if ttl <= 0 {
            self.expired += 1;
            self.reset(client);
        }
        Some(client)
    }

    fn stream_ended(&mut self, connection: ConnectionId) {
        self.open[connection] = false;
    }

    fn reset(&mut self, client: u32) {
        self.clients_of.remove(&self.leases[client as usize]);
        self.leases[client as usize] = 0;
    }

    fn leases(&self) -> Vec<i64> {
        self.granted.clone()
    }

    fn counters(&self) -> Vec<(String, u64)> {
        let expired = (self.expired > 0).then(|| ("leases that had expired".into(), self.expired));
        expired.into_iter().collect()
    }
}
