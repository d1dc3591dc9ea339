//! Determines which etcd release wrote a member's files.
//!
//! The database alone is not enough. A restore keeps the snapshot's `storageVersion`, which etcd 3.4 and 3.5 never update, and
//! the database can lag behind the WAL.

use super::messages::{ClusterRequest, Entry, NORMAL};
use super::v2::{self, V2Store};
use super::wal::WalContents;
use crate::snapshot_file::SnapshotFile;
use crate::version::Version;
use prost::Message as _;
use reeve_bbolt::schema;
use reeve_datadir::failure::Failure;
use serde_json::Value;

/// The request with which a member publishes its name, each time that it starts.
#[derive(Debug)]
pub(super) struct Publication {
    pub(super) member: u64,
    pub(super) name: String,
    /// etcd 3.4 and 3.5 publish with a v2 request, and later versions with a v3 request.
    is_v2: bool,
}

impl Publication {
    pub(super) fn decode(entry: &Entry) -> Option<Self> {
        let Some((path, value)) = v2::cluster_write(entry) else {
            let request = cluster_request(entry)?.attributes?;
            return Some(Publication {
                member: request.member_id,
                name: request.member_attributes.unwrap_or_default().name,
                is_v2: false,
            });
        };
        let id = path.strip_prefix("members/")?.strip_suffix("/attributes")?;
        let attributes: Value = serde_json::from_slice(&value).ok()?;
        Some(Publication {
            member: u64::from_str_radix(id, 16).ok()?,
            name: attributes["name"].as_str().unwrap_or_default().to_owned(),
            is_v2: true,
        })
    }
}

/// Whether the entry is a v3 request that publishes a member or sets the cluster version.
pub(super) fn is_cluster_request(entry: &Entry) -> bool {
    cluster_request(entry).is_some_and(|request| request != ClusterRequest::default())
}

fn cluster_request(entry: &Entry) -> Option<ClusterRequest> {
    let request = ClusterRequest::decode(&entry.data[..]).ok();
    request.filter(|_| entry.kind == NORMAL)
}

/// Whether the member last ran etcd 3.4 or 3.5. `None` if the WAL does not record a start of the member.
pub(super) fn last_ran_before_3_6(wal: &WalContents) -> Option<bool> {
    let mut publications = wal.entries.iter().rev().filter_map(Publication::decode);
    let own = publications.find(|publication| publication.member == wal.metadata.member)?;
    Some(own.is_v2)
}

/// The oldest release that the member can have run last in a cluster of this version.
pub(super) fn oldest_possible(wal: &WalContents, cluster_version: Version) -> Version {
    if last_ran_before_3_6(wal) == Some(false) {
        return cluster_version.max(Version::WITH_STORAGE_VERSION);
    }
    cluster_version
}

/// The cluster version at the end of the log, limited to the supported versions.
pub(super) fn cluster_version(
    file: &SnapshotFile,
    v2: &V2Store,
    wal: &WalContents,
    applied: u64,
) -> Result<Version, Failure> {
    let set_after = |index| {
        let entries = wal.entries.iter().rev();
        entries
            .take_while(|entry| entry.index > index)
            .find_map(version_set_by)
    };
    let version = if last_ran_before_3_6(wal) == Some(true) {
        let in_snapshot = v2
            .cluster
            .as_ref()
            .and_then(|cluster| Version::parse(cluster["Children"]["version"]["Value"].as_str()?));
        set_after(wal.snapshot.index).or(in_snapshot)
    } else {
        set_after(applied).or(stored_version(file)?)
    };
    Ok(version
        .unwrap_or(Version::OLDEST)
        .clamp(Version::OLDEST, Version::NEWEST))
}

/// The cluster version in the database, which every etcd release keeps up to date, or else the storage version.
pub(super) fn stored_version(file: &SnapshotFile) -> Result<Option<Version>, Failure> {
    let text = file.value(schema::CLUSTER, schema::CLUSTER_VERSION)?;
    let version = text.and_then(|text| Version::parse(&String::from_utf8_lossy(&text)));
    Ok(version.or(file.storage_version()?))
}

fn version_set_by(entry: &Entry) -> Option<Version> {
    match v2::cluster_write(entry) {
        Some((path, value)) if path == "version" => Version::parse(str::from_utf8(&value).ok()?),
        _ => Version::parse(&cluster_request(entry)?.version?.ver),
    }
}
