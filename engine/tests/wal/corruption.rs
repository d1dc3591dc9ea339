//! WAL corruption tests: a bit is flipped in every byte, each segment is truncated at every length (both only for a sample by
//! default, see `effort`), and every block is copied over every other. Either all acknowledged records are recovered exactly, or
//! opening fails and names the file.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use reeve_engine::disk::BLOCK_BYTES;
use reeve_engine::wal::{Corruption, Notice, WalError};
use reeve_simulated_disk::{IoOutcome, Request, SimulatedDevice};

use super::harness::*;
use crate::effort::stride;

const BLOCK: u64 = BLOCK_BYTES as u64;

/// A closed WAL and the positions of its groups. A group is the set of records that are written and fsynced together.
struct Store {
    device: SimulatedDevice,
    history: BTreeMap<u64, State>,
    /// The file, start offset and end offset of each group, in order.
    groups: Vec<(PathBuf, u64, u64)>,
    sealed: bool,
}

/// A WAL with a few segments, a prepared next segment, and spare files. Some segments are recycled, and still contain stale blocks.
fn store(sealed: bool) -> Store {
    let mut rig = Rig::new(SMALL_SEGMENT);
    let groups = Rc::new(RefCell::new(Vec::new()));
    let recorded = Rc::clone(&groups);
    rig.device.set_fault_injector(move |request: &Request<'_>| {
        if request.durable && request.offset > 0 {
            let path = request.path.to_path_buf();
            recorded
                .borrow_mut()
                .push((path, request.offset, request.offset + request.length));
        }
        IoOutcome::IMMEDIATE_SUCCESS
    });
    for round in 0..14 {
        rig.extend(1, 700 + 450 * (round % 5));
        rig.append(vote(1, 1, round as u64));
        rig.settle().unwrap();
        if round == 9 {
            let last = rig.state.last;
            rig.append(point(last - 1, 1));
            rig.settle().unwrap();
            rig.truncate_before(last);
            rig.settle().unwrap();
        }
    }
    // Write until the current segment is a recycled one, which has stale blocks after the last group.
    while rig.wal.statistics().recycled < 2 {
        rig.extend(1, 100);
        rig.settle().unwrap();
    }
    rig.extend(1, 3000);
    rig.settle().unwrap();
    if sealed {
        rig.wal.seal();
        rig.settle().unwrap();
    }
    assert!(
        rig.wal.statistics().segments >= 3,
        "{:?}",
        rig.wal.statistics()
    );
    let (device, history) = (rig.device.copy(), rig.history.clone());
    let groups = groups.borrow().clone();
    let live = |(path, ..): &&(PathBuf, u64, u64)| device.read_file(path).is_some();
    let groups = groups.iter().filter(live).cloned().collect();
    Store {
        device,
        history,
        groups,
        sealed,
    }
}

/// The allowed results of opening a corrupt WAL.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Recovery {
    Intact,
    LastGroupTruncated,
    /// The last group is lost without a notice, because recovery cannot distinguish this case from a crash before the group was
    /// written.
    LastGroupLost,
    Refused,
}

impl Store {
    fn segments(&self) -> Vec<PathBuf> {
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|suffix| suffix == "wal");
        self.device.files().into_iter().filter(is_segment).collect()
    }

    fn last_group(&self) -> u64 {
        let unsealed = *self.history.last_key_value().unwrap().0;
        unsealed + u64::from(self.sealed)
    }

    fn state_at(&self, group: u64) -> &State {
        self.history.range(..=group).next_back().unwrap().1
    }

    /// The group that a byte belongs to, counted from the end: 0 is the last one.
    fn group_of(&self, path: &Path, offset: u64) -> Option<usize> {
        let holds =
            |group: &&(PathBuf, u64, u64)| group.0 == path && (group.1..group.2).contains(&offset);
        let position = self.groups.iter().position(|group| holds(&group))?;
        Some(self.groups.len() - 1 - position)
    }

    /// Opens a corrupt copy and checks the result against the model.
    fn recover(&self, corrupt: &SimulatedDevice, what: &str) -> Recovery {
        let (mut disk, recovered) = open(corrupt, options(SMALL_SEGMENT));
        let mut recovered = match recovered {
            Ok(recovered) => recovered,
            Err(WalError::Damaged(_)) => return Recovery::Refused,
            Err(error) => panic!("{what}: {error}"),
        };
        let last = recovered.wal.durable_position().0;
        let result = compare(&mut recovered.wal, &mut disk, self.state_at(last));
        result.unwrap_or_else(|error| panic!("{what}: {error}"));
        if last == self.last_group() {
            return Recovery::Intact;
        }
        assert_eq!(
            last + 1,
            self.last_group(),
            "{what}: more than the last group was lost"
        );
        let reports_torn_tail = |notice: &Notice| matches!(notice, Notice::TornTail { group, .. } if *group == last + 1);
        if recovered.notices.iter().any(reports_torn_tail) {
            Recovery::LastGroupTruncated
        } else {
            Recovery::LastGroupLost
        }
    }

    /// The expected result when this byte is corrupt.
    fn expected(&self, path: &Path, offset: u64) -> Recovery {
        if path.extension().is_none_or(|suffix| suffix != "wal") {
            return Recovery::Intact;
        }
        match self.group_of(path, offset) {
            _ if offset < BLOCK => Recovery::Refused,
            None => Recovery::Intact,
            Some(0) => Recovery::LastGroupTruncated,
            Some(_) => Recovery::Refused,
        }
    }

    fn corruption_of(&self, corrupt: &SimulatedDevice) -> Corruption {
        match open(corrupt, options(SMALL_SEGMENT)).1.unwrap_err() {
            WalError::Damaged(corruption) => corruption,
            other => panic!("{other}"),
        }
    }
}

#[test]
fn every_flipped_bit_is_harmless_or_reported() {
    for sealed in [false, true] {
        let store = store(sealed);
        let mut counts = BTreeMap::new();
        for path in store.device.files() {
            for offset in (0..SMALL_SEGMENT).step_by(stride()) {
                let copy = store.device.copy();
                assert!(copy.flip_bit(&path, offset * 8 + offset % 8));
                let what = format!("{} byte {offset}", path.display());
                let recover = store.recover(&copy, &what);
                assert_eq!(recover, store.expected(&path, offset), "{what}");
                if recover == Recovery::Refused {
                    let corruption = store.corruption_of(&copy);
                    assert_eq!(
                        (&corruption.path, corruption.offset),
                        (&path, offset / BLOCK * BLOCK)
                    );
                    let untouched = copy.files().iter().all(|file| {
                        *file == path || copy.read_file(file) == store.device.read_file(file)
                    });
                    assert!(untouched && copy.files() == store.device.files());
                }
                *counts.entry(recover).or_insert(0) += 1;
            }
        }
        println!("sealed {sealed}: {counts:?}");
        let [refused, intact] =
            [Recovery::Refused, Recovery::Intact].map(|result| counts[&result] * stride());
        assert!(refused > 40_000 && intact > 10_000);
        if sealed {
            // The last group is the seal, which marks a clean shutdown and holds no data, so losing it loses nothing.
            let (last, before) = (store.last_group(), store.last_group() - 1);
            assert_eq!(store.state_at(last), store.state_at(before));
        }
    }
}

#[test]
fn every_truncation_is_reported() {
    let store = store(false);
    for path in store.segments() {
        for length in (0..SMALL_SEGMENT).step_by(stride()) {
            let copy = store.device.copy();
            assert!(copy.set_length(&path, length));
            let corruption = store.corruption_of(&copy);
            assert_eq!(
                (&corruption.path, corruption.offset),
                (&path, length),
                "{corruption}"
            );
        }
        let copy = store.device.copy();
        copy.set_length(&path, SMALL_SEGMENT + 1);
        assert_eq!(
            store.corruption_of(&copy).path,
            path,
            "an overlong file must be reported as corrupt"
        );
    }
}

#[test]
fn a_spare_file_of_any_length_is_harmless() {
    let store = store(true);
    let spares: Vec<_> = store
        .device
        .files()
        .into_iter()
        .filter(|path| !store.segments().contains(path))
        .collect();
    assert!(!spares.is_empty());
    for path in spares {
        for length in (0..SMALL_SEGMENT).step_by(101).chain([SMALL_SEGMENT + 7]) {
            let copy = store.device.copy();
            copy.set_length(&path, length);
            assert_eq!(store.recover(&copy, "spare"), Recovery::Intact);
        }
    }
}

#[test]
fn a_missing_segment_is_reported() {
    let store = store(false);
    let segments = store.segments();
    for path in &segments[1..segments.len() - 1] {
        let copy = store.device.copy();
        assert!(copy.remove_file(path));
        let corruption = store.corruption_of(&copy);
        assert_eq!(corruption.path, *path);
    }
    // A missing oldest segment cannot be distinguished from log truncation. The WAL opens with a higher first index.
    let copy = store.device.copy();
    copy.remove_file(&segments[0]);
    let (_disk, recovered) = open(&copy, options(SMALL_SEGMENT));
    let intact = open(&store.device.copy(), options(SMALL_SEGMENT))
        .1
        .unwrap()
        .wal;
    assert!(recovered.unwrap().wal.first_index() > intact.first_index());
}

#[test]
fn a_misplaced_block_is_detected() {
    for sealed in [false, true] {
        let store = store(sealed);
        let files = store.device.files();
        let blocks: Vec<(&PathBuf, u64)> = files
            .iter()
            .flat_map(|path| (0..SMALL_SEGMENT / BLOCK).map(move |block| (path, block * BLOCK)))
            .collect();
        let bytes: BTreeMap<&PathBuf, Vec<u8>> = files
            .iter()
            .map(|path| (path, store.device.read_file(path).unwrap()))
            .collect();
        let (mut refused, mut intact) = (0, 0);
        for (from, start) in &blocks {
            for (to, at) in &blocks {
                let source = &bytes[from][*start as usize..(*start + BLOCK) as usize];
                let target = &bytes[to][*at as usize..(*at + BLOCK) as usize];
                let copy = store.device.copy();
                let mut image = bytes[to].clone();
                image[*at as usize..(*at + BLOCK) as usize].copy_from_slice(source);
                copy.write_file(to, &image);
                let what = format!("{} {start} to {} {at}", from.display(), to.display());
                let recover = store.recover(&copy, &what);
                refused += u32::from(recover == Recovery::Refused);
                intact += u32::from(recover == Recovery::Intact);
                if source != target && store.expected(to, *at) == Recovery::Refused {
                    assert_eq!(recover, Recovery::Refused, "{what}");
                }
            }
        }
        println!("sealed {sealed}: {refused} misplaced blocks refused, {intact} harmless");
        assert!(refused > 100 && intact > 100);
    }
}

#[test]
fn a_group_lost_before_a_seal_is_corruption() {
    let store = store(true);
    let (path, start, end) = &store.groups[store.groups.len() - 2];
    let copy = store.device.copy();
    for offset in *start..*end {
        copy.corrupt(path, offset, |byte| byte.fill(0));
    }
    let corruption = store.corruption_of(&copy);
    assert_eq!((&corruption.path, corruption.offset), (path, *start));
    assert!(corruption.what.contains("later group"), "{corruption}");
}

#[test]
fn a_torn_tail_is_truncated_permanently() {
    let store = store(false);
    let (path, start, end) = store.groups.last().unwrap();
    let copy = store.device.copy();
    copy.corrupt(path, end - 1, |byte| byte[0] ^= 1);
    let (_disk, recovered) = open(&copy, options(SMALL_SEGMENT));
    let mut notices = recovered.unwrap().notices;
    notices.retain(|notice| matches!(notice, Notice::TornTail { .. }));
    let last_index = store.state_at(store.last_group() - 1).last;
    let group = store.last_group();
    let (from, to) = (*start, *end);
    assert_eq!(
        notices,
        [Notice::TornTail {
            path: path.clone(),
            from,
            to,
            group,
            last_index
        }]
    );
    let text = notices[0].to_string();
    assert!(text.contains(&format!("bytes {start} to {end}")), "{text}");
    let (_disk, recovered) = open(&copy, options(SMALL_SEGMENT));
    let notices = recovered.unwrap().notices;
    assert!(
        !notices
            .iter()
            .any(|notice| matches!(notice, Notice::TornTail { .. })),
        "{notices:?}"
    );
}
