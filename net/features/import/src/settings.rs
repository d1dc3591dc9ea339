//! Carries a cluster's settings from a snapshot into the store of a restored cluster.

use crate::history::Compactions;
use crate::lineage::SNAPSHOT_REVISION;
use crate::new_store::NewStore;
use crate::snapshot_file::SnapshotFile;
use prost::Message as _;
use reeve_api::settingspb::ClusterSettings;
use reeve_bbolt::schema::{self, RevisionKey};
use reeve_datadir::failure::Failure;
use reeve_engine::settings::StoredSettings;

/// The settings in a snapshot. etcd preserves their record without applying it, so it no longer counts once etcd has changed the
/// data: its operator has not seen those settings for as long, and they could discard history.
pub fn read(file: &SnapshotFile) -> Result<ClusterSettings, Failure> {
    let Some(record) = file.value(schema::META, schema::SETTINGS)? else {
        return Ok(ClusterSettings::default());
    };
    if has_later_changes(file)? {
        return Ok(ClusterSettings::default());
    }

    let settings = ClusterSettings::decode(&record[..]).ok();
    let valid = settings.filter(|settings| settings.check().is_ok());
    valid.ok_or_else(|| file.unreadable("the cluster's settings"))
}

/// Whether the file has, or had, a change after the revision at which Reeve took it. The empty record with which `etcdutl` bumps a
/// revision is not a change, so the hosts of one restore may use either tool.
fn has_later_changes(file: &SnapshotFile) -> Result<bool, Failure> {
    let saved_revision = file.meta_number(SNAPSHOT_REVISION)?.cast_signed();
    for is_tombstone in [false, true] {
        let next = RevisionKey {
            main: saved_revision.saturating_add(1),
            sub: 0,
            is_tombstone,
        };
        let record = file.value(schema::KEY, &next.encode())?;
        if record.is_some_and(|record| !record.is_empty()) {
            return Ok(true);
        }
    }
    Ok(Compactions::read(file)?.finished > saved_revision)
}

/// Gives a store its settings. In a restore, call this before the import, which records the digest of the restored data.
pub fn write(store: &mut NewStore<'_>, settings: &ClusterSettings) -> Result<(), Failure> {
    let stored = StoredSettings::new(&settings.encode_to_vec());
    store.change(|store| stored.save(store))
}
