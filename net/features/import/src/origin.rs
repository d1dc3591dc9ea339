//! The record of the etcd log from which a migrated cluster started.
//!
//! The seed stores it as JSON in the row `etcd-origin` of the `members` tree, so every member receives it with its first snapshot.
//! The row never changes. A cluster that was bootstrapped from flags has no such row, even if it has the same IDs as an etcd cluster.

use crate::election::Position;
use reeve_engine::btree::{Store, TreeId, View};
use reeve_engine::pages::Outcome;
use serde::{Deserialize, Serialize};

const KEY: &[u8] = b"etcd-origin";

/// The result of the election that started a migrated cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The last entry of the etcd log that the seed imported.
    pub position: Position,
    /// The IDs of the members that elected the seed. Every etcd quorum includes one of them, so they must never run etcd again.
    pub supporters: Vec<u64>,
}

impl Origin {
    /// Reads the record. Returns `None` if the cluster was not migrated from etcd.
    pub fn load(view: &impl View) -> Outcome<Option<Self>> {
        let Some(record) = view.get(TreeId::Members, KEY)? else {
            return Ok(None);
        };
        Ok(record.blob()?.and_then(Self::from_json))
    }

    pub(crate) fn save(&self, store: &mut Store) -> Outcome<()> {
        let row = self.to_json();
        store.insert(TreeId::Members, KEY, &[], Some(row.as_bytes()), true)
    }

    /// Encodes the record as one line of JSON.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Decodes the output of [`Origin::to_json`].
    #[must_use]
    pub fn from_json(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    /// Whether the committed entry at `committed` is beyond the imported log. The seed had every entry that was committed before
    /// its election, so etcd must have regained a quorum afterwards.
    #[must_use]
    pub fn lacks(&self, committed: Position) -> bool {
        committed.index > self.position.index || committed.term > self.position.term
    }
}
