//! Tests of when a store migrates to the large-store layout.

use super::{Member, new_device};
use reeve_engine::mvcc::LayoutMigrationTask;

/// More than the large-store threshold of these tests.
const KEYS: u32 = 100;

fn is_due(member: &Member) -> bool {
    let reader = member.node.reader();
    let query = || LayoutMigrationTask::is_due(&reader.view(), 20);
    member.space.with_pages(query).unwrap()
}

#[test]
fn the_layout_migration_does_not_use_the_remaining_quota() {
    let mut member = Member::start(&new_device());
    member.node.save_space(true);
    member.settle();
    for number in 0..KEYS {
        member.put(format!("key {number:06}").as_bytes(), b"value");
    }
    member.now_ms += 2000;
    member.settle();
    assert!(is_due(&member), "the migration ran although space is short");
    member.node.save_space(false);
    member.settle();
    assert!(!is_due(&member));
}
