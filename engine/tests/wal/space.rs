//! Tests of the WAL on a full disk.

use reeve_engine::wal::{Event, Space, WalError, WalOptions};
use reeve_simulated_disk::{Fault, IoOutcome, Request};

use super::harness::*;

const SEGMENT: u64 = 64 << 10;

/// A WAL that has just started a new segment, on a disk with no space for another.
fn nearly_full() -> Rig {
    let mut rig = Rig::new(SEGMENT);
    rig.settle().unwrap();
    assert_eq!(rig.wal.space(), Space::Ready);
    rig.device.set_capacity(rig.device.used() + SEGMENT / 2);
    while rig.wal.statistics().segments < 2 {
        rig.extend(1, 3000);
        rig.settle().unwrap();
    }
    rig
}

#[test]
fn a_full_disk_is_reported_one_segment_in_advance() {
    let mut rig = nearly_full();
    assert!(rig.events.contains(&Event::Space(Space::Full)));
    assert_eq!(rig.wal.space(), Space::Full);
    let files = rig.device.files();
    assert_eq!(files.len(), 2, "an incomplete file was left: {files:?}");
    let before = rig.wal.durable_index();
    rig.extend(10, 3000);
    rig.settle().unwrap();
    assert_eq!(
        rig.wal.durable_index(),
        before + 10,
        "the current segment should still have space for these entries"
    );
}

#[test]
fn groups_wait_for_space_and_then_continue() {
    let mut rig = nearly_full();
    for _ in 0..20 {
        rig.extend(1, 3000);
        rig.settle().unwrap();
    }
    let last = rig.state.last;
    assert!(rig.wal.is_pending() && rig.wal.durable_index() < last);
    rig.wal.retry_space();
    rig.settle().unwrap();
    assert_eq!(
        rig.wal.space(),
        Space::Full,
        "the disk should still be full"
    );
    rig.device.set_capacity(u64::MAX);
    rig.settle().unwrap();
    assert!(rig.wal.is_pending(), "the WAL must not retry on its own");
    rig.wal.retry_space();
    rig.settle().unwrap();
    assert_eq!(
        (rig.wal.durable_index(), rig.wal.space()),
        (last, Space::Ready)
    );
    let (device, state) = rig.stop();
    let (mut disk, recovered) = open(&device, options(SEGMENT));
    compare(&mut recovered.unwrap().wal, &mut disk, &state).unwrap();
}

#[test]
fn truncation_frees_space_automatically() {
    let mut rig = nearly_full();
    for round in 0..200 {
        rig.extend(1, 3000);
        rig.settle().unwrap();
        if round % 8 == 7 {
            rig.append(point(rig.state.last, 1));
            rig.settle().unwrap();
            rig.truncate_before(rig.state.last + 1);
            rig.settle().unwrap();
        }
    }
    assert_eq!(rig.wal.durable_index(), rig.state.last);
    let statistics = rig.wal.statistics();
    assert!(
        statistics.recycled > 5 && statistics.made == 2,
        "{statistics:?}"
    );
}

#[test]
fn a_new_log_on_a_full_disk_is_refused_and_leaves_nothing_behind() {
    for capacity in [0, 4096, SEGMENT - 4096] {
        let device = new_device();
        device.set_capacity(capacity);
        let error = open(&device, options(SEGMENT)).1.unwrap_err();
        assert!(
            matches!(&error, WalError::Disk(error) if error.is_no_space()),
            "{error}"
        );
        assert_eq!(device.files(), Vec::<std::path::PathBuf>::new());
        device.set_capacity(u64::MAX);
        assert!(open(&device, options(SEGMENT)).1.unwrap().created);
    }
}

#[test]
fn without_fallocate_writing_zeros_detects_a_full_disk() {
    let device = new_device();
    device.refuse_reservations();
    let mut rig = Rig::on_device(device, options(SEGMENT));
    rig.extend(40, 3000);
    rig.settle().unwrap();
    rig.device.set_capacity(rig.device.used() + SEGMENT / 2);
    for _ in 0..40 {
        rig.extend(1, 3000);
        rig.settle().unwrap();
    }
    assert_eq!(
        rig.wal.space(),
        Space::Full,
        "writing zeros should have detected the full disk"
    );
    assert!(
        rig.device
            .files()
            .iter()
            .all(|path| !path.ends_with("next.spare"))
    );
}

/// A WAL with a spare file (an old segment kept for reuse), on a copy-on-write file system that has just become full.
fn full_copy_on_write() -> Rig {
    let device = new_device();
    device.copy_on_write();
    let mut rig = Rig::on_device(device, options(SEGMENT));
    while rig.wal.statistics().segments < 4 {
        rig.extend(1, 3000);
        rig.settle().unwrap();
    }
    rig.append(point(rig.state.last, 1));
    rig.settle().unwrap();
    rig.truncate_before(rig.state.last + 1);
    rig.settle().unwrap();
    rig.device.set_capacity(rig.device.used());
    rig
}

#[test]
fn a_group_waits_for_space_on_a_full_copy_on_write_disk() {
    let mut rig = full_copy_on_write();
    let spares = |rig: &Rig| rig.device.files().len() - rig.wal.statistics().segments as usize;
    assert!(spares(&rig) > 1);
    rig.extend(1, 3000);
    rig.settle().unwrap();
    assert_eq!(
        rig.wal.durable_index(),
        rig.state.last,
        "the WAL should have deleted a spare file to free space"
    );
    // Simulate another process that uses up all space that the WAL frees.
    loop {
        rig.device.set_capacity(0);
        rig.extend(1, 3000);
        rig.settle().unwrap();
        if spares(&rig) == 1 {
            break;
        }
    }
    assert!(rig.wal.is_pending() && rig.wal.durable_index() < rig.state.last);
    assert_eq!(rig.wal.space(), Space::Full);
    rig.wal.retry_space();
    rig.settle().unwrap();
    assert_eq!(
        rig.wal.space(),
        Space::Full,
        "the disk should still be full"
    );
    // Every acknowledged record must survive a crash. Unacknowledged records may be lost.
    for image in rig.device.crash_images(100) {
        let (mut disk, recovered) = open(&image, options(SEGMENT));
        let mut wal = recovered.unwrap().wal;
        compare(
            &mut wal,
            &mut disk,
            rig.state_at(rig.wal.durable_position().0),
        )
        .unwrap();
    }
    rig.device.set_capacity(u64::MAX);
    rig.wal.retry_space();
    rig.settle().unwrap();
    assert_eq!(rig.wal.durable_index(), rig.state.last);
    let (device, state) = rig.stop();
    let (mut disk, recovered) = open(&device, options(SEGMENT));
    compare(&mut recovered.unwrap().wal, &mut disk, &state).unwrap();
}

#[test]
fn a_wal_opens_on_a_full_copy_on_write_disk() {
    let mut rig = full_copy_on_write();
    rig.extend(3, 100);
    rig.settle().unwrap();
    let state = rig.state.clone();
    let device = rig.device.clone();
    drop(rig);
    device.set_capacity(device.used());
    let (mut disk, recovered) = open(&device, options(SEGMENT));
    compare(&mut recovered.unwrap().wal, &mut disk, &state).unwrap();
}

#[test]
fn holes_in_a_sparse_copy_are_allocated() {
    let mut rig = Rig::new(SEGMENT);
    rig.extend(3, 3000);
    rig.settle().unwrap();
    let (original, state) = rig.stop();
    let copy = new_device();
    for path in original.files() {
        let bytes = original.read_file(&path).unwrap();
        let used = bytes
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |last| last + 1);
        copy.write_file(&path, &bytes[..used]);
        copy.set_length(&path, bytes.len() as u64);
    }
    assert!(copy.used() < original.used());
    let (mut disk, recovered) = open(&copy, options(SEGMENT));
    let mut wal = recovered.unwrap().wal;
    assert_eq!(copy.used(), original.used());
    compare(&mut wal, &mut disk, &state).unwrap();
}

fn with_spare_segments() -> WalOptions {
    WalOptions {
        stock: 5,
        ..options(SEGMENT)
    }
}

#[test]
fn preallocated_spares_avoid_file_creation_under_the_first_writes() {
    let mut rig = Rig::on_device(new_device(), with_spare_segments());
    // Kill the process repeatedly while the WAL preallocates its initial spare files.
    for turns in 0..30 {
        (0..turns).for_each(|_| rig.turn().unwrap());
        rig = rig.restarted(with_spare_segments());
    }
    rig.settle().unwrap();
    assert_eq!(rig.device.files().len(), 5);
    let made = rig.wal.statistics().made;
    while rig.wal.statistics().segments < 4 {
        rig.extend(1, 3000);
        rig.settle().unwrap();
    }
    assert_eq!(rig.wal.statistics().made, made);
    assert_eq!(rig.device.files().len(), 5);
    rig.restarted(with_spare_segments());
}

#[test]
fn a_failed_spare_preallocation_is_neither_reported_nor_retried() {
    let device = new_device();
    device.set_capacity(SEGMENT * 7 / 2);
    let mut rig = Rig::on_device(device, with_spare_segments());
    rig.settle().unwrap();
    assert_eq!(rig.wal.space(), Space::Ready);
    assert_eq!(rig.device.files().len(), 3);
    rig.device.set_capacity(u64::MAX);
    rig.wal.retry_space();
    rig.extend(1, 3000);
    rig.settle().unwrap();
    assert_eq!(rig.device.files().len(), 3);
}

#[test]
fn preallocated_spares_are_deleted_when_a_group_needs_space() {
    for turns in 0..30 {
        let mut rig = Rig::on_device(new_device(), with_spare_segments());
        (0..turns).for_each(|_| rig.turn().unwrap());
        rig.device.set_fault_injector(|request: &Request<'_>| {
            if request.durable && request.offset > 0 {
                IoOutcome::fault(Fault::NoSpace)
            } else {
                IoOutcome::IMMEDIATE_SUCCESS
            }
        });
        rig.extend(1, 3000);
        rig.settle().unwrap();
        assert!(rig.wal.is_pending());
        let files = rig.device.files();
        let has_spare = files
            .iter()
            .any(|path| path.extension().unwrap() == "spare");
        assert!(!has_spare, "{turns}: {files:?}");
    }
}
