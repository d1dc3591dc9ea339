//! Truncates a small page file at every length and corrupts every byte, or a sample of them (see `effort`).
//!
//! Goal: either the store opens with exactly the contents of a checkpoint, or opening or reading it fails with an error that names
//! the corrupt page. The store never returns wrong data or panics. Verifying all trees finds every corrupt byte in a used page.
//!
//! Method: each case runs on a copy of a file that has two checkpoints and every kind of page. The copy is opened once at each
//! checkpoint.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::btree_support::contents::{Contents, contents_of, get_each, read_all};
use crate::btree_support::rig::{Rig, new_device, path};
use crate::effort;
use reeve_engine::btree::TreeId;
use reeve_engine::pages::{Corruption, OpenError, PAGE_BYTES};
use reeve_simulated_disk::SimulatedDevice;
use std::collections::{BTreeMap, BTreeSet};

const CACHE_BYTES: u64 = 64 << 20;

/// A page file, and the applied index and contents of each of its two checkpoints.
struct Sample {
    file: Vec<u8>,
    older: (u64, Contents),
    newer: (u64, Contents),
}

fn put(rig: &mut Rig, tree: TreeId, key: &[u8], inline: &[u8], blob: Option<&[u8]>) {
    let live = !key.len().is_multiple_of(3);
    rig.write(|store| store.insert(tree, key, inline, blob, live))
        .unwrap();
}

/// A file with plain and prefix-compressed leaves, an inner page, overflow pages for long keys and values, and two checkpoints that
/// share some pages. The file is truncated after its last used page.
fn sample() -> Sample {
    let mut rig = Rig::open(&new_device(), CACHE_BYTES, |_| true).unwrap();
    for number in 0..30_u8 {
        let key = format!("key {number:03}");
        put(&mut rig, TreeId::Keys, key.as_bytes(), &[number; 400], None);
    }
    put(
        &mut rig,
        TreeId::Revisions,
        b"first",
        b"1",
        Some(&[7; 9000]),
    );
    put(
        &mut rig,
        TreeId::Revisions,
        &[b'k'; 1500],
        b"2",
        Some(b"small"),
    );
    rig.store.publish();
    rig.checkpoint(5);
    let older = contents_of(&rig.store, &rig.space);
    // A row in `facts` enables prefix compression, so the leaf that splits next is compressed.
    put(&mut rig, TreeId::Facts, b"fact", b"", None);
    // Descending order, because an appended key would start a new leaf instead of splitting the full one.
    for number in (28..33_u8).rev() {
        let key = format!("key {number:03}");
        put(
            &mut rig,
            TreeId::Keys,
            key.as_bytes(),
            &[!number; 1000],
            None,
        );
    }
    assert!(rig.remove(b"key 001").unwrap());
    rig.store.publish();
    rig.checkpoint(9);
    let newer = contents_of(&rig.store, &rig.space);
    rig.store.verify().unwrap();
    let mut file = rig.device.read_file(&path()).unwrap();
    let used = file.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    file.truncate(used.next_multiple_of(PAGE_BYTES));
    Sample {
        file,
        older: (5, older),
        newer: (9, newer),
    }
}

/// The result of reading a corrupt file.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Found {
    Older,
    Newer,
    /// Opening the file fails and reports this page as corrupt.
    Refused(u32),
    /// The requested checkpoint is unavailable.
    NoCheckpoint,
    /// The file opens, but reading it reports this page as corrupt.
    Corrupt(u32),
}

/// The number of the reported page. Also checks that the reported offset is the offset of that page.
fn reported_page(damage: &Corruption) -> u32 {
    assert_eq!(damage.offset, damage.page.offset(), "{damage}");
    damage.page.0
}

/// Opens the file at the newest checkpoint with an applied index of at most `limit`, and reads all records.
fn read_file(sample: &Sample, device: &SimulatedDevice, limit: u64) -> Found {
    let rig = match Rig::open(device, CACHE_BYTES, |applied| applied <= limit) {
        Ok(rig) => rig,
        Err(OpenError::Damage { damage, .. }) => return Found::Refused(reported_page(&damage)),
        Err(OpenError::NoCheckpoint { .. } | OpenError::NotContinued { .. }) => {
            return Found::NoCheckpoint;
        }
        Err(error) => panic!("{error}"),
    };
    let (expected, found) = match rig.opened_at {
        5 => (&sample.older.1, Found::Older),
        9 => (&sample.newer.1, Found::Newer),
        other => panic!("no checkpoint has the index {other}"),
    };
    let verified = rig.store.verify();
    let read = read_all(&rig.store, &rig.space, expected);
    get_each(&rig.store, &rig.space, expected);
    match (verified, read) {
        (Ok(_), Ok(())) => found,
        (Err(verified), Err(read)) => {
            assert_eq!(
                verified.page, read.page,
                "verification reports {verified}, but a read reports {read}"
            );
            Found::Corrupt(reported_page(&read))
        }
        (verified, read) => panic!("verify returned {verified:?}, the scan {read:?}"),
    }
}

/// Reads the file at the newest checkpoint and at the previous one.
fn read_both_checkpoints(sample: &Sample, device: &SimulatedDevice) -> [Found; 2] {
    // Use a copy, because opening a file at the older checkpoint erases the newer one.
    let newest = read_file(sample, &device.copy(), u64::MAX);
    [newest, read_file(sample, device, sample.older.0)]
}

/// How many of `0..numbers` are tested.
fn tested_count(numbers: usize) -> u64 {
    numbers.div_ceil(effort::stride()) as u64
}

/// Runs `case` for the tested numbers below `end`, and counts how often each result occurs. The work is spread over one thread per
/// core, and each thread builds its own sample.
fn for_all<T: Ord + Send>(
    end: usize,
    case: impl Fn(&Sample, &SimulatedDevice, usize) -> T + Sync,
) -> BTreeMap<T, u64> {
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    let count = |first: usize| {
        let (sample, device, mut counts) =
            (sample(), SimulatedDevice::new(), BTreeMap::<T, u64>::new());
        device.write_file(&path(), &sample.file);
        let numbers = (0..end).step_by(effort::stride());
        for number in numbers.skip(first).step_by(cores) {
            *counts
                .entry(case(&sample, &device.copy(), number))
                .or_default() += 1;
        }
        counts
    };
    let mut all = BTreeMap::new();
    std::thread::scope(|scope| {
        let count = &count;
        let threads: Vec<_> = (0..cores)
            .map(|first| scope.spawn(move || count(first)))
            .collect();
        for thread in threads {
            for (found, cases) in thread.join().unwrap() {
                *all.entry(found).or_default() += cases;
            }
        }
    });
    all
}

/// Finds the pages that a checkpoint uses, by corrupting each page in turn. Returns the pages whose corruption is detected on
/// opening (the used-page map), and those whose corruption is detected on reading (the trees).
fn pages_of(sample: &Sample, limit: u64) -> (BTreeSet<u32>, BTreeSet<u32>) {
    let (mut refused, mut corrupt) = (BTreeSet::new(), BTreeSet::new());
    for page in 2..(sample.file.len() / PAGE_BYTES) as u32 {
        let device = SimulatedDevice::new();
        device.write_file(&path(), &sample.file);
        device.flip_bit(&path(), u64::from(page) * PAGE_BYTES as u64 * 8);
        match read_file(sample, &device, limit) {
            Found::Refused(reported) => assert!(reported == page && refused.insert(page)),
            // Corruption in a sequence of overflow pages is reported with the number of the first of them.
            Found::Corrupt(reported) => assert!(reported <= page && corrupt.insert(page)),
            _ => {}
        }
    }
    (refused, corrupt)
}

#[test]
fn the_sample_holds_every_kind_of_page() {
    let sample = sample();
    println!("{} pages", sample.file.len() / PAGE_BYTES);
    let (maps, newer) = pages_of(&sample, u64::MAX);
    let (older_maps, older) = pages_of(&sample, sample.older.0);
    assert_eq!((maps.len(), older_maps.len()), (2, 2));
    assert!(maps.is_disjoint(&older_maps));
    assert!(newer.intersection(&older).count() >= 3 && newer != older);
    assert!(newer.len() >= 8 && older.len() >= 7);
    // A compressed leaf ends with the common prefix of its keys.
    let is_compressed =
        |page: &u32| sample.file[..(*page as usize + 1) * PAGE_BYTES].ends_with(b"key 0");
    assert!(newer.iter().any(is_compressed) && !older.iter().any(is_compressed));
}

#[test]
fn every_corrupt_byte_is_detected_or_harmless() {
    let sample = sample();
    let (maps, newer) = pages_of(&sample, u64::MAX);
    let (older_maps, older) = pages_of(&sample, sample.older.0);
    let counts = for_all(sample.file.len(), |thread_sample, device, at| {
        let change = 1 + (at % 255) as u8;
        device.corrupt(&path(), at as u64, |byte| byte[0] ^= change);
        let page = (at / PAGE_BYTES) as u32;
        let found = read_both_checkpoints(thread_sample, device);
        let expect = |maps: &BTreeSet<u32>, trees: &BTreeSet<u32>, found: Found, intact: Found| {
            match found {
                Found::Refused(reported) => assert!(maps.contains(&page) && reported == page),
                Found::Corrupt(reported) => assert!(trees.contains(&page) && reported <= page),
                _ => assert!(found == intact && !maps.contains(&page) && !trees.contains(&page)),
            }
        };
        match (page, found) {
            // If one meta page is lost, the other checkpoint remains.
            (0 | 1, [Found::Older, Found::Older] | [Found::Newer, Found::NoCheckpoint]) => {}
            (0 | 1, _) => panic!("byte {at}: {found:?}"),
            _ => {
                expect(&maps, &newer, found[0], Found::Newer);
                expect(&older_maps, &older, found[1], Found::Older);
            }
        }
        found
    });
    println!("{counts:?}");
    let (newer, older) = (
        counts[&[Found::Newer, Found::NoCheckpoint]],
        counts[&[Found::Older, Found::Older]],
    );
    assert_eq!(newer + older, tested_count(2 * PAGE_BYTES));
    assert!(newer.abs_diff(older) <= 1);
}

#[test]
fn every_truncation_is_detected_or_harmless() {
    let sample = sample();
    let last_of = |limit| {
        let (maps, trees) = pages_of(&sample, limit);
        maps.into_iter().chain(trees).max().unwrap() as usize
    };
    let ends = [u64::MAX, sample.older.0].map(|limit| (last_of(limit) + 1) * PAGE_BYTES);
    let counts = for_all(sample.file.len() + 1, |thread_sample, device, length| {
        device.set_length(&path(), length as u64);
        let found = read_both_checkpoints(thread_sample, device);
        for ((end, found), intact) in ends.iter().zip(found).zip([Found::Newer, Found::Older]) {
            match found {
                Found::Refused(page) => {
                    assert!(length < *end && length < (page as usize + 1) * PAGE_BYTES)
                }
                _ => assert!(
                    found == intact && length >= *end,
                    "truncated to {length} bytes: {found:?}"
                ),
            }
        }
        found.map(|found| matches!(found, Found::Refused(_)))
    });
    println!("{counts:?}");
    assert_eq!(
        counts[&[true, true]],
        tested_count(*ends.iter().min().unwrap())
    );
}

#[test]
fn misplaced_pages_are_detected() {
    let sample = sample();
    let (_, newer) = pages_of(&sample, u64::MAX);
    let pages: Vec<u32> = newer.into_iter().collect();
    let bytes = |page: u32| page as usize * PAGE_BYTES..(page as usize + 1) * PAGE_BYTES;
    for &to in &pages {
        for from in 2..(sample.file.len() / PAGE_BYTES) as u32 {
            let mut file = sample.file.clone();
            if file[bytes(to)] == file[bytes(from)] {
                continue;
            }
            file.copy_within(bytes(from), to as usize * PAGE_BYTES);
            let device = SimulatedDevice::new();
            device.write_file(&path(), &file);
            let found = read_file(&sample, &device, u64::MAX);
            assert!(
                matches!(found, Found::Corrupt(reported) if reported <= to),
                "page {from} copied over page {to}: {found:?}"
            );
        }
    }
}
