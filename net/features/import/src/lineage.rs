//! Carries a cluster's lineage from its store into a snapshot, and from there into the store of a restored cluster.

use crate::new_store::NewStore;
use crate::snapshot_file::SnapshotFile;
use prost::Message as _;
use reeve_api::journalpb::ClusterLineage;
use reeve_bbolt::schema;
use reeve_datadir::failure::Failure;
use reeve_engine::btree::View;
use reeve_engine::command::IDENTITY_FORMAT;
use reeve_engine::lineage::Lineage;
use reeve_engine::members::{MemberTable, save_member};
use reeve_engine::mvcc::State;
use reeve_engine::pages::Outcome;

/// In the bucket `meta`: the revision at which Reeve took the snapshot. etcd preserves it with the lineage, so it shows which
/// revisions etcd has added since.
pub(crate) const SNAPSHOT_REVISION: &[u8] = b"reeveRevision";

/// The lineage of a store, as snapshots and responses hold it.
pub fn describe(view: &impl View) -> Outcome<ClusterLineage> {
    let lineage = Lineage::load(view)?;
    Ok(ClusterLineage {
        identity: lineage.identity,
        predecessors: lineage.predecessors,
        revision: lineage.revision,
        is_drill: lineage.is_drill,
    })
}

/// The lineage in a snapshot. It is empty in those of etcd and of releases up to 0.3.0.
pub fn read(file: &SnapshotFile) -> Result<Lineage, Failure> {
    let row = file.value(schema::META, schema::LINEAGE)?;
    let stored = ClusterLineage::decode(&row.unwrap_or_default()[..]);
    let stored = stored.map_err(|_| file.unreadable("the cluster's lineage"))?;
    Ok(Lineage {
        identity: stored.identity,
        predecessors: stored.predecessors,
        revision: stored.revision,
        is_drill: stored.is_drill,
    })
}

/// Makes a newly imported store the successor of `source`, up to the revision at which Reeve took the snapshot `file`.
pub fn inherit(
    store: &mut NewStore<'_>,
    file: &SnapshotFile,
    source: Lineage,
) -> Result<(), Failure> {
    // The snapshots of release 0.4.0 do not record that revision.
    let limit = match file.meta_number(SNAPSHOT_REVISION)?.cast_signed() {
        revision @ 1.. => revision,
        _ => i64::MAX,
    };
    let revision = store.read(State::load)?.revision.min(limit);
    let lineage = source.successor(revision);
    if lineage.predecessors.is_empty() && !lineage.is_drill {
        return Ok(());
    }

    store.change(|store| lineage.save(store))?;

    // Backups need the new identity to record the succession. A member that has never started would count as a release without
    // identities, and delay it until the last member is up.
    for mut member in store.read(MemberTable::load)?.members.into_values() {
        member.format = IDENTITY_FORMAT;
        store.change(|store| save_member(store, &member))?;
    }
    Ok(())
}
