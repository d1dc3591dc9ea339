//! Tests of pages that become corrupt while the store is open.
//!
//! Goal: if a page changes after it was verified, the change is detected at the next verification. The corrupt data is never copied
//! into a page with a valid checksum, and persistent corruption is reported.
//!
//! Method: bytes are changed in the simulated memory mapping, as if the kernel had evicted the page and reread it with an error.
//! For persistent corruption, the bytes are changed in the file too.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::btree_support::rig::{Rig, path};
use reeve_engine::btree::{DefragmentTask, Reader, Scrub, TreeId, View};
use reeve_engine::disk::Operation;
use reeve_engine::pages::{PAGE_BYTES, PageAccessError, blocking};

const CACHE_BYTES: u64 = 64 << 20;
/// The initial value of every record.
const VALUE: [u8; 200] = [b'v'; 200];

fn key(number: u32) -> Vec<u8> {
    format!("key {number:05}").into_bytes()
}

/// A store with a few leaves, all clean and resident.
fn rig() -> Rig {
    let mut rig = Rig::new(CACHE_BYTES);
    fill(&mut rig);
    rig
}

fn fill(rig: &mut Rig) {
    for number in 0..2000 {
        rig.write(|store| store.insert(TreeId::Keys, &key(number), &VALUE, None, true))
            .unwrap();
    }
    rig.write(|store| {
        store.insert(
            TreeId::Revisions,
            b"large",
            b"",
            Some(&[b'b'; 50_000]),
            true,
        )
    })
    .unwrap();
    rig.store.publish();
    rig.checkpoint(1);
    rig.store.verify().unwrap();
    rig.store.unpin();
}

/// Like `rig`, but the store's pages come after thousands of free pages in the file.
fn scattered() -> Rig {
    let mut rig = Rig::new(CACHE_BYTES);
    let blob = [b'f'; 20_000];
    let filler = |number: u32| format!("filler {number}").into_bytes();
    for number in 0..1500 {
        let key = filler(number);
        rig.write(|store| store.insert(TreeId::Revisions, &key, b"", Some(&blob), true))
            .unwrap();
    }
    fill(&mut rig);
    for number in 0..1500 {
        rig.write(|store| store.remove(TreeId::Revisions, &filler(number)))
            .unwrap();
    }
    release_old_pages(&mut rig);
    rig.store.prefer_low_pages(true);
    rig
}

/// Writes more checkpoints, which frees the pages that only older checkpoints refer to.
fn release_old_pages(rig: &mut Rig) {
    for applied in 2..6 {
        rig.store.publish();
        rig.checkpoint(applied);
    }
}

/// Moves pages away from the end of the file. Returns the number of moves.
fn defragment(rig: &mut Rig) -> Result<u64, PageAccessError> {
    let mut task = DefragmentTask::new(&rig.store);
    loop {
        let moved = rig.write(|store| task.step(store, 16))?;
        rig.store.publish();
        if let Some(moved) = moved {
            return Ok(moved);
        }
    }
}

/// The offset of the only occurrence of `bytes` in the file.
fn offset_of(rig: &Rig, bytes: &[u8]) -> usize {
    let file = rig.device.read_file(&path()).unwrap();
    let mut windows_left = file.windows(bytes.len()).enumerate();
    let offset = windows_left.find(|(_, window)| *window == bytes).unwrap().0;
    assert!(windows_left.all(|(_, window)| window != bytes));
    offset
}

fn value(rig: &mut Rig, number: u32) -> Result<Option<Vec<u8>>, PageAccessError> {
    rig.read_with_retry(|reader: &Reader| {
        let view = reader.view();
        let found = view.get(TreeId::Keys, &key(number))?;
        Ok(found.map(|record| record.inline().to_vec()))
    })
}

fn corrupt_page(error: &PageAccessError) -> usize {
    let PageAccessError::Damage(corruption) = error else {
        panic!("{error}")
    };
    corruption.page.0 as usize
}

#[test]
fn a_write_does_not_give_a_corrupt_page_a_valid_checksum() {
    let mut rig = rig();
    let offset = offset_of(&rig, &key(1000));
    // Corrupt the value that follows the key.
    rig.flip_mapped_bit(offset + 50);
    rig.write(|store| store.insert(TreeId::Keys, &key(1001), b"new", None, true))
        .unwrap();
    rig.store.publish();
    assert_eq!(value(&mut rig, 1000).unwrap().unwrap(), VALUE);
    rig.checkpoint(2);
    assert_eq!(value(&mut rig, 1000).unwrap().unwrap(), VALUE);
}

#[test]
fn a_write_to_a_corrupt_page_reports_it() {
    for change in 0..3 {
        let mut rig = rig();
        let offset = offset_of(&rig, &key(1000));
        rig.flip_mapped_bit(offset + 50);
        rig.device
            .corrupt(&path(), offset as u64 + 50, |byte| byte[0] ^= 1);
        let stop = rig.write(|store| match change {
            0 => store.insert(TreeId::Keys, &key(1001), b"new", None, true),
            1 => store.insert(TreeId::Keys, &key(1000), b"new", None, true),
            _ => store.remove(TreeId::Keys, &key(1001)).map(drop),
        });
        assert_eq!(corrupt_page(&stop.unwrap_err()), offset / PAGE_BYTES);
    }
}

#[test]
fn a_page_is_verified_again_after_checks_expire() {
    let mut rig = rig();
    let offset = offset_of(&rig, &key(1000));
    assert_eq!(value(&mut rig, 1000).unwrap().unwrap(), VALUE);
    rig.flip_mapped_bit(offset + 50);
    rig.space.expire_verifications();
    // The data on disk is intact, so the page is simply reread.
    assert_eq!(value(&mut rig, 1000).unwrap().unwrap(), VALUE);
    rig.flip_mapped_bit(offset + 50);
    rig.device
        .corrupt(&path(), offset as u64 + 50, |byte| byte[0] ^= 1);
    rig.space.expire_verifications();
    let stop = value(&mut rig, 1000).unwrap_err();
    assert_eq!(corrupt_page(&stop), offset / PAGE_BYTES);
}

#[test]
fn a_scrub_finds_corruption_in_unread_pages() {
    let blob = [b'b'; 50_000];
    for contents in [&key(1000)[..], &blob] {
        let mut rig = rig();
        let offset = offset_of(&rig, contents);
        let mut scrub = Scrub::new(rig.store.reader());
        let mut round = || {
            let mut steps = 1;
            while !scrub.step(10)? {
                steps += 1;
            }
            Ok(steps)
        };
        let steps: u32 = round().unwrap();
        assert!((5..100).contains(&steps), "unexpected step count: {steps}");
        rig.flip_mapped_bit(offset + 40);
        rig.device
            .corrupt(&path(), offset as u64 + 40, |byte| byte[0] ^= 1);
        let corruption: reeve_engine::pages::Corruption = round().unwrap_err();
        let first = corruption.page.0 as usize;
        assert!(
            first <= offset / PAGE_BYTES && offset / PAGE_BYTES < first + 7,
            "{corruption}"
        );
    }
}

#[test]
fn defragmentation_does_not_copy_corrupt_data() {
    let blob = [b'b'; 50_000];
    for contents in [&key(1000)[..], &blob] {
        let mut rig = scattered();
        let offset = offset_of(&rig, contents);
        rig.flip_mapped_bit(offset + 40);
        assert!(defragment(&mut rig).unwrap() > 0);
        release_old_pages(&mut rig);
        assert_eq!(value(&mut rig, 1000).unwrap().unwrap(), VALUE);
        let found = rig.read_with_retry(|reader: &Reader| {
            let view = reader.view();
            let found = view.get(TreeId::Revisions, b"large")?.unwrap();
            Ok(found.blob()?.unwrap() == blob)
        });
        assert!(found.unwrap());

        let mut rig = scattered();
        rig.flip_mapped_bit(offset + 40);
        rig.device
            .corrupt(&path(), offset as u64 + 40, |byte| byte[0] ^= 1);
        let first = corrupt_page(&defragment(&mut rig).unwrap_err());
        assert!(first <= offset / PAGE_BYTES && offset / PAGE_BYTES < first + 7);
    }
}

/// A reader gets a page fault and drops its view. The file is then truncated before the page is loaded.
#[test]
fn a_page_truncated_after_its_fault_is_not_corruption() {
    let device = scattered().device.clone();
    let mut rig = Rig::open(&device, CACHE_BYTES, |_| true).unwrap();
    rig.store.prefer_low_pages(true);
    let reader = rig.store.reader();
    let view = reader.view();
    assert!(defragment(&mut rig).unwrap() > 0);
    release_old_pages(&mut rig);
    // Evict all pages, so that the next read through the view gets a page fault.
    rig.space.set_cache_bytes(0);
    for _ in 0..3 {
        rig.space.load_pages(&[]).unwrap();
    }
    rig.space.set_cache_bytes(CACHE_BYTES);
    let Err(PageAccessError::NeedPages(faults)) = view.get(TreeId::Keys, &key(1000)) else {
        panic!("the page is still in memory")
    };
    drop(view);
    let length = rig.store.shrink_file().expect("the file should shrink");
    let file = rig.file;
    blocking::perform(&mut rig.disk, Operation::Truncate { file, length }).unwrap();
    assert!(
        faults[0].page.offset() >= length,
        "the page must be past EOF"
    );
    rig.space.load_pages(&faults).unwrap();
    assert_eq!(value(&mut rig, 1000).unwrap().unwrap(), VALUE);
}

#[test]
fn a_scrub_keeps_its_rate_when_values_exceed_the_step_budget() {
    const VALUES: u32 = 5;
    const PAGES: usize = 40;
    let mut rig = Rig::new(CACHE_BYTES);
    let blob = vec![b'b'; PAGES * PAGE_BYTES];
    for number in 0..VALUES {
        rig.write(|store| store.insert(TreeId::Revisions, &key(number), b"", Some(&blob), true))
            .unwrap();
    }
    rig.store.publish();
    rig.checkpoint(1);
    rig.store.verify().unwrap();
    let mut scrub = Scrub::new(rig.store.reader());
    let (mut steps, mut rounds) = (0usize, 0);
    while rounds < 4 {
        steps += 1;
        rounds += usize::from(scrub.step(10).unwrap());
    }
    let expected = rounds * VALUES as usize * PAGES / 10;
    assert!(
        steps.abs_diff(expected) <= expected / 8,
        "unexpected step count: {steps}"
    );
}

#[test]
fn a_scrub_stays_paced_when_few_pages_are_resident() {
    let mut rig = Rig::new(CACHE_BYTES);
    for number in 0..20_000 {
        rig.write(|store| store.insert(TreeId::Keys, &key(number), &VALUE, None, true))
            .unwrap();
    }
    rig.store.publish();
    rig.checkpoint(1);
    let mut rig = Rig::open(&rig.device.clone(), CACHE_BYTES, |_| true).unwrap();
    assert_eq!(value(&mut rig, 1000).unwrap().unwrap(), VALUE);
    // Only one leaf and its ancestors are in memory. The ancestors refer to hundreds of other leaves.
    assert!(rig.page_ins < 10);
    let mut scrub = Scrub::new(rig.store.reader());
    let mut steps = 1;
    while !scrub.step(1).unwrap() {
        steps += 1;
    }
    assert!((5..100).contains(&steps), "unexpected step count: {steps}");
}
