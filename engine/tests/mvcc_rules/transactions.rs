//! Tests of transactions.

use super::server::*;
use reeve_engine::command::{
    Compare, CompareTarget, Operation, Put, RangeRequest, Refusal, Relation, Txn,
};
use reeve_engine::mvcc::{
    BranchTask, Budget, FlatOperation, OperationResult, State, with_previous_pair,
};

#[test]
fn compares_support_every_target_and_relation() {
    use CompareTarget::{Create, Lease, Mod, Unknown, Value, Version};
    let mut server = Server::new();
    server.grant(7, 60).unwrap();
    server.put("a", "m");
    let leased = Put {
        key: b"a",
        value: b"m",
        lease: 7,
        ..Put::default()
    };
    server.put_as(leased).unwrap();
    // Key `a` now has create revision 2, mod revision 3, version 2, lease 7 and value `m`.
    let targets = [
        (Version(1), Version(2), Version(3)),
        (Create(1), Create(2), Create(3)),
        (Mod(2), Mod(3), Mod(4)),
        (Lease(6), Lease(7), Lease(8)),
        (Value(b"l"), Value(b"m"), Value(b"ma")),
    ];
    for (less, equal, greater) in targets {
        for (target, relations) in [
            (less, [false, true, false, true]),
            (equal, [true, false, false, false]),
            (greater, [false, false, true, true]),
        ] {
            for (number, expected) in relations.into_iter().enumerate() {
                let relation = Relation::from_number(number as i32);
                let holds = server.holds(compare("a", target, relation));
                assert_eq!(holds, expected, "{target:?} {relation:?}");
            }
            assert!(server.holds(compare("a", target, Relation::Unknown)));
        }
    }
    assert!(server.holds(compare("a", Unknown, Relation::Equal)));
    assert!(!server.holds(compare("a", Unknown, Relation::NotEqual)));
}

#[test]
fn an_absent_key_compares_as_zero_and_fails_value_compares() {
    use CompareTarget::{Create, Lease, Mod, Value, Version};
    let mut server = Server::new();
    server.put("a", "");
    server.delete("a", "");
    for key in ["a", "b"] {
        for target in [Version(0), Create(0), Mod(0), Lease(0)] {
            assert!(server.holds(compare(key, target, Relation::Equal)));
            assert!(!server.holds(compare(key, target, Relation::NotEqual)));
        }
        for number in 0..5 {
            let relation = Relation::from_number(number);
            assert!(!server.holds(compare(key, Value(b""), relation)));
            assert!(!server.holds(compare(key, Value(b"x"), relation)));
        }
    }
}

#[test]
fn a_compare_over_an_interval_must_hold_for_all_its_keys() {
    use CompareTarget::{Value, Version};
    let mut server = Server::new();
    server.put("a", "1");
    server.put("b", "1");
    server.put("b", "1");
    let over = |target, relation, end| Compare {
        range_end: end,
        ..compare("a", target, relation)
    };
    assert!(server.holds(over(Version(0), Relation::Greater, b"c")));
    assert!(!server.holds(over(Version(1), Relation::Equal, b"c")));
    assert!(server.holds(over(Version(1), Relation::Equal, b"b")));
    assert!(server.holds(over(Value(b"1"), Relation::Equal, b"\0")));
    // A range that contains no keys is compared like a single absent key.
    let empty = Compare {
        key: b"x",
        ..over(Version(0), Relation::Equal, b"z")
    };
    assert!(server.holds(empty));
    let empty = Compare {
        target: Value(b"1"),
        relation: Relation::NotEqual,
        ..empty
    };
    assert!(!server.holds(empty));
}

#[test]
fn all_compares_see_the_state_before_the_transaction() {
    let mut server = Server::new();
    server.put("a", "old");
    let nested = Txn {
        compares: vec![compare("a", CompareTarget::Value(b"old"), Relation::Equal)],
        success: vec![put("then", "")],
        failure: vec![put("else", "")],
    };
    let operations = vec![put("a", "new"), Operation::Txn(nested), get("a", "z")];
    let (revision, result) = server.then(operations).unwrap();
    assert_eq!(revision, 3);
    let OperationResult::Txn(nested) = &result.results[1] else {
        panic!("{result:?}");
    };
    assert!(nested.succeeded);
    // A range sees what the transaction has written so far.
    assert_eq!(
        range_result(&result.results[2]),
        (3, 2, "a then".to_owned())
    );
}

#[test]
fn the_failure_branch_runs_if_any_compare_fails() {
    let mut server = Server::new();
    server.put("a", "1");
    let txn = Txn {
        compares: vec![
            compare("a", CompareTarget::Value(b"1"), Relation::Equal),
            compare("a", CompareTarget::Version(2), Relation::Equal),
        ],
        success: vec![put("then", "")],
        failure: vec![put("else", ""), get("else", "")],
    };
    let (_, result) = server.txn(txn).unwrap();
    assert!(!result.succeeded);
    assert_eq!(range_result(&result.results[1]), (3, 1, "else".to_owned()));
    assert_eq!(server.keys(key_range("\0", "\0")), "a else");
}

#[test]
fn one_invalid_operation_fails_the_whole_transaction() {
    let mut server = Server::new();
    server.put("a", "");
    let leased = Operation::Put(Put {
        key: b"b",
        lease: 9,
        ..Put::default()
    });
    let ignores_lease = Operation::Put(Put {
        key: b"b",
        ignore_lease: true,
        ..Put::default()
    });
    let future = Operation::Range(RangeRequest {
        revision: 3,
        ..key_range("a", "")
    });
    let refusals = [
        (leased, Refusal::LeaseNotFound),
        (ignores_lease, Refusal::KeyNotFound),
        (future, Refusal::FutureRevision { current: 2 }),
    ];
    for (bad, refusal) in refusals {
        let nested = Operation::Txn(Txn {
            success: vec![bad.clone()],
            ..Txn::default()
        });
        // Operations are validated against the state before the transaction. They are refused even if the transaction itself would
        // create the missing key or revision.
        for bad in [bad, nested] {
            let operations = vec![put("c", ""), delete("a", ""), bad];
            assert_eq!(server.then(operations), Err(refusal));
        }
    }
    assert_eq!(server.keys(key_range("\0", "\0")), "a");
    assert_eq!(server.revision(), 2);
    // Only the branch that runs is checked.
    let txn = Txn {
        compares: vec![],
        success: vec![put("c", "")],
        failure: vec![Operation::Put(Put {
            key: b"b",
            lease: 9,
            ..Put::default()
        })],
    };
    assert_eq!(server.txn(txn).unwrap().0, 3);
}

#[test]
fn ranges_in_transactions_accept_negative_revisions_until_a_compaction() {
    let mut server = Server::new();
    server.put("a", "");
    let at = |revision| {
        let range = RangeRequest {
            revision,
            ..key_range("a", "")
        };
        vec![put("b", ""), Operation::Range(range)]
    };
    let (_, result) = server.then(at(-1)).unwrap();
    assert_eq!(range_result(&result.results[1]), (3, 1, "a".to_owned()));
    let compacted = Refusal::Compacted { compacted: -1 };
    assert_eq!(server.then(at(-2)), Err(compacted));
    server.compact(0).unwrap();
    let compacted = Refusal::Compacted { compacted: 0 };
    assert_eq!(server.then(at(-1)), Err(compacted));
}

#[test]
fn a_range_in_a_transaction_can_read_old_revisions() {
    let mut server = Server::new();
    server.put("a", "1");
    server.put("b", "1");
    let range_at = |revision| {
        Operation::Range(RangeRequest {
            revision,
            ..key_range("a", "z")
        })
    };
    let operations = vec![
        put("a", "2"),
        delete("b", ""),
        range_at(2),
        range_at(3),
        range_at(0),
    ];
    let (_, result) = server.then(operations).unwrap();
    assert_eq!(range_result(&result.results[2]), (4, 1, "a".to_owned()));
    assert_eq!(range_result(&result.results[3]), (4, 2, "a b".to_owned()));
    assert_eq!(range_result(&result.results[4]), (4, 1, "a".to_owned()));
}

#[test]
fn operation_revisions_advance_after_the_first_write_of_a_transaction() {
    let mut server = Server::new();
    server.put("a", "");
    let operations = vec![
        get("a", ""),
        delete("x", ""),
        put("b", ""),
        delete("x", ""),
        get("a", ""),
    ];
    let (revision, result) = server.then(operations).unwrap();
    let revisions = result.results.iter().map(|result| match result {
        OperationResult::Range { revision, .. }
        | OperationResult::Put { revision, .. }
        | OperationResult::DeleteRange { revision, .. } => *revision,
        OperationResult::Txn(_) => unreachable!(),
    });
    assert_eq!(revisions.collect::<Vec<_>>(), [2, 2, 3, 3, 3]);
    assert_eq!(revision, 3);
}

#[test]
fn a_key_can_change_twice_in_one_revision() {
    // etcd allows a put together with an open-ended delete.
    let mut server = Server::new();
    server.put("a", "1");
    server.put("q", "0");
    let operations = vec![put("q", "1"), delete("q", "\0"), get("q", "")];
    let (revision, result) = server.then(operations).unwrap();
    assert_eq!(revision, 4);
    assert_eq!(range_result(&result.results[2]), (4, 0, String::new()));
    let reader = server.store.reader();
    let (view, state) = (reader.view(), server.applier.state());
    // The `prev_kv` of both events is the key-value from before the transaction.
    for event in server.events.iter() {
        let previous = with_previous_pair(&view, &state, &event, |pair| {
            (pair.value.to_vec(), pair.mod_revision)
        });
        assert_eq!(previous.unwrap(), Some((b"0".to_vec(), 3)));
    }
    drop(view);
    let (_, result) = server.then(vec![delete("a", "\0"), put("a", "2")]).unwrap();
    assert!(result.succeeded);
    assert_eq!(server.numbers("a"), (5, 5, 1, 0));
    let before = RangeRequest {
        revision: 4,
        ..key_range("a", "")
    };
    let (_, pairs) = server.range(before).unwrap();
    assert_eq!(pairs.iter().next().unwrap().value, b"1");
    server.compact(5).unwrap();
    assert_eq!(server.numbers("a"), (5, 5, 1, 0));
}

#[test]
fn the_branch_of_a_read_only_transaction_is_chosen_without_applying_it() {
    let mut server = Server::new();
    server.put("a", "1");
    server.put("b", "1");
    let txn = Txn {
        compares: vec![compare("a", CompareTarget::Version(1), Relation::Equal)],
        success: vec![get("a", "z"), get("b", "")],
        failure: vec![],
    };
    assert!(txn.is_read_only() && !txn.is_serializable());
    let state = State::load(&server.store).unwrap();
    let mut task = BranchTask::new(&txn, state.revision);
    let chosen = response(task.step(&server.store, &state, &mut Budget::unlimited()));
    let (true, [FlatOperation::Range(first), FlatOperation::Range(second)]) = chosen
        .as_ref()
        .map(|(held, branch)| (*held, &branch[..]))
        .unwrap()
    else {
        panic!("the success branch must be chosen: {chosen:?}");
    };
    assert_eq!((first.key, second.key), (&b"a"[..], &b"b"[..]));

    let future = Txn {
        success: vec![Operation::Range(RangeRequest {
            revision: 9,
            ..key_range("a", "")
        })],
        ..Txn::default()
    };
    let mut task = BranchTask::new(&future, state.revision);
    let refused = response(task.step(&server.store, &state, &mut Budget::unlimited()));
    assert_eq!(refused.err(), Some(Refusal::FutureRevision { current: 3 }));
}
