//! Prefetches the pages that WAL replay will need.
//!
//! The entries after the last checkpoint are replayed in order by one thread. In a large store almost every command needs pages
//! that are not loaded yet, and mapping and verifying them takes as long as the replay itself. Other threads therefore load the
//! pages in advance, one batch of commands (a *window*) at a time. They load each window in key order, so that neighboring keys
//! share pages and the disk gets many concurrent reads.

use crate::metrics::TimedDisk;
use bytes::Bytes;
use reeve_engine::btree::{ReadView, Reader, TreeId};
use reeve_engine::mvcc::{missing_pages_of_key, prefetch_keys};
use reeve_engine::pages::PageFault;
use reeve_node::Started;
use std::num::NonZero;
use std::sync::Arc;
use std::thread::available_parallelism;

/// The number of commands per window. It is reduced if their pages would not fit into memory.
const WINDOW_COMMANDS: usize = 1 << 15;

/// The estimated number of unshared pages per command: one for the key and one for its metadata.
const PAGES_PER_COMMAND: usize = 2;

/// The approximate number of pages loaded per batch, small enough that they are still in the CPU cache for the next lookup.
const BATCH_PAGES: usize = 64;

/// The maximum number of lookups per key. A page's children are known only after it is loaded.
const MAX_LOOKUPS: usize = 8;

/// With fewer commands than this, the replay finishes before prefetch threads could start.
const MIN_COMMANDS: usize = 1000;

/// One in this many commands is sampled to decide whether a window needs any pages.
const SAMPLE_INTERVAL: usize = 64;

const MAX_THREADS: usize = 4;

/// Starts prefetching for the commands to be replayed. The threads exit when they are done. In a single-member cluster this waits
/// for the first window. A member with peers does not wait, because it must respond to them immediately.
pub(super) fn prefetch_for_replay(started: &mut Started<TimedDisk>) {
    let commands = std::mem::take(&mut started.commands_to_apply);
    if commands.len() < MIN_COMMANDS {
        return;
    }
    let processors = available_parallelism().map_or(1, NonZero::get);
    let threads = (processors - 1).clamp(1, MAX_THREADS);
    let reader = started.node.reader();
    // Each prefetch thread keeps one window in memory, and the replay keeps another.
    let max_commands = reader.space().worst_case_cache_pages() / PAGES_PER_COMMAND / (threads + 1);
    let window = max_commands.clamp(1, WINDOW_COMMANDS).min(commands.len());
    // Record the file's modification state now. Otherwise the first check for external writes would invalidate all prefetched
    // pages, and they would be verified again.
    reader.space().detect_external_writes();
    let mut first = 0;
    if started.node.is_alone() {
        prefetch_in_parallel(started, &sorted_keys(&commands[..window]), threads + 1);
        first = 1;
    }
    let commands = Arc::new(commands);
    for number in 0..threads {
        let (reader, commands) = (started.node.reader(), Arc::clone(&commands));
        let begun = thread().spawn(crate::runtime::scope::awaited(move || {
            let windows = commands.chunks(window).skip(first + number);
            for window in windows.step_by(threads) {
                if lacks_pages(&reader, window) && !prefetch(&reader, &sorted_keys(window)) {
                    return;
                }
            }
        }));
        if let Err(error) = begun {
            crate::warn!("failed to start a page prefetch thread", "error" => error.to_string());
        }
    }
}

/// Loads the pages for `keys`, split across `threads` threads including this one.
fn prefetch_in_parallel(started: &Started<TimedDisk>, keys: &[Bytes], threads: usize) {
    let mut parts = keys.chunks(keys.len().div_ceil(threads).max(1));
    let own = parts.next().unwrap_or_default();
    std::thread::scope(|scope| {
        for part in parts {
            let (reader, thread) = (started.node.reader(), thread());
            // If a thread fails to start, its pages are loaded on demand.
            drop(thread.spawn_scoped(scope, move || prefetch(&reader, part)));
        }
        prefetch(&started.node.reader(), own);
    });
}

fn thread() -> std::thread::Builder {
    std::thread::Builder::new().name("replay-prefetch".to_owned())
}

/// The keys that these commands will read, sorted.
fn sorted_keys<'a>(commands: impl IntoIterator<Item = &'a Bytes>) -> Vec<Bytes> {
    let mut keys = Vec::new();
    for command in commands {
        // A command that cannot be decoded is reported when it is applied.
        let _ = prefetch_keys(command, &mut |tree, key| {
            if tree == TreeId::Keys {
                keys.push(command.slice_ref(key));
            }
        });
    }
    keys.sort_unstable();
    keys
}

/// Whether a sample of these commands needs pages that are not loaded. Most pages are soon resident, and looking up every key would
/// then waste memory bandwidth.
fn lacks_pages(reader: &Reader, commands: &[Bytes]) -> bool {
    let (view, keys) = (
        reader.view(),
        sorted_keys(commands.iter().step_by(SAMPLE_INTERVAL)),
    );
    keys.iter().any(|key| misses(&view, key, &mut Vec::new()))
}

/// Loads the pages for `keys`. Returns false on failure; the error is reported when the page is actually needed.
fn prefetch(reader: &Reader, keys: &[Bytes]) -> bool {
    let mut left = keys;
    while !left.is_empty() {
        // Stop when the cache is nearly full, because pages loaded too early would evict pages that are needed sooner.
        if reader.space().is_nearly_full() {
            return false;
        }
        let Some(done) = prefetch_batch(reader, left) else {
            return false;
        };
        left = &left[done..];
    }
    true
}

/// Loads the pages for a batch from the start of `keys`. Returns the number of keys in the batch.
fn prefetch_batch(reader: &Reader, keys: &[Bytes]) -> Option<usize> {
    let mut faults: Vec<PageFault> = Vec::new();
    let mut waiting: Vec<&Bytes> = Vec::new();
    let mut count = 0;
    {
        let view = reader.view();
        while count < keys.len() && waiting.len() < BATCH_PAGES {
            let key = &keys[count];
            waiting.extend(misses(&view, key, &mut faults).then_some(key));
            count += 1;
        }
    }
    for _ in 0..MAX_LOOKUPS {
        if faults.is_empty() {
            break;
        }
        reader.space().load_pages(&faults).ok()?;
        faults.clear();
        let view = reader.view();
        waiting.retain(|key| misses(&view, key, &mut faults));
    }
    Some(count)
}

/// Whether a lookup of `key` needs pages that are not loaded. If so, they are added to `faults`.
fn misses(view: &ReadView<'_>, key: &[u8], faults: &mut Vec<PageFault>) -> bool {
    let mut missing = Vec::new();
    missing_pages_of_key(view, key, &mut missing);
    for fault in &missing {
        // Neighboring keys need the same pages.
        if !faults.iter().rev().any(|known| known.page == fault.page) {
            faults.push(*fault);
        }
    }
    !missing.is_empty()
}
