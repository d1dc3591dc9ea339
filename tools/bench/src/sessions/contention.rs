//! Lock and election contention: clients that compete for a few names.

use crate::http2::Status;
use crate::messages::{requests, responses};
use crate::method::Method;
use crate::session::{Caller, Next, Session};

/// What the clients compete for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contest {
    /// Lock, then unlock.
    Lock,
    /// Campaign, then resign.
    Election,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// No lease yet.
    #[default]
    Granting,
    /// A lock or campaign request is in flight.
    Acquiring,
    /// An unlock or resign request is in flight.
    Releasing,
}

#[derive(Debug, Clone, Default)]
struct Client {
    stage: Stage,
    lease: i64,
    /// Ownership key of the lock, or the leader key of the election.
    ownership_key: Vec<u8>,
}

/// The competing clients of one worker. Each acquisition and each release is measured as an operation, as is the one lease grant
/// per client.
pub(crate) struct ContentionSession {
    contest: Contest,
    names: Vec<Vec<u8>>,
    ttl: i64,
    clients: Vec<Client>,
    /// Every lease granted so far. A client whose request failed may still hold a lock under its old lease.
    granted: Vec<i64>,
}

impl ContentionSession {
    /// Operation index of the lease grant.
    pub(crate) const GRANT: usize = 0;
    /// Operation index of the acquisition.
    pub(crate) const ACQUIRE: usize = 1;
    /// Operation index of the release.
    pub(crate) const RELEASE: usize = 2;

    /// Creates `clients` clients that compete for `names`, with leases of `ttl` seconds. Client `c` competes for name `c %
    /// names.len()`.
    #[must_use]
    pub(crate) fn new(contest: Contest, names: Vec<Vec<u8>>, ttl: i64, clients: usize) -> Self {
        assert!(!names.is_empty(), "at least one name is required");
        Self {
            contest,
            names,
            ttl,
            clients: vec![Client::default(); clients],
            granted: Vec::new(),
        }
    }
}

impl Session for ContentionSession {
    fn begin(&mut self, client: u32, caller: &mut Caller<'_>) -> usize {
        let state = &mut self.clients[client as usize];
        if state.lease == 0 {
            state.stage = Stage::Granting;
            caller.unary(Method::LeaseGrant, |out| {
                requests::lease_grant(out, self.ttl)
            });
            return Self::GRANT;
        }
        let name = &self.names[client as usize % self.names.len()];
        let (lease, ownership_key) = (state.lease, &state.ownership_key);
        if state.stage == Stage::Acquiring && !ownership_key.is_empty() {
            state.stage = Stage::Releasing;
            match self.contest {
                Contest::Lock => {
                    caller.unary(Method::Unlock, |out| requests::unlock(out, ownership_key))
                }
                Contest::Election => {
                    caller.unary(Method::Resign, |out| requests::resign(out, ownership_key));
                }
            }
            return Self::RELEASE;
        }
        state.stage = Stage::Acquiring;
        match self.contest {
            Contest::Lock => caller.unary(Method::Lock, |out| requests::lock(out, name, lease)),
            Contest::Election => caller.unary(Method::Campaign, |out| {
                requests::campaign(out, name, lease, b"candidate")
            }),
        }
        Self::ACQUIRE
    }

    fn message(&mut self, client: u32, payload: &[u8]) {
        let state = &mut self.clients[client as usize];
        match state.stage {
            Stage::Granting => {
                state.lease = responses::lease(payload).0;
                self.granted.push(state.lease);
            }
            // Field 2 is the lock's key, or the election's LeaderKey message.
            Stage::Acquiring => state.ownership_key = responses::bytes_of(payload, 2).to_vec(),
            Stage::Releasing => state.ownership_key.clear(),
        }
    }

    fn answered(&mut self, client: u32, status: &Status, _caller: &mut Caller<'_>) -> Next {
        let state = &self.clients[client as usize];
        let usable = match state.stage {
            Stage::Granting => state.lease != 0,
            Stage::Acquiring => !state.ownership_key.is_empty(),
            Stage::Releasing => true,
        };
        if status.is_ok() && usable {
            Next::Done
        } else {
            Next::Failed
        }
    }

    fn blocks_others(&self, client: u32) -> bool {
        !self.clients[client as usize].ownership_key.is_empty()
    }

    fn leases(&self) -> Vec<i64> {
        self.granted.clone()
    }

    fn reset(&mut self, client: u32) {
        // The lease may have been lost in the failure, so the client requests a new one.
        self.clients[client as usize] = Client::default();
    }
}
