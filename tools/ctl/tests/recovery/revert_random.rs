//! Reverts random revisions of random histories, and compares the results with a model.

use crate::archive::archived_server;
use crate::cluster::{Store, launch};
use crate::tools::{Archive, directory, has_programs, output_of, reevectl, succeeds};
use reeve_testing::random::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

const ROUNDS: usize = 30;

/// The revisions that changed each key, with the values that they left.
#[derive(Default)]
struct Model(BTreeMap<String, Vec<(i64, Option<String>)>>);

impl Model {
    fn value(&self, key: &str) -> Option<&String> {
        self.0.get(key)?.last()?.1.as_ref()
    }

    fn record(&mut self, key: &str, revision: i64, value: Option<String>) {
        if value.is_some() || self.value(key).is_some() {
            let versions = self.0.entry(key.to_owned()).or_default();
            versions.push((revision, value));
        }
    }

    fn contents(&self) -> Vec<String> {
        let pair = |key| Some(format!("{key}={}", self.value(key)?));
        self.0.keys().map(String::as_str).filter_map(pair).collect()
    }

    /// Each key gets the value of its last write that is not reverted.
    fn revert(&self, prefix: &str, set: &BTreeSet<i64>) -> Vec<(String, Option<String>)> {
        let keys = self.0.iter().filter(|(key, _)| key.starts_with(prefix));
        let wanted = keys.map(|(key, versions)| {
            let last = versions
                .iter()
                .rfind(|(revision, _)| !set.contains(revision));
            (key.clone(), last.and_then(|(_, value)| value.clone()))
        });
        wanted
            .filter(|(key, value)| self.value(key) != value.as_ref())
            .collect()
    }
}

fn change_keys(store: &Store, random: &mut Random, model: &mut Model) {
    let mut changes = BTreeMap::new();
    for _ in 0..=random.below(3) {
        let key = format!("{}/{}", random.below(2), random.below(4));
        changes.insert(
            key,
            *random.pick(&[None, None, Some(""), Some("x"), Some("y")]),
        );
    }
    let states = changes
        .iter()
        .map(|(key, value)| (key.clone(), value.map(|value| (value, 0))));
    let revision = store.write(states);
    for (key, value) in changes {
        model.record(&key, revision, value.map(str::to_owned));
    }
}

/// `prepare` runs before each revert, and returns its further flags.
fn compare_with_model(
    server: &reeve_testing::server::Server,
    random: &mut Random,
    prepare: impl Fn(&mut Random) -> Vec<String>,
) {
    let (store, mut model) = (Store::new(server), Model::default());
    let mut restored = 0;
    store.put("0/0", "x");
    model.record("0/0", 2, Some("x".to_owned()));
    for _ in 0..ROUNDS {
        for _ in 0..random.below(8) {
            change_keys(&store, random, &mut model);
        }
        let last = store.revision();
        let pick = |_| (last - random.below(8).cast_signed()).max(2);
        let set: BTreeSet<i64> = (0..3).map(pick).collect();
        let prefix = *random.pick(&["", "", "0/", "1/"]);

        let flag = format!(
            "--revisions={}",
            Vec::from_iter(set.iter().map(i64::to_string)).join(",")
        );
        let mut undo = reevectl([server], &["undo", prefix, "--yes", &flag]);
        undo.args(prepare(random));
        let command = format!("{undo:?}");
        let output = succeeds(undo);

        let writes = model.revert(prefix, &set);
        restored += writes.len();
        let printed = format!("To undo this undo: reevectl undo --revisions={} ", last + 1);
        assert_eq!(
            output.contains(&printed),
            !writes.is_empty(),
            "{command}\n{output}"
        );
        for (key, value) in writes {
            model.record(&key, last + 1, value);
        }
        assert_eq!(store.contents(), model.contents(), "{command}\n{output}");
        assert!(!output.contains("Gap"), "{command}\n{output}");
    }
    assert!(restored > 0);
}

#[test]
fn a_revert_from_the_cluster_equals_the_model() {
    if !has_programs() {
        return;
    }
    let mut random = Random::with_logged_seed("a_revert_from_the_cluster_equals_the_model");
    compare_with_model(&launch().start(), &mut random, |_| Vec::new());
}

#[test]
fn a_revert_from_an_archive_equals_the_model() {
    if !has_programs() {
        return;
    }
    let mut random = Random::with_logged_seed("a_revert_from_an_archive_equals_the_model");
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, _archiver) = archived_server(&archive, &[]);
    let compacted = std::cell::Cell::new(0);
    compare_with_model(&server, &mut random, |random| {
        // Otherwise the archive may lag, and the cluster's history continues it.
        let revision = store.revision();
        archive.wait_for(revision - 8);
        if random.chance(50, 100) && compacted.replace(revision) < revision {
            archive.wait_for(revision);
            store.compact(revision);
        }
        vec![format!("--from={}", archive.place)]
    });
}

#[test]
fn a_revert_overwrites_no_value_of_a_concurrent_writer() {
    if !has_programs() {
        return;
    }
    let mut random =
        Random::with_logged_seed("a_revert_overwrites_no_value_of_a_concurrent_writer");
    // The limit is below the size of undo's batches, so writes also arrive between them.
    let server = launch().argument("--max-txn-ops=4").start();
    let store = Store::new(&server);
    for round in 0..5 {
        let key = |number: u64| format!("{round}/{number:03}");
        let write_all = |numbers: std::ops::Range<u64>, state: Option<(&str, i64)>| {
            for numbers in Vec::from_iter(numbers).chunks(4) {
                store.write(numbers.iter().map(|number| (key(*number), state)));
            }
            store.revision()
        };
        let good = write_all(0..200, Some(("old", 0)));
        write_all(0..100, None);
        let last = write_all(100..300, Some(("mistake", 0)));

        let (is_done, mut written) = (AtomicBool::new(false), BTreeSet::new());
        let flag = format!("--revisions={}-{last}", good + 1);
        let mut undo = reevectl([&server], &["undo", &format!("{round}/"), "--yes", &flag]);
        let output = std::thread::scope(|scope| {
            let undo = scope.spawn(|| {
                let output = output_of(&mut undo);
                is_done.store(true, Ordering::SeqCst);
                output
            });
            while !is_done.load(Ordering::SeqCst) && written.len() < 200 {
                let number = random.below(300);
                store.put(&key(number), "theirs");
                written.insert(number);
                std::thread::sleep(std::time::Duration::from_millis(3));
            }
            undo.join().unwrap()
        });

        let expected = (0..300).filter_map(|number| match written.contains(&number) {
            true => Some(format!("{}=theirs", key(number))),
            false => (number < 200).then(|| format!("{}=old", key(number))),
        });
        let mut found = store.contents();
        found.retain(|pair| pair.starts_with(&format!("{round}/")));
        assert_eq!(found, Vec::from_iter(expected), "{output:?}");
    }
}
