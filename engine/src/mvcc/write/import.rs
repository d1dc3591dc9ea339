//! Imports a change from another store, keeping its revision and metadata.

use super::{Change, Purpose};
use crate::mvcc::etcd_records::EtcdRecord;
use crate::mvcc::revision_row::{ChangeKind, NewRevisionRow};
use crate::pages::Outcome;
use crate::rows::Writer;
use crate::value::StoredValue;

impl<W: Writer> Change<'_, W> {
    /// Imports the change, storing its value as `value`. The source may have compacted the changes before it.
    pub(crate) fn import(
        &mut self,
        record: &EtcdRecord<'_>,
        value: StoredValue<'_>,
    ) -> Outcome<()> {
        let EtcdRecord {
            revision,
            is_tombstone,
            pair,
        } = *record;
        let lookup = self.read(revision, pair.key, None, Purpose::Put, None)?;
        let old_lease = lookup.live().map_or(0, |live| live.lease);
        let change = NewRevisionRow {
            revision,
            kind: match pair.version {
                _ if is_tombstone => ChangeKind::Delete,
                1 => ChangeKind::Create,
                _ => ChangeKind::Put,
            },
            key: pair.key,
            create: pair.create_revision,
            version: pair.version,
            lease: pair.lease,
            previous: lookup.before.map(|before| before.modified),
            jump: lookup.pushed.jump,
        };
        if !is_tombstone {
            self.write_put(&change, value, &lookup, old_lease)?;
            // Members import independently, possibly with different releases, so the digest must not depend on compression.
            self.add_to_digest(&change, pair.value);
            return Ok(());
        }
        self.write_revision(&change, StoredValue::Plain(&[]))?;
        self.detach(old_lease, pair.key)?;
        self.write_key(revision, pair.key, &lookup, None)?;
        self.add_to_digest(&change, &[]);
        Ok(())
    }
}
