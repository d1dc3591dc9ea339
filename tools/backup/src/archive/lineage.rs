//! The clusters that have files in a destination, and which of them replaces which.
//!
//! A cluster *replaces* another one if their recorded predecessors show that they are related, and the other one has not been backed
//! up since this one's first backup. Otherwise both ran at once, which is a fork. A drill replaces only drills, and only drills
//! replace it.

use super::catalog::{Catalog, History};
use super::marker::Marker;
use super::name::is_same_or_clone;
use super::succession::Succession;
use crate::name::{ClusterLabel, Name};
use reeve_api::journalpb::ClusterLineage;

/// The name of a succession's file has space for this many identities besides the cluster's own predecessors.
const MAX_WIPED: usize = 2;

/// The files that were written under one identity.
#[derive(Debug, Default)]
pub(crate) struct Cluster<'a> {
    /// Oldest first.
    pub(super) histories: Vec<&'a History>,
    /// The snapshot backups, oldest first.
    pub(super) backups: Vec<Name>,
    /// Its identity, or what stands for one if it has none.
    keys: Vec<u64>,
    succession: Option<Succession>,
}

impl Cluster<'_> {
    /// The labels that its snapshot backups can have.
    pub(crate) fn labels(&self) -> impl Iterator<Item = ClusterLabel> {
        self.keys.iter().copied().map(ClusterLabel::of_identity)
    }

    pub(super) fn is_drill(&self) -> bool {
        self.succession.as_ref().is_some_and(|own| own.is_drill)
    }

    /// The revision that it inherited. It wrote only later ones.
    pub(super) fn inherited_revision(&self) -> i64 {
        self.succession.as_ref().map_or(0, |own| own.revision)
    }

    pub(super) fn is_in(&self, clusters: &[&Cluster<'_>]) -> bool {
        clusters.iter().any(|other| other.keys == self.keys)
    }

    fn has_files(&self) -> bool {
        !(self.histories.is_empty() && self.backups.is_empty())
    }

    fn first_ms(&self) -> Option<i64> {
        let started = self.histories.first().map(|first| first.id.started_ms);
        let backup = self.backups.first().map(Name::time_ms);
        started.into_iter().chain(backup).min()
    }

    /// The last time at which the cluster is known to have run.
    pub(super) fn last_ms(&self) -> i64 {
        let end = self.histories.last().map(|last| last.end.time_ms);
        let last = end.max(self.backups.last().map(Name::time_ms));
        let since = self.succession.as_ref().map(|own| own.since_ms);
        last.or(since).unwrap_or(0)
    }

    fn has_identity(&self, identity: u64) -> bool {
        let mut keys = self.keys.iter();
        keys.any(|key| is_same_or_clone(*key, identity))
    }

    /// Whether its data has ever had this identity.
    fn descends_from(&self, identity: u64) -> bool {
        let mut predecessors = self.succession.iter().flat_map(|own| &own.predecessors);
        self.has_identity(identity) || predecessors.any(|key| is_same_or_clone(*key, identity))
    }

    /// Whether the other cluster replaces this one, unless their times say otherwise.
    fn may_be_replaced_by(&self, other: &Succession) -> bool {
        let mut predecessors = other.predecessors.iter();
        let mut rivals = self.histories.iter().flat_map(|history| &history.rivals);
        self.is_drill() == other.is_drill
            && !self.descends_from(other.identity)
            && predecessors.any(|identity| self.descends_from(*identity))
            && !rivals.any(|rival| *rival == other.identity)
    }

    fn is_replaced_by(&self, other: &Succession) -> bool {
        self.last_ms() < other.since_ms && self.may_be_replaced_by(other)
    }

    /// Whether a history is of this cluster, although one of them has no identity, as in release 0.2.0. The history's Raft index and
    /// revision must continue those of the last one.
    fn is_continued_by(&self, later: &History) -> bool {
        let has_identity = self.histories.iter().any(|history| history.identity != 0);
        let Some(last) = self.histories.last() else {
            return false;
        };
        // Two archivers that start together each begin a history, but not one with an identity and one without.
        let overlaps = last.end.time_ms > later.id.started_ms;
        let reached = if overlaps { later.end } else { later.start() };
        !(has_identity && later.identity != 0)
            && later.succession.is_none()
            && last.id.cluster_id == later.id.cluster_id
            && !last.is_forked
            && (!overlaps || last.id.identity == later.id.identity)
            && reached.index >= last.end.index
            && reached.revision >= last.end.revision
    }
}

/// All clusters of a catalog.
pub(crate) struct Lineages<'a> {
    catalog: &'a Catalog,
    pub(super) clusters: Vec<Cluster<'a>>,
}

/// The cluster with this key, which is added if there is none.
fn entry<'c, 'a>(clusters: &'c mut Vec<Cluster<'a>>, key: u64) -> &'c mut Cluster<'a> {
    let found = clusters.iter().position(|known| known.keys.contains(&key));
    let number = found.unwrap_or_else(|| {
        clusters.push(Cluster {
            keys: vec![key],
            ..Cluster::default()
        });
        clusters.len() - 1
    });
    &mut clusters[number]
}

impl<'a> Lineages<'a> {
    pub(crate) fn new(catalog: &'a Catalog) -> Self {
        let mut clusters: Vec<Cluster<'a>> = Vec::new();
        for history in &catalog.histories {
            let key = history.cluster_key();
            let is_known = clusters.iter().any(|known| known.keys.contains(&key));
            let mut unproven = clusters.iter_mut().filter(|_| !is_known);
            if let Some(cluster) = unproven.rfind(|known| known.is_continued_by(history)) {
                cluster.keys.push(key);
            }
            entry(&mut clusters, key).histories.push(history);
        }
        for (name, label) in catalog.inventory.labeled() {
            entry(&mut clusters, label.key()).backups.push(name);
        }
        for Succession { identity, .. } in &catalog.successions {
            if !clusters.iter().any(|known| known.has_identity(*identity)) {
                entry(&mut clusters, *identity);
            }
        }
        for cluster in &mut clusters {
            let mut keys = cluster.keys.iter();
            cluster.succession = keys.find_map(|key| catalog.succession_of(*key));
        }
        Lineages { catalog, clusters }
    }

    pub(super) fn find(&self, key: u64) -> Option<&Cluster<'a>> {
        let mut clusters = self.clusters.iter();
        clusters.find(|cluster| cluster.keys.contains(&key))
    }

    /// The clusters that any of `successors` replaces, directly or through others.
    pub(super) fn replaced_by(&self, successors: &[&Cluster<'_>]) -> Vec<&Cluster<'a>> {
        let mut replaced: Vec<&Cluster<'a>> = Vec::new();
        let mut pending = Vec::from_iter(successors.iter().flat_map(|next| &next.succession));
        while let Some(succession) = pending.pop() {
            for cluster in &self.clusters {
                if cluster.is_replaced_by(succession) && !cluster.is_in(&replaced) {
                    replaced.push(cluster);
                    pending.extend(&cluster.succession);
                }
            }
        }
        replaced
    }

    /// Those of `clusters` that none of the others replaces. There are several after a fork, and if they are unrelated.
    pub(super) fn current<'c>(&self, clusters: &[&'c Cluster<'a>]) -> Vec<&'c Cluster<'a>> {
        let (replaced, mut current) = (self.replaced_by(clusters), clusters.to_vec());
        current.retain(|cluster| !cluster.is_in(&replaced));
        // With wrong clocks, two clusters can each seem to replace the other.
        if current.is_empty() {
            return clusters.to_vec();
        }
        current
    }

    /// Whether one of the two replaces the other.
    pub(super) fn are_in_line(&self, one: &Cluster<'_>, other: &Cluster<'_>) -> bool {
        one.is_in(&self.replaced_by(&[other])) || other.is_in(&self.replaced_by(&[one]))
    }

    pub(super) fn with_files(&self) -> Vec<&Cluster<'a>> {
        let clusters = self.clusters.iter();
        clusters.filter(|cluster| cluster.has_files()).collect()
    }

    /// The clusters that commands consider without `--history`. Drills count only in a destination of their own.
    pub(super) fn by_default(&self) -> Vec<&Cluster<'a>> {
        let mut clusters = self.with_files();
        if !clusters.iter().all(|cluster| cluster.is_drill()) {
            clusters.retain(|cluster| !cluster.is_drill());
        }
        clusters
    }

    /// The snapshot backups that commands consider, including those of unknown clusters. Oldest first.
    pub(super) fn backups(&self) -> Vec<Name> {
        let (considered, mut others) = (self.by_default(), self.with_files());
        others.retain(|cluster| !cluster.is_in(&considered));
        let is_considered = |name: &Name| !others.iter().any(|other| other.backups.contains(name));
        let all = self.catalog.inventory.backups().copied();
        all.filter(is_considered).collect()
    }

    /// The clusters whose files the cluster with this key may delete: those that it replaces, unless the other side of a fork does too.
    pub(crate) fn inherited_by(&self, key: u64) -> Vec<&Cluster<'a>> {
        let Some(own) = self.find(key) else {
            return Vec::new();
        };
        let (mut inherited, mut rivals) = (self.replaced_by(&[own]), self.with_files());
        rivals.retain(|cluster| !cluster.is_in(&[own]) && !cluster.is_in(&inherited));
        let contested = self.replaced_by(&rivals);
        inherited.retain(|cluster| !cluster.is_in(&contested) && !cluster.is_in(&[own]));
        inherited
    }

    /// The names of the predecessors' succession files that no longer connect any backup.
    pub(crate) fn unused_successions(&self, key: u64) -> Vec<String> {
        let mut unused = self.inherited_by(key);
        unused.retain(|cluster| {
            let earlier = self.replaced_by(&[cluster]);
            !cluster.has_files() && !earlier.into_iter().any(Cluster::has_files)
        });
        let is_unused = |succession: &&Succession| {
            let mut clusters = unused.iter();
            clusters.any(|cluster| cluster.has_identity(succession.identity))
        };
        let successions = self.catalog.successions.iter().filter(is_unused);
        successions.map(Succession::to_string).collect()
    }

    /// A member that has lost its disk often runs empty until it is restored. The restore replaces that cluster too. It has no
    /// predecessor, and its archive begins after that of the original has ended. If it is backed up again, that makes it a fork.
    fn add_wiped_predecessors(&self, succession: &mut Succession) {
        let mut relatives = self.with_files();
        relatives.retain(|cluster| cluster.may_be_replaced_by(succession));
        let ends = self.current(&relatives).into_iter();
        let ends = Vec::from_iter(ends.filter_map(|cluster| cluster.histories.last()));
        let is_wiped = |cluster: &&Cluster<'_>| {
            let first = cluster.histories.first();
            let started_ms = first.map(|first| first.id.started_ms);
            let follows = |end: &&History| started_ms > Some(end.end.time_ms);
            cluster.succession.is_none()
                && !cluster.has_identity(succession.identity)
                && ends.iter().copied().any(follows)
        };
        let wiped = self.with_files().into_iter().rev().filter(is_wiped);
        let wiped = Vec::from_iter(wiped.map(|cluster| cluster.keys[0]).take(MAX_WIPED));
        succession.predecessors.extend(wiped);
    }

    /// The file that the destination needs for a cluster's lineage, unless it has one.
    pub(crate) fn missing_succession(
        &self,
        lineage: &ClusterLineage,
        now_ms: i64,
    ) -> Option<Succession> {
        let recorded = self.catalog.succession_of(lineage.identity);
        let is_new = recorded.is_none() && !lineage.predecessors.is_empty();
        let is_new_drill = lineage.is_drill && !recorded.is_some_and(|known| known.is_drill);
        if lineage.identity == 0 || !(is_new || is_new_drill) {
            return None;
        }
        let mut succession = Succession {
            identity: lineage.identity,
            since_ms: now_ms,
            revision: lineage.revision,
            predecessors: lineage.predecessors.clone(),
            is_drill: lineage.is_drill,
        };
        let mut own = self.with_files();
        own.retain(|cluster| cluster.has_identity(lineage.identity));
        self.add_wiped_predecessors(&mut succession);
        // What the predecessor has stored so far is earlier, even if its clock was ahead of this one.
        let mut relatives = self.with_files();
        relatives.retain(|cluster| cluster.may_be_replaced_by(&succession));
        let ends = self.current(&relatives).into_iter().map(Cluster::last_ms);
        let after_ms = ends
            .map(|last_ms| last_ms.saturating_add(1))
            .fold(now_ms, i64::max);
        let first_ms = own.into_iter().filter_map(Cluster::first_ms).min();
        succession.since_ms = first_ms.unwrap_or(after_ms);
        Some(succession)
    }
}

impl Catalog {
    /// The markers that keep other clusters from replacing that of a history, which is known to be running after this listing.
    pub fn missing_rivals(&self, history: &History) -> Vec<Marker> {
        let lineages = Lineages::new(self);
        let Some(own) = lineages.find(history.cluster_key()) else {
            return Vec::new();
        };
        let (replaced, mut others) = (lineages.replaced_by(&[own]), lineages.with_files());
        others.retain(|other| !other.is_in(&replaced));
        let successions = others.into_iter().flat_map(|other| &other.succession);
        let rivals = successions.filter(|other| own.may_be_replaced_by(other));
        let marker = |rival: &Succession| Marker::Rival {
            history: history.id,
            identity: rival.identity,
        };
        rivals.map(marker).collect()
    }
}
