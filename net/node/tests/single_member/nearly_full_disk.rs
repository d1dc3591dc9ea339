//! Bursts of writes on a nearly full disk: every admitted command has space when it is applied.

use super::admission::{
    KEYS, carry_out, compact, deletion, fill, fill_up, key, leave_room, limited, put_keys, start,
};
use super::full_disk::{eager, pass};
use super::{Member, fresh};
use reeve_engine::command::{self, Body, DeleteRange, Put, Txn};
use reeve_node::{CheckpointOptions, NodeOptions, ProposalRefusal};
use std::cell::Cell;
use std::rc::Rc;

/// A member with a full disk, little free space beyond the reserve, and keys in many pages.
fn crowded() -> Member {
    let is_full = Rc::new(Cell::new(false));
    let mut member = start(&limited(&is_full));
    put_keys(&mut member, 0..2 * KEYS, 0);
    is_full.set(true);
    fill_up(&mut member);
    let pairs = member.all();
    let fills = pairs.iter().filter(|(key, _)| key.starts_with(b"fill"));
    for (key, _) in fills.take(90) {
        carry_out(&mut member, &deletion(key, b"")).unwrap();
    }
    compact(&mut member);
    member
}

/// Puts a small value into each of these keys.
fn touch(keys: &[Vec<u8>]) -> Body<'_> {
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

fn assert_goes_on(member: &mut Member) {
    pass(member, 10);
    let status = member.node.status();
    assert!(
        status.applied == status.committed && !status.waits_for_room,
        "{status:?}"
    );
}

/// Proposes a burst of separate small puts to scattered keys. Returns how many were admitted.
fn touch_each(member: &mut Member) -> usize {
    let keys = (0..2 * KEYS).step_by(8).map(key);
    let taken = keys.filter(|key| {
        let put = Body::Put(Put {
            key,
            value: b"1",
            ..Put::default()
        });
        member.propose_once(&put).is_ok()
    });
    taken.count()
}

/// Each put copies a page, which is freed by later checkpoints but not within the turn.
#[test]
fn a_burst_of_puts_does_not_exhaust_the_reserve() {
    let mut member = crowded();
    let taken = touch_each(&mut member);
    assert!(taken > 200, "{taken}");
    assert_goes_on(&mut member);
}

/// The file grows only after a turn, and that may fail. The reserve must still be there then.
#[test]
fn a_burst_of_deletes_does_not_exhaust_the_reserve_before_enospc() {
    const COUNT: u32 = 9000;
    let medium = fresh();
    let mut member = start(&medium);
    for number in 0..COUNT {
        member.propose(&Body::Put(Put {
            key: format!("{number:04}{:900}", "").as_bytes(),
            ..Put::default()
        }));
        if number % 100 == 99 {
            member.settle();
        }
    }
    pass(&mut member, 3);
    drop(member);
    // Just enough that the file does not grow at startup.
    leave_room(&medium, 1160);
    let mut member = Member::start_with(&medium, eager());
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
    assert_goes_on(&mut member);
    assert_eq!(member.all().len() as u32, COUNT * 7 / 8);
}

/// Copied pages are not freed within a command either.
#[test]
fn a_transaction_reserves_space_for_the_pages_it_copies() {
    let mut member = crowded();
    let keys: Vec<_> = (0..2 * KEYS).step_by(8).map(key).collect();
    let refused = carry_out(&mut member, &touch(&keys));
    assert_eq!(refused, Err(ProposalRefusal::NoSpace));
    carry_out(&mut member, &touch(&keys[..20])).unwrap();
    assert_goes_on(&mut member);
}

/// Entries that are committed but unapplied when a member becomes leader need space too.
#[test]
fn a_new_leader_leaves_space_for_entries_committed_earlier() {
    const COMMITTED: u32 = 12_000;
    let is_full = Rc::new(Cell::new(false));
    let medium = limited(&is_full);
    let mut slow = NodeOptions {
        checkpoints: CheckpointOptions {
            entries: u64::MAX,
            log_bytes: u64::MAX,
            log_limit: u64::MAX,
            ..CheckpointOptions::default()
        },
        ..eager()
    };
    let mut member = Member::start_with(&medium, slow.clone());
    member.settle();
    fill(&mut member, COMMITTED).unwrap();
    drop(member);
    // One turn does not apply all of them.
    slow.checkpoints.dirty_limit = 64 << 20;
    slow.checkpoints.dirty_bytes = 48 << 20;
    let mut member = Member::start_with(&medium, slow);
    is_full.set(true);
    assert!(member.replayed > u64::from(COMMITTED));
    while !member.node.consensus().is_leader() {
        member.node.turn(0, &mut member.turn).unwrap();
        let faults = std::mem::take(&mut member.turn.faults);
        if !faults.is_empty() {
            member.space.bring_in(&faults).unwrap();
            member.node.pages_arrived();
        }
    }
    let applied = member.node.status().applied;
    assert!(applied < u64::from(COMMITTED), "{applied}");
    let mut taken = 0_u32;
    let refusal = loop {
        let put = Body::Put(Put {
            key: &taken.to_be_bytes(),
            value: &[7; 7000],
            ..Put::default()
        });
        match member.try_propose(&put) {
            Ok(_) => taken += 1,
            Err(refusal) => break refusal,
        }
    };
    assert_eq!(refusal, ProposalRefusal::NoSpace, "{taken}");
    pass(&mut member, 10);
    assert!(!member.node.status().waits_for_room, "{taken}");
    assert_eq!(member.all().len(), (COMMITTED + taken) as usize);
}
