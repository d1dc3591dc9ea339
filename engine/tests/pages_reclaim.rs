//! How the mapping of a real page file appears to the kernel.
#![allow(clippy::unwrap_used)]

use reeve_engine::pages::{MappedSource, PAGE_BYTES, PageNumber, PageSource};
use std::os::unix::fs::FileExt;

const PAGES: u32 = 512;

fn mapped_file() -> (tempfile::NamedTempFile, MappedSource) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let bytes = vec![7; PAGES as usize * PAGE_BYTES];
    file.as_file().write_all_at(&bytes, 0).unwrap();
    file.as_file().sync_all().unwrap();
    let source = MappedSource::open(file.path(), bytes.len() as u64).unwrap();
    (file, source)
}

/// Reclaim ignores accesses through a mapping that is advised as random (`rr`) or sequential (`sr`), and skips a locked one (`lo`).
#[test]
fn reclaim_sees_accesses_through_the_mapping() {
    let (_file, source) = mapped_file();
    let start = format!("{:x}-", source.base().addr());

    let mappings = std::fs::read_to_string("/proc/self/smaps").unwrap();
    let mut lines = mappings
        .lines()
        .skip_while(|line| !line.starts_with(&start));
    let flags = lines
        .find_map(|line| line.strip_prefix("VmFlags:"))
        .unwrap();
    let mut names = flags.split_whitespace();
    assert!(
        !names.any(|name| ["rr", "sr", "lo"].contains(&name)),
        "{flags}"
    );
}

/// Without that advice, a fault on the mapping reads around. Loading a page must not cause one.
#[test]
fn a_load_reads_only_its_page() {
    let read_bytes = || {
        let counters = std::fs::read_to_string("/proc/thread-self/io").ok()?;
        let value = counters
            .lines()
            .find_map(|line| line.strip_prefix("read_bytes: "))?;
        value.parse::<usize>().ok()
    };
    let (_file, source) = mapped_file();
    source.forget(PageNumber(0), PAGES);
    // Without I/O accounting or a page cache, nothing is counted.
    let before = read_bytes().unwrap_or(0);

    for page in (0..PAGES).step_by(64).map(PageNumber) {
        source.prefetch(page, 1);
        source.await_prefetch(page, 1);
        source.populate(page, 1).unwrap();
    }

    // The kernel's pages may be 64 KiB, and its default readahead is 128 KiB.
    let read = read_bytes().unwrap_or(0) - before;
    assert!(read <= 8 * (64 << 10), "{read} bytes");
}
