//! Validation of requests before they are proposed.
//!
//! These checks need no state, so they run on the thread that receives the request. Their order determines which error a client
//! sees if several apply, so it matches etcd's.

use std::collections::{BTreeMap, BTreeSet};

use super::{Compare, DeleteRange, Operation, Put, RangeRequest, SortOrder, SortTarget, Txn};
use crate::rows::Refusal;

/// Checks a range on its own or inside a transaction.
///
/// # Errors
/// The first rule that the request breaks.
pub fn range(request: &RangeRequest<'_>) -> Result<(), Refusal> {
    require_key(request.key)?;
    if request.sort_order == SortOrder::Unknown || request.sort_target == SortTarget::Unknown {
        return Err(Refusal::InvalidSortOption);
    }
    Ok(())
}

/// Checks a put on its own or inside a transaction.
///
/// # Errors
/// The first rule that the request breaks.
pub fn put(request: &Put<'_>) -> Result<(), Refusal> {
    require_key(request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(Refusal::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Refusal::LeaseProvided);
    }
    Ok(())
}

/// Checks a delete on its own or inside a transaction.
///
/// # Errors
/// [`Refusal::KeyNotProvided`].
pub fn delete_range(request: &DeleteRange<'_>) -> Result<(), Refusal> {
    require_key(request.key)
}

/// Checks a transaction. `max_operations` is the server's limit, 128 by default. It applies to the longest of the compare, success
/// and failure lists. The limit of a nested transaction is its parent's limit minus the length of the parent's longest list.
///
/// # Errors
/// The first rule that the request breaks.
pub fn txn(request: &Txn<'_>, max_operations: usize) -> Result<(), Refusal> {
    txn_operations(request, max_operations)?;
    for branch in [&request.success, &request.failure] {
        // One operation cannot conflict with itself, unless it is a transaction.
        if matches!(branch[..], [Operation::Txn(_)] | [_, _, ..]) {
            branch_writes(branch)?;
        }
    }
    Ok(())
}

fn require_key(key: &[u8]) -> Result<(), Refusal> {
    if key.is_empty() {
        return Err(Refusal::KeyNotProvided);
    }
    Ok(())
}

fn txn_operations(request: &Txn<'_>, budget: usize) -> Result<(), Refusal> {
    let longest = request
        .compares
        .len()
        .max(request.success.len())
        .max(request.failure.len());
    if longest > budget {
        return Err(Refusal::TooManyOperations);
    }
    for Compare { key, .. } in &request.compares {
        require_key(key)?;
    }
    for operation in request.success.iter().chain(&request.failure) {
        match operation {
            Operation::Range(request) => range(request)?,
            Operation::Put(request) => put(request)?,
            Operation::DeleteRange(request) => delete_range(request)?,
            Operation::Txn(nested) => txn_operations(nested, budget - longest)?,
            Operation::Unset => return Err(Refusal::KeyNotFound),
        }
    }
    Ok(())
}

/// The keys that a branch may write, including its nested transactions.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Deletes<'a>,
}

/// The end of a range: a key, and whether that key is included.
type End<'a> = (&'a [u8], bool);

/// The union of the deleted ranges, as a map from start to end of disjoint spans.
#[derive(Default)]
struct Deletes<'a> {
    spans: BTreeMap<&'a [u8], End<'a>>,
}

impl<'a> Deletes<'a> {
    /// Adds a delete. In this check only, a range end of `"\0"` is taken literally and not as "all keys", which makes the range
    /// empty. etcd therefore allows a put inside an open-ended delete range, and Reeve must too.
    fn add(&mut self, delete: &DeleteRange<'a>) {
        match delete.range_end {
            [] => self.insert(delete.key, (delete.key, true)),
            end => self.insert(delete.key, (end, false)),
        }
    }

    fn insert(&mut self, start: &'a [u8], end: End<'a>) {
        if (start, false) >= end {
            return;
        }
        let (mut start, mut end) = (start, end);
        if let Some((&before, &before_end)) = self.spans.range(..=start).next_back()
            && before_end >= (start, false)
        {
            (start, end) = (before, end.max(before_end));
        }
        while let Some((&next, &next_end)) = self.spans.range(start..).next() {
            if (next, false) > end {
                break;
            }
            end = end.max(next_end);
            self.spans.remove(next);
        }
        self.spans.insert(start, end);
    }

    fn merge(&mut self, other: Self) {
        for (start, end) in other.spans {
            self.insert(start, end);
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        let before = self.spans.range(..=key).next_back();
        before.is_some_and(|(_, &end)| (key, false) < end)
    }
}

impl<'a> Writes<'a> {
    /// Adds a put, unless it conflicts with a delete or with an earlier put that is not in `other_branch`.
    fn put(&mut self, key: &'a [u8], other_branch: &BTreeSet<&'a [u8]>) -> Result<(), Refusal> {
        let is_duplicate = self.puts.contains(key) && !other_branch.contains(key);
        if is_duplicate || self.deletes.contains(key) {
            return Err(Refusal::DuplicateKey);
        }
        self.puts.insert(key);
        Ok(())
    }

    /// Adds the writes of a nested transaction. Only one of its two branches runs, so both may put the same key. Its deletes
    /// conflict only with puts that are checked later.
    fn nested(&mut self, then: Writes<'a>, otherwise: Writes<'a>) -> Result<(), Refusal> {
        for key in &then.puts {
            self.put(key, &BTreeSet::new())?;
        }
        for key in &otherwise.puts {
            self.put(key, &then.puts)?;
        }
        self.deletes.merge(then.deletes);
        self.deletes.merge(otherwise.deletes);
        Ok(())
    }
}

/// Refuses two puts of one key, and a put in a deleted range. The order is etcd's: the deletes of this level, then the nested
/// transactions, then the puts of this level.
fn branch_writes<'a>(operations: &'a [Operation<'a>]) -> Result<Writes<'a>, Refusal> {
    let mut writes = Writes::default();
    for operation in operations {
        if let Operation::DeleteRange(delete) = operation {
            writes.deletes.add(delete);
        }
    }
    for operation in operations {
        if let Operation::Txn(nested) = operation {
            let then = branch_writes(&nested.success)?;
            let otherwise = branch_writes(&nested.failure)?;
            writes.nested(then, otherwise)?;
        }
    }
    for operation in operations {
        if let Operation::Put(Put { key, .. }) = *operation {
            writes.put(key, &BTreeSet::new())?;
        }
    }
    Ok(writes)
}
