//! Inference never makes a cluster that reports a drill the one that a restore selects, or that satisfies `--max-age`.

use super::{Destination, HOUR_MS, Running};
use crate::archive::name::{ArchiveFile, Kind};
use crate::archive::{Archive, ReadOptions, Target, format_time};
use crate::schedule::now_ms;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The events after drill K has adopted A, the cluster with the latest state, and whether `--max-age` passes on snapshot backups if
/// only the last one is recent. "D from K" reports a drill: it is a new drill or a moved volume, which the files do not tell apart.
const CASES: &[(&str, Option<char>, bool)] = &[
    ("K writes", Some('K'), true),
    ("D from K", None, false),
    ("D from K, K writes", Some('K'), true),
    ("D from K, K writes, D writes", Some('K'), false),
    ("D from K, K adopts D", Some('K'), false),
    ("D from K, D adopts K", Some('D'), true),
    ("D from K, D adopts A", None, false),
    ("D from K, E from D", None, false),
    ("D from K, E from D, E adopts D", None, false),
    ("D from K, E from D, E adopts DK", Some('E'), true),
    ("D from K, D adopts K, E from D", None, false),
    ("D from K, D adopts K, E from D, D writes", Some('D'), true),
    ("D from A", Some('K'), false),
    ("R restores K", Some('R'), true),
    ("R restores K, D from R", Some('R'), false),
    ("R restores K, D from R, E from D", Some('R'), false),
    ("R restores K, D from R, R writes", Some('R'), true),
    ("R restores K, D from K", None, false),
    ("R restores K, D from K, R adopts K", Some('R'), false),
    ("D from K, R restores D", None, true),
    ("D from K, R restores D, R adopts DK", Some('R'), true),
    (
        "D from K, R restores D, R adopts K, D writes",
        Some('R'),
        false,
    ),
    (
        "D from K, R restores D, K adopts DR, K writes, D writes",
        Some('K'),
        false,
    ),
    ("C clones K", None, true),
    ("C clones K, C adopts K", Some('C'), true),
    ("C clones K, D from C", None, false),
    ("C clones K, C adopts K, D from C", None, false),
    (
        "C clones K, C adopts K, D from C, D adopts C",
        Some('D'),
        true,
    ),
    ("D from K, C clones D", None, false),
    ("D from K, C clones D, C adopts DK", Some('C'), true),
    ("K relocates", Some('K'), true),
    ("K relocates, R restores K", Some('R'), true),
    ("K relocates, R restores K, K writes", None, false),
    ("R restores A, K relocates, R joins, K writes", None, false),
    ("K relocates, D from K", None, false),
    ("K relocates, D from K, D adopts K", Some('D'), true),
];

fn play(events: &str) -> (Destination, BTreeMap<char, Running>) {
    let mut place = Destination::new();
    place.now_ms = now_ms() - 1000 * HOUR_MS;
    let mut clusters = BTreeMap::from([('A', place.start(None, 1, false))]);
    for event in format!("K from A, K adopts A, {events}").split(", ") {
        let words = Vec::from_iter(event.split(' '));
        let name = words[0].chars().next().unwrap();
        let others = words[2..].iter().flat_map(|word| word.chars());
        let others = Vec::from_iter(others.map(|other| &clusters[&other]));
        match words[1] {
            "adopts" => place.adopt(&clusters[&name], &others),
            "writes" => place.write(clusters.get_mut(&name).unwrap(), 1),
            // The cluster's backups go to a new destination, which has no record of its adoptions.
            verb @ ("relocates" | "joins") => {
                if verb == "relocates" {
                    place.names.clear();
                }
                let cluster = place.launch(clusters[&name].lineage.clone(), 50);
                clusters.insert(name, cluster);
            }
            "clones" => {
                let mut lineage = others[0].lineage.clone();
                lineage.identity += 1;
                clusters.insert(name, place.launch(lineage, 15));
            }
            verb => {
                let revision = others[0].tail.position.revision;
                let cluster = place.start(Some(others[0]), revision, verb == "from");
                clusters.insert(name, cluster);
            }
        }
    }
    (place, clusters)
}

/// Replaces the archive of a cluster with snapshot backups.
fn keep_only_snapshots(names: &mut BTreeSet<String>, cluster: &Running) {
    let files = names.iter().filter_map(|name| ArchiveFile::parse(name, 1));
    for file in Vec::from_iter(files.filter(|file| file.history == cluster.tail.history)) {
        names.remove(&file.to_string());
        if file.kind == Kind::Snapshot {
            let time = format_time(file.end.time_ms)[..19].replace(['-', ':'], "");
            let (identity, revision) = (file.history.identity, file.end.revision);
            names.insert(format!(".cluster-{identity:016x}_{time}Z_{revision}"));
            names.insert(format!("backup-{time}Z-r{revision}.db"));
        }
    }
}

/// Runs `status` with a `--max-age` that only the last backup meets.
fn passes_check(place: &Destination) -> bool {
    let directory = tempfile::tempdir().unwrap();
    for name in &place.names {
        std::fs::write(directory.path().join(name), "x").unwrap();
    }
    let max_age = Duration::from_millis(now_ms().abs_diff(place.now_ms - HOUR_MS));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let status = runtime.enable_all().build().unwrap().block_on(async {
        let location = directory.path().to_str().unwrap();
        let archive = Archive::open(location, &ReadOptions::default()).await;
        archive.unwrap().status(Some(max_age)).await.unwrap()
    });
    status.errors.is_empty()
}

#[test]
fn only_an_adoption_makes_a_drill_the_production_cluster() {
    for &(events, latest, passes) in CASES {
        let (mut place, clusters) = play(events);
        let expected = latest.map(|name| clusters[&name].tail);
        let selected = place.select(Target::Latest, None);
        let history = expected.map(|tail| tail.history);
        assert_eq!(selected.clone().ok(), history, "{events}");
        assert!(
            selected
                .err()
                .is_none_or(|text| text.contains("backup adopt"))
        );
        let is_recent = expected.is_some_and(|tail| tail.position.time_ms == place.now_ms);
        assert_eq!(passes_check(&place), is_recent, "{events}");

        let archived = place.names.clone();
        for (name, cluster) in &clusters {
            place.names.clone_from(&archived);
            keep_only_snapshots(&mut place.names, cluster);
            let selected = place.select(Target::Latest, None).ok();
            let history = history.filter(|_| latest != Some(*name));
            assert_eq!(selected, history, "{events}; {name} has no archive");
        }
        for cluster in clusters.values() {
            keep_only_snapshots(&mut place.names, cluster);
        }
        assert_eq!(passes_check(&place), passes, "{events}; no archives");
    }
}

#[test]
fn a_possibly_moved_drill_leaves_only_earlier_times_certain() {
    let (place, clusters) = play("D from K");
    let kept = &clusters[&'K'];
    place.assert_selects(Target::Time(kept.tail.position.time_ms), kept);
    place.assert_needs_choice(Target::Time(place.now_ms));
    place.assert_needs_choice(Target::Revision(clusters[&'D'].tail.position.revision));
}
