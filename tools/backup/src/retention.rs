//! The snapshot backups in a destination, and the selection of those to delete after a new one is stored.

use crate::name::{ClusterLabel, Name};
use std::collections::BTreeMap;

/// The backups in a listing, and the clusters that their markers name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inventory {
    /// With their sizes. That of a dangling link is 0.
    backups: BTreeMap<Name, u64>,
    markers: BTreeMap<Name, Vec<ClusterLabel>>,
}

impl Inventory {
    pub(crate) fn new(listing: &[(String, u64)]) -> Self {
        let mut inventory = Inventory::default();
        for (name, bytes) in listing {
            if let Some((name, cluster)) = Name::read_marker(name) {
                inventory.markers.entry(name).or_default().push(cluster);
            } else if let Some(name) = Name::read(name) {
                inventory.backups.insert(name, *bytes);
            }
        }
        inventory
    }

    /// All backups with their clusters and sizes, oldest first.
    pub(crate) fn labeled(&self) -> impl Iterator<Item = (Name, ClusterLabel, u64)> {
        let backups = self.backups.iter();
        backups.map(|(name, bytes)| (*name, self.label(name), *bytes))
    }

    /// A name that two clusters claim belongs to neither.
    fn label(&self, name: &Name) -> ClusterLabel {
        match self.markers.get(name).map(Vec::as_slice) {
            Some([only]) => *only,
            _ => ClusterLabel::UNKNOWN,
        }
    }

    /// The cluster's backups, oldest first. Empty files must not count toward `--keep` in place of a good one.
    pub(crate) fn own(&self, cluster: &ClusterLabel) -> Vec<Name> {
        let own = |(name, label, bytes): (Name, ClusterLabel, u64)| {
            (label == *cluster && bytes > 0).then_some(name)
        };
        self.labeled().filter_map(own).collect()
    }

    /// Whether a backup of this name exists that the cluster must not replace.
    pub(crate) fn is_foreign(&self, name: &Name, cluster: &ClusterLabel) -> bool {
        self.backups.contains_key(name) && self.label(name) != *cluster
    }

    /// The names of the markers of these clusters whose backup is gone, or is among the `deleted`.
    pub(crate) fn unused_markers(
        &self,
        clusters: &[ClusterLabel],
        deleted: &[Name],
    ) -> Vec<String> {
        let unused = self.markers.iter().filter_map(|(name, claims)| {
            let is_gone = !self.backups.contains_key(name) || deleted.contains(name);
            let own = clusters.iter().find(|cluster| claims == &[**cluster]);
            own.filter(|_| is_gone).map(|cluster| name.marker(cluster))
        });
        unused.collect()
    }

    /// The time of the cluster's latest backup. Backups dated in the future come from a wrong clock and are ignored.
    pub(crate) fn latest_time(&self, cluster: &ClusterLabel, now_ms: i64) -> Option<i64> {
        let times = self.own(cluster).into_iter().map(|name| name.time_ms);
        times.filter(|time_ms| *time_ms <= now_ms).max()
    }
}

/// The backups to delete so that the `keep` most recent remain. The new backup `created` counts toward `keep` and is never deleted.
/// The cluster's `own` backups with a higher revision are kept too, because they show that it has lost data, possibly unnoticed.
/// The `inherited` backups of replaced clusters count as older than all of its own.
pub(crate) fn expired(
    mut inherited: Vec<Name>,
    mut own: Vec<Name>,
    keep: u32,
    created: &Name,
) -> Vec<Name> {
    own.retain(|name| name != created && name.revision <= created.revision);
    // The revision orders backups whatever the clock did. Within one revision, those dated in the future are deleted first.
    own.sort_unstable_by_key(|name| (name.revision, name.time_ms <= created.time_ms, name.time_ms));
    inherited.sort_unstable();
    let mut names = [inherited, own].concat();
    let others = (keep as usize).saturating_sub(1);
    names.truncate(names.len().saturating_sub(others));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(seconds: i64, revision: i64) -> Name {
        Name {
            time_ms: seconds * 1000,
            revision,
        }
    }

    #[test]
    fn an_empty_file_does_not_count_as_a_backup() {
        let cluster = ClusterLabel(1);
        let files =
            |(name, bytes): (Name, u64)| [(name.to_string(), bytes), (name.marker(&cluster), 0)];
        let listing = [(name(1, 1), 9), (name(2, 2), 0), (name(3, 3), 9)].map(files);
        let inventory = Inventory::new(listing.as_flattened());
        assert_eq!(
            expired(Vec::new(), inventory.own(&cluster), 2, &name(3, 3)),
            []
        );
        assert_eq!(
            expired(Vec::new(), inventory.own(&cluster), 1, &name(3, 3)),
            [name(1, 1)]
        );
        let latest = inventory.latest_time(&cluster, name(2, 2).time_ms);
        assert_eq!(latest, Some(name(1, 1).time_ms));
    }

    #[test]
    fn the_oldest_are_deleted() {
        let all = [(1, 5), (2, 5), (3, 7), (4, 9)].map(|(time, revision)| name(time, revision));
        let deleted = |keep| expired(Vec::new(), all.to_vec(), keep, &all[3]);
        assert_eq!(deleted(1), all[..3]);
        assert_eq!(deleted(3), all[..1]);
        assert!(deleted(4).is_empty() && deleted(100).is_empty());
    }

    #[test]
    fn backups_with_a_higher_revision_are_kept() {
        let old = [name(1, 500), name(2, 600)];
        let new = [name(3, 1), name(4, 2), name(5, 3)];
        let all = [&old[..], &new].concat();
        assert_eq!(expired(Vec::new(), all.clone(), 1, &new[2]), new[..2]);
        assert_eq!(expired(Vec::new(), all, 2, &new[2]), new[..1]);
    }

    #[test]
    fn a_wrong_clock_does_not_change_which_backups_are_kept() {
        let (oldest, new) = (name(1000, 1), name(3000, 3));
        for previous in [name(1 << 33, 2), name(5, 2)] {
            assert_eq!(
                expired(Vec::new(), vec![oldest, previous, new], 2, &new),
                [oldest]
            );
            assert_eq!(
                expired(Vec::new(), vec![oldest, previous, new], 1, &new),
                [oldest, previous]
            );
        }
    }
}
