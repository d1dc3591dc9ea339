//! `reevectl undo` with Kubernetes objects. `tools/testing/suites/kubernetes_undo.py` tests it with the real controllers.

use crate::archive::archived_server;
use crate::cluster::{Store, launch};
use crate::tools::{Archive, assert_contains, directory, fails, has_programs, reevectl, succeeds};
use reeve_testing::server::Server;
use serde_json::json;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

pub const LEASE: &str = "/registry/leases/kube-system/kube-controller-manager";
const SET: &str = "/registry/statefulsets/shop/db";
const CLAIM: &str = "/registry/persistentvolumeclaims/shop/data-db-0";

pub fn object(uid: &str, owners: &[&str]) -> String {
    let owner = |uid| json!({"kind": "StatefulSet", "name": "db", "uid": uid});
    let owners = Vec::from_iter(owners.iter().map(owner));
    json!({"metadata": {"uid": uid, "ownerReferences": owners}}).to_string()
}

/// A Lease of 0 seconds has expired, so its holder has stopped.
pub fn lease(holder: &str, seconds: u32) -> String {
    json!({"spec": {"holderIdentity": holder, "leaseDurationSeconds": seconds}}).to_string()
}

fn undo(server: &Server, revision: i64, args: &[&str]) -> Command {
    let revision = format!("--to-revision={revision}");
    reevectl([server], &[&["undo", "--yes", &revision], args].concat())
}

/// Runs `action` while another client calls `repeated` again and again.
fn meanwhile<T>(
    server: &Server,
    repeated: impl Fn(&Store) + Send,
    action: impl FnOnce() -> T,
) -> T {
    let (store, (running, ended)) = (Store::new(server), channel::<()>());
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout) {
                repeated(&store);
            }
        });
        let _running = running;
        action()
    })
}

fn renew(holder: &str) -> impl Fn(&Store) + Send {
    move |store| {
        store.put(LEASE, &lease(holder, 600));
    }
}

fn keys_in_write_order(store: &Store) -> Vec<String> {
    let mut kvs = store.range(0).kvs;
    kvs.retain(|kv| kv.key != LEASE);
    kvs.sort_by_key(|kv| kv.mod_revision);
    kvs.iter()
        .map(|kv| kv.key.escape_ascii().to_string())
        .collect()
}

#[test]
fn owners_come_back_first_and_only_under_a_controller_manager_that_missed_their_deletion() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let (namespace, secret) = ("/registry/namespaces/shop", "/registry/secrets/shop/token");
    store.put(namespace, &object("namespace", &[]));
    store.put(secret, "k8s:enc:aescbc:v1:key:");
    // The claim is older than its owner, as after `kubectl delete --cascade=orphan`.
    store.put(CLAIM, &object("claim", &["set"]));
    let revision = store.put(SET, &object("set", &[]));
    let args = [
        "--kubernetes-namespace=shop",
        "--verify-after=0s",
        "--assume-encryption-key=aescbc:v1:key",
    ];
    let run = || undo(&server, revision, &args);
    let delete = || [namespace, secret, SET, CLAIM].map(|key| store.delete_prefix(key));
    let refuses = |holder| {
        let output = meanwhile(&server, renew(holder), || fails(run()));
        assert_contains(
            &output,
            &[
                &format!("Restart its leader ({holder})"),
                "Nothing was changed",
            ],
        );
        assert_eq!(keys_in_write_order(&store), [""; 0]);
    };
    delete();
    assert_contains(&fails(run()), &["cannot check kube-controller-manager"]);
    renew("first")(&store);
    refuses("first");

    renew("second")(&store);
    succeeds(run());
    assert_eq!(keys_in_write_order(&store), [SET, CLAIM, secret, namespace]);
    delete();
    refuses("second");

    // This leader has seen the claim without its owner.
    store.put(CLAIM, &object("claim", &["set"]));
    renew("third")(&store);
    let output = meanwhile(&server, renew("third"), || {
        store.put(CLAIM, &format!("{} ", object("claim", &["set"])));
        fails(run())
    });
    assert_contains(&output, &["must be stopped", "is running"]);
    delete();
    refuses("third");

    store.put(LEASE, &lease("third", 0));
    succeeds(run());
    assert_eq!(keys_in_write_order(&store).len(), 4);
}

#[test]
fn cycles_encrypted_owners_and_competing_controllers_need_a_stopped_controller_manager() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let args = [
        "/registry/",
        "--verify-after=0s",
        "--assume-encryption-key=kms:v2:vault:",
    ];
    for (owner, reason) in [
        (object("set", &["claim"]), "has a cycle among its owners"),
        (object("set", &[]), "would get new dependents"),
        ("k8s:enc:kms:v2:vault:".to_owned(), "is encrypted"),
    ] {
        store.put(CLAIM, &object("claim", &["set"]));
        let revision = store.put(SET, &owner);
        store.delete_prefix("/registry/");
        renew("old")(&store);
        renew("new")(&store);
        let output = meanwhile(&server, renew("new"), || {
            fails(undo(&server, revision, &args))
        });
        assert_contains(&output, &[reason, "is running", "it has a live lease"]);
        store.put(LEASE, &lease("new", 0));
        assert_contains(
            &succeeds(undo(&server, revision, &args)),
            &["Restored 2 keys"],
        );
    }
}

#[test]
fn an_undo_of_only_owners_or_only_dependents_leaves_no_orphans() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    store.put(SET, &object("old", &[]));
    let revision = store.put(CLAIM, &object("claim", &["old"]));
    store.put(SET, &object("new", &[]));
    store.put(CLAIM, &object("claim", &["new"]));
    let before = store.contents();
    let run = |args: &[&str]| undo(&server, revision, args);
    assert_contains(
        &fails(run(&[CLAIM])),
        &["its owner StatefulSet db is missing"],
    );
    assert_contains(&fails(run(&[SET])), &["would delete its dependent", CLAIM]);
    assert_contains(
        &fails(run(&[CLAIM, "--kubernetes-prefix=/other"])),
        &["outside /other/"],
    );
    assert_eq!(store.contents(), before);
    succeeds(run(&[
        SET,
        "--ignore-garbage-collector",
        "--verify-after=0s",
    ]));
    assert_ne!(store.contents(), before);

    // An owner may go if its dependent has another one.
    let other = "/registry/statefulsets/shop/other";
    store.put(other, &object("other", &[]));
    store.put(CLAIM, &object("claim", &["other", "old"]));
    assert_contains(&succeeds(run(&[other])), &["1 to delete"]);
}

#[test]
fn dependents_of_an_owner_that_another_undo_restored_need_a_restart_too() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    renew("first")(&store);
    store.put(SET, &object("set", &[]));
    let revision = store.put(CLAIM, &object("claim", &["set"]));
    let run = |key| undo(&server, revision, &[key, "--verify-after=0s"]);
    // The collector cannot remember an owner that was never deleted.
    store.delete_prefix(CLAIM);
    succeeds(run(CLAIM));

    store.delete_prefix(SET);
    store.delete_prefix(CLAIM);
    succeeds(run(SET));
    let output = meanwhile(&server, renew("first"), || fails(run(CLAIM)));
    assert_contains(&output, &["Restart its leader (first)"]);
    renew("second")(&store);
    succeeds(run(CLAIM));
    assert_eq!(keys_in_write_order(&store), [SET, CLAIM]);
}

#[test]
fn an_undo_ends_although_other_objects_are_deleted_without_a_pause() {
    if !has_programs() {
        return;
    }
    // A slow fsync would be a pause.
    let server = launch().argument("--unsafe-no-fsync").start();
    let store = Store::new(&server);
    renew("first")(&store);
    store.put(SET, &object("set", &[]));
    let revision = store.put(CLAIM, &object("claim", &["set"]));
    store.delete_prefix(SET);
    store.delete_prefix(CLAIM);
    let run = |key| succeeds(undo(&server, revision, &[key, "--verify-after=0s"]));
    run(SET);
    renew("second")(&store);

    let expire_event = |store: &Store| {
        store.put("/registry/events/other/one", "");
        store.delete_prefix("/registry/events/other/one");
    };
    let output = meanwhile(&server, expire_event, || run(CLAIM));
    assert_contains(&output, &["must have been restarted"]);
    assert_eq!(keys_in_write_order(&store), [SET, CLAIM]);
}

#[test]
fn the_revisions_of_another_cluster_do_not_prove_that_an_owner_was_never_deleted() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (_predecessor, store, archiver) = archived_server(&archive, &[]);
    store.put("other", "value");
    store.put(SET, &object("set", &[]));
    let revision = store.put(CLAIM, &object("claim", &["set"]));
    archiver.stop();
    let histories = archive.histories();
    let history = format!("--history={}", histories[0]["history"].as_str().unwrap());
    let from = format!("--from={}", archive.place);

    let server = launch().start();
    let store = Store::new(&server);
    let run = |key| {
        undo(
            &server,
            revision,
            &[key, &from, &history, "--verify-after=0s"],
        )
    };
    succeeds(run(SET));
    assert!(store.range(0).kvs[0].create_revision < revision);
    renew("first")(&store);
    let output = meanwhile(&server, renew("first"), || fails(run(CLAIM)));
    assert_contains(&output, &["Restart its leader (first)"]);
    renew("second")(&store);
    succeeds(run(CLAIM));
}

#[test]
fn a_stop_counts_only_after_a_standby_would_have_taken_over() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    store.put(SET, &object("set", &[]));
    let revision = store.put(CLAIM, &object("claim", &["set"]));
    store.delete_prefix("/registry/");
    store.put(LEASE, &lease("leader", 1));
    let output = succeeds(undo(&server, revision, &[SET, CLAIM, "--verify-after=0s"]));
    assert_contains(&output, &["must be stopped", "Waiting up to 2s"]);
}

#[test]
fn an_object_that_is_deleted_again_is_reported() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let revision = store.put(SET, &object("set", &[]));
    store.delete_prefix(SET);
    let output = meanwhile(
        &server,
        |store| store.delete_prefix(SET),
        || fails(undo(&server, revision, &[SET, "--verify-after=3s"])),
    );
    assert_contains(&output, &[&format!("deleted again: {SET}")]);
}

#[test]
fn an_object_is_restored_only_if_its_encryption_key_is_known_to_be_in_use() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let (secret, other) = (
        "/registry/secrets/shop/token",
        "/registry/secrets/other/token",
    );
    let (plain, old, new) = (
        object("secret", &[]),
        "k8s:enc:aescbc:v1:old:",
        "k8s:enc:aescbc:v1:new:",
    );
    // Field 2 of Kubernetes' EncryptedObject is the ID of the KMS key.
    let kms = |id: &str| format!("k8s:enc:kms:v2:vault:\x0a\x01:\x12\x01{id}");
    // Another resource may have other keys.
    store.put("/registry/configmaps/other/a", old);
    for (earlier, current, unknown_key) in [
        (old, Some(old), None),
        (old, Some(new), Some("aescbc:v1:old")),
        (old, None, Some("aescbc:v1:old")),
        (&kms("1"), Some(&kms("1")), None),
        (&kms("1"), Some(&kms("2")), Some("kms:v2:vault:1")),
        (&plain, None, None),
        (&plain, Some(new), Some("identity")),
    ] {
        let revision = store.put(secret, earlier);
        store.delete_prefix("/registry/secrets/");
        if let Some(value) = current {
            store.put(other, value);
        }
        let mut command = undo(&server, revision, &[secret, "--verify-after=0s"]);
        if let Some(key) = unknown_key {
            let before = store.contents();
            let output = fails(undo(&server, revision, &[secret]));
            assert_contains(&output, &[&format!("encryption key {key}\n")]);
            assert_eq!(store.contents(), before);
            command.arg(format!("--assume-encryption-key={key}"));
        }
        assert_contains(&succeeds(command), &["Restored 1 key"]);
    }
}

#[test]
fn a_service_is_not_restored_if_another_has_its_address() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let (web, other) = (
        "/registry/services/specs/shop/web",
        "/registry/services/specs/other/web",
    );
    let service = |uid, ip, port| {
        let spec = json!({"clusterIP": ip, "clusterIPs": [ip], "ports": [{"nodePort": port}]});
        json!({"metadata": {"uid": uid}, "spec": spec}).to_string()
    };
    for (ip, current, taken) in [
        (
            "10.0.0.1",
            ("10.0.0.1", 30_002),
            Some("cluster IP 10.0.0.1"),
        ),
        ("10.0.0.1", ("10.0.0.2", 30_001), Some("node port 30001")),
        ("10.0.0.1", ("10.0.0.2", 30_002), None),
        ("None", ("None", 0), None),
    ] {
        let revision = store.put(web, &service("web", ip, 30_001));
        store.delete_prefix(web);
        store.put(other, &service("other", current.0, current.1));
        let command = || undo(&server, revision, &[web, "--verify-after=0s"]);
        if let Some(address) = taken {
            let reason = format!("its {address} now belongs to {other}");
            assert_contains(&fails(command()), &[&reason, "0 to create"]);
        } else {
            assert_contains(&succeeds(command()), &["1 to create"]);
            // A Service does not conflict with itself.
            store.put(web, &service("web", ip, 30_003));
            assert_contains(&succeeds(command()), &["1 to change"]);
        }
    }
}
