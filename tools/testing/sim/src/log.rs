//! The cluster's history: the changes at each revision, as published by its members.

use super::watches::change_of;
use super::{SimResult, finding};
use reeve_node::PublishedRoot;
use reeve_raft::MemberId;
use std::collections::BTreeMap;

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) key: Vec<u8>,
    /// `None` for a deletion.
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) lease: i64,
}

/// The changes at one revision, and the time when a member first published them.
#[derive(Clone, Debug)]
pub(crate) struct RevisionRecord {
    pub(crate) at: u64,
    pub(crate) changes: Vec<Change>,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    revisions: BTreeMap<i64, RevisionRecord>,
}

impl History {
    /// Records a member's published events. Checks that they have no gaps and match those of the other members.
    pub(crate) fn publish(
        &mut self,
        id: MemberId,
        published: &PublishedRoot,
        now: u64,
    ) -> SimResult {
        let Some(events) = &published.events else {
            // The member installed a snapshot. Other members have published the skipped revisions.
            return Ok(());
        };
        let mut batch: BTreeMap<i64, Vec<Change>> = BTreeMap::new();
        for event in events.iter() {
            let changes = batch.entry(event.revision.main).or_default();
            changes.push(change_of(&event));
        }
        let (after, last) = (published.after_revision, published.revision);
        let event_revisions: Vec<i64> = batch.keys().copied().collect();
        if event_revisions != (after + 1..=last).collect::<Vec<_>>() {
            return Err(finding!(
                "member {id} published revisions ({after}, {last}], but its events have revisions {event_revisions:?}"
            ));
        }
        for (revision, changes) in batch {
            let record = RevisionRecord { at: now, changes };
            let known = self
                .revisions
                .entry(revision)
                .or_insert_with(|| record.clone());
            if known.changes != record.changes {
                return Err(finding!(
                    "members differ at revision {revision}: {id} has {:?}, another has {:?}",
                    record.changes,
                    known.changes
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn at(&self, revision: i64) -> Option<&RevisionRecord> {
        self.revisions.get(&revision)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, &RevisionRecord)> {
        self.revisions
            .iter()
            .map(|(revision, record)| (*revision, record))
    }

    /// The last change of a key at or before a revision.
    pub(crate) fn last_change(&self, key: &[u8], revision: i64) -> Option<(i64, &Change)> {
        let before = self.revisions.range(..=revision).rev();
        let mut changes = before.flat_map(|(revision, record)| {
            let changes = record.changes.iter().rev();
            changes.map(move |change| (*revision, change))
        });
        changes.find(|(_, change)| change.key == key)
    }

    pub(crate) fn len(&self) -> u64 {
        self.revisions.len() as u64
    }
}
