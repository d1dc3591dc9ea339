//! Tests of request validation, including the order in which etcd applies the rules.

use super::{
    Compare, CompareTarget, DeleteRange, Operation, Put, RangeRequest, Relation, SortOrder,
    SortTarget, Txn, check,
};
use crate::rows::Refusal;

fn put(key: &str) -> Operation<'_> {
    Operation::Put(Put {
        key: key.as_bytes(),
        ..Put::default()
    })
}

fn delete<'a>(key: &'a str, range_end: &'a str) -> Operation<'a> {
    Operation::DeleteRange(DeleteRange {
        key: key.as_bytes(),
        range_end: range_end.as_bytes(),
        prev_kv: false,
    })
}

fn get(key: &str) -> Operation<'_> {
    Operation::Range(RangeRequest {
        key: key.as_bytes(),
        ..RangeRequest::default()
    })
}

fn then(success: Vec<Operation<'_>>) -> Txn<'_> {
    Txn {
        success,
        ..Txn::default()
    }
}

fn branches<'a>(success: Vec<Operation<'a>>, failure: Vec<Operation<'a>>) -> Operation<'a> {
    Operation::Txn(Txn {
        compares: Vec::new(),
        success,
        failure,
    })
}

fn check_txn(success: Vec<Operation<'_>>) -> Result<(), Refusal> {
    check::txn(&then(success), 128)
}

#[test]
fn empty_keys_are_refused_everywhere() {
    let no_key = Err(Refusal::KeyNotProvided);
    assert_eq!(check::put(&Put::default()), no_key);
    assert_eq!(check::range(&RangeRequest::default()), no_key);
    assert_eq!(check::delete_range(&DeleteRange::default()), no_key);
    for operation in [put(""), get(""), delete("", "z")] {
        assert_eq!(check_txn(vec![operation]), no_key);
    }
    let compare = Compare {
        key: b"",
        range_end: b"",
        target: CompareTarget::Version(0),
        relation: Relation::Equal,
    };
    let txn = Txn {
        compares: vec![compare],
        ..Txn::default()
    };
    assert_eq!(check::txn(&txn, 128), no_key);
}

#[test]
fn unknown_sort_options_are_refused() {
    let mut range = RangeRequest {
        key: b"a",
        ..RangeRequest::default()
    };
    for number in 0..3 {
        range.sort_order = SortOrder::from_number(number);
        assert_eq!(check::range(&range), Ok(()));
    }
    range.sort_order = SortOrder::from_number(3);
    assert_eq!(check::range(&range), Err(Refusal::InvalidSortOption));
    range.sort_order = SortOrder::Ascend;
    for number in 0..5 {
        range.sort_target = SortTarget::from_number(number);
        assert_eq!(check::range(&range), Ok(()));
    }
    range.sort_target = SortTarget::from_number(-1);
    assert_eq!(check::range(&range), Err(Refusal::InvalidSortOption));
    range.key = b"";
    assert_eq!(check::range(&range), Err(Refusal::KeyNotProvided));
}

#[test]
fn ignore_flags_conflict_with_explicit_values() {
    let mut put = Put {
        key: b"a",
        value: b"1",
        ignore_value: true,
        ..Put::default()
    };
    assert_eq!(check::put(&put), Err(Refusal::ValueProvided));
    put.value = b"";
    assert_eq!(check::put(&put), Ok(()));
    put.lease = 7;
    assert_eq!(check::put(&put), Ok(()));
    put.ignore_lease = true;
    assert_eq!(check::put(&put), Err(Refusal::LeaseProvided));
}

#[test]
fn the_operation_limit_applies_to_compares_and_each_branch_separately() {
    let gets = |count: usize| (0..count).map(|_| get("a")).collect::<Vec<_>>();
    let compare = Compare {
        key: b"a",
        range_end: b"",
        target: CompareTarget::Version(0),
        relation: Relation::Equal,
    };
    let txn = |compares, success, failure| Txn {
        compares: vec![compare; compares],
        success: gets(success),
        failure: gets(failure),
    };
    assert_eq!(check::txn(&txn(128, 128, 128), 128), Ok(()));
    let too_many = Err(Refusal::TooManyOperations);
    assert_eq!(check::txn(&txn(129, 0, 0), 128), too_many);
    assert_eq!(check::txn(&txn(0, 129, 0), 128), too_many);
    assert_eq!(check::txn(&txn(0, 0, 129), 128), too_many);
}

#[test]
fn a_nested_transaction_gets_the_rest_of_the_operation_limit() {
    let nested = |outer: usize, inner: usize| {
        let mut operations: Vec<_> = (1..outer).map(|_| get("a")).collect();
        operations.push(branches((0..inner).map(|_| get("a")).collect(), vec![]));
        check::txn(&then(operations), 128)
    };
    assert_eq!(nested(100, 28), Ok(()));
    assert_eq!(nested(100, 29), Err(Refusal::TooManyOperations));
    // Sibling transactions do not share the remaining operation limit: each may use all of it.
    let sibling = || branches((0..126).map(|_| get("a")).collect(), vec![]);
    assert_eq!(check_txn(vec![sibling(), sibling()]), Ok(()));
}

#[test]
fn an_empty_operation_is_refused() {
    assert_eq!(check_txn(vec![Operation::Unset]), Err(Refusal::KeyNotFound));
    let nested = branches(vec![], vec![Operation::Unset]);
    assert_eq!(check_txn(vec![nested]), Err(Refusal::KeyNotFound));
}

#[test]
fn puts_and_deletes_of_one_branch_must_not_overlap() {
    let duplicate = Err(Refusal::DuplicateKey);
    assert_eq!(check_txn(vec![put("a"), put("b")]), Ok(()));
    assert_eq!(check_txn(vec![put("a"), put("a")]), duplicate);
    assert_eq!(check_txn(vec![put("a"), delete("a", "")]), duplicate);
    assert_eq!(check_txn(vec![delete("a", ""), put("a")]), duplicate);
    assert_eq!(check_txn(vec![put("b"), delete("a", "c")]), duplicate);
    assert_eq!(check_txn(vec![put("c"), delete("a", "c")]), Ok(()));
    assert_eq!(check_txn(vec![put("a\0"), delete("a", "")]), Ok(()));
    assert_eq!(check_txn(vec![delete("a", "c"), delete("b", "d")]), Ok(()));
    let joined = vec![
        delete("a", "c"),
        delete("e", "g"),
        delete("b", "f"),
        put("d"),
    ];
    assert_eq!(check_txn(joined), duplicate);
    assert_eq!(check_txn(vec![delete("c", "a"), put("b")]), Ok(()));
    // An etcd quirk: an open-ended delete does not conflict with a put.
    assert_eq!(check_txn(vec![delete("a", "\0"), put("b")]), Ok(()));
    // The two branches may write the same key, because only one of them runs.
    let txn = Txn {
        compares: vec![],
        success: vec![put("a")],
        failure: vec![put("a"), delete("b", "")],
    };
    assert_eq!(check::txn(&txn, 128), Ok(()));
}

#[test]
fn nested_branches_conflict_with_outer_operations() {
    let duplicate = Err(Refusal::DuplicateKey);
    let both = || branches(vec![put("a")], vec![put("a")]);
    assert_eq!(check_txn(vec![both()]), Ok(()));
    assert_eq!(check_txn(vec![put("a"), both()]), duplicate);
    assert_eq!(check_txn(vec![both(), both()]), duplicate);
    assert_eq!(check_txn(vec![both(), delete("a", "b")]), duplicate);
    // A delete in a nested transaction conflicts with the puts of the parent and of later sibling transactions.
    let deleting = || branches(vec![], vec![delete("a", "b")]);
    assert_eq!(check_txn(vec![put("a"), deleting()]), duplicate);
    assert_eq!(check_txn(vec![deleting(), both()]), duplicate);
    // A nested delete does not conflict with the puts of earlier siblings, or of the other branch of its own transaction.
    assert_eq!(check_txn(vec![both(), deleting()]), Ok(()));
    let exclusive = branches(vec![put("a")], vec![delete("a", "")]);
    assert_eq!(check_txn(vec![exclusive]), Ok(()));
    // A put that is nested two levels deep still conflicts with a top-level delete.
    let deep = branches(vec![branches(vec![put("x")], vec![])], vec![]);
    assert_eq!(check_txn(vec![deep, delete("w", "y")]), duplicate);
}
