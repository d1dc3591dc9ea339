//! Estimates the space that applying a command needs in the page file.
//!
//! A command overwrites nothing, because readers and the last two checkpoints still use the old pages. Even a deletion therefore
//! needs free space:
//!
//! ```text
//! each leaf of `keys` with a deleted key       1 copy, and 1 more if the longer rows no longer fit
//! one row of `revisions` per key               the key, and up to 32 bytes more than its row in `keys`
//! each leaf of `lease_keys` with such a key    1 copy
//! with prefix compression, per key             the common prefix that its leaf stored once, and the row's growth again
//! ```
//!
//! The estimate may be too low for keys that are in overflow pages, and for long common prefixes in leaves that are not in memory.
//! The estimate for a transaction is that of its more expensive branch.

use super::VALUE_INLINE_LIMIT;
use super::history::stored_key_row;
use crate::btree::{
    KEY_INLINE_LIMIT, KEY_PREFIX_LIMIT, Store, TreeId, View, blob_pages, omitted_key_bytes,
};
use crate::command::{
    AuthCommand, Body, Command, DeleteRange, Interval, Operation, Put, Txn, visit_lengths,
};
use crate::lease::lease_row_key;
use crate::pages::{Outcome, PAGE_BYTES, PageAccessError};

/// Length of a key of `revisions`.
const REVISION_KEY_BYTES: usize = 16;

/// The maximum size of a put's two rows, including the key's version index but excluding key and value.
const PUT_BYTES: u64 = 256;

/// Maximum number of bytes by which a deletion's row exceeds the key's previous row.
const TOMBSTONE_EXTRA_BYTES: u64 = 32;

/// Values of at least this size are assumed to need overflow pages.
const LARGE_VALUE_BYTES: usize = PAGE_BYTES / 4;

/// A long key is stored in `keys`, `lease_keys` and `revisions`, and may also become a separator.
const LONG_KEY_COPIES: u32 = 4;

/// Deleting up to this many keys is estimated as that many single-key deletes. Their page copies are not counted, because the next
/// checkpoints reclaim them.
const SMALL_DELETE_KEYS: u64 = 8;

/// Approximate upper bound on the pages that one change copies: the leaves with its key and leases, and their ancestors.
const COPIES_PER_CHANGE: u64 = 8;

/// Pages that any command also copies in the other trees.
const COPIES_PER_COMMAND: u64 = 64;

/// If a command changes at most this many individual keys, its page copies fit in the store's reserve of free pages. The number
/// covers both branches of a transaction at the default operation limit.
const MAX_SCATTERED_KEYS: u64 = 256;

/// The maximum number of leaves to count. A deletion that touches more leaves needs gigabytes of space anyway.
const MAX_COUNTED_LEAVES: u64 = 1 << 17;

/// A deletion that touches at most this many leaves is considered small.
const SMALL_DELETE_LEAVES: u64 = 64;

/// For a key and a value of these lengths, returns the bytes needed in leaves and the number of overflow pages.
fn stored_size(key: usize, value: usize) -> (u64, u32) {
    let is_large = value >= LARGE_VALUE_BYTES;
    let in_rows = if is_large {
        VALUE_INLINE_LIMIT
    } else {
        // Count the value twice, because pages are only half full after a split.
        2 * value
    };
    let key_in_blob = if key > KEY_INLINE_LIMIT { key } else { 0 };
    let pages = if is_large {
        blob_pages(REVISION_KEY_BYTES, key_in_blob + value)
    } else {
        0
    };
    ((2 * key + in_rows) as u64 + PUT_BYTES, pages)
}

/// Overflow pages for each copy of a key, or 0 if the key is short.
fn key_pages(key: usize) -> u32 {
    if key > KEY_INLINE_LIMIT {
        blob_pages(REVISION_KEY_BYTES, key)
    } else {
        0
    }
}

/// A summary of the space that commands may need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Total size in bytes.
    pub bytes: u64,
    /// The number of pages, out of the total, that must be in contiguous runs.
    pub adjacent: u64,
    /// The number of keys that are changed individually.
    pub changed: u64,
}

impl Demand {
    /// Returns an upper bound for a command if one follows from the lengths of its keys and values alone. This is very cheap.
    #[must_use]
    pub fn from_lengths(command: &[u8]) -> Option<Demand> {
        let mut demand = Demand::default();
        visit_lengths(command, &mut |key, value| demand.add_put(key, value))?;
        Some(demand)
    }

    /// Adds the space for a key and value of these lengths.
    fn add_put(&mut self, key: usize, value: usize) {
        let (bytes, pages) = stored_size(key, value);
        self.bytes += bytes;
        self.changed += 1;
        self.add_runs(1, pages);
        self.add_runs(LONG_KEY_COPIES, key_pages(key));
    }

    /// Additional free pages needed for the page copies of one command. This is 0 unless it changes very many keys that may be
    /// scattered. Each page in use is copied at most once.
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

/// What a command needs space for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpacePurpose {
    /// Any other command, such as a compaction. These commands need little space and often free some.
    #[default]
    Upkeep,
    /// The command only deletes keys, or it changes users and roles. Auth changes are in this class because they need little space
    /// and should not be delayed.
    Deletion,
    /// The command stores data.
    Growth,
}

/// The space that applying commands may need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceEstimate {
    /// What the space is needed for.
    pub purpose: SpacePurpose,
    /// The number of pages, including those in `runs`.
    pub pages: u64,
    /// Lengths of the required runs of contiguous pages.
    pub runs: Vec<u32>,
    /// The number of keys that range deletes and lease revocations remove.
    pub deleted: u64,
    /// Bytes needed in leaves, as opposed to overflow pages.
    bytes: u64,
    /// The most keys that any one command changes individually. Their page copies are not included in `pages`, because checkpoints
    /// reclaim them.
    changed: u64,
}

impl SpaceEstimate {
    /// The number of pages that should be free before a committed command starts, because no checkpoint can reclaim pages while the
    /// command runs. Returns the size of the reserve if computing the estimate would require loading pages.
    #[must_use]
    pub fn free_before(store: &Store, command: &[u8]) -> u64 {
        Self::try_free_before(store, command).unwrap_or(store.reserve_pages())
    }

    fn try_free_before(store: &Store, command: &[u8]) -> Outcome<u64> {
        let demand = match Demand::from_lengths(command) {
            Some(demand) => demand,
            None => Demand::from(&SpaceEstimate::of(store, [command])?),
        };
        let copies =
            (COPIES_PER_COMMAND + COPIES_PER_CHANGE * demand.changed).min(store.reserve_pages());
        Ok(demand.bytes.div_ceil(PAGE_BYTES as u64) + copies.max(demand.copies(store)))
    }

    /// Estimates the space for applying these commands, given the state before the first one.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn of<'a>(
        view: &impl View,
        commands: impl IntoIterator<Item = &'a [u8]>,
    ) -> Outcome<SpaceEstimate> {
        let mut estimate = SpaceEstimate::default();
        for command in commands {
            let max_changed = std::mem::take(&mut estimate.changed);
            estimate.add_command(view, command)?;
            estimate.changed = estimate.changed.max(max_changed);
        }
        estimate.pages += std::mem::take(&mut estimate.bytes).div_ceil(PAGE_BYTES as u64);
        Ok(estimate)
    }

    /// Whether the commands may delete so much that they need a full estimate even before the disk is full. Reads only inner pages,
    /// and returns true if one of them is not in memory.
    #[must_use]
    pub fn may_be_large<'a>(
        view: &impl View,
        commands: impl IntoIterator<Item = &'a [u8]>,
    ) -> bool {
        let bodies = commands.into_iter().map(Command::parse);
        bodies.flatten().any(|command| match command.body {
            Body::DeleteRange(delete) => is_large_delete(view, &delete),
            Body::Txn(txn) => txn_has_large_delete(view, &txn),
            Body::LeaseRevoke(revoke) => {
                let (from, to) = keys_of_lease(revoke.id);
                let to = to.as_ref().map(|to| &to[..]);
                is_many_leaves(view.count_leaves(
                    TreeId::LeaseKeys,
                    &from,
                    to,
                    SMALL_DELETE_LEAVES + 1,
                ))
            }
            _ => false,
        })
    }

    fn add_command(&mut self, view: &impl View, command: &[u8]) -> Outcome<()> {
        // A malformed command is reported when it is applied.
        match Command::parse(command).map(|command| command.body) {
            Ok(Body::Put(put)) => self.add_put(view, &put)?,
            Ok(Body::DeleteRange(delete)) => self.add_delete(view, &delete)?,
            Ok(Body::Txn(txn)) => self.add(SpaceEstimate::of_txn(view, &txn)?),
            Ok(Body::LeaseGrant(_)) => self.add_stored_bytes(PUT_BYTES),
            Ok(Body::LeaseRevoke(revoke)) => self.add_revoke(view, revoke.id)?,
            Ok(Body::Auth(change)) => {
                if grows_store(&change) {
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

    fn add_stored_bytes(&mut self, bytes: u64) {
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
        let (bytes, pages) = stored_size(put.key.len(), put.value.len() + kept as usize);
        self.add_stored_bytes(bytes);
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
        if keys <= SMALL_DELETE_KEYS {
            self.add_small_delete(keys);
        } else {
            let leaves = view.count_leaves(TreeId::Keys, from, to, MAX_COUNTED_LEAVES)?;
            let attached =
                view.count_leaves(TreeId::LeaseKeys, &[], None, keys.min(MAX_COUNTED_LEAVES))?;
            self.add_deleted(keys, leaves, leaves, attached.min(keys));
            if view.has_dense_layout() {
                self.add_omitted(view, TreeId::Keys, (from, to), keys)?;
            } else if view.has_key_prefixes() {
                self.bytes += keys * (KEY_PREFIX_LIMIT as u64 + TOMBSTONE_EXTRA_BYTES);
            }
        }
        Ok(())
    }

    /// A lease's keys may be scattered across the whole tree.
    fn add_revoke(&mut self, view: &impl View, lease: i64) -> Outcome<()> {
        self.set_purpose(SpacePurpose::Deletion);
        let (from, to) = keys_of_lease(lease);
        let to = to.as_ref().map(|to| &to[..]);
        let keys = view.count_live(TreeId::LeaseKeys, &from, to)?;
        if keys <= SMALL_DELETE_KEYS {
            self.add_small_delete(keys);
        } else {
            let attached = view.count_leaves(TreeId::LeaseKeys, &from, to, MAX_COUNTED_LEAVES)?;
            let leaves =
                view.count_leaves(TreeId::Keys, &[], None, keys.min(MAX_COUNTED_LEAVES))?;
            self.add_deleted(keys, leaves.min(keys), attached, attached);
            if view.has_dense_layout() {
                self.add_omitted(view, TreeId::LeaseKeys, (&from, to), keys)?;
            } else if view.has_key_prefixes() {
                // With prefix compression, a tombstone may be several times longer than the row. `lease_keys` stores whole keys.
                self.bytes += keys * TOMBSTONE_EXTRA_BYTES;
            }
        }
        Ok(())
    }

    /// Adds what the tombstones of `keys` keys need beyond their prefix-compressed rows in this range of `tree`.
    fn add_omitted(
        &mut self,
        view: &impl View,
        tree: TreeId,
        range: (&[u8], Option<&[u8]>),
        keys: u64,
    ) -> Outcome<()> {
        let omitted = omitted_key_bytes(view, tree, range, keys, MAX_COUNTED_LEAVES)?;
        // An eighth more, because rows of up to 1 KiB do not fill their leaves completely.
        self.bytes += omitted + omitted / 8 + keys * TOMBSTONE_EXTRA_BYTES;
        Ok(())
    }

    fn add_small_delete(&mut self, keys: u64) {
        self.bytes += keys * (KEY_INLINE_LIMIT as u64 + PUT_BYTES);
        self.changed += keys;
        self.deleted += keys;
    }

    /// Adds the space for deleting `keys` keys. The keys are spread over `leaves` leaves of the `keys` tree, would fill `full`
    /// pages if stored together, and occupy `attached` pages of `lease_keys`.
    fn add_deleted(&mut self, keys: u64, leaves: u64, full: u64, attached: u64) {
        let copies = 2 * leaves + attached;
        // The ancestors of those leaves are copied too.
        self.pages += copies + full + copies / 32 + 8;
        self.bytes += keys * TOMBSTONE_EXTRA_BYTES;
        self.deleted += keys;
    }
}

/// The range of a lease's rows in `lease_keys`.
fn keys_of_lease(lease: i64) -> ([u8; 8], Option<[u8; 8]>) {
    let next = lease.cast_unsigned().checked_add(1);
    (lease_row_key(lease), next.map(u64::to_be_bytes))
}

/// Whether an auth command makes the store grow.
fn grows_store(change: &AuthCommand<'_>) -> bool {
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
        Ok(leaves) => leaves > SMALL_DELETE_LEAVES,
        Err(error) => matches!(error, PageAccessError::NeedPages(_)),
    }
}

fn is_large_delete(view: &impl View, delete: &DeleteRange<'_>) -> bool {
    let (from, to) = match Interval::new(delete.key, delete.range_end) {
        Interval::Key(_) => return false,
        Interval::Range(from, to) => (from, Some(to)),
        Interval::From(from) => (from, None),
    };
    let is_empty = to.is_some_and(|to| to <= from);
    !is_empty && is_many_leaves(view.count_leaves(TreeId::Keys, from, to, SMALL_DELETE_LEAVES + 1))
}

fn txn_has_large_delete(view: &impl View, txn: &Txn<'_>) -> bool {
    let mut all = txn.success.iter().chain(&txn.failure);
    all.any(|operation| match operation {
        Operation::DeleteRange(delete) => is_large_delete(view, delete),
        Operation::Txn(txn) => txn_has_large_delete(view, txn),
        Operation::Put(_) | Operation::Range(_) | Operation::Unset => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::{Applier, ApplyTask};
    use crate::btree::{Store, StoreOptions};
    use crate::command::{Encoder, Header, LeaseGrant, LeaseRevoke};
    use crate::mvcc::{Budget, Events, LayoutMigrationTask, ResponseMode, Step};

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

        /// Applies a command. Returns the estimate and the number of pages actually used.
        fn apply(&mut self, body: &Body<'_>) -> (SpaceEstimate, u64) {
            let command = Encoder::new().encode(&Header::default(), body).unwrap();
            let estimate = SpaceEstimate::of(&self.store, [&command[..]]).unwrap();
            if let Some(seen) = Demand::from_lengths(&command) {
                let exact = Demand::from(&estimate);
                assert!(seen.bytes + PAGE_BYTES as u64 > exact.bytes);
                assert!(seen.adjacent >= exact.adjacent);
            }
            self.index += 1;
            let mut task = ApplyTask::new(self.index, 1, &command, ResponseMode::Unwanted).unwrap();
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
        assert!(*taken <= pages, "{what}: used {taken}, estimated {pages}");
        // An estimate that is too high would reject requests unnecessarily.
        assert!(
            pages <= 3 * taken + slack,
            "{what}: estimated {pages}, used {taken}"
        );
    }

    #[test]
    fn deletions_stay_within_the_estimate() {
        for (length, value) in [(8, 0), (8, 60), (64, 8), (64, 300), (900, 5), (2100, 5)] {
            // Keys usually arrive in random order. Sorted keys fill their pages and share longer prefixes.
            for (is_large_store, format, step) in [
                (false, 1, 0x9e37_79b9),
                (false, 5, 0x9e37_79b9),
                (false, 5, 1),
                (false, 6, 0x9e37_79b9),
                (false, 6, 1),
                (true, 1, 0x9e37_79b9),
                (true, 1, 1),
                (true, 6, 0x9e37_79b9),
            ] {
                if length > KEY_INLINE_LIMIT && format < 6 {
                    continue;
                }
                let mut member = Member::new();
                member.store.allow_format(format);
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
                let what = format!("{length} {} {is_large_store} {format} {step}", value.len());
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
    fn revoking_a_lease_with_one_key_needs_less_than_a_page() {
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
        assert!(
            estimate.pages <= 4,
            "estimate too high: {} pages",
            estimate.pages
        );
    }

    #[test]
    fn puts_stay_within_the_estimate() {
        let mut member = Member::new();
        member.put(b"first", b"", 0);
        for length in [100, 3000, 5000, 9000, 100_000, 1 << 20] {
            let value = vec![b'v'; length];
            let put = Put {
                key: b"key",
                value: &value,
                ..Put::default()
            };
            // Allow for the temporary copy of the path to each row.
            let copies = 8;
            let mut check = |body: &Body<'_>| {
                let (estimate, taken) = member.apply(body);
                assert_eq!(estimate.purpose, SpacePurpose::Growth);
                assert!(
                    taken <= estimate.pages + copies,
                    "estimate too low for length {length}: {estimate:?}, {taken} pages used"
                );
                assert!(
                    estimate.pages <= taken + 1,
                    "estimate too high for length {length}: {estimate:?}, {taken} pages used"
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
            assert_eq!(check(&Body::Put(again)), runs, "ignore_value put");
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
