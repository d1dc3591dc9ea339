//! Keys and values in memory.

use crate::failure::Failure;
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use std::collections::BTreeMap;

const MAX_BYTES: usize = 2 << 30;

#[derive(Default)]
pub(super) struct State {
    pub(super) keys: BTreeMap<Bytes, KeyValue>,
    bytes: usize,
}

fn size(kv: &KeyValue) -> usize {
    size_of::<KeyValue>() + kv.key.len() + kv.value.len()
}

impl State {
    pub(super) fn remove(&mut self, key: &[u8]) {
        self.bytes -= self.keys.remove(key).as_ref().map_or(0, size);
    }

    /// Puts a key, or deletes it if its version is 0.
    pub(super) fn set(&mut self, kv: &KeyValue) -> Result<(), Failure> {
        self.remove(&kv.key);
        if kv.version == 0 {
            return Ok(());
        }

        self.bytes += size(kv);
        if self.bytes > MAX_BYTES {
            return Err(Failure::error(
                "the selected keys exceed 2 GiB: undo fewer prefixes at a time, or restore the cluster",
            ));
        }

        // Copy the bytes, which would otherwise keep their whole block or response in memory.
        let (key, value) = (
            Bytes::copy_from_slice(&kv.key),
            Bytes::copy_from_slice(&kv.value),
        );
        self.keys
            .insert(key.clone(), KeyValue { key, value, ..*kv });
        Ok(())
    }
}
