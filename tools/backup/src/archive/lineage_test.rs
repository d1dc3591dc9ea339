//! Tests of the succession of clusters, on listings alone.

mod drills;

use super::name::{ArchiveFile, Kind};
use super::retention::{Now, Retention, own_histories};
use super::*;
use reeve_api::journalpb::ClusterLineage;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const HOUR_MS: i64 = 3_600_000;
const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// A cluster and its archiver. Every write takes six hours, and adds ten revisions and a snapshot.
struct Running {
    lineage: ClusterLineage,
    tail: Tail,
    retention: Retention,
}

struct Destination {
    names: BTreeSet<String>,
    /// What the clocks show.
    now_ms: i64,
    instant: Instant,
    clusters: u64,
    /// The flags that all clusters have, as with copied values of the chart.
    adoptions: Vec<Adoption>,
}

impl Destination {
    fn new() -> Self {
        Destination {
            names: BTreeSet::new(),
            now_ms: 500_000 * HOUR_MS,
            instant: Instant::now(),
            clusters: 0,
            adoptions: Vec::new(),
        }
    }

    fn catalog(&self) -> Catalog {
        Catalog::new(self.names.iter().map(|name| (name.clone(), 1)).collect())
    }

    /// Starts a cluster, with the data that `source` had at `revision`.
    fn start(&mut self, source: Option<&Running>, revision: i64, is_drill: bool) -> Running {
        (self.clusters, self.now_ms) = (self.clusters + 1, self.now_ms + 1000);
        let sources = source.iter().map(|source| &source.lineage);
        let predecessors = sources.flat_map(|old| [vec![old.identity], old.predecessors.clone()]);
        let lineage = ClusterLineage {
            identity: self.clusters << 32,
            predecessors: predecessors.flatten().take(8).collect(),
            revision,
            is_drill,
        };
        self.launch(lineage, revision)
    }

    fn launch(&mut self, lineage: ClusterLineage, revision: i64) -> Running {
        let catalog = self.catalog();
        self.names.extend(catalog.missing_records(
            lineage.identity,
            &lineage,
            &self.adoptions,
            self.now_ms,
        ));
        let starts = catalog.histories.iter().map(|old| old.id.started_ms + 1);
        let history = HistoryId {
            started_ms: starts.fold(self.now_ms, i64::max),
            cluster_id: 7,
            identity: lineage.identity,
        };
        let position = Position {
            index: 1,
            digest: 1,
            revision,
            time_ms: self.now_ms,
        };
        let snapshot = ArchiveFile::new(history, Kind::Snapshot, 0, position);
        self.names.insert(snapshot.to_string());
        let mut cluster = Running {
            lineage,
            tail: Tail { history, position },
            retention: Retention::default(),
        };
        self.write(&mut cluster, 1);
        cluster
    }

    fn moved(&mut self, source: &Running) -> Running {
        self.start(Some(source), source.tail.position.revision, false)
    }

    fn write(&mut self, cluster: &mut Running, times: u32) {
        for _ in 0..times {
            self.now_ms += 6 * HOUR_MS;
            self.instant += Duration::from_secs(6 * 3600);
            let Tail { history, position } = cluster.tail;
            let end = Position {
                index: position.index + 10,
                digest: 1,
                revision: position.revision + 10,
                time_ms: self.now_ms,
            };
            let files = [(Kind::Changes, position.index), (Kind::Snapshot, 0)];
            let name = |(kind, after)| ArchiveFile::new(history, kind, after, end).to_string();
            self.names.extend(files.map(name));
            cluster.tail.position = end;
            self.maintain(cluster);
        }
    }

    fn maintain(&mut self, cluster: &mut Running) {
        let (catalog, history) = (self.catalog(), cluster.tail.history);
        self.names.extend(catalog.missing_records(
            history.identity,
            &cluster.lineage,
            &self.adoptions,
            self.now_ms,
        ));
        let now = Now {
            history,
            cluster_ms: self.now_ms,
            local_ms: self.now_ms,
            instant: self.instant,
        };
        let histories = own_histories(&catalog, now);
        let expiries = cluster.retention.expired(&histories, now, WEEK, |_| true);
        let files = expiries.iter().flat_map(|expiry| &expiry.files);
        for name in files.map(ArchiveFile::to_string) {
            self.names.remove(&name);
        }
    }

    /// Runs `backup adopt`.
    fn adopt(&mut self, cluster: &Running, replaced: &[&Running]) {
        let catalog = self.catalog();
        let replaced = replaced
            .iter()
            .map(|old| catalog.cluster(old.lineage.identity).unwrap());
        self.names
            .extend(catalog.claims(cluster.lineage.identity, &Vec::from_iter(replaced)));
    }

    fn select(&self, target: Target, pinned: Option<&Running>) -> Result<HistoryId, String> {
        let (catalog, wanted) = (
            self.catalog(),
            pinned.map(|old| old.tail.history.to_string()),
        );
        let selected = catalog.select(target, wanted.as_deref());
        selected
            .map(|found| found.id)
            .map_err(|error| error.to_string())
    }

    #[track_caller]
    fn assert_selects(&self, target: Target, cluster: &Running) {
        assert_eq!(self.select(target, None), Ok(cluster.tail.history));
    }

    #[track_caller]
    fn assert_needs_choice(&self, target: Target) {
        let refusal = self.select(target, None).unwrap_err();
        assert!(refusal.contains("select one with --history"), "{refusal}");
    }

    fn has(&self, cluster: &Running) -> bool {
        self.catalog().history(cluster.tail.history).is_some()
    }
}

#[test]
fn a_year_of_moves_and_restores_needs_no_choice_and_bounded_space() {
    let mut place = Destination::new();
    let mut cluster = place.start(None, 1, false);
    for month in 1..=12 {
        for _ in 0..30 {
            place.write(&mut cluster, 4);
            place.assert_selects(Target::Latest, &cluster);
            let oldest = Target::Time(place.now_ms - WEEK.as_millis() as i64);
            assert!(month == 1 || place.select(oldest, None).is_ok());
            // Two files every six hours, for a week and the 13 hours that a restart adds.
            assert!(place.names.len() < 75 + 2 * month, "{:#?}", place.names);
        }
        let (time_ms, revision) = (place.now_ms, cluster.tail.position.revision);
        let lost = if month % 5 == 0 { 100 } else { 0 };
        let next = place.start(Some(&cluster), revision - lost, false);
        place.assert_selects(Target::Time(time_ms), &cluster);
        place.assert_selects(Target::Revision(revision - lost), &cluster);
        place.assert_selects(Target::Latest, &next);
        place.adopt(&next, &[&cluster]);
        cluster = next;
    }
}

#[test]
fn a_revision_needs_a_choice_if_two_clusters_may_have_written_it() {
    let mut place = Destination::new();
    let mut first = place.start(None, 1, false);
    place.write(&mut first, 5);
    let second = place.start(Some(&first), 21, false);
    place.assert_selects(Target::Revision(21), &first);
    place.assert_needs_choice(Target::Revision(25));
    // This is beyond the archive of the second cluster.
    place.assert_needs_choice(Target::Revision(40));
    place.adopt(&second, &[&first]);
    place.assert_selects(Target::Revision(21), &first);
    place.assert_selects(Target::Revision(25), &second);
    let refusal = place.select(Target::Revision(40), None).unwrap_err();
    assert!(refusal.contains("is not in the archive"), "{refusal}");
    // The operator tries again, from the same backup, and with --bump-revision.
    let third = place.start(Some(&first), 1000, false);
    place.assert_needs_choice(Target::Latest);
    place.adopt(&third, &[&second]);
    for target in [
        Target::Latest,
        Target::Revision(1000),
        Target::Revision(1005),
    ] {
        place.assert_selects(target, &third);
    }
    let refusal = place.select(Target::Latest, Some(&second)).unwrap_err();
    let remedies = [
        third.tail.history.to_string(),
        "--to-revision=31".to_owned(),
    ];
    assert!(
        remedies.iter().all(|text| refusal.contains(text)),
        "{refusal}"
    );
    assert_eq!(
        place.select(Target::Revision(25), Some(&second)),
        Ok(second.tail.history)
    );
}

#[test]
fn a_cluster_that_was_never_archived_does_not_break_the_lineage() {
    let mut place = Destination::new();
    let first = place.start(None, 1, false);
    let names = place.names.clone();
    let unarchived = place.moved(&first);
    place.names = names;
    let third = place.moved(&unarchived);
    place.assert_selects(Target::Latest, &third);
}

#[test]
fn a_successor_with_a_slower_clock_is_not_a_fork() {
    let mut place = Destination::new();
    let first = place.start(None, 1, false);
    place.now_ms -= 100 * HOUR_MS;
    let second = place.moved(&first);
    place.assert_selects(Target::Latest, &second);
    place.assert_selects(Target::Time(place.now_ms), &second);
}

#[test]
fn a_declared_drill_stays_one_if_it_adopts_only_drills() {
    let mut place = Destination::new();
    let production = place.start(None, 1, false);
    let before = place.names.clone();
    let earlier = place.start(Some(&production), 5, true);
    let mut drill = place.start(Some(&production), 11, true);
    place.adopt(&drill, &[&earlier]);
    place.write(&mut drill, 60);
    assert!(place.names.is_superset(&before) && !place.has(&earlier));
    place.assert_selects(Target::Latest, &production);
    place.assert_selects(Target::Revision(11), &production);
    place.select(Target::Time(place.now_ms), None).unwrap_err();
    assert_eq!(
        place.select(Target::Latest, Some(&drill)),
        Ok(drill.tail.history)
    );
    place.names.retain(|name| !before.contains(name));
    place.assert_selects(Target::Latest, &drill);
}

#[test]
fn an_undeclared_drill_next_to_production_is_a_fork_whatever_the_clocks_show() {
    for ahead_ms in [0, 5000 * HOUR_MS] {
        let mut place = Destination::new();
        let predecessor = place.start(None, 1, false);
        let mut production = place.moved(&predecessor);
        place.now_ms += ahead_ms;
        let mut drill = place.moved(&production);
        place.now_ms -= ahead_ms;
        place.write(&mut production, 1);
        place.now_ms += ahead_ms;
        let before = place.names.clone();
        place.write(&mut drill, 60);
        let own = drill.tail.history.to_string();
        assert!(
            before
                .difference(&place.names)
                .all(|name| name.starts_with(&own))
        );
        place.assert_needs_choice(Target::Latest);
        let pinned = place.select(Target::Latest, Some(&production));
        assert_eq!(pinned, Ok(production.tail.history));
        place.adopt(&production, &[&drill]);
        place.assert_selects(Target::Latest, &production);
    }
}

#[test]
fn nothing_expires_without_consent_and_a_restore_does_not_follow_an_unrelated_cluster() {
    let mut place = Destination::new();
    let first = place.start(None, 1, false);
    let unrelated = place.start(None, 1, false);
    let before = place.names.clone();
    let mut restored = place.moved(&first);
    place.write(&mut restored, 60);
    assert!(place.names.is_superset(&before));
    place.assert_needs_choice(Target::Latest);
    place.adopt(&restored, &[&unrelated]);
    place.assert_selects(Target::Latest, &restored);
    place.write(&mut restored, 30);
    assert!(place.has(&first) && !place.has(&unrelated));
}

#[test]
fn a_later_backup_voids_a_consent_and_only_the_command_renews_it() {
    // An archiver of release 0.4.0 records no objection, and one with a slow clock stores no later time.
    for is_old_release in [true, false] {
        let mut place = Destination::new();
        let mut first = place.start(None, 1, false);
        place.adoptions = vec![Adoption(2 << 32, 1 << 32)];
        let mut second = place.moved(&first);
        assert!(place.catalog().clusters[0].is_replaced());
        place.now_ms -= if is_old_release { 0 } else { 100 * HOUR_MS };
        place.write(&mut first, 1);
        place
            .names
            .retain(|name| !(is_old_release && name.ends_with(".void")));
        place.write(&mut second, 60);
        assert!(place.has(&first));
        place.assert_needs_choice(Target::Latest);
        place.adopt(&second, &[&first]);
        place.write(&mut second, 30);
        assert!(!place.has(&first));
    }
}

#[test]
fn a_time_is_not_taken_from_an_ended_copy_after_production_has_moved() {
    // In the second case, production's files of that time have expired.
    for writes in [1, 60] {
        let mut place = Destination::new();
        let mut first = place.start(None, 1, false);
        let staging = place.moved(&first);
        let target = Target::Time(place.now_ms);
        place.write(&mut first, writes);
        let second = place.moved(&first);
        place.assert_needs_choice(target);
        place.adopt(&second, &[&first]);
        place.assert_needs_choice(target);
        place.adopt(&second, &[&staging]);
        place.assert_needs_choice(target);
        place.assert_selects(Target::Time(place.now_ms), &second);
    }
}

#[test]
fn a_time_before_an_adopted_drill_began_is_the_originals() {
    let mut place = Destination::new();
    let mut first = place.start(None, 1, false);
    let before = Target::Time(place.now_ms);
    let drill = place.start(Some(&first), 11, true);
    let during = Target::Time(place.now_ms);
    place.write(&mut first, 1);
    place.adopt(&drill, &[&first]);
    place.assert_selects(before, &first);
    place.assert_selects(during, &drill);
    place.assert_needs_choice(Target::Time(place.now_ms));
}

#[test]
fn a_copy_of_the_flag_consents_to_nothing() {
    let mut place = Destination::new();
    place.adoptions = vec![Adoption(2 << 32, 1 << 32)];
    let first = place.start(None, 1, false);
    let second = place.moved(&first);
    let before = place.names.clone();
    let mut staging = place.moved(&second);
    place.write(&mut staging, 60);
    assert!(place.names.is_superset(&before));
}

#[test]
fn a_directory_that_is_put_back_adopts_its_successor_even_if_the_archiver_restarts_daily() {
    let mut place = Destination::new();
    let mut first = place.start(None, 1, false);
    let second = place.moved(&first);
    place.adopt(&second, &[&first]);
    place.adopt(&first, &[&second]);
    place.assert_selects(Target::Latest, &first);
    for day in 1..=10 {
        assert!(day > 7 || place.has(&second));
        first.retention = Retention::default();
        place.write(&mut first, 4);
    }
    assert!(!place.has(&second));
}

#[test]
fn an_adopted_drill_is_production_and_the_next_drill_is_not() {
    let mut place = Destination::new();
    let first = place.start(None, 1, false);
    let mut drill = place.start(Some(&first), 5, true);
    place.adopt(&drill, &[&first]);
    place.assert_selects(Target::Latest, &drill);
    place.write(&mut drill, 60);
    assert!(!place.has(&first));
    // A new drill looks like a move, until production is backed up again.
    place.start(Some(&drill), drill.tail.position.revision, true);
    place.assert_needs_choice(Target::Latest);
    place.write(&mut drill, 1);
    place.assert_selects(Target::Latest, &drill);
    let mut moved = place.start(Some(&drill), drill.tail.position.revision, true);
    place.adopt(&moved, &[&drill]);
    place.start(Some(&moved), moved.tail.position.revision, true);
    place.write(&mut moved, 1);
    place.assert_selects(Target::Latest, &moved);
}

#[test]
fn a_moved_adopted_drill_needs_a_choice_with_only_snapshot_backups() {
    let mut place = Destination::new();
    let first = place.start(None, 1, false);
    let drill = place.start(Some(&first), 5, true);
    place.adopt(&drill, &[&first]);
    let moved = place.start(Some(&drill), drill.tail.position.revision, true);
    let prefix = moved.tail.history.to_string();
    place.names.retain(|name| !name.starts_with(&prefix));
    let identity = moved.lineage.identity;
    place.names.extend([
        format!(".cluster-{identity:016x}_20300101T000000Z_99"),
        "backup-20300101T000000Z-r99.db".to_owned(),
    ]);
    place.assert_needs_choice(Target::Latest);
}

#[test]
fn an_adopted_cluster_yields_a_time_to_a_successor_that_was_adopted_in_turn() {
    let mut place = Destination::new();
    let mut first = place.start(None, 1, false);
    let staging = place.moved(&first);
    let target = Target::Time(place.now_ms);
    place.write(&mut first, 1);
    place.adopt(&first, &[&staging]);
    let second = place.moved(&first);
    place.assert_selects(target, &first);
    place.adopt(&second, &[&first, &staging]);
    place.assert_selects(target, &first);
}

#[test]
fn an_inherited_revision_is_not_taken_from_a_clone_of_the_predecessor() {
    let mut place = Destination::new();
    let first = place.start(None, 1, false);
    let second = place.moved(&first);
    let of_clone = |name: &String| name.replace("-0000000100000000_", "-0000000100000001_");
    place.names = place.names.iter().map(of_clone).collect();
    place.assert_selects(Target::Latest, &second);
    place.assert_needs_choice(Target::Revision(5));
}

#[test]
fn a_rival_file_of_0_4_0_still_marks_a_fork() {
    let mut place = Destination::new();
    let first = place.start(None, 1, false);
    let identity = place.moved(&first).lineage.identity;
    place
        .names
        .insert(format!("{}_{identity:016x}.rival", first.tail.history));
    place.assert_needs_choice(Target::Latest);
}

#[test]
fn an_adopted_history_expires_with_the_files_that_a_fork_hides() {
    let mut place = Destination::new();
    let first = place.start(None, 1, false);
    let fork = Marker::Fork {
        history: first.tail.history,
        after_index: 1,
        last_index: 99,
    };
    place.names.insert(fork.to_string());
    let mut second = place.start(None, 1, false);
    place.adopt(&second, &[&first]);
    place.write(&mut second, 60);
    assert!(!place.has(&first));
}

#[test]
fn a_pinned_history_is_refused_if_its_successor_has_only_snapshot_backups() {
    let mut place = Destination::new();
    let first = place.start(None, 1, false);
    let second = place.moved(&first);
    let prefix = second.tail.history.to_string();
    place.names.retain(|name| !name.starts_with(&prefix));
    let marker = format!(
        ".cluster-{:016x}_20300101T000000Z_9",
        second.lineage.identity
    );
    let backup = "backup-20300101T000000Z-r9.db";
    place.names.extend([marker, backup.to_owned()]);
    let refusal = place.select(Target::Latest, Some(&first)).unwrap_err();
    assert!(refusal.contains(backup), "{refusal}");
}

#[test]
fn attempts_count_until_a_snapshot_is_stored() {
    let mut place = Destination::new();
    let mut cluster = place.start(None, 1, false);
    let (history, index) = (cluster.tail.history, cluster.tail.position.index + 1);
    let is_overdue = |place: &Destination| place.catalog().histories[0].is_snapshot_overdue();
    let obsolete = |catalog: Catalog| catalog.obsolete_attempts(&catalog.histories[0], false);
    for time_ms in 0..History::OVERDUE_ATTEMPTS as u64 {
        assert!(!is_overdue(&place));
        let attempt = Marker::Attempt {
            history,
            index,
            time_ms,
        };
        place.names.insert(attempt.to_string());
    }
    assert!(is_overdue(&place) && obsolete(place.catalog()).is_empty());
    place.write(&mut cluster, 1);
    assert!(!is_overdue(&place));
    let obsolete = obsolete(place.catalog());
    assert_eq!(obsolete.len(), History::OVERDUE_ATTEMPTS);
}

#[test]
fn a_drill_stays_one_if_it_adopts_only_a_replaced_cluster() {
    for is_adopted in [true, false] {
        let mut place = Destination::new();
        let first = place.start(None, 1, false);
        let production = place.moved(&first);
        if is_adopted {
            place.adopt(&production, &[&first]);
        }
        let drill = place.start(Some(&production), 11, true);
        place.adopt(&drill, &[&first]);
        place.assert_selects(Target::Latest, &production);
    }
}

#[test]
fn an_adoption_outlasts_the_files_of_the_successor() {
    let mut place = Destination::new();
    let first = place.start(None, 1, false);
    let staging = place.moved(&first);
    place.adopt(&first, &[&staging]);
    let mut second = place.moved(&first);
    place.adopt(&second, &[&first]);
    place.write(&mut second, 60);
    assert!(!place.has(&first) && place.has(&staging));
    place.assert_selects(Target::Latest, &second);
}
