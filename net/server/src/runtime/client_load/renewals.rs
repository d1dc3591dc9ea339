//! Remembers which connections of a reactor renew each lease. A renewal is remembered for its TTL, even if its connection closes,
//! because some clients connect for each renewal.

use super::ClientLoad;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The renewers that are remembered for each lease.
const MAX_RENEWERS: usize = 4;

/// Beyond this many leases, the half that was renewed longest ago is forgotten.
const MAX_LEASES: usize = 1 << 17;

/// Expired renewals are removed whenever the number of leases has doubled, or grown by this many.
const MIN_GROWTH: usize = 64;

#[derive(Clone, Debug)]
pub(crate) struct Renewal {
    pub(crate) client: Rc<ClientLoad>,
    pub(crate) lease: i64,
    pub(crate) ttl: i64,
    pub(crate) at: Instant,
}

impl Renewal {
    fn is_current(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < Duration::from_secs(self.ttl.unsigned_abs())
    }
}

#[derive(Debug, Default)]
pub(super) struct Renewals {
    /// The latest renewer comes last.
    leases: BTreeMap<i64, Vec<Renewal>>,
    prune_above: usize,
}

impl Renewals {
    /// Records a response to a keepalive. A TTL of 0 means that the lease has ended.
    pub(super) fn record(&mut self, renewal: Renewal) {
        if renewal.ttl <= 0 {
            self.leases.remove(&renewal.lease);
            return;
        }

        let now = renewal.at;
        let renewers = self.leases.entry(renewal.lease).or_default();
        renewers.retain(|known| !Rc::ptr_eq(&known.client, &renewal.client));
        if renewers.len() == MAX_RENEWERS {
            renewers.remove(0);
        }
        renewers.reserve_exact(1);
        renewers.push(renewal);

        if self.leases.len() > self.prune_above {
            self.prune(now);
        }
    }

    fn prune(&mut self, now: Instant) {
        let latest = |renewers: &Vec<Renewal>| renewers.last().map(|renewal| renewal.at);
        self.leases
            .retain(|_, renewers| renewers.iter().any(|renewal| renewal.is_current(now)));

        if self.leases.len() > MAX_LEASES {
            let mut times = Vec::from_iter(self.leases.values().map(latest));
            let median = *times.select_nth_unstable(MAX_LEASES / 2).1;
            self.leases.retain(|_, renewers| latest(renewers) > median);
        }
        let count = self.leases.len();
        self.prune_above = (2 * count).min(MAX_LEASES).max(count + MIN_GROWTH);
    }

    /// The current renewals of up to `count` leases, starting at the ID `first`, and the ID to continue at.
    pub(super) fn slice(&self, first: i64, count: usize) -> (Vec<Renewal>, Option<i64>) {
        let (now, mut leases) = (Instant::now(), self.leases.range(first..));
        let renewals = leases.by_ref().take(count).flat_map(|(_, all)| all);
        let current = renewals.filter(|renewal| renewal.is_current(now));
        let current = current.cloned().collect();
        (current, leases.next().map(|(lease, _)| *lease))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renewal(client: &Rc<ClientLoad>, lease: i64, ttl: i64, at: Instant) -> Renewal {
        let client = Rc::clone(client);
        Renewal {
            client,
            lease,
            ttl,
            at,
        }
    }

    #[test]
    fn a_lease_remembers_its_last_renewers_until_it_ends() {
        let (mut renewals, now) = (Renewals::default(), Instant::now());
        let clients = [(); 6].map(|()| ClientLoad::new(0));
        for client in clients.iter().chain(&clients[4..]) {
            renewals.record(renewal(client, 7, 600, now));
        }
        let (found, _) = renewals.slice(7, 1);
        let found = found.iter().map(|renewal| renewal.client.id);
        assert!(found.eq(clients[2..].iter().map(|client| client.id)));

        renewals.record(renewal(&clients[0], 7, 0, now));
        assert!(renewals.leases.is_empty());
    }

    #[test]
    fn the_number_of_leases_is_bounded() {
        for (ttl, bound) in [(1, 2100), (1 << 30, MAX_LEASES + 2 * MIN_GROWTH)] {
            let (mut renewals, start) = (Renewals::default(), Instant::now());
            let client = ClientLoad::new(0);
            for lease in 0..150_000 {
                let now = start + Duration::from_millis(lease as u64);
                renewals.record(renewal(&client, lease, ttl, now));
                assert!(renewals.leases.len() <= bound);
            }
        }
    }
}
