//! Caches the key-values and events that are sent in several pieces, so that they are not read and decompressed for each piece.
//!
//! The least recently used one is evicted first. A client that stops reading therefore cannot keep this memory from one that reads.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Debug)]
pub(super) struct PartlySentCache(Mutex<Contents>);

#[derive(Debug)]
struct Contents {
    /// Each use gets a new ticket, so the first buffer is the least recently used.
    buffers: BTreeMap<u64, Vec<u8>>,
    last_ticket: u64,
    bytes: usize,
}

impl PartlySentCache {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(Contents {
            buffers: BTreeMap::new(),
            last_ticket: 0,
            bytes: 0,
        }))
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a buffer, and evicts others to stay within `limit` bytes.
    pub(super) fn keep(&'static self, buffer: Vec<u8>, limit: usize) -> PartlySent {
        if buffer.is_empty() || buffer.capacity() > limit {
            return PartlySent::default();
        }

        let contents = &mut *self.lock();
        contents.bytes += buffer.capacity();
        while contents.bytes > limit
            && let Some((_, evicted)) = contents.buffers.pop_first()
        {
            contents.bytes -= evicted.capacity();
        }

        contents.last_ticket += 1;
        contents.buffers.insert(contents.last_ticket, buffer);
        PartlySent(Some((self, contents.last_ticket)))
    }
}

/// A claim on a cached buffer. Dropping it frees the buffer.
#[derive(Debug, Default)]
pub(crate) struct PartlySent(Option<(&'static PartlySentCache, u64)>);

impl PartlySent {
    /// Takes the buffer out of the cache. It is empty if it was evicted.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        let Some((cache, ticket)) = self.0.take() else {
            return Vec::new();
        };
        let mut contents = cache.lock();
        let buffer = contents.buffers.remove(&ticket).unwrap_or_default();
        contents.bytes -= buffer.capacity();
        buffer
    }
}

impl Drop for PartlySent {
    fn drop(&mut self) {
        self.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_reads_keeps_its_buffer_among_stalled_ones() {
        static CACHE: PartlySentCache = PartlySentCache::new();
        let mut reading = CACHE.keep(vec![1; 100], 300);
        let mut stalled = Vec::new();
        for bytes in [100, 100, 301, 200, 100] {
            stalled.push(CACHE.keep(vec![2; bytes], 300));
            reading = CACHE.keep(reading.take(), 300);
            assert!(CACHE.lock().bytes <= 300);
        }
        assert_eq!(reading.take(), [1; 100]);
        assert!(stalled[0].take().is_empty());

        drop(stalled);
        assert_eq!(CACHE.lock().bytes, 0);
    }
}
