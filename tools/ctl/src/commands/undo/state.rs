//! Keys and values in memory.

use super::memory::{self, VERSION_BYTES};
use crate::failure::Failure;
use bytes::Bytes;
use reeve_api::mvccpb::KeyValue;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct State {
    /// A box moves into its step without a copy.
    pub(super) keys: BTreeMap<Bytes, Box<KeyValue>>,
}

fn size(kv: &KeyValue) -> usize {
    VERSION_BYTES + kv.key.len() + kv.value.len()
}

impl State {
    pub(super) fn remove(&mut self, key: &[u8]) {
        memory::release(self.keys.remove(key).as_deref().map_or(0, size));
    }

    /// Puts a key, or deletes it if its version is 0.
    pub(super) fn set(&mut self, kv: &KeyValue) -> Result<(), Failure> {
        self.remove(&kv.key);
        if kv.version == 0 {
            return Ok(());
        }

        memory::reserve(size(kv))?;
        // Copy the bytes, which would otherwise keep their whole block or response in memory.
        let (key, value) = (
            Bytes::copy_from_slice(&kv.key),
            Bytes::copy_from_slice(&kv.value),
        );
        self.keys
            .insert(key.clone(), Box::new(KeyValue { key, value, ..*kv }));
        Ok(())
    }
}
