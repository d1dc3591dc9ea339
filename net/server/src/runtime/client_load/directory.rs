//! The client connections of one reactor, and observations of their usage over an interval.

use super::ClientLoad;
use super::prefixes::Prefixes;
use super::renewals::{Renewal, Renewals};
use super::selector::Origin;
use super::usage::Totals;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Instant;

/// An observation keeps this many of the connections that close during its interval. It sums up the others.
const MAX_CLOSED: usize = 4096;

/// A connection's place in its directory.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) origin: Origin,
    number: u64,
    directory: Weak<Directory>,
}

#[derive(Debug, Default)]
pub(crate) struct Directory {
    open: RefCell<BTreeMap<u64, Rc<ClientLoad>>>,
    observations: RefCell<BTreeMap<u64, Observed>>,
    /// Whether there are observations. Every request reads this.
    is_observed: Cell<bool>,
    renewals: RefCell<Renewals>,
    last_number: Cell<u64>,
}

/// Keeps a connection in the directory until it is dropped.
pub(crate) struct Registration(Rc<Directory>, u64);

/// An observation in progress.
pub(crate) struct Observation<'a>(&'a Directory, u64);

#[derive(Debug, Default)]
struct Observed {
    tallies: BTreeMap<u64, Tally>,
    closed: usize,
    /// The usage of the closed connections that are not kept.
    overflow: Totals,
}

/// One connection during an observation.
#[derive(Debug)]
pub(crate) struct Tally {
    pub(crate) client: Rc<ClientLoad>,
    pub(crate) prefixes: Prefixes,
    /// The counters at the start, until the observation finishes. Then their increase.
    pub(crate) totals: Totals,
}

impl Tally {
    pub(crate) fn new(client: &Rc<ClientLoad>, totals: Totals) -> Self {
        Tally {
            client: Rc::clone(client),
            prefixes: Prefixes::default(),
            totals,
        }
    }

    fn increase(&self) -> Totals {
        let now = self.client.usage.totals();
        now.combine(self.totals, u64::wrapping_sub)
    }
}

impl Directory {
    fn next_number(&self) -> u64 {
        self.last_number.set(self.last_number.get() + 1);
        self.last_number.get()
    }

    pub(crate) fn register(
        self: &Rc<Self>,
        client: &Rc<ClientLoad>,
        origin: Origin,
    ) -> Registration {
        let number = self.next_number();
        client.entry.get_or_init(|| Entry {
            origin,
            number,
            directory: Rc::downgrade(self),
        });

        self.open.borrow_mut().insert(number, Rc::clone(client));
        for observed in self.observations.borrow_mut().values_mut() {
            let tally = Tally::new(client, Totals::default());
            observed.tallies.insert(number, tally);
        }
        Registration(Rc::clone(self), number)
    }

    pub(crate) fn open_connections(&self) -> Vec<Rc<ClientLoad>> {
        self.open.borrow().values().cloned().collect()
    }

    pub(crate) fn is_open(&self, client: &ClientLoad) -> bool {
        self.open.borrow().contains_key(&client.number())
    }

    #[inline]
    pub(crate) fn is_observed(&self) -> bool {
        self.is_observed.get()
    }

    pub(crate) fn observe(&self) -> Observation<'_> {
        let open = self.open.borrow();
        let tallies = open
            .iter()
            .map(|(number, client)| (*number, Tally::new(client, client.usage.totals())));
        let observed = Observed {
            tallies: tallies.collect(),
            ..Observed::default()
        };

        let number = self.next_number();
        self.observations.borrow_mut().insert(number, observed);
        self.is_observed.set(true);
        Observation(self, number)
    }

    /// Attributes load to a key, in all observations.
    pub(crate) fn record_key(&self, client: &ClientLoad, key: &[u8], weight: u64) {
        for observed in self.observations.borrow_mut().values_mut() {
            if let Some(tally) = observed.tallies.get_mut(&client.number()) {
                tally.prefixes.add(key, weight);
            }
        }
    }

    /// The current renewals of up to `count` leases, starting at the ID `first`, and the ID to continue at.
    pub(crate) fn renewals(&self, first: i64, count: usize) -> (Vec<Renewal>, Option<i64>) {
        self.renewals.borrow().slice(first, count)
    }
}

impl ClientLoad {
    /// Identifies the connection within its directory; 0 for the member's own calls.
    pub(crate) fn number(&self) -> u64 {
        self.entry.get().map_or(0, |entry| entry.number)
    }

    /// Records the responses to keepalives, as lease ID and TTL.
    pub(crate) fn record_renewals(self: &Rc<Self>, leases: &[(i64, i64)]) {
        let Some(directory) = self.entry.get().and_then(|entry| entry.directory.upgrade()) else {
            return;
        };
        let (at, mut renewals) = (Instant::now(), directory.renewals.borrow_mut());
        for &(lease, ttl) in leases {
            renewals.record(Renewal {
                client: Rc::clone(self),
                lease,
                ttl,
                at,
            });
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let Registration(directory, number) = self;
        directory.open.borrow_mut().remove(number);
        for observed in directory.observations.borrow_mut().values_mut() {
            observed.closed += 1;
            if observed.closed > MAX_CLOSED
                && let Some(tally) = observed.tallies.remove(number)
            {
                observed.overflow = observed
                    .overflow
                    .combine(tally.increase(), u64::saturating_add);
            }
        }
    }
}

impl Observation<'_> {
    /// Returns the connections by their numbers, and the total usage of those that were not kept.
    pub(crate) fn finish(self) -> (BTreeMap<u64, Tally>, Totals) {
        let observed = self.0.observations.borrow_mut().remove(&self.1);
        let mut observed = observed.unwrap_or_default();
        for tally in observed.tallies.values_mut() {
            tally.totals = tally.increase();
        }
        (observed.tallies, observed.overflow)
    }
}

impl Drop for Observation<'_> {
    fn drop(&mut self) {
        let mut observations = self.0.observations.borrow_mut();
        observations.remove(&self.1);
        self.0.is_observed.set(!observations.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::super::selector::tests::origin;
    use super::*;

    fn connect(directory: &Rc<Directory>) -> (Rc<ClientLoad>, Registration) {
        let client = ClientLoad::new(0);
        let registration = directory.register(&client, origin("10.0.0.1:5"));
        client.usage.add_request();
        (client, registration)
    }

    #[test]
    fn an_observation_counts_each_request_of_its_interval_once() {
        let directory = Rc::default();
        let (idle, busy) = (connect(&directory), connect(&directory));
        let observation = directory.observe();
        busy.0.usage.add_request();
        for _ in 0..MAX_CLOSED + 5 {
            connect(&directory);
        }
        let _late = connect(&directory);

        let (mut tallies, others) = observation.finish();
        assert_eq!(tallies.remove(&idle.0.number()).unwrap().totals.requests, 0);
        assert_eq!(tallies.len(), 2 + MAX_CLOSED);
        assert!(tallies.values().all(|tally| tally.totals.requests == 1));
        assert_eq!(others.requests, 5);
        assert_eq!(directory.open_connections().len(), 3);
        assert!(!directory.is_observed());
    }
}
