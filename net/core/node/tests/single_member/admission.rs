//! Admission on a disk that stays full: admitted commands are applied, those that do not fit are rejected, and deleting in batches
//! frees the space.

use super::full_disk::{device_failing_when_full, eager_checkpoint_options, idle_for_seconds};
use super::{Member, PAGES, new_device};
use reeve_engine::apply::Applied;
use reeve_engine::command::{
    self, AuthCommand, Body, Compact, DeleteRange, Header, LeaseGrant, Put, Txn,
};
use reeve_engine::disk::{Action, Disk, OpenOptions, Operation, Outcome};
use reeve_engine::pages::{PAGE_BYTES, blocking};
use reeve_node::{CheckpointOptions, NodeOptions, ProposalRefusal};
use reeve_simulated_disk::{Fault, IoOutcome, Request, SimulatedDevice};
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

/// Deleting this many 1 KB keys at once needs more pages than a full disk has left in these tests.
pub(super) const KEYS: u32 = 1500;

pub(super) fn key(number: u32) -> Vec<u8> {
    format!("{number:0>900}").into_bytes()
}

pub(super) fn deletion<'a>(from: &'a [u8], to: &'a [u8]) -> Body<'a> {
    Body::DeleteRange(DeleteRange {
        key: from,
        range_end: to,
        ..DeleteRange::default()
    })
}

/// A member whose cache holds the trees' inner pages, which admission reads on a full disk.
pub(super) fn start(device: &SimulatedDevice) -> Member {
    let mut member = Member::start_with(device, eager_checkpoint_options());
    member.space.set_cache_bytes(16 << 20);
    member.prefetches = true;
    member.settle();
    member
}

/// Puts keys in batches.
pub(super) fn put_keys(member: &mut Member, keys: std::ops::Range<u32>, lease: i64) {
    for number in keys {
        let key = key(number);
        member.propose(&Body::Put(Put {
            key: &key,
            lease,
            ..Put::default()
        }));
        if number % 100 == 99 {
            member.settle();
            member.now_ms += 10;
        }
    }
    member.settle();
    member.turn.results.clear();
}

/// Proposes a command and returns its result once it is applied, or the reason why admission rejected it.
pub(super) fn propose_and_apply(
    member: &mut Member,
    body: &Body<'_>,
) -> Result<Applied, ProposalRefusal> {
    let sequence = member.try_propose(body)?;
    for _ in 0..300 {
        member.settle();
        if let Some(applied) = member.result_of(sequence) {
            return Ok(applied);
        }
        member.now_ms += 100;
    }
    let (status, notices) = (member.node.status(), &member.turn.warnings);
    panic!("admitted but not applied: {status:?} {notices:?}");
}

/// Puts this many one-page values, stopping at the first rejection.
pub(super) fn fill(member: &mut Member, values: u32) -> Result<(), ProposalRefusal> {
    for _ in 0..values {
        let revision = member.node.state().revision;
        let put = Body::Put(Put {
            key: &[b"fill", &revision.to_be_bytes()[..]].concat(),
            value: &[7; 7000],
            ..Put::default()
        });
        propose_and_apply(member, &put)?;
    }
    Ok(())
}

pub(super) fn fill_up(member: &mut Member) {
    assert_eq!(fill(member, 10_000), Err(ProposalRefusal::NoSpace));
}

pub(super) fn compact(member: &mut Member) {
    let revision = member.node.state().revision;
    let physical = false;
    propose_and_apply(member, &Body::Compact(Compact { revision, physical })).unwrap();
    idle_for_seconds(member, 3);
}

/// A simulated disk on which the page file can grow until `is_full` is set.
pub(super) fn device_with_limit(is_full: &Rc<Cell<bool>>) -> SimulatedDevice {
    device_failing_when_full(is_full, Action::Allocate)
}

#[test]
fn an_oversized_delete_is_rejected_and_smaller_ones_free_space() {
    let device = new_device();
    let mut member = start(&device);
    put_keys(&mut member, 0..KEYS, 0);
    idle_for_seconds(&mut member, 3);
    device.set_capacity(device.used());
    fill_up(&mut member);
    member.turn.warnings.clear();
    let refused = propose_and_apply(&mut member, &deletion(b"\0", b"\0"));
    assert_eq!(refused, Err(ProposalRefusal::NoSpace));
    idle_for_seconds(&mut member, 1);
    let notices = member.turn.warnings.join("\n");
    assert!(notices.contains("delete fewer keys at once"), "{notices}");
    // Deleting in batches succeeds without any more disk space.
    for first in (0..KEYS).step_by(100) {
        let (from, to) = (key(first), key(first + 100));
        let applied = propose_and_apply(&mut member, &deletion(&from, &to)).unwrap();
        assert!(matches!(applied, Applied::DeleteRange { deleted: 100, .. }));
        compact(&mut member);
    }
    propose_and_apply(&mut member, &deletion(b"fill", b"film")).unwrap();
    compact(&mut member);
    assert_eq!(member.all(), []);
    assert!(
        !member.node.status().no_space,
        "the disk still counts as full"
    );
    put_keys(&mut member, 0..100, 0);
}

#[test]
fn the_keys_of_a_lease_stay_until_there_is_space_to_delete_them() {
    let is_full = Rc::new(Cell::new(false));
    let mut member = start(&device_with_limit(&is_full));
    member.apply_command(&Body::LeaseGrant(LeaseGrant { id: 9, ttl: 1000 }));
    put_keys(&mut member, 0..KEYS, 9);
    is_full.set(true);
    fill_up(&mut member);
    let before = member.all().len();
    member.now_ms += 2_000_000;
    idle_for_seconds(&mut member, 10);
    assert_eq!(member.all().len(), before);
    propose_and_apply(&mut member, &deletion(b"other", b"")).unwrap();
    is_full.set(false);
    idle_for_seconds(&mut member, 20);
    assert_eq!(member.all().len(), before - KEYS as usize);
}

/// A full disk does not delay the expiry of many leases, as long as their revokes fit.
#[test]
fn many_small_leases_expire_on_time_on_a_full_disk() {
    let is_full = Rc::new(Cell::new(false));
    let mut member = start(&device_with_limit(&is_full));
    for id in 1..=40 {
        member.apply_command(&Body::LeaseGrant(LeaseGrant { id, ttl: 1000 }));
        member.propose(&Body::Put(Put {
            key: format!("held {id}").as_bytes(),
            lease: id,
            ..Put::default()
        }));
    }
    is_full.set(true);
    fill_up(&mut member);
    idle_for_seconds(&mut member, 2);
    let before = member.all().len();
    member.now_ms += 2_000_000;
    idle_for_seconds(&mut member, 3);
    assert_eq!(member.all().len(), before - 40);
}

/// Scattered free pages cannot hold a large value.
#[test]
fn a_large_value_is_rejected_without_contiguous_free_pages() {
    let is_full = Rc::new(Cell::new(false));
    let mut member = start(&device_with_limit(&is_full));
    fill(&mut member, 1100).unwrap();
    is_full.set(true);
    fill_up(&mut member);
    let pairs = member.all();
    for (key, _) in pairs.iter().step_by(2) {
        propose_and_apply(&mut member, &deletion(key, b"")).unwrap();
    }
    compact(&mut member);
    member.put(b"small", b"1");
    let large = vec![7; 200_000];
    let mut admitted = 0;
    let refused = loop {
        let put = Body::Put(Put {
            key: &[b'l', admitted],
            value: &large,
            ..Put::default()
        });
        if let Err(refusal) = propose_and_apply(&mut member, &put) {
            break refusal;
        }
        admitted += 1;
    };
    assert_eq!(refused, ProposalRefusal::NoSpace);
    // Other writes are still admitted.
    idle_for_seconds(&mut member, 2);
    assert!(!member.node.status().no_space);
    member.put(b"small", b"2");
}

/// Every admitted write fits, however many arrive at once. This covers large values, and transactions with many one-page values.
#[test]
fn a_full_disk_admits_only_the_large_values_that_fit() {
    for (values, length) in [(1, 200_000), (40, 4200)] {
        let is_full = Rc::new(Cell::new(false));
        let mut member = start(&device_with_limit(&is_full));
        idle_for_seconds(&mut member, 2);
        is_full.set(true);
        let value = vec![7; length];
        let mut admitted = 0;
        for number in 0..200 {
            let keys: Vec<_> = (0..values).map(|index| [number, index]).collect();
            let puts = keys.iter().map(|key| {
                command::Operation::Put(Put {
                    key,
                    value: &value,
                    ..Put::default()
                })
            });
            let txn = Body::Txn(Txn {
                success: puts.collect(),
                ..Txn::default()
            });
            let command = member.encoder.encode(&Header::default(), &txn).unwrap();
            admitted += usize::from(member.node.propose(command).is_ok());
        }
        assert!(
            (10..200).contains(&admitted),
            "unexpected number of writes admitted: {admitted}"
        );
        idle_for_seconds(&mut member, 10);
        assert_eq!(member.all().len(), admitted * usize::from(values));
        propose_and_apply(&mut member, &deletion(b"\0", b"\0")).unwrap();
    }
}

/// While the disk has space, writes wait only for the file to grow, and trigger no checkpoint.
#[test]
fn a_burst_of_large_values_grows_the_file_without_a_checkpoint() {
    let device = new_device();
    let without_checkpoints = NodeOptions {
        checkpoints: CheckpointOptions {
            entries: u64::MAX,
            log_limit: u64::MAX,
            log_bytes: u64::MAX,
            ..CheckpointOptions::default()
        },
        ..eager_checkpoint_options()
    };
    let mut member = Member::start_with(&device, without_checkpoints);
    member.settle();
    let value = vec![7; 200_000];
    let mut left: Vec<u8> = (0..200).collect();
    for _ in 0..20 {
        left.retain(|number| {
            let put = Body::Put(Put {
                key: std::slice::from_ref(number),
                value: &value,
                ..Put::default()
            });
            match member.propose_once(&put) {
                Ok(_) => false,
                Err(refusal) => {
                    assert_eq!(refusal, ProposalRefusal::AwaitsRoom);
                    true
                }
            }
        });
        if left.is_empty() {
            break;
        }
        member.put(b"small", b"1");
        assert!(member.turn.take_retry_proposals());
    }
    assert!(left.is_empty(), "{} puts were never admitted", left.len());
    member.settle();
    assert_eq!(member.all().len(), 201);
    drop(member);
    let restarted = Member::start_with(&device, eager_checkpoint_options());
    assert!(restarted.replayed > 200, "the burst triggered a checkpoint");
}

/// Some file systems keep the partial allocation of a failed request. A smaller request may still succeed.
#[test]
fn a_failed_allocation_is_released_and_retried_smaller() {
    let device = new_device();
    let mut member = start(&device);
    let (refusals, truncations) = (Rc::new(Cell::new(1)), Rc::new(Cell::new(0)));
    let counts = (Rc::clone(&refusals), Rc::clone(&truncations));
    device.set_fault_injector(move |request: &Request<'_>| {
        let (refusals, truncations) = &counts;
        match request.action {
            _ if request.path != Path::new(PAGES) => IoOutcome::IMMEDIATE_SUCCESS,
            Action::Allocate if refusals.get() > 0 => {
                refusals.set(refusals.get() - 1);
                IoOutcome::fault(Fault::NoSpace)
            }
            Action::Truncate => {
                truncations.set(truncations.get() + 1);
                IoOutcome::IMMEDIATE_SUCCESS
            }
            _ => IoOutcome::IMMEDIATE_SUCCESS,
        }
    });
    fill(&mut member, 2000).unwrap();
    assert_eq!((refusals.get(), truncations.get()), (0, 1));
    assert!(!member.node.status().no_space);
    assert_eq!(
        member.turn.warnings, [""; 0],
        "a successful retry must not log a disk-full warning"
    );
}

/// Truncates the page file so that this many free pages remain at its end, and makes the disk full.
pub(super) fn leave_free_pages(device: &SimulatedDevice, pages: u64) {
    let bytes = device.read_file(Path::new(PAGES)).unwrap();
    let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let used = (last as u64 + 1).div_ceil(PAGE_BYTES as u64);
    let length = (used + pages) * PAGE_BYTES as u64;
    let mut disk = device.attach();
    let open = Operation::Open {
        path: PAGES.into(),
        options: OpenOptions::read_write(),
    };
    let (Outcome::Opened { file, .. }, _) = blocking::perform(&mut disk, open).unwrap() else {
        panic!("expected an opened file");
    };
    blocking::perform(&mut disk, Operation::Truncate { file, length }).unwrap();
    blocking::perform(&mut disk, Operation::Sync { file }).unwrap();
    assert_eq!(disk.outstanding(), 0);
    device.set_capacity(device.used());
}

/// A follower can receive an entry that it has no space for. It stops applying entries but keeps serving reads, even after a
/// restart.
#[test]
fn a_member_without_space_for_an_entry_serves_reads_and_resumes_later() {
    let device = new_device();
    let mut member = start(&device);
    put_keys(&mut member, 0..KEYS, 0);
    idle_for_seconds(&mut member, 3);
    member.propose(&deletion(b"\0", b"\0"));
    while member.node.status().committed == member.node.status().applied {
        member.node.turn(member.now_ms, &mut member.turn).unwrap();
    }
    drop(member);
    leave_free_pages(&device, 0);
    for _ in 0..2 {
        let mut restarted = Member::start_with(&device, eager_checkpoint_options());
        restarted.settle();
        idle_for_seconds(&mut restarted, 5);
        assert_eq!(restarted.all().len(), KEYS as usize);
        let status = restarted.node.status();
        assert!(status.waits_for_space && status.no_space);
        let notices = restarted.turn.warnings.join("\n");
        assert!(notices.contains("serializable reads continue"), "{notices}");
    }
    let mut restarted = Member::start_with(&device, eager_checkpoint_options());
    restarted.settle();
    idle_for_seconds(&mut restarted, 5);
    device.set_capacity(u64::MAX);
    idle_for_seconds(&mut restarted, 5);
    assert_eq!(restarted.all(), []);
    assert!(!restarted.node.status().waits_for_space);
    restarted.put(b"after", b"1");
}

/// After the restart, the member has not yet tried to allocate space, and the pages that the delete touches are not in memory.
#[test]
fn a_large_delete_is_checked_before_the_disk_is_known_to_be_full() {
    let device = new_device();
    let mut member = start(&device);
    put_keys(&mut member, 0..4 * KEYS, 0);
    idle_for_seconds(&mut member, 3);
    drop(member);
    leave_free_pages(&device, 1200);
    let mut member = Member::start_with(&device, eager_checkpoint_options());
    member.settle();
    assert!(!member.node.status().no_space);
    let refused = propose_and_apply(&mut member, &deletion(b"\0", b"\0"));
    assert_eq!(refused, Err(ProposalRefusal::NoSpace));
    let (from, to) = (key(0), key(100));
    propose_and_apply(&mut member, &deletion(&from, &to)).unwrap();
}

/// Users and roles can be added on a full disk, but they cannot use up the whole reserve.
#[test]
fn roles_do_not_exhaust_the_reserve() {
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
    let mut admitted = 0_u32;
    let refusal = loop {
        let role = format!("{admitted:0>5000}").into_bytes();
        let add = Body::Auth(AuthCommand::RoleAdd { role: &role });
        match propose_and_apply(&mut member, &add) {
            Ok(_) => admitted += 1,
            Err(refusal) => break refusal,
        }
    };
    assert_eq!(refusal, ProposalRefusal::NoSpace);
    assert!(admitted > 10, "only {admitted} writes admitted");
    idle_for_seconds(&mut member, 10);
    let status = member.node.status();
    assert!(status.applied == status.committed && !status.waits_for_space);
}
