//! Tests of a WAL whose segments grow and shrink with its load.

use std::cell::Cell;
use std::rc::Rc;

use reeve_engine::disk::Action;
use reeve_engine::wal::{Space, Wal};
use reeve_simulated_disk::{IoOutcome, Request, SimulatedDevice};
use reeve_tier::Random;

use super::harness::*;

const SHORTEST: u64 = 16 << 10;
const LONGEST: u64 = 132 << 10;
/// The period over which the WAL measures its load.
const WINDOW_MS: u64 = 10_000;

fn open_elastic(device: &SimulatedDevice) -> (reeve_simulated_disk::SimulatedDisk, Wal) {
    let mut disk = device.attach();
    let recovered = Wal::open(&mut disk, &directory(), elastic(SHORTEST, LONGEST));
    (disk, recovered.unwrap().wal)
}

/// A WAL with one entry.
fn elastic_rig() -> Rig {
    let device = new_device();
    let (disk, wal) = open_elastic(&device);
    let (history, appended) = Default::default();
    let mut rig = Rig::from_recovered(device, disk, wal, State::new(), &history, appended);
    write(&mut rig, 1, 100, 0);
    rig
}

fn write(rig: &mut Rig, groups: u64, bytes: usize, now_ms: u64) {
    for _ in 0..groups {
        rig.extend(1, bytes);
        rig.wal.follow_load(now_ms);
        rig.settle().unwrap();
    }
}

fn checkpoint(rig: &mut Rig) {
    rig.append(point(rig.state.last, 1));
    rig.settle().unwrap();
    rig.truncate_before(rig.state.last + 1);
    rig.settle().unwrap();
}

/// Lets `windows` quiet windows pass after `now_ms`.
fn stay_idle(rig: &mut Rig, now_ms: u64, windows: u64) {
    for second in 0..=windows * 10 {
        rig.wal.follow_load(now_ms + second * WINDOW_MS / 10);
        rig.settle().unwrap();
    }
}

fn lengths(rig: &Rig) -> Vec<u64> {
    let length = |path: std::path::PathBuf| rig.device.read_file(&path).unwrap().len() as u64;
    rig.device.files().into_iter().map(length).collect()
}

#[test]
fn files_grow_with_the_load_and_shrink_after_it() {
    let mut rig = elastic_rig();
    assert_eq!(lengths(&rig), [SHORTEST; 2]);
    write(&mut rig, 200, 3000, 0);
    assert_eq!(rig.wal.segment_space().segment, LONGEST);
    checkpoint(&mut rig);
    stay_idle(&mut rig, 0, 4);
    assert_eq!(lengths(&rig), [SHORTEST; 2]);
    let operations = rig.device.operations();
    stay_idle(&mut rig, 4 * WINDOW_MS, 10);
    assert_eq!(rig.device.operations(), operations, "an idle WAL wrote");
    // A WAL with fixed segments, as in a tool, continues from these files.
    rig.restarted(options(LONGEST));
}

#[test]
fn a_steady_load_recycles_its_files() {
    for groups_per_window in [3, 10, 30, 100] {
        let (mut rig, mut made) = (elastic_rig(), 0);
        for window in 0..20 {
            write(&mut rig, groups_per_window, 3000, window * WINDOW_MS);
            checkpoint(&mut rig);
            if window == 9 {
                made = rig.wal.statistics().made;
            }
        }
        assert_eq!(rig.wal.statistics().made, made, "{groups_per_window}");
    }
}

#[test]
fn new_segments_are_filled_with_zeros_only_for_small_groups() {
    for (groups, bytes, expects_zeros) in [(200, 3000, true), (10, 100_000, false)] {
        let device = new_device();
        let mut disk = device.attach();
        let wal = Wal::open(&mut disk, &directory(), elastic(SHORTEST, 4 * LONGEST))
            .unwrap()
            .wal;
        let (history, appended) = Default::default();
        let mut rig = Rig::from_recovered(device, disk, wal, State::new(), &history, appended);
        write(&mut rig, 1, 100, 0);
        write(&mut rig, groups, bytes, 0);
        let (made, has_zeros) = (rig.wal.statistics().made, Rc::new(Cell::new(false)));
        let seen = Rc::clone(&has_zeros);
        rig.device.set_fault_injector(move |request: &Request<'_>| {
            seen.set(seen.get() || (request.action == Action::Write && !request.durable));
            IoOutcome::IMMEDIATE_SUCCESS
        });
        write(&mut rig, groups, bytes, 0);
        assert!(rig.wal.statistics().made > made);
        assert_eq!(has_zeros.get(), expects_zeros, "groups of {bytes} bytes");
        rig.restarted(options(4 * LONGEST));
    }
}

#[test]
fn a_long_entry_on_a_full_disk_waits_and_costs_no_segment() {
    let mut rig = elastic_rig();
    rig.device.set_capacity(rig.device.used() + SHORTEST);
    write(&mut rig, 1, 60_000, 0);
    assert!(rig.wal.is_pending());
    assert_eq!(rig.wal.space(), Space::Full);
    assert_eq!(lengths(&rig), [SHORTEST; 2]);
    rig.device.set_capacity(u64::MAX);
    rig.wal.retry_space();
    rig.settle().unwrap();
    assert_eq!(rig.wal.durable_index(), rig.state.last);
}

#[test]
fn short_segments_are_recycled_if_longer_ones_do_not_fit() {
    let mut rig = elastic_rig();
    rig.device.set_capacity(rig.device.used() + 2 * SHORTEST);
    for _ in 0..100 {
        write(&mut rig, 2, 3000, 0);
        checkpoint(&mut rig);
        assert!(!rig.wal.is_pending());
    }
    assert!(
        !rig.events
            .contains(&reeve_engine::wal::Event::Space(Space::Full))
    );
}

#[test]
fn acknowledged_records_survive_a_crash_while_the_segment_length_changes() {
    let (mut rig, mut rng) = (elastic_rig(), Random::new(1));
    let mut lengths_seen = std::collections::BTreeSet::new();
    for step in 0..60 {
        match rng.below(8) {
            0 => rig.extend(1, 20_000 + rng.below(45_000) as usize),
            1 => checkpoint(&mut rig),
            2..5 => rig.extend(1, 3000),
            _ => {}
        }
        rig.wal.follow_load(step * WINDOW_MS / 2);
        loop {
            let operations = rig.device.operations();
            rig.wal.pump(&mut rig.disk).unwrap();
            for image in rig.device.crash_images(6) {
                let (mut disk, mut wal) = open_elastic(&image);
                let last = wal.durable_position().0;
                assert!(last >= rig.wal.durable_position().0, "step {step}");
                compare(&mut wal, &mut disk, rig.state_at(last)).unwrap();
            }
            rig.turn().unwrap();
            if rig.device.operations() == operations {
                break;
            }
        }
        rig.settle().unwrap();
        assert_eq!(rig.wal.durable_index(), rig.state.last, "step {step}");
        lengths_seen.insert(rig.wal.segment_space().segment);
    }
    assert!(lengths_seen.len() > 2, "{lengths_seen:?}");
}
