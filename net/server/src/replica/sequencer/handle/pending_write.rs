//! A reactor's accounting of its clients' writes, from their proposal to their result.

use crate::replica::sequencer::scheduler::{OPERATION_COST, Origin};
use crate::runtime::client_load::ClientLoad;
use reeve_engine::command::{Body, Operation, Txn, size};
use std::cell::Cell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;
use std::time::Duration;

/// The number of keys in a range is unknown until the write is applied, so a range counts as this many operations.
const OPERATIONS_PER_RANGE: u64 = 16;

/// While a reactor has more than this many pending writes, which is half of its reply slots, a connection with
/// [`PAUSE_CONNECTION_WRITES`] pending writes starts no further requests. So a flood waits instead of using up the slots.
const PAUSE_REACTOR_WRITES: usize = 1 << 15;
const PAUSE_CONNECTION_WRITES: u32 = 16;

/// The state that the pending writes of one reactor share.
#[derive(Debug, Default)]
pub(super) struct PendingWrites {
    pub(super) count: Cell<usize>,
    /// How long the write whose reply is being delivered was queued.
    pub(super) queue_time: Cell<Option<Duration>>,
}

/// Counts a write as pending until it is dropped.
pub(super) struct PendingWrite {
    writes: Rc<PendingWrites>,
    client: Rc<ClientLoad>,
    cost: u32,
}

impl PendingWrite {
    pub(super) fn new(
        writes: &Rc<PendingWrites>,
        client: &Rc<ClientLoad>,
        user: &[u8],
        body: &Body<'_>,
    ) -> (Self, Origin) {
        let cost = cost(body);
        writes.count.update(|count| count + 1);
        client.pending_writes.update(|count| count + 1);
        client.pending_cost.update(|sum| sum + u64::from(cost));
        let origin = Origin {
            user: user_hash(user),
            connection: client.id,
            cost,
            pending_cost: u32::try_from(client.pending_cost.get()).unwrap_or(u32::MAX),
        };
        let write = PendingWrite {
            writes: Rc::clone(writes),
            client: Rc::clone(client),
            cost,
        };
        write.update_pause();
        (write, origin)
    }

    fn update_pause(&self) {
        let is_paused = self.writes.count.get() > PAUSE_REACTOR_WRITES
            && self.client.pending_writes.get() >= PAUSE_CONNECTION_WRITES;
        self.client.is_paused.set(is_paused);
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        let client = &self.client;
        self.writes.count.update(|count| count - 1);
        client.pending_writes.update(|count| count - 1);
        client.pending_cost.update(|sum| sum - u64::from(self.cost));
        client.record_write(self.writes.queue_time.get().unwrap_or_default());
        self.update_pause();
    }
}

/// Two users whose names collide share one user's capacity.
fn user_hash(user: &[u8]) -> u32 {
    if user.is_empty() {
        return 0;
    }
    BuildHasherDefault::<DefaultHasher>::default().hash_one(user) as u32
}

/// The estimated work of a write, in bytes.
fn cost(body: &Body<'_>) -> u32 {
    let operations = match body {
        Body::DeleteRange(delete) => operations_on(delete.range_end),
        Body::Txn(txn) => operations_of(txn).max(1),
        _ => 1,
    };
    let cost = operations * u64::from(OPERATION_COST) + size::message_bytes(body) as u64;
    u32::try_from(cost).unwrap_or(u32::MAX)
}

fn operations_on(range_end: &[u8]) -> u64 {
    if range_end.is_empty() {
        1
    } else {
        OPERATIONS_PER_RANGE
    }
}

/// The operations of the more expensive branch, plus the compares of ranges. A compare of one key costs little.
fn operations_of(txn: &Txn<'_>) -> u64 {
    let of_operation = |operation: &Operation<'_>| match operation {
        Operation::Range(range) => operations_on(range.range_end),
        Operation::DeleteRange(delete) => operations_on(delete.range_end),
        Operation::Txn(nested) => operations_of(nested),
        Operation::Put(_) | Operation::Unset => 1,
    };
    let success: u64 = txn.success.iter().map(of_operation).sum();
    let failure: u64 = txn.failure.iter().map(of_operation).sum();
    let compares = txn.compares.iter();
    let ranges = compares.filter(|compare| !compare.range_end.is_empty());
    success.max(failure) + ranges.count() as u64 * OPERATIONS_PER_RANGE
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::command::Put;

    #[test]
    fn only_busy_connections_are_paused_and_only_while_slots_are_scarce() {
        let writes = Rc::default();
        let [flooder, bystander] = [(); 2].map(|()| ClientLoad::new(0));
        let put = Body::Put(Put::default());
        let begin = |client| PendingWrite::new(&writes, client, b"", &put).0;
        let mut flood: Vec<_> = (0..PAUSE_REACTOR_WRITES).map(|_| begin(&flooder)).collect();
        assert!(!flooder.is_paused.get());
        flood.push(begin(&flooder));
        let single = begin(&bystander);
        assert!(flooder.is_paused.get() && !bystander.is_paused.get());
        drop((single, flood.pop()));
        assert!(!flooder.is_paused.get());
        drop(flood);
        assert_eq!((writes.count.get(), flooder.pending_cost.get()), (0, 0));
    }
}
