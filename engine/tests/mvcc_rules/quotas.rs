//! Quotas on prefixes. The model test of `mvcc` covers random requests.

use super::server::{Response, Server, compare, delete, put};
use reeve_engine::apply::Applied;
use reeve_engine::command::{Body, CompareTarget, Operation, QuotaChange, Refusal, Relation, Txn};
use reeve_engine::quota::{Amount, MAX_QUOTAS, QuotaTable, QuotaUnit};

const TOO_MANY_KEYS: Refusal = Refusal::OverQuota {
    number: 0,
    unit: QuotaUnit::Keys,
};

fn limit_keys(server: &mut Server, prefix: &str, keys: u64) -> Response<Applied> {
    server.apply(&Body::Quota(QuotaChange {
        prefix: prefix.as_bytes(),
        limit: Amount { bytes: 0, keys },
        count_keys: 100,
    }))
}

#[test]
fn only_the_net_effect_of_the_executed_branch_counts() {
    let mut server = Server::new();
    for key in ["a/1", "a/2", "b/1"] {
        server.put(key, "");
    }
    limit_keys(&mut server, "a/", 2).unwrap();
    let mut refusal = |operations| server.then(operations).err();

    assert_eq!(refusal(vec![put("a/3", "")]), Some(TOO_MANY_KEYS));
    let other_prefix = vec![delete("b/1", ""), put("a/3", "")];
    assert_eq!(refusal(other_prefix), Some(TOO_MANY_KEYS));
    let overlapping = [delete("a/1", "a/2"), delete("a/", "a/2")];
    let two_for_one = [overlapping, [put("a/3", ""), put("a/4", "")]].concat();
    assert_eq!(refusal(two_for_one), Some(TOO_MANY_KEYS));
    assert_eq!(refusal(vec![put("a/3", ""), delete("a/1", "")]), None);

    let nested = |version| {
        vec![Operation::Txn(Txn {
            compares: vec![compare(
                "a/2",
                CompareTarget::Version(version),
                Relation::Equal,
            )],
            success: vec![put("a/2", "longer")],
            failure: vec![put("b/2", ""), put("a/9", "")],
        })]
    };
    assert_eq!(refusal(nested(7)), Some(TOO_MANY_KEYS));
    assert_eq!(refusal(nested(1)), None);
    assert_eq!(server.revision(), 6);
}

#[test]
fn usage_stays_with_its_prefix_when_other_quotas_come_and_go() {
    let mut server = Server::new();
    let prefix = |number: usize| format!("{number:03}/");
    for number in (0..MAX_QUOTAS).rev() {
        limit_keys(&mut server, &prefix(number), 5).unwrap();
        server.put(&prefix(number), &"x".repeat(number));
    }
    assert_eq!(limit_keys(&mut server, "x", 5), Err(Refusal::InvalidQuota));

    for number in (0..MAX_QUOTAS).step_by(7) {
        limit_keys(&mut server, &prefix(number), 0).unwrap();
    }
    let stored = QuotaTable::load(&server.store).unwrap();
    let usage = (stored.all().iter()).map(|quota| (quota.prefix.clone(), quota.used.bytes));
    let kept = (0..MAX_QUOTAS).filter(|number| number % 7 != 0);
    assert!(usage.eq(kept.map(|number| (prefix(number).into(), 132 + number as u64))));
}
