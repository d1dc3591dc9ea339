//! Tests that small groups do not stay in the segments that heavy load has left unfilled.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;

use reeve_engine::disk::{Action, BLOCK_BYTES, Disk};
use reeve_engine::wal::Wal;
use reeve_simulated_disk::{IoOutcome, Request, SimulatedDevice, SimulatedDisk};

use super::harness::*;

const SEGMENT: u64 = 1 << 20;
const LARGE: usize = 80_000;
const SMALL: usize = 300;

fn open_elastic(device: &SimulatedDevice) -> (SimulatedDisk, Wal) {
    let mut disk = device.attach();
    let recovered = Wal::open(&mut disk, &directory(), elastic(SEGMENT / 4, SEGMENT));
    (disk, recovered.unwrap().wal)
}

struct Write {
    path: PathBuf,
    offset: u64,
    length: u64,
    is_commit: bool,
}

/// A WAL that records how much of each file was written.
struct Observed {
    rig: Rig,
    writes: Rc<RefCell<Vec<Write>>>,
    /// The end of the written part, by file number.
    ends: BTreeMap<u64, u64>,
    checks_crashes: bool,
}

impl Observed {
    /// A WAL that has just started an unfilled segment, and whose next segment is unfilled too.
    fn flooded() -> Self {
        let device = new_device();
        let (disk, wal) = open_elastic(&device);
        let first = device.file_number(&device.files()[0]).unwrap();
        let writes = Rc::new(RefCell::new(Vec::new()));
        let seen = Rc::clone(&writes);
        device.set_fault_injector(move |request: &Request<'_>| {
            let is_identity = request.durable && request.offset == 0;
            if request.action == Action::Write && !is_identity {
                seen.borrow_mut().push(Write {
                    path: request.path.to_path_buf(),
                    offset: request.offset,
                    length: request.length,
                    is_commit: request.durable,
                });
            }
            IoOutcome::IMMEDIATE_SUCCESS
        });
        let (history, appended) = Default::default();
        let mut observed = Observed {
            rig: Rig::from_recovered(device, disk, wal, State::new(), &history, appended),
            writes,
            ends: BTreeMap::from([(first, SEGMENT / 4)]),
            checks_crashes: false,
        };
        observed.commit(40, LARGE);
        while observed.rig.wal.segment_space().left < SEGMENT / 4 * 3 {
            observed.commit(1, LARGE);
        }
        observed
    }

    /// Commits `groups` groups, and returns how many of them were the first write to their block.
    fn commit(&mut self, groups: u64, bytes: usize) -> u64 {
        let mut first_writes = 0;
        for _ in 0..groups {
            self.rig.extend(1, bytes);
            self.rig.wal.follow_load(0);
            while self.rig.wal.is_pending() || self.rig.disk.outstanding() > 0 {
                self.rig.turn().unwrap();
                first_writes += self.record_writes();
                if self.checks_crashes {
                    self.check_crashes();
                }
            }
        }
        first_writes
    }

    fn record_writes(&mut self) -> u64 {
        let mut first_writes = 0;
        for write in self.writes.take() {
            let is_segment = write.path.extension().is_some_and(|name| name == "wal");
            assert_eq!(is_segment, write.is_commit, "only spare files get zeros");
            let file = self.rig.device.file_number(&write.path).unwrap();
            let end = self.ends.entry(file).or_default();
            assert!(
                write.is_commit || write.offset == *end,
                "zeros must continue the written part"
            );
            first_writes += u64::from(write.is_commit && write.offset >= *end);
            *end = (*end).max(write.offset + write.length);
        }
        first_writes
    }

    fn check_crashes(&self) {
        for image in self.rig.device.crash_images(3) {
            let (mut disk, mut wal) = open_elastic(&image);
            let last = wal.durable_position().0;
            assert!(last >= self.rig.wal.durable_position().0);
            compare(&mut wal, &mut disk, self.rig.state_at(last)).unwrap();
        }
    }

    fn checkpoint(&mut self, bytes: usize) {
        self.rig.append(point(self.rig.state.last, 1));
        self.commit(1, bytes);
        self.rig.truncate_before(self.rig.state.last + 1);
    }
}

#[test]
fn small_groups_soon_overwrite_filled_blocks_and_survive_a_crash_meanwhile() {
    let mut observed = Observed::flooded();
    assert_eq!(observed.commit(5, SMALL), 5);
    let used = observed.rig.device.used();
    observed.checks_crashes = true;
    observed.commit(5, SMALL);
    observed.checks_crashes = false;
    assert_eq!(observed.commit(20, SMALL), 0);
    assert!(observed.rig.device.used() <= used + SEGMENT);
    observed.rig.restarted(options(SEGMENT));
}

#[test]
fn a_segment_that_was_left_early_is_filled_when_it_is_recycled() {
    let mut observed = Observed::flooded();
    // The short first segments would otherwise take the places of the spare files.
    observed.checkpoint(LARGE);
    observed.commit(40, LARGE);
    observed.commit(100, SMALL);
    observed.checkpoint(SMALL);
    let before = observed.rig.wal.statistics();
    while observed.rig.wal.statistics().made < before.made + 2 {
        assert_eq!(observed.commit(1, 20_000), 0);
    }
    assert!(observed.rig.wal.statistics().recycled > before.recycled);
    observed.rig.restarted(options(SEGMENT));
}

#[test]
fn an_alternating_load_at_most_doubles_the_space() {
    let mut observed = Observed::flooded();
    for _ in 0..30 {
        observed.commit(10, SMALL);
        observed.commit(6, LARGE);
    }
    let wal = &observed.rig.wal;
    let written = wal.statistics().blocks * BLOCK_BYTES as u64;
    assert!(wal.file_bytes() <= 2 * written, "{written}");
    observed.rig.restarted(options(SEGMENT));
}

#[test]
fn filling_needs_no_free_space() {
    let mut observed = Observed::flooded();
    let device = &observed.rig.device;
    device.set_capacity(device.used());
    observed.commit(10, SMALL);
    assert_eq!(observed.commit(20, SMALL), 0);
    observed.rig.restarted(options(SEGMENT));
}
