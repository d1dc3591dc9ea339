//! The record of a migration in progress: the source cluster's ID and the new member's identity.

use crate::member_flags::Membership;
use reeve_datadir::failure::Failure;
use reeve_datadir::files;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::{fs, io};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MigrationRecord {
    /// The ID of the source cluster.
    pub(super) cluster: u64,
    pub(super) membership: Membership,
}

fn record_path(directory: &Path) -> PathBuf {
    directory.join("migration.json")
}

impl MigrationRecord {
    pub(super) fn read(directory: &Path) -> Result<Option<Self>, Failure> {
        let path = record_path(directory);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| Failure::at(&path, error))?,
        };
        let record = serde_json::from_slice(&bytes).ok();
        let record = record.as_ref().and_then(MigrationRecord::of);
        let corruption_error = || {
            Failure::at(
                &path,
                "corrupt migration record: remove its directory to start over",
            )
        };
        record.map(Some).ok_or_else(corruption_error)
    }

    fn of(record: &Value) -> Option<Self> {
        let text = |name: &str| Some(record[name].as_str()?.to_owned());
        Some(MigrationRecord {
            cluster: u64::from_str_radix(record["cluster"].as_str()?, 16).ok()?,
            membership: Membership {
                name: text("name")?,
                initial_cluster: text("initial-cluster")?,
                initial_cluster_token: text("initial-cluster-token")?,
                initial_advertise_peer_urls: text("initial-advertise-peer-urls")?,
            },
        })
    }

    pub(super) fn write(&self, directory: &Path) -> Result<(), Failure> {
        let membership = &self.membership;
        let record = json!({
            "cluster": format!("{:x}", self.cluster),
            "name": membership.name,
            "initial-cluster": membership.initial_cluster,
            "initial-cluster-token": membership.initial_cluster_token,
            "initial-advertise-peer-urls": membership.initial_advertise_peer_urls,
        });
        files::replace(&record_path(directory), format!("{record}\n").as_bytes())
    }

    /// Removes the record after the migration.
    pub(super) fn remove(directory: &Path) -> Result<(), Failure> {
        files::remove(&record_path(directory))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_round_trips() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(MigrationRecord::read(directory.path()).unwrap(), None);
        let record = MigrationRecord {
            cluster: u64::MAX,
            membership: Membership::default(),
        };
        record.write(directory.path()).unwrap();
        assert_eq!(
            MigrationRecord::read(directory.path()).unwrap(),
            Some(record)
        );
        fs::write(record_path(directory.path()), "{}").unwrap();
        let refused = MigrationRecord::read(directory.path())
            .unwrap_err()
            .to_string();
        assert!(refused.contains("remove its directory"), "{refused}");
    }
}
