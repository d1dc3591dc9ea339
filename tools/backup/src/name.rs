//! Backup file names, such as `backup-20261220T020000Z-r1234.db`: the time and the last revision. Names sort chronologically, and
//! files with other names are never touched.
//!
//! An empty marker file, such as `.cluster-9f3c2a7d51e08b46_20261220T020000Z_1234`, records the cluster of a backup. A listing
//! therefore shows it, without a download or a private key.

use crate::BackupError;
use jiff::Timestamp;
use std::fmt;
use twox_hash::XxHash3_64;

/// The name of one backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    /// A whole number of seconds.
    pub(crate) time_ms: i64,
    /// The last revision in the snapshot.
    pub(crate) revision: i64,
}

/// Distinguishes the backups of one cluster from those of others in the same destination: its identity, or what stands for one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterLabel(pub u64);

impl std::str::FromStr for ClusterLabel {
    type Err = BackupError;

    fn from_str(text: &str) -> Result<Self, BackupError> {
        match u64::from_str_radix(text, 16) {
            Ok(identity) if format!("{identity:016x}") == text => Ok(ClusterLabel(identity)),
            _ => Err(BackupError::Settings(
                "an identity has 16 lowercase hexadecimal digits".to_owned(),
            )),
        }
    }
}

impl ClusterLabel {
    /// Stands for the cluster of the backups without exactly one marker, such as those of release 0.2.0.
    pub(crate) const UNKNOWN: Self = ClusterLabel(u64::MAX);

    /// The label of a cluster without an identity, such as etcd. Cluster IDs repeat, so the endpoints count too.
    pub fn of_endpoints(cluster_id: u64, endpoints: &[String]) -> Self {
        let mut endpoints = endpoints.to_vec();
        endpoints.sort();
        let text = endpoints.join(",");
        ClusterLabel(XxHash3_64::oneshot_with_seed(cluster_id, text.as_bytes()))
    }
}

/// The format of a time, such as `20261220T020000Z`.
const STAMP: &str = "%Y%m%dT%H%M%SZ";

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "backup-{}-r{}.db", self.stamp(), self.revision)
    }
}

impl Name {
    fn stamp(&self) -> impl fmt::Display {
        let time = Timestamp::from_millisecond(self.time_ms);
        time.unwrap_or_default().strftime(STAMP)
    }

    /// The name of the file that records the backup's cluster.
    pub(crate) fn marker(&self, cluster: &ClusterLabel) -> String {
        let stamp = self.stamp();
        format!(".cluster-{:016x}_{stamp}_{}", cluster.0, self.revision)
    }

    /// Parses the name of a marker.
    pub(crate) fn read_marker(text: &str) -> Option<(Self, ClusterLabel)> {
        let (label, rest) = text.strip_prefix(".cluster-")?.split_once('_')?;
        let (stamp, revision) = rest.split_once('_')?;
        let cluster = label.parse().ok()?;
        let name = Name::read(&format!("backup-{stamp}-r{revision}.db"))?;
        (name.marker(&cluster) == text).then_some((name, cluster))
    }

    /// Parses a name; `None` if it is not that of a backup.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let rest = text.strip_prefix("backup-")?.strip_suffix(".db")?;
        let (stamp, revision) = rest.split_once("-r")?;
        let name = Name {
            time_ms: stamp.parse::<Timestamp>().ok()?.as_millisecond(),
            revision: revision.parse().ok()?,
        };
        // Accept only the exact format, so that other programs' files with similar names are never deleted.
        (name.to_string() == text).then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        let name = Name {
            time_ms: 1_797_732_005_000,
            revision: 1234,
        };
        let text = name.to_string();
        assert_eq!(text, "backup-20261220T020005Z-r1234.db");
        assert_eq!(Name::read(&text), Some(name));
        for other in [
            "backup.db",
            "backup-20261220T020005Z-r1234.db.old",
            "backup-20261320T020005Z-r1234.db",
            "backup-20261220T020005Z-r+1234.db",
            "backup-20261220T02000é5Z-r1.db",
        ] {
            assert_eq!(Name::read(other), None, "{other}");
        }
    }
}
