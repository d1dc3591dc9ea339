//! Undoes random parts of random histories, and compares the results with a model.

use crate::cluster::{LONG_TTL, Store, launch};
use crate::tools::{has_programs, output_of, reevectl, succeeds};
use crate::undo_kubernetes::{LEASE, lease, object};
use reeve_api::etcdserverpb::{DeleteRangeRequest, kv_methods};
use reeve_testing::random::Random;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const ROUNDS: usize = 60;

/// The value and lease of each key.
type Model = BTreeMap<String, (String, i64)>;

/// The keys at a revision, or at the latest if that is 0.
fn read(store: &Store, revision: i64) -> Model {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let kvs = store
        .range(revision)
        .kvs
        .into_iter()
        .filter(|kv| kv.key != LEASE);
    kvs.map(|kv| (text(&kv.key), (text(&kv.value), kv.lease)))
        .collect()
}

fn revision(store: &Store) -> i64 {
    store.range(0).header.unwrap().revision
}

fn delete(store: &Store, key: &str) {
    let request = DeleteRangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    };
    store.call::<()>(kv_methods::DELETE_RANGE, &request);
}

/// Makes the same random change in the store and in the model.
fn change_a_key(store: &Store, random: &mut Random, model: &mut Model, live_lease: &mut i64) {
    let key = format!(
        "{}/{}",
        random.below(3),
        random.pick(&["", "a", "ab", "b", "c"])
    );
    match random.below(10) {
        0 => {
            store.delete_prefix(&key);
            model.retain(|other, _| !other.starts_with(&key));
        }
        1 => {
            let ended = std::mem::replace(live_lease, store.grant(LONG_TTL));
            store.revoke(ended);
            model.retain(|_, (_, lease)| *lease != ended);
        }
        kind => {
            let lease = if kind < 4 { *live_lease } else { 0 };
            let value = *random.pick(&["", "x", "y"]);
            store.put_leased(&key, value, lease);
            model.insert(key, (value.to_owned(), lease));
        }
    }
}

#[test]
fn an_undo_equals_the_model() {
    if !has_programs() {
        return;
    }
    let mut random = Random::with_logged_seed("an_undo_equals_the_model");
    let server = launch().argument("--max-txn-ops=3").start();
    let store = Store::new(&server);
    let (mut model, mut live_lease, mut history) =
        (Model::new(), store.grant(LONG_TTL), Vec::new());
    for _ in 0..ROUNDS {
        history.push((revision(&store), model.clone()));
        for _ in 0..random.below(12) {
            change_a_key(&store, &mut random, &mut model, &mut live_lease);
        }
        let (target, earlier) = random.pick(&history);
        let selected = [(); 2].map(|()| *random.pick(&["", "0", "0/a", "1/", "1/a", "2/b"]));
        let is_exact = random.chance(20, 100);
        let detaches = random.chance(50, 100);
        let restores_live = random.chance(50, 100);
        let selected: Vec<&str> = selected
            .iter()
            .map(|key| {
                if is_exact && key.is_empty() {
                    "2/"
                } else {
                    key
                }
            })
            .collect();
        let is_selected = |key: &&String| {
            selected
                .iter()
                .any(|own| key.starts_with(own) && (!is_exact || key == own))
        };
        let keys: BTreeSet<String> = model
            .keys()
            .chain(earlier.keys())
            .filter(is_selected)
            .cloned()
            .collect();
        for key in keys {
            let mut wanted = earlier.get(&key).cloned();
            match &mut wanted {
                Some((_, lease)) if *lease == 0 || *lease == live_lease => {}
                Some((_, lease)) if detaches => *lease = 0,
                Some(_) => continue,
                None => {}
            }
            if restores_live
                || wanted
                    .iter()
                    .chain(model.get(&key))
                    .all(|(_, lease)| *lease == 0)
            {
                model.remove(&key);
                model.extend(wanted.map(|wanted| (key, wanted)));
            }
        }
        let mut undo = reevectl(
            [&server],
            &["undo", "--yes", &format!("--to-revision={target}")],
        );
        undo.args(&selected)
            .args(is_exact.then_some("--exact"))
            .args(detaches.then_some("--expired-leases=detach"))
            .args(restores_live.then_some("--live-leases=restore"));
        let command = format!("{undo:?}");
        let output = succeeds(undo);
        assert_eq!(read(&store, 0), model, "{command}\n{output}");
    }
}

fn metadata(value: &str) -> Value {
    serde_json::from_str::<Value>(value).unwrap()["metadata"].take()
}

fn uids(model: &Model) -> Vec<String> {
    let uid = |(value, _): &(String, i64)| metadata(value)["uid"].as_str().unwrap().to_owned();
    model.values().map(uid).collect()
}

/// The objects that the garbage collector would delete.
fn orphans(model: &Model) -> Vec<&String> {
    let uids = uids(model);
    let is_orphan = |key: &&String| {
        let metadata = metadata(&model[*key].0);
        let owners = metadata["ownerReferences"].as_array().unwrap();
        !owners.is_empty()
            && !owners
                .iter()
                .any(|owner| uids.iter().any(|uid| owner["uid"] == *uid))
    };
    model.keys().filter(is_orphan).collect()
}

/// Creates, adopts or deletes an object, and collects the garbage.
fn change_an_object(store: &Store, random: &mut Random) {
    let (resource, name) = (random.pick(&["as", "bs", "cs"]), random.below(4));
    let (key, model) = (format!("/registry/{resource}/shop/{name}"), read(store, 0));
    let existing = model.get(&key).map(|(value, _)| metadata(value));
    if existing.is_some() && random.chance(50, 100) {
        delete(store, &key);
    } else {
        let new_uid = format!("uid-{}", revision(store));
        let uid = existing.as_ref().and_then(|object| object["uid"].as_str());
        let uids = uids(&model);
        let count = if uids.is_empty() { 0 } else { random.below(3) };
        let owners: Vec<&str> = (0..count).map(|_| random.pick(&uids).as_str()).collect();
        store.put(&key, &object(uid.unwrap_or(&new_uid), &owners));
    }
    while let Some(key) = orphans(&read(store, 0)).first() {
        delete(store, key);
    }
}

#[test]
fn an_undo_never_exposes_an_object_to_the_garbage_collector() {
    if !has_programs() {
        return;
    }
    let mut random =
        Random::with_logged_seed("an_undo_never_exposes_an_object_to_the_garbage_collector");
    let server = launch().start();
    let store = Store::new(&server);
    store.put(LEASE, &lease("stopped", 0));
    let (mut targets, mut checked_revisions) = (Vec::new(), 0);
    for _ in 0..ROUNDS {
        targets.push(revision(&store));
        for _ in 0..random.below(10) {
            change_an_object(&store, &mut random);
        }
        let target = *random.pick(&targets[targets.len().saturating_sub(3)..]);
        let prefix = *random.pick(&["", "/registry/", "/registry/as/", "/registry/bs/shop/1"]);
        let (start, flag) = (revision(&store), format!("--to-revision={target}"));
        let mut undo = reevectl(
            [&server],
            &["undo", prefix, &flag, "--yes", "--verify-after=0s"],
        );
        let result = output_of(&mut undo);
        let output = result.stdout + &result.stderr;

        let (earlier, before, after) = (read(&store, target), read(&store, start), read(&store, 0));
        let mut is_complete = true;
        for key in earlier.keys().chain(before.keys()).chain(after.keys()) {
            let is_skipped = output.contains(&format!("skip    {key}: Kubernetes would delete"));
            let is_restored = key.starts_with(prefix) && !is_skipped;
            let expected = if is_restored { &earlier } else { &before };
            assert_eq!(after.get(key), expected.get(key), "{key}\n{output}");
            is_complete &= !is_skipped;
        }
        assert_eq!(result.code == Some(0), is_complete, "{output}");
        assert!(is_complete || prefix.len() > "/registry/".len(), "{output}");
        assert_eq!(orphans(&after), [""; 0], "{output}");

        let changes = before
            .keys()
            .chain(after.keys())
            .filter(|key| before.get(*key) != after.get(*key));
        let changes = BTreeSet::from_iter(changes).len() as i64;
        assert_eq!(revision(&store) - start, changes, "{output}");
        // Only cycles and replaced owners have no safe order.
        if !output.contains("has a cycle") && !output.contains("changes its UID") {
            for between in start + 1..start + changes {
                let state = read(&store, between);
                // An object that the undo deletes anyway is not at risk.
                let survivors = uids(&after);
                let survives = |key: &&String| {
                    survivors
                        .iter()
                        .any(|uid| metadata(&state[*key].0)["uid"] == *uid)
                };
                assert_eq!(
                    orphans(&state).into_iter().find(survives),
                    None,
                    "at {between}\n{output}"
                );
                checked_revisions += 1;
            }
        }
    }
    assert!(checked_revisions > 0);
}
