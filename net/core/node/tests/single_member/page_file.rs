//! The node and its page file: checkpoints, WAL truncation, page faults and disk space.

use super::{Member, PAGES, new_device, options};
use reeve_engine::apply::Applied;
use reeve_engine::btree::{TreeId, View};
use reeve_engine::command::{Body, DeleteRange, Put};
use reeve_engine::disk::Disk;
use reeve_engine::pages::newest_applied;
use reeve_node::CheckpointOptions;
use reeve_simulated_disk::SimulatedDevice;
use std::collections::BTreeMap;
use std::path::Path;

/// The acknowledged value of each key.
type Acknowledged = BTreeMap<Vec<u8>, Vec<u8>>;

fn key(number: u64) -> Vec<u8> {
    format!("key {:05}", number.wrapping_mul(2_654_435_761) % 3000).into_bytes()
}

/// Puts and deletes in batches, as concurrent clients would, and waits for all responses.
fn write(member: &mut Member, acknowledged: &mut Acknowledged, from: u64, count: u64) {
    for number in from..from + count {
        let (key, value) = (key(number), vec![number as u8; 50 + number as usize % 300]);
        if number % 7 == 3 {
            member.propose(&Body::DeleteRange(DeleteRange {
                key: &key,
                ..DeleteRange::default()
            }));
            acknowledged.remove(&key);
        } else {
            member.propose(&Body::Put(Put {
                key: &key,
                value: &value,
                ..Put::default()
            }));
            acknowledged.insert(key, value);
        }
        if number % 16 == 0 {
            member.settle();
        }
    }
    member.settle();
    member.turn.results.clear();
}

fn as_pairs(acknowledged: &Acknowledged) -> Vec<(Vec<u8>, Vec<u8>)> {
    acknowledged
        .iter()
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

#[test]
fn a_checkpoint_shortens_the_replay() {
    let device = new_device();
    let mut member = Member::start(&device);
    member.settle();
    let mut expected = Acknowledged::new();
    write(&mut member, &mut expected, 0, 4000);
    assert!(member.faults > 0, "expected at least one page fault");
    drop(member);
    device.lose_power_randomly(1);
    let mut restarted = Member::start(&device);
    assert!(restarted.replayed < 4000, "the whole WAL was replayed");
    restarted.settle();
    assert_eq!(restarted.all(), as_pairs(&expected));
}

#[test]
fn a_clean_shutdown_leaves_nothing_to_replay() {
    let device = new_device();
    let mut member = Member::start(&device);
    member.settle();
    let mut expected = Acknowledged::new();
    write(&mut member, &mut expected, 0, 300);
    let now_ms = member.now_ms;
    member.node.seal(now_ms, &mut member.turn).unwrap();
    drop(member);
    let applied = newest_applied(&mut device.attach(), Path::new(PAGES)).unwrap();
    let mut restarted = Member::start(&device);
    assert_eq!(restarted.replayed, 0);
    assert_eq!(restarted.node.state().applied_index, applied);
    restarted.settle();
    assert_eq!(restarted.all(), as_pairs(&expected));
}

#[test]
fn an_idle_member_writes_a_checkpoint() {
    let device = new_device();
    let mut member = Member::start(&device);
    member.settle();
    let mut expected = Acknowledged::new();
    write(&mut member, &mut expected, 0, 100);
    for _ in 0..10 {
        member.now_ms += 100;
        member.settle();
    }
    drop(member);
    assert_eq!(Member::start(&device).replayed, 0);
}

/// Cuts the power repeatedly during writes, between any two operations on the WAL and the page file.
#[test]
fn a_power_loss_at_any_stage_of_a_checkpoint_loses_nothing() {
    for seed in 0..40 {
        let device = new_device();
        let mut expected = Acknowledged::new();
        let mut member = Member::start(&device);
        member.settle();
        for restart in 0..4 {
            write(
                &mut member,
                &mut expected,
                (seed * 4 + restart) * 1000,
                400 + seed * 13,
            );
            // Vary the number of turns, so that the power loss hits a different stage of a checkpoint each time.
            for _ in 0..seed % 11 {
                member.now_ms += 100;
                member.node.turn(member.now_ms, &mut member.turn).unwrap();
            }
            drop(member);
            device.lose_power_randomly(seed * 100 + restart);
            member = Member::start(&device);
            member.settle();
            member.turn.results.clear();
            assert_eq!(
                member.all(),
                as_pairs(&expected),
                "seed {seed}, restart {restart}"
            );
        }
    }
}

/// A revision that dirties more pages than the limit spills to the page file while it is applied.
#[test]
fn a_delete_larger_than_memory_spills_to_the_page_file() {
    let device = new_device();
    let mut member = Member::start(&device);
    member.settle();
    let mut expected = Acknowledged::new();
    for number in 0..20_000_u64 {
        let key = format!("{number:06} {}", "long".repeat(20)).into_bytes();
        member.propose(&Body::Put(Put {
            key: &key,
            value: b"x",
            ..Put::default()
        }));
        expected.insert(key, b"x".to_vec());
        if number % 500 == 0 {
            member.settle();
        }
    }
    member.settle();
    let revision = member.node.state().revision;
    member.apply_command(&Body::DeleteRange(DeleteRange {
        key: b"\0",
        range_end: b"\0",
        ..DeleteRange::default()
    }));
    assert_eq!(member.node.state().revision, revision + 1);
    assert!(member.all().is_empty());
    drop(member);
    device.lose_power_randomly(5);
    let mut restarted = Member::start(&device);
    restarted.settle();
    assert!(restarted.all().is_empty());
    assert_eq!(restarted.node.state().revision, revision + 1);
}

fn overwrite_until_full(member: &mut Member, device: &SimulatedDevice) {
    device.set_capacity(device.used() + (64 << 10));
    let mut number = 0;
    while !member.node.status().no_space {
        number += 1;
        assert!(number < 100_000, "the disk never filled up");
        member.put(format!("grows {number}").as_bytes(), &[7; 500]);
        member.now_ms += 10;
    }
}

#[test]
fn a_full_disk_is_reported_and_deletes_free_space() {
    let device = new_device();
    let mut member = Member::start(&device);
    member.settle();
    overwrite_until_full(&mut member, &device);
    member.delete_and_compact(b"grows", b"growt");
    let revision = member.node.state().revision;
    assert!(member.all().is_empty());
    device.set_capacity(u64::MAX);
    for _ in 0..30 {
        member.now_ms += 100;
        member.settle();
    }
    assert!(
        !member.node.status().no_space,
        "the disk still counts as full"
    );
    assert_eq!(member.put(b"after", b"1"), revision + 1);
}

/// The number of key metadata rows, which only a large store has.
fn key_metadata_rows(member: &Member) -> u64 {
    let reader = member.node.reader();
    let count = || reader.view().count_live(TreeId::Facts, &[], None);
    member.space.with_pages(count).unwrap()
}

/// The layout migration needs space, and the reserve of a full disk is for deletes and compaction.
#[test]
fn the_layout_migration_waits_while_the_disk_is_full() {
    let mut member = Member::start_with_max_size(&new_device(), options(), 4 << 20);
    member.settle();
    // Write all keys before the next check of the store's size.
    for number in 0..40 {
        member.put(format!("small {number}").as_bytes(), b"x");
    }
    // Checkpoints free some pages, so keep writing until 60 puts in a row are rejected.
    let (mut number, mut refused) = (0, 0);
    while refused < 60 {
        number += 1;
        assert!(number < 10_000, "the file never filled up");
        let taken = member.propose_once(&Body::Put(Put {
            key: format!("large {number}").as_bytes(),
            value: &[7; 1500],
            ..Put::default()
        }));
        member.settle();
        refused = if taken.is_ok() { 0 } else { refused + 1 };
    }
    let wait = |member: &mut Member| {
        for _ in 0..30 {
            member.now_ms += 100;
            member.settle();
        }
    };
    wait(&mut member);
    assert!(
        member.node.status().no_space,
        "the disk must still count as full"
    );
    assert_eq!(key_metadata_rows(&member), 0);
    member.delete_and_compact(b"large", b"largf");
    wait(&mut member);
    assert!(
        key_metadata_rows(&member) > 0,
        "the migration did not run after space was freed"
    );
}

/// A delete first copies pages, and the old pages are freed only by checkpoints. On a full disk, checkpoints must not wait for
/// their usual triggers, or the reserve would run out first.
#[test]
fn small_deletes_on_a_full_disk_do_not_exhaust_the_reserve() {
    let device = new_device();
    let mut large = options();
    large.checkpoints = CheckpointOptions {
        entries: 5000,
        quiet_ms: 500,
        log_bytes: 4 << 20,
        ..CheckpointOptions::default()
    };
    let mut member = Member::start_with(&device, large);
    member.settle();
    // About eight keys fill a page.
    let key = |number: u64| format!("{number:05} {}", "long".repeat(200)).into_bytes();
    for number in 0..10_400 {
        member.propose(&Body::Put(Put {
            key: &key(number),
            value: b"x",
            ..Put::default()
        }));
        if number % 100 == 0 {
            member.settle();
        }
    }
    for _ in 0..10 {
        member.now_ms += 100;
        member.settle();
    }
    overwrite_until_full(&mut member, &device);
    member.turn.results.clear();
    for number in (0..10_400).step_by(8) {
        let deleted = member.apply_command(&Body::DeleteRange(DeleteRange {
            key: &key(number),
            ..DeleteRange::default()
        }));
        assert!(matches!(deleted, Applied::DeleteRange { deleted: 1, .. }));
        member.now_ms += 10;
    }
}

/// The WAL needs space too. On a full disk it reuses the segments that checkpoints free.
#[test]
fn the_wal_reuses_its_segments_on_a_full_disk() {
    let device = new_device();
    let mut large = options();
    large.checkpoints = CheckpointOptions {
        entries: u64::MAX,
        log_bytes: 8 << 20,
        ..CheckpointOptions::default()
    };
    let mut member = Member::start_with(&device, large);
    member.settle();
    overwrite_until_full(&mut member, &device);
    member.turn.results.clear();
    let missing = vec![b'm'; 900];
    for _ in 0..6000 {
        member.apply_command(&Body::DeleteRange(DeleteRange {
            key: &missing,
            ..DeleteRange::default()
        }));
        member.now_ms += 10;
    }
}

/// Readers already see every acknowledged write, so reads need not wait while applying waits for pages.
#[test]
fn reads_stay_valid_while_an_entry_waits_for_pages() {
    let mut member = Member::start(&new_device());
    member.settle();
    let mut expected = Acknowledged::new();
    write(&mut member, &mut expected, 0, 3000);
    let mut waits = 0;
    for number in 0..400 {
        for key_of in [number, number + 1000, number + 2000] {
            let (key, value) = (key(key_of), [1; 100]);
            member.propose(&Body::Put(Put {
                key: &key,
                value: &value,
                ..Put::default()
            }));
        }
        loop {
            member.node.turn(member.now_ms, &mut member.turn).unwrap();
            assert!(member.node.status().local_reads_valid);
            let faults = std::mem::take(&mut member.turn.faults);
            if !faults.is_empty() {
                waits += 1;
                member.space.load_pages(&faults).unwrap();
                member.node.pages_arrived();
            } else if !member.turn.work_left && member.node.disk().outstanding() == 0 {
                break;
            }
        }
    }
    assert!(waits > 0, "expected at least one page fault");
}

/// The number of entries replayed after 1,000 puts of this size, which is too few to reach a regular checkpoint trigger.
fn replayed_after_puts(key: fn(u64) -> Vec<u8>, value_bytes: usize) -> u64 {
    let device = new_device();
    let mut options = options();
    options.checkpoints = CheckpointOptions {
        settled_bytes: 256 << 10,
        log_bytes: 6 << 20,
        ..CheckpointOptions::default()
    };
    let mut member = Member::start_with(&device, options);
    member.settle();
    for number in 0..1000 {
        member.propose(&Body::Put(Put {
            key: &key(number),
            value: &vec![7; value_bytes],
            ..Put::default()
        }));
        member.settle();
    }
    drop(member);
    Member::start(&device).replayed
}

#[test]
fn a_cheap_checkpoint_replaces_an_early_write_back() {
    let in_order = replayed_after_puts(|number| number.to_be_bytes().to_vec(), 2000);
    assert!(in_order < 300, "too many entries replayed: {in_order}");
    let scattered = replayed_after_puts(|number| key(number).repeat(20), 2000);
    assert!(scattered >= 1000, "only {scattered} entries replayed");
}
