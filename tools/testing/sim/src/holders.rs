//! Clients that hold a lease: they attach a key to it, keep it alive for a while, and then let it expire.

use super::history::{Kind, Response};
use super::options::{MILLISECOND, SECOND};
use super::random::Random;

/// Clients with this number or higher are lease holders.
pub(crate) const FIRST_HOLDER: u64 = 1000;

/// The state of one lease holder.
#[derive(Clone, Debug)]
pub(crate) struct Holder {
    key: Vec<u8>,
    seconds: u64,
    lease: i64,
    phase: Phase,
    /// Holds longer leases and renews them late, so that they get checkpoints.
    is_slow: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Granting,
    Attaching,
    /// Holding the lease, with this many keep-alives left to send.
    Holding(u64),
}

impl Holder {
    pub(crate) fn new(client: u64, is_slow: bool) -> Self {
        Holder {
            key: format!("held {client}").into_bytes(),
            seconds: if is_slow { 12 } else { 2 },
            is_slow,
            lease: 0,
            phase: Phase::Granting,
        }
    }

    pub(crate) fn next_request(&self, random: &mut Random) -> Kind {
        let lease = self.lease;
        match self.phase {
            Phase::Granting => Kind::Grant {
                seconds: self.seconds.cast_signed(),
            },
            Phase::Attaching => Kind::Put {
                key: self.key.clone(),
                lease,
            },
            Phase::Holding(_) if random.chance(200) => Kind::TimeToLive { lease },
            Phase::Holding(_) => Kind::KeepAlive { lease },
        }
    }

    /// Handles the outcome of a request and returns the delay until the next one.
    pub(crate) fn observe_response(
        &mut self,
        number: u64,
        response: &Response,
        random: &mut Random,
    ) -> u64 {
        let short_delay = random.between(MILLISECOND, 50 * MILLISECOND);
        match (self.phase, response) {
            (Phase::Granting, Response::Done { .. }) => {
                self.lease = number.cast_signed();
                self.phase = Phase::Attaching;
                short_delay
            }
            (Phase::Granting, _) => short_delay,
            // Without a response, the key may still have been attached.
            (Phase::Attaching, Response::Wrote { .. } | Response::Unknown) => {
                self.phase = Phase::Holding(random.between(1, 20));
                short_delay
            }
            (
                Phase::Holding(_),
                Response::KeptAlive { ttl: 0 } | Response::TimeToLive { ttls: None },
            )
            | (Phase::Attaching, _) => {
                self.start_over(random);
                short_delay
            }
            (Phase::Holding(0), _) => {
                let until_expired = self.seconds * 2 * SECOND;
                self.start_over(random);
                until_expired
            }
            (Phase::Holding(left), _) => {
                self.phase = Phase::Holding(left - 1);
                let lifetime = self.seconds * SECOND;
                if self.is_slow {
                    random.between(lifetime / 2, lifetime * 9 / 10)
                } else {
                    lifetime / 3
                }
            }
        }
    }

    fn start_over(&mut self, random: &mut Random) {
        self.seconds = random.between(2, 4) * if self.is_slow { 3 } else { 1 };
        self.phase = Phase::Granting;
    }
}
