//! Imports the keys of etcd's v2 store in the form that `--enable-v2` serves.

use super::messages::CONF_CHANGE;
use super::replay::Commands;
use super::v2::V2Store;
use crate::volume::stored_bytes;
use bytes::Bytes;
use reeve_datadir::failure::Failure;
use reeve_engine::command::{Body, Put};
use reeve_v2::import::{ImportError, Store};

/// What the import of a v2 store would add.
#[derive(Clone, Copy, Debug, Default)]
pub struct V2Summary {
    /// The number of keys and directories.
    pub nodes: usize,
    /// An estimate of the bytes that they take, without compression.
    pub bytes: u64,
    /// Whether etcd's v2 API required authentication.
    pub has_authentication: bool,
}

impl V2Store {
    /// Converts the store in memory. Fails if it cannot be imported.
    pub fn summary(&self) -> Result<V2Summary, Failure> {
        if let Some(path) = &self.missing_file {
            let what = "etcd's last snapshot file is missing, so v2 keys and users would be lost. Start etcd with \
                        --snapshot-count=1, write a few keys, and stop etcd with SIGTERM";
            return Err(Failure::at(path, what));
        }
        if !self.has_keys && !self.has_auth_data {
            return Ok(V2Summary::default());
        }
        let store = replay(self)?;
        let bytes = |(key, value): (Bytes, Vec<u8>)| stored_bytes(2 * key.len() + value.len());
        Ok(V2Summary {
            nodes: store.node_count(),
            bytes: store.to_v3().map(bytes).sum(),
            has_authentication: store.had_authentication(),
        })
    }
}

/// Adds the v2 keys after all v3 data. The result must be deterministic, because `reeveutl migrate` runs separately for each member
/// of a new cluster.
pub(super) fn import(v2: &V2Store, commands: &mut Commands<'_, '_>) -> Result<(), Failure> {
    if !v2.has_keys {
        return Ok(());
    }
    let store = replay(v2)?;
    if store.node_count() == 0 {
        return Ok(());
    }
    let index = i64::try_from(store.index()).ok();
    let index = index.filter(|index| *index < reeve_bbolt::schema::HIGHEST_REVISION);
    let too_high = || Failure::Source("etcd's v2 index leaves no revision for writes".to_owned());
    commands.raise_revision(index.ok_or_else(too_high)?)?;
    for (key, value) in store.to_v3() {
        let put = Put {
            key: &key,
            value: &value,
            ..Put::default()
        };
        if let Some(refusal) = commands.apply(&Body::Put(put))? {
            let key = String::from_utf8_lossy(&key);
            return Err(Failure::Source(format!(
                "cannot store {key:?}: {refusal:?}"
            )));
        }
    }
    let (count, prefix) = (store.node_count(), reeve_v2::PREFIX);
    commands.warn(format!(
        "etcd's v2 store has keys: {count} keys and directories were imported below {prefix}, where v3 ranges and \
         watches over / include them. Start every member with --enable-v2 to serve and expire them"
    ));
    if store.had_authentication() {
        commands.warn(
            "etcd's v2 users and roles are not imported: only v3 authentication protects the v2 keys now",
        );
    }
    Ok(())
}

fn replay(v2: &V2Store) -> Result<Store, Failure> {
    apply_requests(v2).map_err(|error| {
        Failure::Source(match error {
            ImportError::Key { .. } => format!(
                "{error}. Delete the key, then start etcd with --snapshot-count=1 and write a few keys, so that its WAL is no \
                 longer needed for the v2 store"
            ),
            _ => error.to_string(),
        })
    })
}

fn apply_requests(v2: &V2Store) -> Result<Store, ImportError> {
    let mut store = match &v2.snapshot {
        Some(json) => Store::from_snapshot(json)?,
        None => Store::default(),
    };
    for entry in &v2.requests {
        if entry.kind == CONF_CHANGE {
            store.apply_configuration_change(&entry.data)?;
        } else {
            store.apply_request(&entry.data)?;
        }
    }
    Ok(store)
}
