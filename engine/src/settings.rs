//! The cluster's settings: one row of the `members` tree, which the engine stores and replicates without interpreting it.
//!
//! The row `settings` holds an encoded `settingspb.ClusterSettings` as its blob. There is no row while nothing is set.

use crate::btree::{TreeId, View};
use crate::checksum::xxh3_64_with_seed;
use crate::pages::Outcome;
use crate::rows::Writer;
use bytes::Bytes;

const KEY: &[u8] = b"settings";

/// The encoded settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredSettings {
    encoded: Bytes,
    hash: u64,
}

impl StoredSettings {
    /// Copies the encoded settings.
    #[must_use]
    pub fn new(encoded: &[u8]) -> Self {
        let hash = match encoded {
            [] => 0,
            _ => xxh3_64_with_seed(encoded, 0).max(1),
        };
        let encoded = Bytes::copy_from_slice(encoded);
        StoredSettings { encoded, hash }
    }

    /// The encoded settings; empty if nothing is set.
    #[must_use]
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Identifies these settings in commands and digests. It is 0 only if nothing is set.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Reads the row.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn load(view: &impl View) -> Outcome<Self> {
        let Some(record) = view.get(TreeId::Members, KEY)? else {
            return Ok(Self::default());
        };
        Ok(Self::new(record.blob()?.unwrap_or_default()))
    }

    /// Writes or removes the row.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). The call can be retried.
    pub fn save(&self, store: &mut impl Writer) -> Outcome<()> {
        if self.encoded.is_empty() {
            return store.remove(TreeId::Members, KEY).map(drop);
        }
        store.insert(TreeId::Members, KEY, &[], Some(&self.encoded), true)
    }
}
