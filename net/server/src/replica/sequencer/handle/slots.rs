//! Reply slots, in which the requests of one reactor (event loop thread) wait for the sequencer's reply.
//!
//! A slot is reserved before a request is sent, so the sequencer can always deliver its reply. Slots are reused, and a generation
//! counter distinguishes a late reply to an abandoned request from the reply to the slot's current request.

use super::waiter::Waiter;
use std::time::{Duration, Instant};

/// A slot's index and generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ticket {
    slot: u32,
    generation: u32,
}

/// The width of the generation counter. The reactor, generation and slot are packed into one `u64`.
const GENERATION_BITS: u32 = 24;

impl Ticket {
    /// Packs the ticket and its reactor into a sequence number.
    pub(crate) fn pack(self, reactor: usize) -> u64 {
        assert!(reactor < 256, "the reactor index must be below 256");
        (reactor as u64) << 56 | u64::from(self.generation) << 32 | u64::from(self.slot)
    }

    /// Extracts the reactor from a sequence number.
    pub(crate) fn reactor(packed: u64) -> usize {
        (packed >> 56) as usize
    }

    /// Extracts the ticket from a sequence number.
    pub(crate) fn unpack(packed: u64) -> Self {
        Ticket {
            slot: packed as u32,
            generation: (packed >> 32) as u32 & ((1 << GENERATION_BITS) - 1),
        }
    }
}

struct Slot {
    generation: u32,
    waiting: Option<PendingRequest>,
}

struct PendingRequest {
    waiter: Waiter,
    started_at: Instant,
    bytes: usize,
}

/// The maximum number of pending queries per reactor, mostly lease keepalives. They have their own limit, so that a flood of
/// proposals cannot make the leases of healthy clients expire.
const MAX_QUERIES: usize = 1 << 14;

/// The slots of one reactor.
pub(super) struct Slots {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// How many of the used slots hold queries.
    queries: usize,
    limit: usize,
    bytes: usize,
    bytes_limit: usize,
}

impl Slots {
    /// Creates slots for at most `limit` pending proposals, whose total size is at most `bytes_limit`.
    pub(super) fn new(limit: usize, bytes_limit: usize) -> Self {
        Slots {
            slots: Vec::new(),
            free: Vec::new(),
            queries: 0,
            limit,
            bytes: 0,
            bytes_limit,
        }
    }

    /// Reserves a slot for a proposal of `bytes` bytes, or for a query if `bytes` is 0. Returns the waiter as the error if no slot
    /// is free. If no other proposal is pending, a proposal of any size is accepted.
    pub(super) fn reserve(
        &mut self,
        waiter: Waiter,
        bytes: usize,
        now: Instant,
    ) -> Result<Ticket, Waiter> {
        let proposals = self.slots.len() - self.free.len() - self.queries;
        let is_full = match bytes {
            0 => self.queries >= MAX_QUERIES,
            _ => {
                proposals >= self.limit || (self.bytes > 0 && self.bytes + bytes > self.bytes_limit)
            }
        };
        if is_full {
            return Err(waiter);
        }
        self.bytes += bytes;
        self.queries += usize::from(bytes == 0);
        let waiting = Some(PendingRequest {
            waiter,
            started_at: now,
            bytes,
        });
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize].waiting = waiting;
                slot
            }
            None => {
                self.slots.push(Slot {
                    generation: 0,
                    waiting,
                });
                (self.slots.len() - 1) as u32
            }
        };
        Ok(Ticket {
            slot,
            generation: self.slots[slot as usize].generation,
        })
    }

    /// Frees the slot and returns its waiter; `None` if the request was already abandoned.
    pub(super) fn take(&mut self, ticket: Ticket) -> Option<Waiter> {
        let slot = self.slots.get_mut(ticket.slot as usize)?;
        if slot.generation != ticket.generation {
            return None;
        }
        let waiting = slot.waiting.take()?;
        slot.generation = (slot.generation + 1) & ((1 << GENERATION_BITS) - 1);
        self.bytes -= waiting.bytes;
        self.queries -= usize::from(waiting.bytes == 0);
        self.free.push(ticket.slot);
        Some(waiting.waiter)
    }

    /// Frees the slots that have waited for at least `timeout`. Returns their waiters and start times.
    pub(super) fn expire(&mut self, now: Instant, timeout: Duration) -> Vec<(Waiter, Instant)> {
        let mut expired = Vec::new();
        for index in 0..self.slots.len() {
            let slot = &self.slots[index];
            let late = |started_at: &Instant| now.saturating_duration_since(*started_at) >= timeout;
            let started_at = slot.waiting.as_ref().map(|waiting| waiting.started_at);
            if let Some(started_at) = started_at.filter(late) {
                let ticket = Ticket {
                    slot: index as u32,
                    generation: slot.generation,
                };
                expired.extend(self.take(ticket).map(|waiter| (waiter, started_at)));
            }
        }
        expired
    }

    /// The number of slots in use.
    pub(super) fn waiting(&self) -> usize {
        self.slots.len() - self.free.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiter() -> Waiter {
        Waiter::Query(Box::new(|_| {}))
    }

    #[test]
    fn a_late_reply_does_not_reach_the_next_user_of_the_slot() {
        let mut slots = Slots::new(1, 1000);
        let now = Instant::now();
        let first = slots.reserve(waiter(), 10, now).ok().unwrap();
        assert_eq!(
            slots
                .expire(now + Duration::from_secs(7), Duration::from_secs(7))
                .len(),
            1
        );
        let second = slots.reserve(waiter(), 10, now).ok().unwrap();
        assert_ne!(first, second);
        assert!(slots.take(first).is_none());
        assert!(slots.take(second).is_some());
        assert!(slots.take(second).is_none());
        assert_eq!(slots.waiting(), 0);
    }

    #[test]
    fn slots_and_bytes_are_bounded() {
        let mut slots = Slots::new(2, 100);
        let now = Instant::now();
        let large = slots.reserve(waiter(), 1000, now).ok().unwrap();
        assert!(slots.reserve(waiter(), 1, now).is_err());
        drop(slots.take(large).unwrap());
        slots.reserve(waiter(), 1, now).ok().unwrap();
        slots.reserve(waiter(), 1, now).ok().unwrap();
        assert!(slots.reserve(waiter(), 1, now).is_err());
    }

    #[test]
    fn a_flood_of_proposals_leaves_slots_for_queries() {
        let mut slots = Slots::new(2, 100);
        let now = Instant::now();
        for _ in 0..2 {
            slots.reserve(waiter(), 50, now).ok().unwrap();
        }
        assert!(slots.reserve(waiter(), 1, now).is_err());
        let tickets: Vec<_> = (0..MAX_QUERIES)
            .map(|_| slots.reserve(waiter(), 0, now).ok().unwrap())
            .collect();
        assert!(slots.reserve(waiter(), 0, now).is_err());
        for ticket in tickets {
            assert!(slots.take(ticket).is_some());
        }
        assert!(
            slots.reserve(waiter(), 1, now).is_err(),
            "proposals must still be rejected"
        );
        slots.reserve(waiter(), 0, now).ok().unwrap();
    }

    #[test]
    fn tickets_survive_packing() {
        let ticket = Ticket {
            slot: 77,
            generation: (1 << GENERATION_BITS) - 1,
        };
        let packed = ticket.pack(255);
        assert_eq!(
            (Ticket::reactor(packed), Ticket::unpack(packed)),
            (255, ticket)
        );
    }
}
