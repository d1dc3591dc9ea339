//! The clusters whose data this one continues, so that its backups continue theirs.
//!
//! The row `lineage` of the `meta` tree holds little-endian 64-bit numbers: flags (1 for a drill), the revision, and the
//! predecessors. It is in no hash or digest, because a member that applied a change of identity under release 0.3.0 lacks it.

use crate::btree::{TreeId, View};
use crate::members::load_identity;
use crate::pages::Outcome;
use crate::rows::{Writer, bad_record};

const KEY: &[u8] = b"lineage";
const DRILL: u64 = 1;

/// Backups have the predecessors in a file name. More than one are needed to bridge clusters that were never backed up.
const MAX_PREDECESSORS: usize = 8;

/// A cluster's identity, and where its data came from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// 0 until the first leader has committed one. It has its own row, which [`Lineage::save`] does not write.
    pub identity: u64,
    /// The identities that the data had before it was restored, moved or forced into a new cluster. Newest first.
    pub predecessors: Vec<u64>,
    /// The revision at which the cluster took over from its predecessor.
    pub revision: i64,
    /// The cluster was restored as a drill, and has at most been moved since.
    pub is_drill: bool,
}

impl Lineage {
    /// Reads the record. A cluster without one has no predecessor.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn load(view: &impl View) -> Outcome<Self> {
        let identity = load_identity(view)?;
        let Some(record) = view.get(TreeId::Meta, KEY)? else {
            return Ok(Lineage {
                identity,
                ..Lineage::default()
            });
        };
        let row = record.blob()?.unwrap_or_default();
        let [flags, revision, predecessors @ ..] = row.as_chunks::<8>().0 else {
            return bad_record(TreeId::Meta, KEY, "the lineage is truncated");
        };
        let predecessors = predecessors.iter().copied();
        Ok(Lineage {
            identity,
            predecessors: predecessors.map(u64::from_le_bytes).collect(),
            revision: i64::from_le_bytes(*revision),
            is_drill: u64::from_le_bytes(*flags) & DRILL != 0,
        })
    }

    /// Writes the record.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). The call can be retried.
    pub fn save(&self, store: &mut impl Writer) -> Outcome<()> {
        let flags = if self.is_drill { DRILL } else { 0 };
        let head = [flags, self.revision.cast_unsigned()];
        let numbers = head.iter().chain(&self.predecessors);
        let row: Vec<u8> = numbers.flat_map(|number| number.to_le_bytes()).collect();
        store.insert(TreeId::Meta, KEY, &[], Some(&row), true)
    }

    /// The lineage of a cluster that continues this one from `revision`.
    #[must_use]
    pub fn successor(mut self, revision: i64) -> Self {
        let identity = std::mem::take(&mut self.identity);
        // A step of the apply loop can be repeated after it has saved the result.
        if identity != 0 && !self.predecessors.contains(&identity) {
            self.predecessors.insert(0, identity);
        }
        self.predecessors.truncate(MAX_PREDECESSORS);
        Lineage { revision, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::btree::{Store, StoreOptions};
    use crate::members::save_identity;

    #[test]
    fn the_newest_predecessors_are_kept_once_and_a_drill_stays_one() {
        let mut store = Store::in_memory(StoreOptions::default());
        let drill = Lineage {
            is_drill: true,
            ..Lineage::load(&store).unwrap()
        };
        drill.save(&mut store).unwrap();
        for identity in 1..=10 {
            for _ in 0..2 {
                let successor = Lineage::load(&store).unwrap().successor(70);
                successor.save(&mut store).unwrap();
            }
            save_identity(&mut store, identity).unwrap();
        }
        let expected = Lineage {
            identity: 10,
            predecessors: (2..10).rev().collect(),
            revision: 70,
            is_drill: true,
        };
        assert_eq!(Lineage::load(&store).unwrap(), expected);
    }
}
