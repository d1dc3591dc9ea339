//! Basic WAL tests: append, fsync, reopen and read.

use std::path::Path;

use bytes::Bytes;
use reeve_engine::disk::{BLOCK_BYTES, Disk};
use reeve_engine::wal::{
    AppendError, Event, HardState, Identity, Lookup, Notice, Position, ReadError, Record, Wal,
    WalError, WalOptions,
};
use reeve_simulated_disk::{Delay, FailNth, Fault, IoOutcome, Request, SimulatedDevice};

use super::harness::*;

fn reopen(device: &SimulatedDevice, segment: u64, expected: &State) -> Vec<Notice> {
    let (mut disk, recovered) = open(device, options(segment));
    let mut recovered = recovered.unwrap();
    compare(&mut recovered.wal, &mut disk, expected).unwrap();
    recovered.notices
}

#[test]
fn a_new_wal_is_still_empty_after_reopening() {
    let device = new_device();
    for created in [true, true] {
        let (_disk, recovered) = open(&device, options(SMALL_SEGMENT));
        let recovered = recovered.unwrap();
        assert_eq!(recovered.created, created);
        assert_eq!(recovered.notices, []);
        let wal = recovered.wal;
        assert_eq!(
            (wal.first_index(), wal.last_index(), wal.durable_index()),
            (1, 0, 0)
        );
        assert_eq!(wal.hard_state(), HardState::default());
        assert!(wal.configuration().is_empty());
        assert!(!wal.is_sealed() && !wal.is_pending());
    }
}

#[test]
fn durable_records_survive_reopening() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.append(vote(3, 9, 0));
    rig.append(Record::Configuration(Bytes::from_static(b"one voter")));
    rig.append(entry(1, 3, b"first"));
    rig.append(entry(2, 3, b""));
    assert_eq!(rig.wal.durable_index(), 0);
    assert_eq!(rig.wal.durable_hard_state(), HardState::default());
    rig.settle().unwrap();
    assert_eq!(rig.wal.durable_index(), 2);
    assert_eq!(
        rig.wal.durable_hard_state(),
        HardState {
            term: 3,
            vote: 9,
            commit: 0
        }
    );
    assert_eq!(rig.wal.durable_position(), Position(1));
    let notices = reopen(&rig.device, SMALL_SEGMENT, &rig.state);
    assert_eq!(
        notices,
        [Notice::NotSealed { group: 1 }],
        "the unclean shutdown must be reported"
    );
    let (device, state) = rig.stop();
    assert_eq!(reopen(&device, SMALL_SEGMENT, &state), []);
}

#[test]
fn records_appended_during_an_fsync_form_the_next_group() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.device.set_fault_injector(|request: &Request<'_>| {
        if request.durable {
            IoOutcome {
                delay: Delay::Held,
                fault: None,
            }
        } else {
            IoOutcome::IMMEDIATE_SUCCESS
        }
    });
    rig.extend(1, 10);
    rig.turn().unwrap();
    let second = rig.append(entry(2, 1, b"b"));
    let third = rig.append(vote(4, 1, 1));
    for _ in 0..5 {
        rig.turn().unwrap();
    }
    assert_eq!(
        (second, third),
        (Position(2), Position(2)),
        "both records must be in the same group"
    );
    assert_eq!(
        (rig.wal.durable_position(), rig.wal.durable_index()),
        (Position(0), 0)
    );
    rig.device.release();
    rig.turn().unwrap();
    assert_eq!(
        (rig.wal.durable_position(), rig.wal.durable_index()),
        (Position(1), 1)
    );
    assert_eq!(rig.wal.durable_hard_state().term, 0);
    rig.device.release();
    rig.turn().unwrap();
    assert_eq!(
        (rig.wal.durable_position(), rig.wal.durable_index()),
        (Position(2), 2)
    );
    assert_eq!(rig.wal.durable_hard_state().term, 4);
    let flushed = |event: &&Event| matches!(event, Event::Flushed { .. });
    assert_eq!(rig.events.iter().filter(flushed).count(), 2);
}

#[test]
fn many_segments_are_written_and_recovered() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    for round in 0..60 {
        rig.extend(1 + round % 3, (round as usize * 131) % 2500);
        rig.append(vote(1, 0, round));
        rig.settle().unwrap();
    }
    assert!(rig.wal.statistics().segments > 5);
    let (device, state) = rig.stop();
    assert_eq!(reopen(&device, SMALL_SEGMENT, &state), []);
    assert_eq!(
        reopen(&device, 2 * SMALL_SEGMENT, &state),
        [],
        "reopening with another segment size must work"
    );
}

#[test]
fn records_up_to_the_size_limit_are_accepted_and_recovered() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    let limit = match rig.wal.append(entry(1, 1, &vec![1; 100_000])) {
        Err(AppendError::TooLarge {
            size: 100_000,
            limit,
        }) => limit,
        other => panic!("{other:?}"),
    };
    for index in 1..=8 {
        rig.append(entry(index, 1, &vec![index as u8; limit]));
    }
    let too_large = Record::Configuration(Bytes::from(vec![0; limit]));
    assert!(matches!(
        rig.wal.append(too_large),
        Err(AppendError::TooLarge { .. })
    ));
    rig.settle().unwrap();
    assert_eq!(rig.wal.durable_index(), 8);
    reopen(&rig.device, SMALL_SEGMENT, &rig.state);
}

/// Earlier releases used larger segments and allowed entries of up to half a segment. Members that run them can still send such
/// entries.
#[test]
fn the_largest_entry_of_any_release_fits_after_the_largest_head_record() {
    let bytes = reeve_engine::wal::DEFAULT_SEGMENT_BYTES;
    let mut rig = Rig::new(bytes);
    assert_eq!(rig.wal.largest_entry(), (16_384 - 1) * 4056 / 2);
    let state = Bytes::from(vec![3; 128 << 10]);
    rig.append(entry(1, 1, &[1; 2 << 20]));
    rig.append(Record::Configuration(state.clone()));
    rig.append(Record::SnapshotPoint(reeve_engine::wal::SnapshotPoint {
        index: 1,
        term: 1,
        data: state,
    }));
    rig.append(entry(2, 1, &vec![2; rig.wal.largest_entry()]));
    rig.settle().unwrap();
    assert_eq!(rig.wal.statistics().segments, 2);
    reopen(&rig.device, bytes, &rig.state);
}

#[test]
fn entries_in_earlier_segments_can_be_superseded() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.extend(20, 1000);
    rig.settle().unwrap();
    rig.append(entry(5, 2, b"newer"));
    assert_eq!(
        (rig.wal.last_index(), rig.wal.durable_index()),
        (5, 4),
        "the new entry 5 must not be durable yet"
    );
    rig.settle().unwrap();
    rig.extend(30, 700);
    rig.settle().unwrap();
    assert_eq!(rig.wal.durable_index(), 35);
    reopen(&rig.device, SMALL_SEGMENT, &rig.state);
}

#[test]
fn a_superseding_entry_lowers_the_durable_index() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.device.set_fault_injector(|request: &Request<'_>| {
        if request.durable {
            IoOutcome {
                delay: Delay::Held,
                fault: None,
            }
        } else {
            IoOutcome::IMMEDIATE_SUCCESS
        }
    });
    rig.extend(5, 10);
    rig.turn().unwrap();
    rig.extend(5, 10);
    rig.append(entry(3, 2, b"newer"));
    rig.device.release();
    rig.turn().unwrap();
    assert_eq!(
        rig.wal.durable_index(),
        2,
        "entries 3 to 5 were fsynced but have been superseded"
    );
    rig.device.release();
    rig.turn().unwrap();
    assert_eq!(rig.wal.durable_index(), 3);
}

#[test]
fn a_snapshot_that_replaces_the_log_survives_reopening() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.extend(10, 500);
    rig.settle().unwrap();
    rig.append(point(100, 7));
    rig.append(entry(101, 7, b"after"));
    rig.settle().unwrap();
    assert_eq!((rig.wal.first_index(), rig.wal.durable_index()), (101, 101));
    assert_eq!(rig.wal.term_of(100), Some(7));
    assert_eq!(rig.wal.entries(5, 6, 100), Lookup::Truncated);
    reopen(&rig.device, SMALL_SEGMENT, &rig.state);
}

#[test]
fn recycling_segments_preserves_hard_state_and_configuration() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.append(vote(9, 2, 0));
    rig.append(Record::Configuration(Bytes::from_static(b"three voters")));
    let mut files_seen = 0;
    for round in 0..80 {
        rig.extend(3, 900);
        rig.settle().unwrap();
        if round % 4 == 3 {
            let last = rig.state.last;
            rig.append(point(last - 2, 1));
            rig.settle().unwrap();
            rig.truncate_before(last - 3);
            rig.settle().unwrap();
            files_seen = files_seen.max(rig.device.files().len());
        }
    }
    let statistics = rig.wal.statistics();
    assert!(statistics.recycled > 20, "{statistics:?}");
    assert!(files_seen < 10, "{files_seen} files");
    let (device, state) = rig.stop();
    assert_eq!(state.hard_state.term, 9);
    assert_eq!(reopen(&device, SMALL_SEGMENT, &state), []);
}

#[test]
fn evicted_entries_are_read_from_disk() {
    let options = WalOptions {
        cache_bytes: 3000,
        ..options(SMALL_SEGMENT)
    };
    let mut rig = Rig::on_device(new_device(), options);
    rig.extend(40, 800);
    rig.settle().unwrap();
    rig.append(entry(30, 2, b"superseded from here"));
    rig.extend(25, 300);
    rig.settle().unwrap();
    assert!(rig.wal.statistics().cached_bytes <= 3000);
    assert_eq!(rig.wal.entries(1, 5, 10_000), Lookup::OnDisk);
    for from in 1..=54 {
        let mut next = from;
        while next < 55 {
            let entries = rig.read(next, 55, 2000);
            assert!(!entries.is_empty());
            for entry in entries {
                assert_eq!(rig.state.entries.get(&next), Some(&entry));
                next += 1;
            }
        }
    }
    assert_eq!(rig.read(3, 5, usize::MAX).len(), 2);
    assert_eq!(
        rig.read(3, 50, 0).len(),
        1,
        "a read must return at least one entry"
    );
    rig.truncate_before(20);
    let refused = rig.wal.read(&mut rig.disk, 19, 25, 100);
    assert_eq!(
        refused,
        Err(ReadError::Truncated {
            from: 19,
            first: 20
        })
    );
}

#[test]
fn recovery_does_not_cache_unneeded_entries() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.extend(30, 1000);
    rig.settle().unwrap();
    let options = WalOptions {
        recovered_from: 21,
        ..options(SMALL_SEGMENT)
    };
    let mut rig = rig.restarted(options);
    assert_eq!(rig.wal.entries(20, 31, usize::MAX), Lookup::OnDisk);
    let Lookup::Ready(kept) = rig.wal.entries(21, 31, usize::MAX) else {
        panic!("entries from index 21 on should be cached");
    };
    assert_eq!(kept.len(), 10);
    assert_eq!(rig.read(20, 31, usize::MAX).len(), 1);
    // If `recovered_from` is past the end of the log, recovery caches no entries.
    let options = WalOptions {
        recovered_from: u64::MAX,
        ..options
    };
    let mut rig = rig.restarted(options);
    rig.extend(1, 10);
    rig.settle().unwrap();
    assert_eq!(rig.wal.durable_index(), 31);
}

#[test]
fn a_segment_is_not_recycled_while_it_is_being_read() {
    let options = WalOptions {
        cache_bytes: 0,
        ..options(SMALL_SEGMENT)
    };
    let mut rig = Rig::on_device(new_device(), options);
    rig.extend(30, 800);
    rig.settle().unwrap();
    rig.device
        .set_fault_injector(|request: &Request<'_>| match request.action {
            reeve_engine::disk::Action::Read => IoOutcome {
                delay: Delay::Held,
                fault: None,
            },
            _ => IoOutcome::IMMEDIATE_SUCCESS,
        });
    let segments = rig.wal.statistics().segments;
    let ticket = rig.wal.read(&mut rig.disk, 2, 20, usize::MAX).unwrap();
    rig.truncate_before(25);
    for _ in 0..200 {
        rig.turn().unwrap();
    }
    assert_eq!(rig.wal.statistics().segments, segments);
    rig.device.release();
    rig.settle().unwrap();
    let truncated = Err(ReadError::Truncated { from: 2, first: 25 });
    assert!(
        rig.events.contains(&Event::Read {
            ticket,
            entries: truncated
        }),
        "{:?}",
        rig.events
    );
    assert!(rig.wal.statistics().segments < segments);
}

#[test]
fn a_read_omits_entries_superseded_while_it_was_in_flight() {
    let options = WalOptions {
        cache_bytes: 0,
        ..options(SMALL_SEGMENT)
    };
    let mut rig = Rig::on_device(new_device(), options);
    rig.extend(10, 800);
    rig.settle().unwrap();
    rig.device
        .set_fault_injector(|request: &Request<'_>| match request.action {
            reeve_engine::disk::Action::Read => IoOutcome {
                delay: Delay::Held,
                fault: None,
            },
            _ => IoOutcome::after(1_000_000_000),
        });
    let ticket = rig.wal.read(&mut rig.disk, 2, 10, usize::MAX).unwrap();
    rig.append(entry(5, 2, b"superseded from here"));
    rig.extend(8, 300);
    rig.device.release();
    rig.settle().unwrap();
    let is_own_read =
        |event: &&Event| matches!(event, Event::Read { ticket: ended, .. } if *ended == ticket);
    let Some(Event::Read { entries, .. }) = rig.events.iter().find(is_own_read) else {
        panic!("{:?}", rig.events)
    };
    let indexes = entries
        .as_ref()
        .unwrap()
        .iter()
        .map(|entry| (entry.index, entry.term));
    assert_eq!(indexes.collect::<Vec<_>>(), [(2, 1), (3, 1), (4, 1)]);
}

#[test]
fn corruption_during_a_read_fails_only_that_read() {
    let options = WalOptions {
        cache_bytes: 0,
        ..options(SMALL_SEGMENT)
    };
    let mut rig = Rig::on_device(new_device(), options);
    rig.extend(6, 800);
    rig.settle().unwrap();
    let file = rig.device.files()[0].clone();
    assert!(rig.device.flip_bit(&file, (4096 + 2000) * 8));
    let ticket = rig.wal.read(&mut rig.disk, 1, 3, 100_000).unwrap();
    rig.settle().unwrap();
    let Some(Event::Read {
        ticket: ended,
        entries: Err(ReadError::Damaged(corruption)),
    }) = rig.events.last()
    else {
        panic!("{:?}", rig.events)
    };
    assert_eq!(
        (*ended, &corruption.path, corruption.offset),
        (ticket, &file, 4096)
    );
    rig.extend(1, 10);
    rig.settle().unwrap();
    assert_eq!(rig.wal.durable_index(), 7, "appends must still work");
}

#[test]
fn a_failed_fsync_poisons_the_wal() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.extend(1, 10);
    rig.settle().unwrap();
    rig.extend(1, 10);
    let number = rig.device.operations();
    rig.device.set_fault_injector(FailNth {
        number,
        fault: Fault::Error(libc::EIO),
    });
    let error = rig.settle().unwrap_err();
    assert!(matches!(error, WalError::Disk(_)), "{error}");
    assert_eq!(rig.wal.durable_index(), 1);
    let refused = rig.wal.append(entry(3, 1, b"")).unwrap_err();
    assert!(matches!(refused, AppendError::Poisoned(_)));
    assert!(
        refused.to_string().contains("0000000000000001.wal"),
        "{refused}"
    );
    assert!(matches!(
        rig.wal.pump(&mut rig.disk),
        Err(WalError::Poisoned(_))
    ));
    rig.wal.seal();
    assert!(!rig.wal.is_sealed());
    assert!(matches!(
        rig.wal.pump(&mut rig.disk),
        Err(WalError::Poisoned(_))
    ));
}

#[test]
fn a_seal_is_written_only_after_new_records() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.wal.seal();
    assert!(!rig.wal.is_pending(), "an empty WAL must not write a seal");
    rig.extend(1, 10);
    rig.wal.seal();
    rig.wal.seal();
    rig.settle().unwrap();
    rig.wal.seal();
    rig.settle().unwrap();
    assert_eq!(rig.wal.durable_position(), Position(2));
    assert!(rig.wal.is_sealed());
    rig.extend(1, 10);
    assert!(!rig.wal.is_sealed());
    rig.settle().unwrap();
    assert!(!rig.wal.is_sealed());
    let notices = reopen(&rig.device, SMALL_SEGMENT, &rig.state);
    assert_eq!(notices, [Notice::NotSealed { group: 3 }]);
}

#[test]
fn the_identity_is_stored_and_checked() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.extend(1, 10);
    let (device, _) = rig.stop();
    let mut disk = device.attach();
    assert_eq!(Wal::peek(&mut disk, &directory()), Ok(Some(IDENTITY)));
    assert_eq!(Wal::peek(&mut disk, Path::new("/data")), Ok(None));
    assert_eq!(Wal::peek(&mut disk, Path::new("/nowhere")), Ok(None));
    let other = Identity {
        cluster_id: 0xc2,
        ..IDENTITY
    };
    let options = WalOptions {
        identity: other,
        ..options(SMALL_SEGMENT)
    };
    let error = Wal::open(&mut disk, &directory(), options).unwrap_err();
    assert!(matches!(&error, WalError::WrongIdentity { found, .. } if *found == IDENTITY));
    assert!(
        error.to_string().contains("member 3e of cluster c1"),
        "{error}"
    );
}

#[test]
fn foreign_files_and_bad_options_are_refused() {
    let etcd = directory().join("0000000000000000-0000000000000000.wal");
    let foreign = new_device();
    foreign.write_file(&etcd, b"not ours");
    let error = open(&foreign, options(SMALL_SEGMENT)).1.unwrap_err();
    assert_eq!(error, WalError::Foreign { path: etcd.clone() });
    assert_eq!(foreign.files(), [etcd]);
    for bytes in [0, 4096, 12288, SMALL_SEGMENT + 1, 1 << 40] {
        let error = open(&new_device(), options(bytes)).1.unwrap_err();
        assert!(matches!(error, WalError::BadOption(_)), "{bytes}: {error}");
    }
}

#[test]
fn missing_direct_io_is_reported() {
    let device = new_device();
    device.refuse_direct();
    let (_disk, recovered) = open(&device, options(SMALL_SEGMENT));
    let notices = recovered.unwrap().notices;
    assert!(
        matches!(&notices[..], [Notice::Buffered { .. }]),
        "{notices:?}"
    );
}

#[test]
fn every_block_is_written_once() {
    use std::cell::RefCell;
    use std::collections::BTreeSet;
    use std::rc::Rc;
    let mut rig = Rig::new(4 * SMALL_SEGMENT);
    rig.settle().unwrap();
    let written = Rc::new(RefCell::new(BTreeSet::new()));
    let recorded = Rc::clone(&written);
    rig.device.set_fault_injector(move |request: &Request<'_>| {
        if request.durable {
            for at in 0..request.length / BLOCK_BYTES as u64 {
                let block = request.offset + at * BLOCK_BYTES as u64;
                assert!(
                    recorded
                        .borrow_mut()
                        .insert((request.path.to_path_buf(), block))
                );
            }
        }
        IoOutcome::IMMEDIATE_SUCCESS
    });
    for round in 0..12 {
        rig.extend(1, round * 100);
        rig.settle().unwrap();
    }
    assert!(written.borrow().len() >= 12);
    assert_eq!(rig.disk.outstanding(), 0);
}
