//! The clusters that have files in a destination, and how they are related.
//!
//! A cluster *continues* a predecessor that has not been backed up since. That inference only selects what to restore, and never a drill.
//! A cluster *replaces* another one if an operator has said so, and only that lets it delete the other one's files.

use super::catalog::{Catalog, Cluster, History, Target};
use super::consent::{Adoption, Consent, Decision};
use super::name::{FORK_BITS, is_same_or_clone};
use super::succession::Succession;
use crate::name::ClusterLabel;
use reeve_api::journalpb::ClusterLineage;

/// How many times the snapshot backups of one identity can fall behind and get a new label. They share the last one from then on.
const MAX_ROLLBACKS: u64 = 8;

impl ClusterLabel {
    /// Separates the clusters behind proxies with one address by the identity in their snapshots. That identity cannot be the label
    /// itself, because an etcd that was restored from such a snapshot repeats it in its own.
    pub(crate) fn with_snapshot_identity(self, identity: u64) -> Self {
        if self.0 == identity {
            return self;
        }
        ClusterLabel(self.0 ^ (identity & FORK_BITS))
    }
}

impl Catalog {
    /// The cluster with this identity, and the clones of its disks. It omits those that another of them replaces.
    pub fn copies_of(&self, identity: u64) -> Vec<&Cluster> {
        let is_copy = |other: &u64| is_same_or_clone(*other, identity);
        self.clusters_where(|own| is_copy(&own.identity) && !own.replaced_by.iter().any(is_copy))
    }

    /// Whether another copy of this cluster has an archive, even an adopted one. A snapshot does not show which copy it is from.
    pub(crate) fn has_archived_copy(&self, identity: u64) -> bool {
        let mut keys = self.histories.iter().map(History::cluster_key);
        keys.any(|key| key != identity && is_same_or_clone(key, identity))
    }

    pub(super) fn continues(&self, later: &Cluster, earlier: &Cluster) -> bool {
        !(later.succession.is_drill || earlier.is_drill || later.is_replaced())
            && later.descends_from(earlier.identity)
            && earlier.last_ms < later.succession.since_ms
            && self.copies_of(earlier.identity).len() == 1
            && self.consent(later.identity, earlier.identity).is_none()
    }

    pub(super) fn follows(&self, later: &Cluster, earlier: &Cluster) -> bool {
        earlier.replaced_by.contains(&later.identity) || self.continues(later, earlier)
    }

    /// Whether a kept drill may have moved before the target. It then looks like a new drill, so this may only cause a refusal.
    pub(super) fn may_have_moved(&self, target: Target) -> bool {
        let drills = self.clusters_where(|own| own.is_drill && !own.is_replaced());
        drills.iter().map(|own| &own.succession).any(|drill| {
            let mut sources = drill.predecessors.iter().map(|key| self.copies_of(*key));
            let nearest = sources.find(|copies| copies.iter().any(|old| !old.is_drill));
            nearest.iter().flatten().any(|old| {
                let covers = matches!(target, Target::Time(time_ms) if time_ms <= old.last_ms);
                let has_ended = old.last_ms < drill.since_ms && !covers;
                old.succession.is_drill && !old.is_replaced() && has_ended
            })
        })
    }

    /// The clusters that commands consider without `--history`. Drills count only in a destination of their own.
    pub(super) fn by_default(&self) -> Vec<&Cluster> {
        let mut all = self.clusters.iter();
        let has_original = all.any(|own| own.is_known() && !own.is_drill);
        // A kept drill has no record of its adoption in a new destination, so a related copy must not displace it.
        let outlives_copy = |own: &Cluster| {
            let mut copies = self.clusters.iter().filter(|copy| !copy.is_drill);
            let replaced = self.consents.iter().map(|consent| consent.replaced);
            let stored = self.clusters.iter().map(|other| other.identity);
            let has_source = stored.chain(replaced).any(|key| own.descends_from(key));
            !has_source
                && copies.any(|copy| {
                    let mut sources = copy.succession.predecessors.iter();
                    let is_sibling = sources.any(|key| own.descends_from(*key));
                    (is_sibling || copy.descends_from(own.identity))
                        && own.last_ms >= copy.succession.since_ms
                })
        };
        self.clusters_where(|own| {
            own.is_known() && (own.is_drill != has_original || outlives_copy(own))
        })
    }

    /// Those of them that may still be running.
    pub(super) fn current(&self) -> Vec<&Cluster> {
        let mut current = self.by_default();
        current.retain(|own| !self.clusters.iter().any(|later| self.follows(later, own)));
        // An adoption still holds after the successor has been adopted in turn, and its files have expired.
        let had_files = |key: &u64| self.consents.iter().any(|consent| consent.replaced == *key);
        current.retain(|own| !own.replaced_by.iter().any(had_files));
        current
    }

    /// Whether the histories are of clusters that did not follow each other in time.
    pub fn has_several_lineages(&self) -> bool {
        let archived = self.clusters_where(|own| own.cluster_id.is_some());
        !archived.is_sorted_by(|old, new| self.follows(new, old) && old.last_ms <= new.first_ms)
    }

    /// The clusters whose files the one with this identity may not delete.
    pub fn foreign_to(&self, identity: u64) -> Vec<&Cluster> {
        self.clusters_where(|other| {
            other.identity != identity && !other.replaced_by.contains(&identity)
        })
    }

    pub(crate) fn warn_of_foreign_files(&self, identity: u64, location: &str) {
        // An adoption can make a drill the production cluster, so only a kept drill gets such advice.
        let is_kept = self.copies_of(identity).iter().any(|own| !own.is_drill);
        let is_drill = !is_kept && self.succession_of(identity).is_some_and(|own| own.is_drill);
        for other in self.foreign_to(identity) {
            let warning = format!("Warning: this backup never deletes the files of {other}");
            let with_advice = format!(
                "{warning}. If that cluster is gone for good, run `reevectl backup adopt {location} --cluster={identity:016x} --replaces={:016x}`",
                other.identity
            );
            crate::print_stderr(if is_drill { &warning } else { &with_advice });
        }
    }

    /// The label for a snapshot backup. A cluster's revision never falls, so one that is behind its own backups runs on a cloned or
    /// rolled back disk. It gets another label, which it finds again because that depends on its endpoints.
    pub(crate) fn label_for(
        &self,
        label: ClusterLabel,
        endpoints: &[String],
        revision: i64,
    ) -> ClusterLabel {
        let step = ClusterLabel::of_endpoints(0, endpoints).0 | 1;
        let copy = |number: u64| label.0 ^ (number.wrapping_mul(step) & FORK_BITS);
        let used = (1..=MAX_ROLLBACKS).rfind(|number| self.cluster(copy(*number)).is_some());
        let number = used.unwrap_or(0);
        let own = ClusterLabel(match self.copies_of(label.0)[..] {
            // An archiver chooses the identity of a copy by itself.
            [only] if only.cluster_id.is_some() => only.identity,
            _ => copy(number),
        });
        let backups = self.inventory.own(&own);
        if backups.iter().any(|name| name.revision > revision) {
            return ClusterLabel(copy(MAX_ROLLBACKS.min(number + 1)));
        }
        own
    }

    fn decide(&self, successor: u64, replaced: &Cluster, decision: Decision) -> String {
        let previous = self.consent(successor, replaced.identity);
        let consent = Consent {
            successor,
            replaced: replaced.identity,
            serial: previous.map_or(1, |previous| previous.serial.saturating_add(1)),
            decision,
            last_ms: replaced.last_ms,
        };
        consent.to_string()
    }

    /// Whether a cluster may be a drill, and becomes the production cluster by adopting `other`.
    pub fn promotes(&self, identity: u64, other: &Cluster) -> bool {
        let own = self.cluster(identity);
        own.is_none_or(|own| own.is_drill) && self.is_production_for(own, other)
    }

    /// A drill does not become production by replacing a predecessor of the cluster that it was made from.
    fn is_production_for(&self, own: Option<&Cluster>, other: &Cluster) -> bool {
        let has_successor = self.clusters.iter().any(|later| {
            !later.is_drill
                && own.is_some_and(|own| own.descends_from(later.identity))
                && self.follows(later, other)
        });
        other.is_known() && !other.is_drill && !has_successor
    }

    /// The names of the files that record that a cluster is in service, and that it replaces these others.
    pub(super) fn claims(&self, identity: u64, replaced: &[&Cluster]) -> Vec<String> {
        let mut names = Vec::new();
        if let Some(own) = self.cluster(identity) {
            let inferred = self.clusters_where(|later| self.continues(later, own));
            let successors = inferred.iter().map(|later| &later.identity);
            for successor in successors.chain(&own.replaced_by) {
                names.push(self.decide(*successor, own, Decision::Void));
            }
        }
        for other in replaced {
            let decision = if self.is_production_for(self.cluster(identity), other) {
                Decision::Replaces
            } else {
                Decision::ReplacesDrill
            };
            names.push(self.decide(identity, other, decision));
        }
        names
    }

    /// The names of the files that a backup must add for its cluster, which has responded after this listing.
    pub(crate) fn missing_records(
        &self,
        identity: u64,
        lineage: &ClusterLineage,
        adoptions: &[Adoption],
        now_ms: i64,
    ) -> Vec<String> {
        // A flag stays in the configuration, so it must not renew a consent that has become void.
        let adopted = self.clusters_where(|other| {
            let mut earlier = self.consents_of(identity, other.identity);
            adoptions.contains(&Adoption(identity, other.identity))
                && earlier.all(|consent| consent.decision == Decision::Void)
        });
        let mut names = self.claims(identity, &adopted);
        let is_missing = match self.succession_of(identity) {
            Some(recorded) => lineage.is_drill && !recorded.is_drill,
            None => lineage.is_drill || !lineage.predecessors.is_empty(),
        };
        // Through a proxy, the label is not the cluster's identity.
        if is_missing && lineage.identity != 0 && is_same_or_clone(identity, lineage.identity) {
            // What the predecessors have stored so far is earlier, even if their clocks were ahead of this one.
            let predecessors = lineage.predecessors.iter();
            let earlier = predecessors.flat_map(|key| self.copies_of(*key));
            let after_ms = earlier.fold(now_ms, |ms, old| ms.max(old.last_ms.saturating_add(1)));
            let succession = Succession {
                identity: lineage.identity,
                since_ms: self.cluster(identity).map_or(after_ms, |own| own.first_ms),
                revision: lineage.revision,
                predecessors: lineage.predecessors.clone(),
                is_drill: lineage.is_drill,
            };
            names.push(succession.to_string());
        }
        names
    }

    /// Fills in what the records say about a cluster.
    pub(super) fn relate(&self, cluster: &mut Cluster) {
        let identity = cluster.identity;
        let unrecorded = || self.succession_without_identity(self.histories_of(identity).next()?);
        let succession = self.succession_of(identity).or_else(unrecorded);
        cluster.succession = succession.unwrap_or_default();
        let mut is_kept = false;
        for consent in &self.consents {
            is_kept |= consent.decision == Decision::Replaces
                && is_same_or_clone(consent.successor, identity);
            if consent.decision != Decision::Void
                && cluster.last_ms <= consent.last_ms
                && self.consent(consent.successor, identity) == Some(consent)
            {
                cluster.replaced_by.push(consent.successor);
            }
        }
        cluster.is_drill = cluster.succession.is_drill && !is_kept;
    }

    /// Release 0.2.0 had no identities. A history then continues an earlier one if its Raft index and revision do.
    fn succession_without_identity(&self, later: &History) -> Option<Succession> {
        let earlier = self.histories.iter().rfind(|earlier| {
            // Two archivers that start together each begin a history, but not one with an identity and one without.
            let overlaps = earlier.end.time_ms > later.id.started_ms;
            let reached = if overlaps { later.end } else { later.start() };
            (earlier.identity == 0 || later.identity == 0)
                && earlier.id < later.id
                && earlier.id.cluster_id == later.id.cluster_id
                && !earlier.is_forked
                && (!overlaps || earlier.id.identity == later.id.identity)
                && reached.index >= earlier.end.index
                && reached.revision >= earlier.end.revision
        })?;
        Some(Succession {
            since_ms: earlier.end.time_ms.saturating_add(1),
            revision: earlier.end.revision,
            predecessors: vec![earlier.cluster_key()],
            ..Succession::default()
        })
    }
}
