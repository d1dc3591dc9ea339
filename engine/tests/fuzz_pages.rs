//! Fuzzes everything read from a page file: tree pages, their rows, meta pages and used-page maps.
//!
//! Goal: no input makes a reader panic or read outside a page, and invalid data is reported as corruption.
//!
//! Method: pages of a real store are mutated repeatedly. All checksums are then recomputed, so that the mutations reach the
//! parsers.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::btree_support::contents::try_blocking_read;
use crate::btree_support::rig::{Rig, new_device, path};
use crate::forge::{FIRST, fix_checksums, forge};
use crate::fuzz;
use reeve_engine::apply::{Applier, ApplyTask};
use reeve_engine::btree::{Reader, TreeId, View};
use reeve_engine::command::{
    Body, Compact, DeleteRange, Encoder, Header, Interval, LeaseGrant, Put, RangeRequest,
    ValueEncoding,
};
use reeve_engine::lease::LeaseKeysTask;
use reeve_engine::mvcc::{
    Budget, Events, HashKvTask, HashTask, RangeTask, ResponseMode, Step, WatchScan,
};
use reeve_engine::pages::{OpenError, Outcome, PAGE_BYTES, PageAccessError, PageSpace};
use reeve_simulated_disk::SimulatedDevice;

/// The maximum number of entries per scan. A limit is needed because corrupt pages may refer to each other many times.
const ENTRIES: usize = 2000;
/// Maximum steps per task.
const STEPS: usize = 300;

/// The sample store with this number of puts also gets prefix-compressed leaves.
const WITH_KEY_PREFIXES: u8 = 25;

/// The encodings used for large values.
const ENCODINGS: [ValueEncoding; 3] = [
    ValueEncoding::Plain,
    ValueEncoding::Packed,
    ValueEncoding::Compressed,
];

/// A small store with rows of all kinds, as the bytes of its file.
fn sample(puts: u8) -> Vec<u8> {
    let mut rig = Rig::open(&new_device(), u64::MAX, |_| true).unwrap();
    let mut applier = Applier::open(&rig.store).unwrap();
    let (mut encoder, mut events, mut index) = (Encoder::new(), Events::new(), 0);
    let mut apply = |rig: &mut Rig, body: &Body<'_>| {
        index += 1;
        let command = encoder.encode_as(&Header::default(), body, ENCODINGS[index as usize % 3]);
        let command = command.unwrap();
        let mut task = ApplyTask::new(index, 1, &command, ResponseMode::Unwanted).unwrap();
        let budget = &mut Budget::unlimited();
        rig.write(|store| task.step(&mut applier, store, budget, &mut events))
            .unwrap();
        rig.write(|store| applier.save(store)).unwrap();
    };
    apply(&mut rig, &Body::LeaseGrant(LeaseGrant { id: 7, ttl: 60 }));
    for number in 0..puts {
        let length = if (20..23).contains(&(number % 64)) {
            5000
        } else {
            [3, 64, 90, 300][usize::from(number) % 4]
        };
        let key = [&b"key"[..], &[number % 9]].concat();
        let key = if number % 8 == 7 {
            [b'k'; 1300].to_vec()
        } else {
            key
        };
        apply(
            &mut rig,
            &Body::Put(Put {
                key: &key,
                value: &vec![number; length],
                lease: if number % 3 == 0 { 7 } else { 0 },
                ..Put::default()
            }),
        );
    }
    if puts == WITH_KEY_PREFIXES {
        rig.write(crate::btree_support::enable_prefix_compression)
            .unwrap();
        for number in 0..300 {
            let key = format!("{number:064}");
            apply(
                &mut rig,
                &Body::Put(Put {
                    key: key.as_bytes(),
                    ..Put::default()
                }),
            );
        }
    }
    let (key, range_end) = (&b"key\x01"[..], &b"key\x04"[..]);
    apply(
        &mut rig,
        &Body::DeleteRange(DeleteRange {
            key,
            range_end,
            prev_kv: false,
        }),
    );
    apply(
        &mut rig,
        &Body::Compact(Compact {
            revision: 4,
            physical: false,
        }),
    );
    rig.store.publish();
    rig.checkpoint(index);
    rig.device.read_file(&path()).unwrap()
}

/// The tree pages and overflow pages of a sample file, in file order.
fn pages(file: &[u8]) -> Vec<u8> {
    let pages = &file[FIRST * PAGE_BYTES..];
    let end = pages.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    pages[..end.next_multiple_of(PAGE_BYTES)].to_vec()
}

/// Runs a read. Returns a result code, and the value on success. The code is 0 for success, 1 for a corrupt page and 2 for a bad
/// record.
fn try_read<T>(space: &PageSpace, mut read: impl FnMut() -> Outcome<T>) -> (u64, Option<T>) {
    for _ in 0..10_000 {
        match read() {
            Ok(found) => return (0, Some(found)),
            Err(PageAccessError::NeedPages(faults)) => {
                if space.load_pages(&faults).is_err() {
                    return (1, None);
                }
            }
            Err(PageAccessError::Damage(_)) => return (1, None),
            Err(PageAccessError::BadRecord(_)) => return (2, None),
            Err(error) => panic!("{error}"),
        }
    }
    panic!("the read makes no progress")
}

fn walk(reader: &Reader, tree: TreeId) -> u64 {
    let (space, view) = (reader.space(), reader.view());
    let mut cursor = view.cursor(tree);
    let (mut code, mut entry) = try_read(space, || cursor.first());
    for step in 0..ENTRIES {
        let Some(Some(current)) = entry else { break };
        let (key_code, key) = try_read(space, || current.key());
        let (blob_code, _) = try_read(space, || current.record().blob());
        code |= key_code | blob_code;
        if let Some(key) = key.as_deref().filter(|_| step % 16 == 0) {
            code |= try_read(space, || view.get(tree, key).map(|_| ())).0;
            code |= try_read(space, || view.count_live(tree, b"", Some(key))).0;
            let mut other = view.cursor(tree);
            code |= try_read(space, || other.seek_at_or_before(key).map(|_| ())).0;
            code |= try_read(space, || other.previous().map(|_| ())).0;
            code |= try_read(space, || other.next_live().map(|_| ())).0;
        }
        let next;
        (next, entry) = try_read(space, || cursor.next());
        code |= next;
    }
    code
}

/// Steps a task until it finishes, fails or reaches the step limit.
fn finish<T>(space: &PageSpace, mut step: impl FnMut(&mut Budget) -> Outcome<Step<T>>) -> u64 {
    for _ in 0..STEPS {
        match try_read(space, || step(&mut Budget::new(50))) {
            (_, Some(Step::Yield)) => {}
            (code, Some(Step::Done(_))) => return code,
            (_, Some(Step::Refused(_))) => return 3,
            (code, None) => return code,
        }
    }
    3
}

/// Reads all data through every read path.
fn read_everything(rig: &Rig) -> u64 {
    let (reader, space) = (&rig.reader, &rig.space);
    let mut kind = 0;
    let mut add_code = |code: u64| kind = kind * 4 + code;
    for tree in TreeId::ALL {
        add_code(walk(reader, tree));
    }
    add_code(try_read(space, || Applier::open(&reader.view()).map(|_| ())).0);
    let everything = RangeRequest {
        key: b"\0",
        range_end: b"\0",
        ..RangeRequest::default()
    };
    for revision in [0, 5, 9] {
        let request = RangeRequest {
            revision,
            ..everything
        };
        let mut task = RangeTask::new(request);
        add_code(finish(space, |budget| {
            task.step(&reader.view(), budget, &mut |_| {})
        }));
    }
    let mut task = RangeTask::new(RangeRequest {
        count_only: true,
        revision: 6,
        ..everything
    });
    add_code(finish(space, |budget| {
        task.step(&reader.view(), budget, &mut |_| {})
    }));
    let (mut hash, mut kv, mut keys) = (HashTask::new(), HashKvTask::new(0), LeaseKeysTask::new(7));
    add_code(finish(space, |budget| hash.step(&reader.view(), budget)));
    add_code(finish(space, |budget| kv.step(&reader.view(), budget)));
    add_code(finish(space, |budget| {
        keys.step(&reader.view(), budget, &mut |_| {})
    }));
    let mut scan = WatchScan::new(Interval::From(b"\0"), 5, 100, 50);
    add_code(finish(space, |budget| {
        scan.step(&reader.view(), budget, &mut |_| {})
    }));
    kind
}

fn open_and_read(file: &[u8]) -> u64 {
    let device = SimulatedDevice::new();
    device.write_file(&path(), file);
    match Rig::open_any(&device) {
        Ok(rig) => read_everything(&rig),
        Err(OpenError::Damage { .. }) => 1,
        Err(OpenError::NoCheckpoint { .. }) => 2,
        Err(OpenError::Unknown { .. }) => 3,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn mutated_tree_pages() {
    let seeds = [3, 24, WITH_KEY_PREFIXES, 90, 200].map(|puts| pages(&sample(puts)));
    let code = open_and_read(&forge(&seeds[1]));
    assert_eq!(code, 0, "intact pages must be readable");
    fuzz::run("tree pages", &seeds, |input| open_and_read(&forge(input)));
}

#[test]
fn mutated_meta_pages_and_maps() {
    let file = sample(24);
    let seed = file[..FIRST * PAGE_BYTES].to_vec();
    fuzz::run("meta pages", &[seed], |input| {
        let mut file = file[..(FIRST + 16) * PAGE_BYTES].to_vec();
        let length = input.len().min(FIRST * PAGE_BYTES);
        file[..length].copy_from_slice(&input[..length]);
        fix_checksums(&mut file);
        open_and_read(&file)
    });
}

/// Checks that `forge` keeps valid pages readable. Otherwise the fuzzer's mutations would never reach the parsers.
#[test]
fn forged_files_are_read() {
    for puts in [3, 24, 90, 200] {
        let device = SimulatedDevice::new();
        device.write_file(&path(), &forge(&pages(&sample(puts))));
        let rig = Rig::open_any(&device).unwrap();
        let view = rig.reader.view();
        let live = try_blocking_read(&rig.space, || view.count_live(TreeId::Keys, b"", None));
        assert!(live.unwrap() > 0);
    }
}

#[test]
fn a_reference_without_a_generation_is_corruption() {
    let mut pages = pages(&sample(200));
    let leaves = pages
        .chunks_mut(PAGE_BYTES)
        .filter(|page| page[4] == 0 && page[5] == 1);
    assert!(leaves.map(|page| page[8..16].fill(0)).count() > 1);
    assert_ne!(open_and_read(&forge(&pages)), 0);
    let mut file = sample(24);
    // Clear the generation of a root reference in the newer meta page. Erase the other meta page, so that opening cannot fall back
    // to it.
    file[128 + 4..128 + 10].fill(0);
    file[PAGE_BYTES..2 * PAGE_BYTES].fill(0);
    fix_checksums(&mut file);
    assert_eq!(open_and_read(&file), 2);
}

#[test]
fn a_meta_page_with_impossible_numbers_is_refused() {
    // The offsets in a meta page of the checkpoint's generation and of the root's stamp (its sequence number).
    for at in [8, 16] {
        let mut file = sample(3);
        file[at..at + 8].fill(0xff);
        file[PAGE_BYTES..2 * PAGE_BYTES].fill(0);
        fix_checksums(&mut file);
        assert_eq!(open_and_read(&file), 2);
    }
}
