#![allow(unsafe_code)]
//! Tests of stale page faults: requests to load a page that has been freed and reused since the fault occurred.

use super::cell::{CellBlob, CellKey, LeafCell, RunShape};
use super::fault::{CorruptionKind, PageFault};
use super::header;
use super::identity::{Generation, PAGE_BYTES, PageBytes, PageNumber, Reference};
use super::node_edit::NodeEdit;
use super::source::PageSource;
use super::space::PageSpace;
use crate::sync::Ordering;
use memmap2::{MmapOptions, MmapRaw};
use std::ptr::NonNull;
use std::sync::atomic::AtomicBool;
use xxhash_rust::xxh3::xxh3_64;

const PAGE: PageNumber = PageNumber(9);
const PAGES: u32 = 64;

/// A page source that is always in memory.
#[derive(Debug)]
struct Memory(MmapRaw);

// SAFETY: the memory is `PAGES` pages long, never moves, and is always readable.
unsafe impl PageSource for Memory {
    fn base(&self) -> NonNull<u8> {
        NonNull::new(self.0.as_mut_ptr()).unwrap()
    }

    fn pages(&self) -> u32 {
        PAGES
    }

    fn populate(&self, _: PageNumber, _: u32) -> Result<(), CorruptionKind> {
        Ok(())
    }

    fn is_cached(&self, _: PageNumber, _: u32) -> bool {
        true
    }

    fn evict(&self, _: PageNumber, _: u32) {}

    fn sees_writes(&self) -> bool {
        true
    }
}

/// A leaf in its on-disk form, filled with references to overflow pages.
fn leaf() -> PageBytes {
    let mut page = [0; PAGE_BYTES];
    NodeEdit::format(&mut page, 1, 0);
    for number in 0..100_u8 {
        let blob = Reference {
            page: PageNumber(20),
            generation: Generation(3),
            amount: RunShape {
                length: 10_000,
                pages: 2,
            }
            .amount(),
            ..Reference::default()
        };
        let cell = LeafCell {
            key: CellKey {
                stored: &[number],
                run: None,
            },
            inline: b"",
            blob: CellBlob::Run(blob),
        };
        let mut bytes = Vec::new();
        cell.encode(&mut bytes);
        NodeEdit::new(&mut page).insert(usize::from(number), &[number], &bytes, true);
    }
    header::set_number_raw(&mut page, PAGE.0);
    header::set_generation_raw(&mut page, 3);
    page
}

/// The faulted page has been reallocated. A client's value is written to it while the loader verifies its checksum.
#[test]
fn overwriting_a_page_during_verification_does_not_panic() {
    let memory = Memory(
        MmapOptions::new()
            .len(PAGES as usize * PAGE_BYTES)
            .map_anon()
            .unwrap()
            .into(),
    );
    let address = memory.base().as_ptr().expose_provenance() + PAGE.0 as usize * PAGE_BYTES;
    let space = PageSpace::new(Some(Box::new(memory)), PAGES, 1);
    let leaf = leaf();
    let fault = PageFault {
        page: PAGE,
        count: 1,
        checksum: xxh3_64(&leaf),
        generation: Generation(3),
        write_out: 0,
        access: crate::pages::PageAccess::Lookup,
    };
    let write = |bytes: &PageBytes| {
        let address = std::ptr::with_exposed_provenance_mut::<u8>(address);
        // SAFETY: the address is inside the mapping, which lives as long as the `PageSpace`. The race with readers is intended.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), address, PAGE_BYTES) }
    };
    write(&leaf);
    space.load_pages(&[fault]).unwrap();
    assert!(
        space.resident_bytes() > 0,
        "the intact page should be loaded"
    );
    space.residency.clear_run(PAGE, 1);
    space.write_outs.store(1, Ordering::Release);
    let (mut value, has_ended) = ([0xFF; PAGE_BYTES], AtomicBool::new(false));
    // A client's value that partly resembles a leaf.
    value[..16].copy_from_slice(&leaf[..16]);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !has_ended.load(Ordering::Relaxed) {
                write(&value);
                write(&leaf);
            }
        });
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for _ in 0..100_000 {
                space.load_pages(&[fault]).unwrap();
            }
        }));
        has_ended.store(true, Ordering::Relaxed);
        outcome.unwrap();
    });
    assert_eq!(
        space.resident_bytes(),
        0,
        "a stale fault must not mark any page as resident"
    );
}
