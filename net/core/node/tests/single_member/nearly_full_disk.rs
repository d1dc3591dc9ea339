//! Bursts of writes on a nearly full disk: every admitted command has space when it is applied.

use super::admission::{
    KEYS, compact, deletion, device_with_limit, fill, fill_up, key, leave_free_pages,
    propose_and_apply, put_keys, start,
};
use super::full_disk::{eager_checkpoint_options, idle_for_seconds};
use super::{Member, new_device};
use reeve_engine::command::{self, Body, DeleteRange, Put, Txn};
use reeve_node::{CheckpointOptions, NodeOptions, ProposalRefusal};
use std::cell::Cell;
use std::rc::Rc;

/// A member with a full disk, little free space beyond the reserve, and keys spread over many pages.
fn member_with_nearly_full_disk() -> Member {
    let is_full = Rc::new(Cell::new(false));
    let mut member = start(&device_with_limit(&is_full));
    put_keys(&mut member, 0..2 * KEYS, 0);
    is_full.set(true);
    fill_up(&mut member);
    let pairs = member.all();
    let fills = pairs.iter().filter(|(key, _)| key.starts_with(b"fill"));
    for (key, _) in fills.take(90) {
        propose_and_apply(&mut member, &deletion(key, b"")).unwrap();
    }
    compact(&mut member);
    member
}

/// A transaction that puts a small value under each of these keys.
fn put_txn(keys: &[Vec<u8>]) -> Body<'_> {
    let put = |key| {
        command::Operation::Put(Put {
            key,
            value: b"1",
            ..Put::default()
        })
    };
    Body::Txn(Txn {
        success: keys.iter().map(|key| put(&key[..])).collect(),
        ..Txn::default()
    })
}

fn assert_applies_all_entries(member: &mut Member) {
    idle_for_seconds(member, 10);
    let status = member.node.status();
    assert!(
        status.applied == status.committed && !status.waits_for_space,
        "{status:?}"
    );
}

/// Proposes a burst of separate small puts to scattered keys. Returns how many were admitted.
fn put_burst(member: &mut Member) -> usize {
    let keys = (0..2 * KEYS).step_by(8).map(key);
    let admitted = keys.filter(|key| {
        let put = Body::Put(Put {
            key,
            value: b"1",
            ..Put::default()
        });
        member.propose_once(&put).is_ok()
    });
    admitted.count()
}

/// Each put copies a page. The old page is freed by later checkpoints, not during the burst.
#[test]
fn a_burst_of_puts_does_not_exhaust_the_reserve() {
    let mut member = member_with_nearly_full_disk();
    let admitted = put_burst(&mut member);
    assert!(admitted > 200, "only {admitted} writes admitted");
    assert_applies_all_entries(&mut member);
}

/// The file is grown only at the end of a turn, and that may fail. The reserve must still be free at that point.
#[test]
fn a_burst_of_deletes_does_not_exhaust_the_reserve_before_enospc() {
    const COUNT: u32 = 9000;
    let device = new_device();
    let mut member = start(&device);
    for number in 0..COUNT {
        member.propose(&Body::Put(Put {
            key: format!("{number:04}{:900}", "").as_bytes(),
            ..Put::default()
        }));
        if number % 100 == 99 {
            member.settle();
        }
    }
    idle_for_seconds(&mut member, 3);
    drop(member);
    // Leave just enough free pages that the file does not grow at startup.
    leave_free_pages(&device, 1160);
    let mut member = Member::start_with(&device, eager_checkpoint_options());
    member.space.set_cache_bytes(64 << 20);
    member.settle();
    assert_eq!(member.all().len(), COUNT as usize);
    assert!(!member.node.status().no_space);
    for number in (0..COUNT).step_by(8) {
        // Small commands that all arrive in one turn.
        let (from, to) = (format!("{number:04}"), format!("{:04}", number + 1));
        let only = command::Operation::DeleteRange(DeleteRange {
            key: from.as_bytes(),
            range_end: to.as_bytes(),
            ..DeleteRange::default()
        });
        let txn = Body::Txn(Txn {
            success: vec![only],
            ..Txn::default()
        });
        member.propose_once(&txn).unwrap();
    }
    assert_applies_all_entries(&mut member);
    assert_eq!(member.all().len() as u32, COUNT * 7 / 8);
}

/// Pages replaced by copy-on-write are not freed in the middle of a command either.
#[test]
fn a_transaction_reserves_space_for_the_pages_it_copies() {
    let mut member = member_with_nearly_full_disk();
    let keys: Vec<_> = (0..2 * KEYS).step_by(8).map(key).collect();
    let refused = propose_and_apply(&mut member, &put_txn(&keys));
    assert_eq!(refused, Err(ProposalRefusal::NoSpace));
    propose_and_apply(&mut member, &put_txn(&keys[..20])).unwrap();
    assert_applies_all_entries(&mut member);
}

/// Entries that are committed but unapplied when a member becomes leader need space too.
#[test]
fn a_new_leader_leaves_space_for_entries_committed_earlier() {
    const COMMITTED: u32 = 12_000;
    let is_full = Rc::new(Cell::new(false));
    let device = device_with_limit(&is_full);
    let mut slow = NodeOptions {
        checkpoints: CheckpointOptions {
            entries: u64::MAX,
            log_bytes: u64::MAX,
            log_limit: u64::MAX,
            ..CheckpointOptions::default()
        },
        ..eager_checkpoint_options()
    };
    let mut member = Member::start_with(&device, slow.clone());
    member.settle();
    fill(&mut member, COMMITTED).unwrap();
    drop(member);
    // Set the dirty-page limits so that one turn does not apply all committed entries.
    slow.checkpoints.dirty_limit = 64 << 20;
    slow.checkpoints.dirty_bytes = 48 << 20;
    let mut member = Member::start_with(&device, slow);
    is_full.set(true);
    assert!(member.replayed > u64::from(COMMITTED));
    while !member.node.consensus().is_leader() {
        member.node.turn(0, &mut member.turn).unwrap();
        let faults = std::mem::take(&mut member.turn.faults);
        if !faults.is_empty() {
            member.space.load_pages(&faults).unwrap();
            member.node.pages_arrived();
        }
    }
    let applied = member.node.status().applied;
    assert!(
        applied < u64::from(COMMITTED),
        "too many entries applied: {applied}"
    );
    let mut admitted = 0_u32;
    let refusal = loop {
        let put = Body::Put(Put {
            key: &admitted.to_be_bytes(),
            value: &[7; 7000],
            ..Put::default()
        });
        match member.try_propose(&put) {
            Ok(_) => admitted += 1,
            Err(refusal) => break refusal,
        }
    };
    assert_eq!(refusal, ProposalRefusal::NoSpace, "{admitted}");
    idle_for_seconds(&mut member, 10);
    assert!(!member.node.status().waits_for_space, "{admitted}");
    assert_eq!(member.all().len(), (COMMITTED + admitted) as usize);
}
