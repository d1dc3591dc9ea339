//! How much room a command takes in the page file while it is carried out.
//!
//! Nothing that a command changes is overwritten: readers, and the last two checkpoints, still have it. So whoever deletes
//! takes room first:
//!
//! ```text
//! each leaf of `keys` with a key that goes     1 copy, and 1 more where the rows become longer and no longer fit
//! one row of `revisions` for each key          its key, which that leaf held, and up to 32 bytes beyond what was there
//! each leaf of `lease_keys` with such a key    1 copy
//! in a large store, for each key               the stem that its leaf held only once, and once more what its row grows by
//! ```
//!
//! Keys above a kilobyte take more than this says; and of a transaction, the branch counts that takes more.

use super::VALUE_INLINE_LIMIT;
use super::history::stored_key_row;
use crate::btree::{KEY_INLINE_LIMIT, STEM_LIMIT, Store, TreeId, View, blob_pages};
use crate::command::{
    AuthCommand, Body, Command, DeleteRange, Interval, Operation, Put, Txn, visit_lengths,
};
use crate::lease::lease_row_key;
use crate::pages::{Outcome, PAGE_BYTES, Stop};

/// The key of a row of `revisions`.
const REVISION_KEY_BYTES: usize = 16;

/// What a put takes at most besides its key and value: both of its rows, and what is noted of older versions.
const PUT_BYTES: u64 = 256;

/// By so much the row of a deletion may be longer than that of its key was.
const TOMBSTONE_EXTRA_BYTES: u64 = 32;

/// Values from here on are taken for ones that have pages of their own.
const LARGE_VALUE_BYTES: usize = PAGE_BYTES / 4;

/// A long key lies in `keys`, with its lease and in its revision, and may separate pages.
const LONG_KEY_COPIES: u32 = 4;

/// The end of so few keys counts as that many small commands do: what they copy comes back with checkpoints.
const FEW_KEYS: u64 = 8;

/// A change copies so many pages at most, about: the leaves with its key and its leases, and what lies above them.
const COPIES_PER_CHANGE: u64 = 8;

/// So many any command copies besides, in the other trees.
const COPIES_PER_COMMAND: u64 = 64;

/// The copies of a command that changes no more keys one by one find room in what is always left free: both branches of a transaction
/// as long as they usually may be.
const MAX_SCATTERED_KEYS: u64 = 256;

/// Leaves that are counted; a deletion that concerns more takes gigabytes.
const MAX_COUNTED_LEAVES: u64 = 1 << 17;

/// Keys in no more leaves are few, whoever deletes them.
const FEW_LEAVES: u64 = 64;

/// Bytes that a key and a value of these lengths take in pages that they share with others, and pages of the value's own.
fn stored(key: usize, value: usize) -> (u64, u32) {
    let is_large = value >= LARGE_VALUE_BYTES;
    let in_rows = if is_large {
        VALUE_INLINE_LIMIT
    } else {
        // Pages that were split are half full.
        2 * value
    };
    let beside = if key > KEY_INLINE_LIMIT { key } else { 0 };
    let pages = if is_large {
        blob_pages(REVISION_KEY_BYTES, beside + value)
    } else {
        0
    };
    ((2 * key + in_rows) as u64 + PUT_BYTES, pages)
}

/// Pages that a key takes in each of its places, if it is long.
fn key_pages(key: usize) -> u32 {
    if key > KEY_INLINE_LIMIT {
        blob_pages(REVISION_KEY_BYTES, key)
    } else {
        0
    }
}

/// Room that commands may take, in short.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Bytes.
    pub bytes: u64,
    /// Pages among them that have to lie side by side.
    pub adjacent: u64,
    /// Keys that are changed one by one.
    pub changed: u64,
}

impl Demand {
    /// What a command takes at most, if the lengths of its keys and values tell. To find that out costs next to nothing.
    #[must_use]
    pub fn from_lengths(command: &[u8]) -> Option<Demand> {
        let mut demand = Demand::default();
        visit_lengths(command, &mut |key, value| demand.add_put(key, value))?;
        Some(demand)
    }

    /// Adds what a key takes, and its value.
    fn add_put(&mut self, key: usize, value: usize) {
        let (bytes, pages) = stored(key, value);
        self.bytes += bytes;
        self.changed += 1;
        self.add_runs(1, pages);
        self.add_runs(LONG_KEY_COPIES, key_pages(key));
    }

    /// Pages that have to be free besides for what one command copies: nothing, unless it changes very many keys that may lie apart.
    /// Each page in use is copied at most once.
    #[must_use]
    pub fn copies(&self, store: &Store) -> u64 {
        if self.changed > MAX_SCATTERED_KEYS {
            (2 * self.changed + COPIES_PER_COMMAND).min(store.used_bytes() / PAGE_BYTES as u64)
        } else {
            0
        }
    }

    fn add_runs(&mut self, count: u32, pages: u32) {
        let sum = u64::from(count) * u64::from(pages);
        self.bytes += sum * PAGE_BYTES as u64;
        if pages > 1 {
            self.adjacent += sum;
        }
    }
}

impl From<&SpaceEstimate> for Demand {
    fn from(estimate: &SpaceEstimate) -> Demand {
        Demand {
            bytes: estimate.pages * PAGE_BYTES as u64,
            adjacent: estimate.runs.iter().copied().map(u64::from).sum(),
            changed: estimate.changed,
        }
    }
}

/// What a command takes room for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpacePurpose {
    /// Neither of the others, as compaction: little, and often what gives room back.
    #[default]
    Upkeep,
    /// It deletes keys, and stores nothing; or it changes who may do what, which is little and should not wait.
    Deletion,
    /// It stores something.
    Growth,
}

/// Room that a command may take.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceEstimate {
    /// What for.
    pub purpose: SpacePurpose,
    /// Pages, those in `runs` included.
    pub pages: u64,
    /// Lengths of runs of adjacent pages.
    pub runs: Vec<u32>,
    /// Keys that it deletes, if these are many.
    pub deleted: u64,
    /// Bytes in pages that it shares with others.
    bytes: u64,
    /// Keys that one command changes one by one, at most. Their copies are not counted: these come back with checkpoints.
    changed: u64,
}

impl SpaceEstimate {
    /// Pages that should be free when a committed command begins: until it has ended, no checkpoint brings any back. As many as are
    /// always left free, if further pages are needed to tell.
    #[must_use]
    pub fn free_before(store: &Store, command: &[u8]) -> u64 {
        let reserve = store.reserve_pages();
        let demand = match Demand::from_lengths(command) {
            Some(demand) => demand,
            None => match SpaceEstimate::of(store, [command]) {
                Ok(estimate) => Demand::from(&estimate),
                Err(_) => return reserve,
            },
        };
        let copies = (COPIES_PER_COMMAND + COPIES_PER_CHANGE * demand.changed).min(reserve);
        demand.bytes.div_ceil(PAGE_BYTES as u64) + copies.max(demand.copies(store))
    }

    /// What carrying out these commands takes, given the state that the first one will find.
    ///
    /// # Errors
    /// [`Stop`](crate::pages::Stop).
    pub fn of<'a>(
        view: &impl View,
        commands: impl IntoIterator<Item = &'a [u8]>,
    ) -> Outcome<SpaceEstimate> {
        let mut estimate = SpaceEstimate::default();
        for command in commands {
            let most = std::mem::take(&mut estimate.changed);
            estimate.add_command(view, command)?;
            estimate.changed = estimate.changed.max(most);
        }
        estimate.pages += std::mem::take(&mut estimate.bytes).div_ceil(PAGE_BYTES as u64);
        Ok(estimate)
    }

    /// Whether commands may delete so much that it has to be known before the disk is full. Looks at inner pages alone, and
    /// counts those that are not in memory for many leaves.
    #[must_use]
    pub fn may_be_large<'a>(
        view: &impl View,
        commands: impl IntoIterator<Item = &'a [u8]>,
    ) -> bool {
        let bodies = commands.into_iter().map(Command::parse);
        bodies.flatten().any(|command| match command.body {
            Body::DeleteRange(delete) => deletes_much(view, &delete),
            Body::Txn(txn) => txn_deletes_much(view, &txn),
            Body::LeaseRevoke(revoke) => {
                let (from, to) = keys_of_lease(revoke.id);
                let to = to.as_ref().map(|to| &to[..]);
                is_many_leaves(view.count_leaves(TreeId::LeaseKeys, &from, to, FEW_LEAVES + 1))
            }
            _ => false,
        })
    }

    fn add_command(&mut self, view: &impl View, command: &[u8]) -> Outcome<()> {
        // One that cannot be read is reported when it is applied.
        match Command::parse(command).map(|command| command.body) {
            Ok(Body::Put(put)) => self.add_put(view, &put)?,
            Ok(Body::DeleteRange(delete)) => self.add_delete(view, &delete)?,
            Ok(Body::Txn(txn)) => self.add(SpaceEstimate::of_txn(view, &txn)?),
            Ok(Body::LeaseGrant(_)) => self.store(PUT_BYTES),
            Ok(Body::LeaseRevoke(revoke)) => self.add_revoke(view, revoke.id)?,
            Ok(Body::Auth(change)) => {
                if stores_something(&change) {
                    self.set_purpose(SpacePurpose::Deletion);
                }
                self.bytes += command.len() as u64;
            }
            _ => self.bytes += command.len() as u64,
        }
        Ok(())
    }

    fn of_txn(view: &impl View, txn: &Txn<'_>) -> Outcome<SpaceEstimate> {
        let mut branches = [SpaceEstimate::default(), SpaceEstimate::default()];
        for (estimate, operations) in branches.iter_mut().zip([&txn.success, &txn.failure]) {
            for operation in operations {
                match operation {
                    Operation::Put(put) => estimate.add_put(view, put)?,
                    Operation::DeleteRange(delete) => estimate.add_delete(view, delete)?,
                    Operation::Txn(txn) => estimate.add(SpaceEstimate::of_txn(view, txn)?),
                    Operation::Range(_) | Operation::Unset => {}
                }
            }
        }
        let [success, failure] = branches;
        let changed = success.changed.max(failure.changed);
        let size = |estimate: &SpaceEstimate| estimate.pages * PAGE_BYTES as u64 + estimate.bytes;
        let larger = if size(&success) >= size(&failure) {
            success
        } else {
            failure
        };
        Ok(SpaceEstimate { changed, ..larger })
    }

    fn add(&mut self, other: SpaceEstimate) {
        self.set_purpose(other.purpose);
        self.pages += other.pages;
        self.runs.extend(other.runs);
        self.deleted += other.deleted;
        self.bytes += other.bytes;
        self.changed += other.changed;
    }

    fn set_purpose(&mut self, purpose: SpacePurpose) {
        if self.purpose != SpacePurpose::Growth && purpose != SpacePurpose::Upkeep {
            self.purpose = purpose;
        }
    }

    fn store(&mut self, bytes: u64) {
        self.set_purpose(SpacePurpose::Growth);
        self.bytes += bytes;
    }

    fn add_run(&mut self, pages: u32) {
        self.pages += u64::from(pages);
        if pages > 1 {
            self.runs.push(pages);
        }
    }

    fn add_put(&mut self, view: &impl View, put: &Put<'_>) -> Outcome<()> {
        let kept = if put.ignore_value {
            stored_key_row(view, put.key)?.map_or(0, |row| row.value_length)
        } else {
            0
        };
        let (bytes, pages) = stored(put.key.len(), put.value.len() + kept as usize);
        self.store(bytes);
        self.changed += 1;
        self.add_run(pages);
        self.add_long_key(put.key);
        Ok(())
    }

    fn add_long_key(&mut self, key: &[u8]) {
        for _ in 0..LONG_KEY_COPIES {
            self.add_run(key_pages(key.len()));
        }
    }

    fn add_delete(&mut self, view: &impl View, delete: &DeleteRange<'_>) -> Outcome<()> {
        self.set_purpose(SpacePurpose::Deletion);
        let (from, to) = match Interval::new(delete.key, delete.range_end) {
            Interval::Key(key) => {
                self.bytes += 2 * key.len() as u64 + PUT_BYTES;
                self.changed += 1;
                self.add_long_key(key);
                return Ok(());
            }
            Interval::Range(from, to) if from >= to => return Ok(()),
            Interval::Range(from, to) => (from, Some(to)),
            Interval::From(from) => (from, None),
        };
        let keys = view.count_live(TreeId::Keys, from, to)?;
        if keys <= FEW_KEYS {
            self.add_few(keys);
        } else {
            let leaves = view.count_leaves(TreeId::Keys, from, to, MAX_COUNTED_LEAVES)?;
            let attached =
                view.count_leaves(TreeId::LeaseKeys, &[], None, keys.min(MAX_COUNTED_LEAVES))?;
            self.add_deleted(keys, leaves, leaves, attached.min(keys));
            if view.has_stems() {
                self.bytes += keys * (STEM_LIMIT as u64 + TOMBSTONE_EXTRA_BYTES);
            }
        }
        Ok(())
    }

    /// The keys of a lease may lie anywhere.
    fn add_revoke(&mut self, view: &impl View, lease: i64) -> Outcome<()> {
        self.set_purpose(SpacePurpose::Deletion);
        let (from, to) = keys_of_lease(lease);
        let to = to.as_ref().map(|to| &to[..]);
        let keys = view.count_live(TreeId::LeaseKeys, &from, to)?;
        if keys <= FEW_KEYS {
            self.add_few(keys);
        } else {
            let attached = view.count_leaves(TreeId::LeaseKeys, &from, to, MAX_COUNTED_LEAVES)?;
            let leaves =
                view.count_leaves(TreeId::Keys, &[], None, keys.min(MAX_COUNTED_LEAVES))?;
            self.add_deleted(keys, leaves.min(keys), attached, attached);
            if view.has_stems() {
                // Rows are short there, and may become several times as long. `lease_keys` has the whole keys.
                self.bytes += keys * TOMBSTONE_EXTRA_BYTES;
            }
        }
        Ok(())
    }

    fn add_few(&mut self, keys: u64) {
        self.bytes += keys * (KEY_INLINE_LIMIT as u64 + PUT_BYTES);
        self.changed += keys;
        self.deleted += keys;
    }

    /// Adds what it takes to delete so many keys: they lie in `leaves` of `keys`, have the bytes of `full` pages, and are
    /// attached to leases in `attached` pages.
    fn add_deleted(&mut self, keys: u64, leaves: u64, full: u64, attached: u64) {
        let copies = 2 * leaves + attached;
        // The pages above them are copied, too.
        self.pages += copies + full + copies / 32 + 8;
        self.bytes += keys * TOMBSTONE_EXTRA_BYTES;
        self.deleted += keys;
    }
}

/// Where the keys of a lease begin and end.
fn keys_of_lease(lease: i64) -> ([u8; 8], Option<[u8; 8]>) {
    let next = lease.cast_unsigned().checked_add(1);
    (lease_row_key(lease), next.map(u64::to_be_bytes))
}

/// Whether a command about authorization makes the store grow.
fn stores_something(change: &AuthCommand<'_>) -> bool {
    matches!(
        change,
        AuthCommand::UserAdd { .. }
            | AuthCommand::UserChangePassword { .. }
            | AuthCommand::UserGrantRole { .. }
            | AuthCommand::RoleAdd { .. }
            | AuthCommand::RoleGrantPermission { .. }
    )
}

fn is_many_leaves(leaves: Outcome<u64>) -> bool {
    match leaves {
        Ok(leaves) => leaves > FEW_LEAVES,
        Err(stop) => matches!(stop, Stop::NeedPages(_)),
    }
}

fn deletes_much(view: &impl View, delete: &DeleteRange<'_>) -> bool {
    let (from, to) = match Interval::new(delete.key, delete.range_end) {
        Interval::Key(_) => return false,
        Interval::Range(from, to) => (from, Some(to)),
        Interval::From(from) => (from, None),
    };
    let is_empty = to.is_some_and(|to| to <= from);
    !is_empty && is_many_leaves(view.count_leaves(TreeId::Keys, from, to, FEW_LEAVES + 1))
}

fn txn_deletes_much(view: &impl View, txn: &Txn<'_>) -> bool {
    let mut all = txn.success.iter().chain(&txn.failure);
    all.any(|operation| match operation {
        Operation::DeleteRange(delete) => deletes_much(view, delete),
        Operation::Txn(txn) => txn_deletes_much(view, txn),
        Operation::Put(_) | Operation::Range(_) | Operation::Unset => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::{Applier, ApplyTask};
    use crate::btree::{Store, StoreOptions};
    use crate::command::{Encoder, Header, LeaseGrant, LeaseRevoke};
    use crate::mvcc::{Answer, Budget, Events, LayoutMigrationTask, Step};

    struct Member {
        store: Store,
        applier: Applier,
        index: u64,
    }

    impl Member {
        fn new() -> Member {
            let store = Store::in_memory(StoreOptions::default());
            let applier = Applier::open(&store).unwrap();
            Member {
                store,
                applier,
                index: 0,
            }
        }

        /// Carries a command out. Answers the pages that it should take at most, and those that it has taken.
        fn apply(&mut self, body: &Body<'_>) -> (SpaceEstimate, u64) {
            let command = Encoder::new().encode(&Header::default(), body).unwrap();
            let estimate = SpaceEstimate::of(&self.store, [&command[..]]).unwrap();
            if let Some(seen) = Demand::from_lengths(&command) {
                let exact = Demand::from(&estimate);
                assert!(seen.bytes + PAGE_BYTES as u64 > exact.bytes);
                assert!(seen.adjacent >= exact.adjacent);
            }
            self.index += 1;
            let mut task = ApplyTask::new(self.index, 1, &command, Answer::Unwanted).unwrap();
            let free = self.store.free_pages();
            let step = task.step(
                &mut self.applier,
                &mut self.store,
                &mut Budget::unlimited(),
                &mut Events::new(),
            );
            assert!(matches!(step, Ok(Step::Done(_))), "{step:?}");
            let taken = free - self.store.free_pages();
            self.applier.save(&mut self.store).unwrap();
            self.store.publish();
            (estimate, taken)
        }

        fn put(&mut self, key: &[u8], value: &[u8], lease: i64) {
            self.apply(&Body::Put(Put {
                key,
                value,
                lease,
                ..Put::default()
            }));
        }
    }

    const ALL: DeleteRange<'_> = DeleteRange {
        key: b"\0",
        range_end: b"\0",
        prev_kv: false,
    };

    fn check(what: &str, (estimate, taken): &(SpaceEstimate, u64), slack: u64) {
        assert_eq!(estimate.purpose, SpacePurpose::Deletion, "{what}");
        let pages = estimate.pages;
        assert!(*taken <= pages, "{what}: {taken} pages taken, not {pages}");
        // Who is told too much is refused without need.
        assert!(pages <= 3 * taken + slack, "{what}: {pages}, not {taken}");
    }

    #[test]
    fn a_deletion_takes_no_more_than_was_said() {
        for (length, value) in [(8, 0), (8, 60), (64, 8), (64, 300), (900, 5)] {
            // Keys mostly come in no order; in order they fill their pages, and share more.
            for (is_large_store, step) in [(false, 0x9e37_79b9), (true, 0x9e37_79b9), (true, 1)] {
                let mut member = Member::new();
                member.apply(&Body::LeaseGrant(LeaseGrant { id: 7, ttl: 100 }));
                let scattered = (0..3000_u32).map(|index| index.wrapping_mul(step));
                let keys: Vec<_> = scattered
                    .map(|number| format!("{number:0length$x}"))
                    .collect();
                let value = vec![b'v'; value];
                for keys in keys.chunks(300) {
                    let puts = keys.iter().enumerate().map(|(index, key)| {
                        Operation::Put(Put {
                            key: key.as_bytes(),
                            value: &value,
                            lease: if index % 3 == 0 { 7 } else { 0 },
                            ..Put::default()
                        })
                    });
                    member.apply(&Body::Txn(Txn {
                        success: puts.collect(),
                        ..Txn::default()
                    }));
                }
                if is_large_store {
                    let mut task = LayoutMigrationTask::new();
                    let done = task.step(&mut member.store, &mut Budget::unlimited());
                    assert!(matches!(done, Ok(Step::Done(()))));
                    member.store.publish();
                }
                let what = format!("{length} {} {is_large_store} {step}", value.len());
                let revoke = LeaseRevoke {
                    id: 7,
                    expired_in_term: 0,
                };
                let revoked = member.apply(&Body::LeaseRevoke(revoke));
                assert_eq!(revoked.0.deleted, 1000, "{what}");
                check(&format!("{what}, a lease"), &revoked, 16);
                let deleted = member.apply(&Body::DeleteRange(ALL));
                assert_eq!(deleted.0.deleted, 2000, "{what}");
                check(&what, &deleted, 16);
                let (nothing, _) = member.apply(&Body::DeleteRange(ALL));
                assert_eq!((nothing.pages, nothing.deleted), (0, 0));
            }
        }
    }

    #[test]
    fn the_end_of_a_lease_with_one_key_takes_no_page_of_its_own() {
        let mut member = Member::new();
        for id in 1..=20 {
            member.apply(&Body::LeaseGrant(LeaseGrant { id, ttl: 100 }));
            member.put(format!("key {id}").as_bytes(), b"value", id);
        }
        let revokes = (1..=20).map(|id| {
            let expired_in_term = 0;
            let revoke = LeaseRevoke {
                id,
                expired_in_term,
            };
            let body = Body::LeaseRevoke(revoke);
            Encoder::new().encode(&Header::default(), &body).unwrap()
        });
        let revokes: Vec<_> = revokes.collect();
        let estimate =
            SpaceEstimate::of(&member.store, revokes.iter().map(|command| &command[..])).unwrap();
        assert_eq!(
            (estimate.purpose, estimate.deleted),
            (SpacePurpose::Deletion, 20)
        );
        assert!(estimate.pages <= 4, "{}", estimate.pages);
    }

    #[test]
    fn what_is_stored_takes_no_more_than_was_said() {
        let mut member = Member::new();
        member.put(b"first", b"", 0);
        for length in [100, 3000, 5000, 9000, 100_000, 1 << 20] {
            let value = vec![b'v'; length];
            let put = Put {
                key: b"key",
                value: &value,
                ..Put::default()
            };
            // A copy of the way to each row is no room that stays.
            let copies = 8;
            let mut check = |body: &Body<'_>| {
                let (estimate, taken) = member.apply(body);
                assert_eq!(estimate.purpose, SpacePurpose::Growth);
                assert!(
                    taken <= estimate.pages + copies,
                    "{length}: {estimate:?}, {taken}"
                );
                assert!(
                    estimate.pages <= taken + 1,
                    "{length}: {estimate:?}, {taken}"
                );
                estimate.runs
            };
            let runs = check(&Body::Put(put));
            let pages = blob_pages(REVISION_KEY_BYTES, length);
            assert_eq!(runs, Vec::from_iter((pages > 1).then_some(pages)));
            let again = Put {
                value: b"",
                ignore_value: true,
                ..put
            };
            assert_eq!(check(&Body::Put(again)), runs, "the value is repeated");
            let txn = Txn {
                success: vec![Operation::DeleteRange(ALL)],
                failure: vec![Operation::Txn(Txn {
                    failure: vec![Operation::Put(put)],
                    ..Txn::default()
                })],
                ..Txn::default()
            };
            let command = Encoder::new().encode(&Header::default(), &Body::Txn(txn));
            let estimate = SpaceEstimate::of(&member.store, [&command.unwrap()[..]]).unwrap();
            if length >= 100_000 {
                assert_eq!(
                    (estimate.purpose, estimate.runs),
                    (SpacePurpose::Growth, runs)
                );
            }
        }
    }
}
