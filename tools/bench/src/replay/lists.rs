//! Chooses key ranges whose responses have the recorded mean size.
//!
//! A limit on an open range would be simpler, but etcd counts all keys of the range, so its cost would depend on the store's size.

use std::collections::BTreeMap;

use bytes::Bytes;
use twox_hash::XxHash3_64;

use super::script::{MAX_READ_KEY_BYTES, ReadKey};
use crate::trace::{Kind, Record};

const MAX_SAMPLED_KEYS: usize = 16_384;
/// The revisions, the version and the framing of a key-value in a response.
const METADATA_BYTES: usize = 16;

pub(super) struct Lists {
    mean_bytes: i64,
    /// The bytes by which the reads so far fall short of the mean.
    deficit: i64,
    /// The sizes of the existing keys whose hash is a multiple of `stride`.
    sample: BTreeMap<Bytes, i64>,
    stride: u64,
}

impl Lists {
    pub(super) fn new(mean_bytes: u64) -> Self {
        Self {
            mean_bytes: mean_bytes.cast_signed(),
            deficit: 0,
            sample: BTreeMap::new(),
            stride: 1,
        }
    }

    /// Follows the store's contents.
    pub(super) fn apply(&mut self, record: &Record) {
        let is_sampled = |key: &[u8], stride| XxHash3_64::oneshot(key).is_multiple_of(stride);
        let key = &record.key[..record.key.len().min(MAX_READ_KEY_BYTES)];
        if record.kind() == Kind::Delete {
            self.sample.remove(key);
        } else if !key.is_empty() && is_sampled(key, self.stride) {
            let bytes = record.key.len() + record.value.len() + METADATA_BYTES;
            // The key is copied, because it shares its buffer with the value.
            self.sample
                .insert(Bytes::copy_from_slice(key), bytes as i64);
        }

        if self.sample.len() > MAX_SAMPLED_KEYS {
            self.stride *= 2;
            self.sample.retain(|key, _| is_sampled(key, self.stride));
        }
    }

    /// Widens `get` to a range, unless the earlier ranges have exceeded the mean.
    pub(super) fn around(&mut self, get: &ReadKey) -> ReadKey {
        // A store that is too small for a list now must not cause huge lists later.
        self.deficit = self.deficit.min(0) + self.mean_bytes;
        if self.deficit <= 0 {
            self.deficit -= get.response_bytes as i64;
            return get.clone();
        }

        let mut after = self.sample.range(get.key.clone()..);
        let mut before = self.sample.range(..get.key.clone());
        let mut first = after.clone().next().map_or(&get.key, |(key, _)| key);
        let mut bytes = 0;
        while bytes < self.deficit
            && let Some((key, size)) = after.next().or_else(|| before.next_back())
        {
            first = first.min(key);
            bytes += size * self.stride.cast_signed();
        }

        self.deficit -= bytes;
        ReadKey {
            key: first.clone(),
            end: after
                .next()
                .map_or(Bytes::from_static(b"\0"), |(key, _)| key.clone()),
            response_bytes: bytes as usize,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_have_the_mean_size_in_small_and_in_sampled_stores() {
        let key = |number: u64| Bytes::from(format!("{number:08}"));
        for (keys, listed) in [(100, 98), (100, 3), (70_000, 3), (70_000, 2_000)] {
            let mut lists = Lists::new(listed * 100);
            for number in 0..keys {
                lists.apply(&Record {
                    key: key(number),
                    value: vec![0; 76].into(),
                    ..Record::new(Kind::Put)
                });
            }

            let mut random = fastrand::Rng::with_seed(1);
            let number = |key: &[u8]| str::from_utf8(key).unwrap().parse().unwrap_or(keys);
            let mut total = 0;
            for _ in 0..1_000 {
                let read = lists.around(&ReadKey {
                    key: key(random.u64(..keys)),
                    end: Bytes::new(),
                    response_bytes: 100,
                });
                total += if read.end.is_empty() {
                    1
                } else {
                    number(&read.end) - number(&read.key)
                };
            }
            assert!(
                total.abs_diff(listed * 1_000) < listed * 150,
                "{total} for {listed} of {keys}"
            );
        }
    }
}
