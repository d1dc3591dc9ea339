//! Splits a listing into requests that are cheap for etcd.
//!
//! etcd holds a whole page in memory, and the size of the next values is unknown, so a page has few keys. It also counts all keys of
//! the requested range for every page, so each request covers only the keys that share a prefix with its first key.

use crate::keys::prefix_end;

const MAX_PAGE_KEYS: usize = 64;
const TARGET_PAGE_BYTES: usize = 2 << 20;
/// The range is narrowed while it has more keys than this.
const MAX_COUNTED_KEYS: i64 = 2_048;

/// The next request of a listing.
pub(crate) struct Page {
    pub(crate) key: Vec<u8>,
    pub(crate) limit: i64,
    prefix: Vec<u8>,
    /// The length of the prefix that the keys of this request share.
    depth: usize,
}

impl Page {
    pub(crate) fn first(prefix: &[u8]) -> Self {
        Self {
            key: if prefix.is_empty() {
                vec![0]
            } else {
                prefix.to_vec()
            },
            limit: 1,
            prefix: prefix.to_vec(),
            depth: prefix.len(),
        }
    }

    pub(crate) fn end(&self) -> Vec<u8> {
        prefix_end(&self.key[..self.depth])
    }

    /// Moves past a response of `bytes` bytes, whose range had `count` keys. Returns false at the end of the listing.
    pub(crate) fn advance(&mut self, keys: &[&[u8]], bytes: usize, count: i64) -> bool {
        if !keys.is_empty() {
            let fitting = TARGET_PAGE_BYTES * keys.len() / bytes.max(1);
            self.limit = fitting.clamp(1, MAX_PAGE_KEYS) as i64;
        }
        match keys.last() {
            Some(last) if count > keys.len() as i64 => {
                self.key = [last, &[0][..]].concat();
                self.depth = last
                    .len()
                    .min(self.depth + usize::from(count > MAX_COUNTED_KEYS));
            }
            _ if self.end() == prefix_end(&self.prefix) => return false,
            _ => {
                self.key = self.end();
                self.depth = self.key.len() - 1;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_listed_once_and_few_are_counted() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut store = Vec::from_iter((0..80_000).map(|_| {
            Vec::from_iter(
                (0..random.usize(1..14)).map(|_| [0, b'a', b'b', 0xff][random.usize(..4)]),
            )
        }));
        store.sort();
        store.dedup();
        for prefix in [&b""[..], b"a", b"a\xff", b"\xff", b"none"] {
            let mut page = Page::first(prefix);
            let mut listed: Vec<&[u8]> = Vec::new();
            let mut counted = 0;
            loop {
                let end = page.end();
                let range = &store[store.partition_point(|key| *key < page.key)..];
                let count = range.partition_point(|key| end == [0] || *key < end);
                let keys = range[..count.min(page.limit as usize)].iter();
                let keys = Vec::from_iter(keys.map(Vec::as_slice));
                listed.extend(&keys);
                counted += count;
                if !page.advance(&keys, 1_000, count as i64) {
                    break;
                }
            }
            assert!(
                counted <= 40 * listed.len(),
                "{counted} for {}",
                listed.len()
            );
            assert!(
                store
                    .iter()
                    .filter(|key| key.starts_with(prefix))
                    .eq(listed)
            );
        }
    }
}
