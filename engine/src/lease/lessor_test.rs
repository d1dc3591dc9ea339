//! Tests the lessor against etcd's rules, using simulated time.

use super::{Lessor, LessorOptions, Renewal, clamp_ttl, minimum_ttl};

const START: u64 = 1_000_000;

fn primary() -> Lessor {
    let mut lessor = Lessor::new(LessorOptions::default());
    lessor.promote(0, START);
    lessor
}

fn expired(lessor: &mut Lessor, now_ms: u64) -> Vec<i64> {
    let mut ids = Vec::new();
    lessor.expired(now_ms, 500, &mut ids);
    ids
}

#[test]
fn the_minimum_ttl_depends_on_the_election_timeout() {
    assert_eq!(minimum_ttl(100, 1000), 2);
    assert_eq!(minimum_ttl(100, 5000), 8);
    assert_eq!(minimum_ttl(10, 100), 1);
    assert_eq!(minimum_ttl(0, 0), 0);
    assert_eq!(clamp_ttl(-7, 2), 2);
    assert_eq!(clamp_ttl(0, 2), 2);
    assert_eq!(clamp_ttl(3, 2), 3);
}

#[test]
fn a_lease_expires_at_its_deadline_and_is_reported_until_revoked() {
    let mut lessor = primary();
    lessor.granted(7, 10, START);
    assert_eq!(expired(&mut lessor, START + 9_999), []);
    assert_eq!(lessor.remaining_ttl(7, START + 4_500), Some(5));
    assert_eq!(expired(&mut lessor, START + 10_000), [7]);
    assert_eq!(expired(&mut lessor, START + 10_001), []);
    assert_eq!(lessor.remaining_ttl(7, START + 12_500), Some(-2));
    assert_eq!(expired(&mut lessor, START + 17_000), [7]);
    lessor.revoked(7);
    assert_eq!(expired(&mut lessor, START + 99_000), []);
    assert_eq!(lessor.remaining_ttl(7, START), None);
    assert_eq!(lessor.next_deadline_ms(), None);
}

#[test]
fn a_failed_revocation_proposal_is_retried_immediately() {
    let mut lessor = primary();
    for id in [7, 8] {
        lessor.granted(id, 10, START);
    }
    let now = START + 10_000;
    assert_eq!(expired(&mut lessor, now), [7, 8]);
    lessor.retry_later(7, now);
    assert_eq!(expired(&mut lessor, now + 500), [7]);
    lessor.revoked(7);
    lessor.revoked(8);
    assert_eq!(lessor.next_deadline_ms(), None);
}

#[test]
fn a_keepalive_extends_the_deadline() {
    let mut lessor = primary();
    lessor.granted(7, 10, START);
    for second in 1..100 {
        let now = START + 1000 * second;
        assert_eq!(lessor.renew(7, now), Renewal::Renewed(10));
        assert_eq!(expired(&mut lessor, now + 999), []);
    }
    assert_eq!(expired(&mut lessor, START + 108_999), []);
    assert_eq!(expired(&mut lessor, START + 109_000), [7]);
    assert_eq!(lessor.renew(7, START + 109_000), Renewal::Expired);
    lessor.revoked(7);
    assert_eq!(lessor.renew(7, START + 109_001), Renewal::Unknown);
}

#[test]
fn a_revoked_lease_leaves_no_deadline_behind() {
    let mut lessor = primary();
    for (id, now) in (1..1000).flat_map(|id| [(id, START), (id, START + 1)]) {
        // Repeatedly grant a lease, renew it, and revoke it long before its deadline.
        lessor.granted(id, 1_000_000, now);
        lessor.renew(id, now + 1);
        lessor.revoked(id);
        assert_eq!(lessor.next_deadline_ms(), None);
    }
    lessor.granted(7, 10, START);
    assert_eq!(expired(&mut lessor, START + 10_000), [7]);
    lessor.revoked(7);
    assert_eq!(lessor.next_deadline_ms(), None);
}

#[test]
fn short_ttls_are_raised_to_the_minimum() {
    let mut lessor = primary();
    lessor.granted(1, -5, START);
    assert_eq!(lessor.granted_ttl(1), Some(2));
    assert_eq!(expired(&mut lessor, START + 1_999), []);
    assert_eq!(expired(&mut lessor, START + 2_000), [1]);
}

#[test]
fn the_longest_lease_does_not_overflow() {
    let mut lessor = primary();
    lessor.granted(1, super::MAX_TTL, u64::MAX - 5);
    assert_eq!(expired(&mut lessor, u64::MAX - 1), []);
    lessor.demote();
    lessor.promote(u64::MAX, START);
    assert_eq!(expired(&mut lessor, u64::MAX - 1), []);
}

#[test]
fn leases_expire_only_on_the_leader() {
    let mut lessor = Lessor::new(LessorOptions::default());
    lessor.granted(7, 10, START);
    assert_eq!(expired(&mut lessor, START + 1_000_000), []);
    assert_eq!(lessor.renew(7, START), Renewal::NotPrimary);
    assert_eq!(lessor.remaining_ttl(7, START), Some(super::FOREVER_SECONDS));
    // A new leader gives every lease its full TTL plus one election timeout.
    let elected_at = START + 1_000_000;
    lessor.promote(1_000, elected_at);
    assert_eq!(expired(&mut lessor, elected_at + 10_999), []);
    assert_eq!(expired(&mut lessor, elected_at + 11_000), [7]);
    lessor.demote();
    assert_eq!(expired(&mut lessor, elected_at + 99_000), []);
}

#[test]
fn a_checkpoint_shortens_the_ttl_after_a_leader_change() {
    let mut lessor = primary();
    lessor.granted(7, 100, START);
    lessor.set_stored_checkpoint(7, 30);
    lessor.demote();
    lessor.promote(1_000, START);
    lessor.resume_from_checkpoints(START + 1_000);
    assert_eq!(lessor.remaining_ttl(7, START), Some(31));
    assert_eq!(lessor.renew(7, START), Renewal::Renewed(100));
    assert_eq!(lessor.remaining_ttl(7, START), Some(100));
}

#[test]
fn expired_leases_are_reported_in_limited_batches() {
    let mut lessor = primary();
    for id in 1..=1200 {
        lessor.granted(id, 5, START);
    }
    let now = START + 5_000;
    assert_eq!(expired(&mut lessor, now), (1..=500).collect::<Vec<_>>());
    assert_eq!(expired(&mut lessor, now).len(), 500);
    assert_eq!(expired(&mut lessor, now).len(), 200);
    assert_eq!(expired(&mut lessor, now), []);
}

#[test]
fn a_new_leader_does_not_spread_out_the_expiry_of_many_leases() {
    let mut lessor = Lessor::new(LessorOptions::default());
    for id in 1..=10_000 {
        lessor.granted(id, 5, START);
    }
    lessor.promote(1_000, START);
    let now = START + 6_000;
    let mut expired_ids = Vec::new();
    lessor.expired(now - 1, usize::MAX, &mut expired_ids);
    assert_eq!(expired_ids, []);
    lessor.expired(now, usize::MAX, &mut expired_ids);
    assert_eq!(expired_ids.len(), 10_000);
}

#[test]
fn lease_ids_are_listed_in_order() {
    let mut lessor = primary();
    for id in [5, -3, 9, 1] {
        lessor.granted(id, 10, START);
    }
    assert_eq!(lessor.ids().collect::<Vec<_>>(), [-3, 1, 5, 9]);
    assert_eq!(lessor.len(), 4);
    assert!(lessor.contains(-3) && !lessor.contains(2) && !lessor.is_empty());
}
