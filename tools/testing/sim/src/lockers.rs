//! Clients that compete for a lock built from a lease and a transaction. The holder writes a guarded key.
//!
//! A client may lose the lock without noticing, so each write is fenced by the revision at which the lock was acquired. The lock is
//! never released explicitly, only by lease expiry.

use super::history::{Kind, Response};
use super::options::{MILLISECOND, SECOND};
use super::random::Random;

/// Clients with this number or higher compete for the lock.
pub(crate) const FIRST_LOCKER: u64 = 2000;

/// The lock's key, and the key that it guards.
pub(crate) const LOCK_KEY: &[u8] = b"lock";
pub(crate) const GUARDED_KEY: &[u8] = b"guarded";

const LEASE_TTL_SECONDS: i64 = 2;

/// The state of one competing client.
#[derive(Clone, Debug, Default)]
pub(crate) struct Locker {
    lease: i64,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Granting,
    Waiting,
    /// The lock was acquired at revision `lock`. The client sends `left` more requests before it lets the lease expire.
    Holding {
        lock: i64,
        left: u64,
    },
}

impl Locker {
    pub(crate) fn next_request(&self, random: &mut Random) -> Kind {
        let lease = self.lease;
        match self.phase {
            Phase::Granting => Kind::Grant {
                seconds: LEASE_TTL_SECONDS,
            },
            Phase::Waiting => Kind::Swap {
                key: LOCK_KEY.to_vec(),
                expected: 0,
                lease,
            },
            Phase::Holding { .. } if random.chance(500) => Kind::KeepAlive { lease },
            Phase::Holding { lock, .. } => Kind::Fenced { lock },
        }
    }

    /// Handles the outcome of a request and returns the delay until the next one.
    pub(crate) fn observe_response(
        &mut self,
        number: u64,
        response: &Response,
        random: &mut Random,
    ) -> u64 {
        self.phase = match (self.phase, response) {
            (Phase::Granting, Response::Done { .. }) => {
                self.lease = number.cast_signed();
                Phase::Waiting
            }
            (Phase::Waiting, Response::Wrote { revision }) => Phase::Holding {
                lock: *revision,
                left: random.between(2, 12),
            },
            // Another client holds the lock.
            (Phase::Waiting, Response::Saw { .. }) => Phase::Waiting,
            (
                Phase::Holding {
                    lock,
                    left: left @ 1..,
                },
                Response::Wrote { .. } | Response::KeptAlive { ttl: 1.. } | Response::Unknown,
            ) => Phase::Holding {
                lock,
                left: left - 1,
            },
            _ => Phase::Granting,
        };
        random.between(50 * MILLISECOND, SECOND / 2)
    }
}
