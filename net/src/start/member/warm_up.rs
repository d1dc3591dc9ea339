//! Bringing in the pages that a start will need, ahead of it.
//!
//! What the log has more than the page file is applied again, in order and by one thread. With many keys nearly every command
//! needs pages that nobody has looked at yet; to map and compare them takes as long as applying does. So others do it, a *window*
//! of commands at a time, in the order of their keys: neighbours come together, and the disk has many reads to choose from.

use crate::metrics::TimedDisk;
use bytes::Bytes;
use reeve_engine::btree::{ReadView, Reader, TreeId};
use reeve_engine::mvcc::{missing_pages_of_key, prefetch_keys};
use reeve_engine::pages::PageFault;
use reeve_node::Started;
use std::num::NonZero;
use std::sync::Arc;
use std::thread::available_parallelism;

/// Commands in a window, unless so many pages do not fit into memory.
const WINDOW: usize = 1 << 15;

/// Pages that a command needs which no other one does, about: that of its key, and that of what changes of it.
const PAGES_PER_COMMAND: usize = 2;

/// Pages that are brought in together, about: the processor still has them when they are looked at next.
const PAGES: usize = 64;

/// Times that a key is looked up: what a page leads to is known only when it is there.
const LOOKS: usize = 8;

/// So few commands are applied faster than threads start.
const FEW: usize = 1000;

/// Of so many commands one is looked at, to see whether a window needs anything.
const SAMPLE: usize = 64;

/// Threads at most.
const THREADS: usize = 4;

/// Begins to bring in what the commands of the log will need. The threads end by themselves. A member without others waits for
/// the first window; any other has to take part in its cluster at once.
pub(super) fn warm_up(started: &mut Started<TimedDisk>) {
    let commands = std::mem::take(&mut started.commands_to_apply);
    if commands.len() < FEW {
        return;
    }
    let processors = available_parallelism().map_or(1, NonZero::get);
    let threads = (processors - 1).clamp(1, THREADS);
    let reader = started.node.reader();
    // Each thread has one window in memory, and the one that applies has another.
    let fitting = reader.space().scattered_pages() / PAGES_PER_COMMAND / (threads + 1);
    let window = fitting.clamp(1, WINDOW).min(commands.len());
    // Or all would be compared again soon, as nobody knows yet when the file was written to.
    reader.space().look_for_writes();
    let mut first = 0;
    if started.node.is_alone() {
        bring_in_together(started, &sorted_keys(&commands[..window]), threads + 1);
        first = 1;
    }
    let commands = Arc::new(commands);
    for number in 0..threads {
        let (reader, commands) = (started.node.reader(), Arc::clone(&commands));
        let begun = thread().spawn(move || {
            let windows = commands.chunks(window).skip(first + number);
            for window in windows.step_by(threads) {
                if lacks_pages(&reader, window) && !bring_in(&reader, &sorted_keys(window)) {
                    return;
                }
            }
        });
        if let Err(error) = begun {
            crate::warn!("pages are not brought in ahead", "error" => error.to_string());
        }
    }
}

/// Brings in what these keys need, by so many threads of which this is one. Each takes a part of them.
fn bring_in_together(started: &Started<TimedDisk>, keys: &[Bytes], threads: usize) {
    let mut parts = keys.chunks(keys.len().div_ceil(threads).max(1));
    let own = parts.next().unwrap_or_default();
    std::thread::scope(|scope| {
        for part in parts {
            let (reader, thread) = (started.node.reader(), thread());
            // What a thread that does not begin was to bring in comes when it is needed.
            drop(thread.spawn_scoped(scope, move || bring_in(&reader, part)));
        }
        bring_in(&started.node.reader(), own);
    });
}

fn thread() -> std::thread::Builder {
    std::thread::Builder::new().name("warm-up".to_owned())
}

/// The keys that these commands will read, in order.
fn sorted_keys<'a>(commands: impl IntoIterator<Item = &'a Bytes>) -> Vec<Bytes> {
    let mut keys = Vec::new();
    for command in commands {
        // One that cannot be read is reported when it is applied.
        let _ = prefetch_keys(command, &mut |tree, key| {
            if tree == TreeId::Keys {
                keys.push(command.slice_ref(key));
            }
        });
    }
    keys.sort_unstable();
    keys
}

/// Whether some of these commands need what is not there. Soon most pages are, and to look up every key would only keep the memory
/// busy.
fn lacks_pages(reader: &Reader, commands: &[Bytes]) -> bool {
    let (view, keys) = (reader.view(), sorted_keys(commands.iter().step_by(SAMPLE)));
    keys.iter().any(|key| misses(&view, key, &mut Vec::new()))
}

/// Brings in what these keys need. Whether that was possible; if not, whoever needs the page will say why.
fn bring_in(reader: &Reader, keys: &[Bytes]) -> bool {
    let mut left = keys;
    while !left.is_empty() {
        // Pages that come too early would only have others leave.
        if reader.space().is_nearly_full() {
            return false;
        }
        let Some(done) = bring_in_next(reader, left) else {
            return false;
        };
        left = &left[done..];
    }
    true
}

/// Brings in what the first of these keys need, and tells how many they are.
fn bring_in_next(reader: &Reader, keys: &[Bytes]) -> Option<usize> {
    let mut faults: Vec<PageFault> = Vec::new();
    let mut waiting: Vec<&Bytes> = Vec::new();
    let mut count = 0;
    {
        let view = reader.view();
        while count < keys.len() && waiting.len() < PAGES {
            let key = &keys[count];
            waiting.extend(misses(&view, key, &mut faults).then_some(key));
            count += 1;
        }
    }
    for _ in 0..LOOKS {
        if faults.is_empty() {
            break;
        }
        reader.space().bring_in(&faults).ok()?;
        faults.clear();
        let view = reader.view();
        waiting.retain(|key| misses(&view, key, &mut faults));
    }
    Some(count)
}

/// Whether a page is missing on the way to what is known of a key. It is among `faults` then.
fn misses(view: &ReadView<'_>, key: &[u8], faults: &mut Vec<PageFault>) -> bool {
    let mut missing = Vec::new();
    missing_pages_of_key(view, key, &mut missing);
    for fault in &missing {
        // Neighbours need the same pages.
        if !faults.iter().rev().any(|known| known.page == fault.page) {
            faults.push(*fault);
        }
    }
    !missing.is_empty()
}
