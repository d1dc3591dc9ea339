//! The cluster's settings: their effect on all members, and their way through restarts, backups, restores and etcd.

use crate::archive::archived_server;
use crate::cluster::{Store, launch, three_members_from};
use crate::tools::{
    Archive, assert_contains, directory, fails, has_programs, reevectl, succeeds, wait_until,
};
use reeve_api::etcdserverpb::{PutRequest, PutResponse, kv_methods};
use reeve_api::settingspb::{ChangeRequest, ChangeResponse, settings_methods};
use reeve_client::settings::Setting;
use reeve_testing::programs::Oracle;
use reeve_testing::server::{Launch, Server};
use serde_json::Value;
use std::process::Command;

const QUOTA: &str = "quota-backend-bytes";
const BY_SPACE: &str = "compact-by-space";
const RETENTION: &str = "auto-compaction-retention";

fn setting(server: &Server, words: &[&str]) -> Command {
    reevectl([server], &[&["setting"], words].concat())
}

/// The values that the cluster has set, as `name=value`.
fn set_values(server: &Server) -> Vec<String> {
    let list: Value =
        serde_json::from_str(&succeeds(setting(server, &["list", "-w=json"]))).unwrap();
    let rows = list["settings"].as_array().unwrap().iter();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    rows.filter(|row| row["source"] == "cluster")
        .map(|row| format!("{}={}", text(&row["name"]), text(&row["value"])))
        .collect()
}

/// Puts 700 bytes, which is below the size from which values are compressed.
fn try_put(store: &Store, key: usize) -> Result<PutResponse, tonic::Status> {
    let request = PutRequest {
        key: key.to_string().into(),
        value: vec![b'v'; 700].into(),
        ..PutRequest::default()
    };
    store.try_call(kv_methods::PUT, &request)
}

#[test]
fn the_quota_of_a_full_cluster_is_raised_without_a_restart() {
    if !has_programs() {
        return;
    }
    let mut members = three_members_from(|| launch().argument("--quota-backend-bytes=100KiB"));
    let stores = Vec::from_iter(members.iter().map(Store::new));
    let is_full = |key| {
        try_put(&stores[0], key).is_err_and(|status| status.message().contains("space exceeded"))
    };
    assert!((0..2000).any(is_full));
    assert_contains(
        &succeeds(setting(&members[0], &["list"])),
        &["100KiB", "flag", "default"],
    );

    // A harmless change asks nothing.
    let raised = succeeds(setting(&members[1], &["set", QUOTA, "8GiB"]));
    assert_contains(&raised, &["8GiB", "cluster, overriding the flag's 100KiB"]);
    for (store, member) in stores.iter().zip(&members) {
        wait_until("a write succeeds", || try_put(store, 0).is_ok());
        assert_eq!(member.metric("etcd_server_quota_backend_bytes"), 8 << 30);
    }

    for harmful in [&["reset", QUOTA][..], &["set", QUOTA, "8kB"]] {
        assert_contains(
            &fails(setting(&members[0], harmful)),
            &["writes would stop", "--yes"],
        );
    }
    assert_contains(
        &fails(setting(&members[0], &["set", QUOTA, "2TiB"])),
        &["at most 1 TiB"],
    );
    assert_contains(
        &fails(setting(&members[0], &["set", RETENTION, "1"])),
        &["30m"],
    );

    members[2].kill();
    assert_contains(
        &members[2].printed(),
        &["--quota-backend-bytes has no effect"],
    );
    members[2].restart();
    assert_eq!(set_values(&members[2]), ["quota-backend-bytes=8GiB"]);

    succeeds(setting(&members[2], &["reset", QUOTA, "--yes"]));
    assert!(set_values(&members[0]).is_empty());
    assert_eq!(
        members[0].metric("etcd_server_quota_backend_bytes"),
        100 << 10
    );
}

#[test]
fn a_retention_compacts_once_it_is_set_and_only_root_may_set_it() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let old = store.put("key", "old").to_string();
    store.put("key", "new");
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "user add app:secret",
        "auth enable",
    ] {
        succeeds(reevectl([&server], &Vec::from_iter(command.split(' '))));
    }

    let set = |user| setting(&server, &["set", RETENTION, "1s", "--yes", user]);
    assert_contains(&fails(set("--user=app:secret")), &["permission denied"]);
    succeeds(set("--user=root:secret"));

    let read = ["get", "key", "--rev", &old, "--user=root:secret"];
    wait_until("the old revision is compacted", || {
        let output = reevectl([&server], &read).output().unwrap();
        String::from_utf8_lossy(&output.stderr).contains("has been compacted")
    });
}

#[test]
fn a_setting_asks_only_if_it_would_discard_history_at_once() {
    if !has_programs() {
        return;
    }
    let server = launch().argument("--quota-backend-bytes=1MiB").start();
    let store = Store::new(&server);
    try_put(&store, 0).unwrap();
    for words in [&["set", BY_SPACE, "true"][..], &["reset", BY_SPACE]] {
        succeeds(setting(&server, words));
    }

    assert!((0..5000).any(|_| try_put(&store, 0).is_err()));
    for harmless in ["24h", "1000000revisions", "off"] {
        succeeds(setting(&server, &["set", RETENTION, harmless]));
    }
    // The time of a revision can be a second late.
    std::thread::sleep(std::time::Duration::from_millis(2500));
    for [name, value] in [
        [RETENTION, "1s"],
        [RETENTION, "10revisions"],
        [BY_SPACE, "true"],
    ] {
        assert_contains(
            &fails(setting(&server, &["set", name, value])),
            &["This discards about", "--yes"],
        );
    }
    assert!(try_put(&store, 0).is_err());
    assert_contains(&fails(setting(&server, &["set", QUOTA, "16"])), &["--yes"]);

    succeeds(setting(&server, &["set", BY_SPACE, "true", "--yes"]));
    wait_until("the store recovers", || try_put(&store, 0).is_ok());

    // The shorter retention would discard that history too, at its next compaction.
    succeeds(setting(&server, &["set", RETENTION, "2revisions", "--yes"]));
    (0..20).for_each(|_| _ = store.put("key", ""));
    let compacted = || server.metric("etcd_debugging_mvcc_compact_revision");
    let before = compacted();
    succeeds(setting(&server, &["set", RETENTION, "3revisions"]));
    store.put("key", "");
    assert_eq!(compacted(), before);
}

#[test]
fn concurrent_changes_through_several_members_do_not_undo_each_other() {
    if !has_programs() {
        return;
    }
    let members = three_members_from(launch);
    let values = [["1GiB", "2GiB"], ["1h0m0s", "2h0m0s"], ["true", "false"]];

    std::thread::scope(|scope| {
        for ((member, setting), values) in members.iter().zip(Setting::ALL).zip(values) {
            let store = Store::new(member);
            scope.spawn(move || {
                let change = |set| {
                    let request = ChangeRequest { reset: None, set };
                    let response: ChangeResponse = store.call(settings_methods::CHANGE, &request);
                    setting.value(&response.cluster.unwrap())
                };
                for value in values.repeat(10) {
                    change(Some(setting.parse(value).unwrap()));
                    assert_eq!(change(None).as_deref(), Some(value));
                }
            });
        }
    });
    assert_eq!(set_values(&members[0]).len(), 3);
}

#[test]
fn a_restore_has_the_settings_of_its_moment_unless_they_are_dropped() {
    if !has_programs() {
        return;
    }
    let place = directory();
    let archive = Archive::at(place.path());
    let (server, store, archiver) = archived_server(&archive, &[]);
    let before = format!("--to-revision={}", store.put("key", "before"));
    store.put("key", "between");
    succeeds(setting(&server, &["set", QUOTA, "8GiB"]));
    succeeds(setting(&server, &["set", RETENTION, "24h"]));
    archive.wait_for(store.put("key", "after"));
    archiver.stop();
    succeeds(archive.ctl(&["backup", "verify"], &[]));
    assert_contains(
        &succeeds(archive.ctl(&["audit"], &[])),
        &["quota-backend-bytes=8GiB"],
    );

    let both = [
        "quota-backend-bytes=8GiB",
        "auto-compaction-retention=24h0m0s",
    ];
    for (flags, expected, line) in [
        (
            &[][..],
            &both[..],
            "restored settings: quota-backend-bytes=8GiB, auto",
        ),
        (
            &["--drill"],
            &[both[0], "auto-compaction-retention=off"],
            "retention=off",
        ),
        (&["--drop-settings"], &[], "dropped settings: quota"),
        (&[&*before], &[], ""),
    ] {
        let (restored, output) = archive.restore(flags);
        assert_contains(&output, &[line]);
        assert_eq!(set_values(&restored), expected, "{flags:?}");
    }
}

#[test]
fn etcd_restores_a_snapshot_with_settings_and_its_writes_end_them() {
    let (true, Some(oracle)) = (has_programs(), Oracle::find("settings through etcd")) else {
        return;
    };
    let files = directory();
    let save = |server: &Server, name: &str| {
        let file = Archive::at(&files.path().join(name));
        succeeds(reevectl([server], &["snapshot", "save", &file.place]));
        file
    };
    let with_etcdutl = |file: &Archive, launch: Launch, flags: &[&str]| {
        let mut etcdutl = Command::new(oracle.etcdutl());
        etcdutl.args(file.recovery_command(&launch, flags).get_args());
        succeeds(etcdutl);
        launch.start()
    };
    let bump = ["--bump-revision=1000000", "--mark-compacted"];

    let server = launch().start();
    Store::new(&server).put("key", "reeve");
    succeeds(setting(&server, &["set", QUOTA, "8GiB"]));
    let file = save(&server, "reeve.db");
    for flags in [&[][..], &bump] {
        let restored = with_etcdutl(&file, launch(), flags);
        assert_eq!(set_values(&restored), ["quota-backend-bytes=8GiB"]);
    }

    let mut etcd = with_etcdutl(&file, Launch::program(oracle.etcd()), &[]);
    Store::new(&etcd).put("key", "etcd");
    let file = save(&etcd, "etcd.db");
    etcd.terminate();
    let migrated = etcd
        .launch()
        .with_program(&reeve_testing::programs::under_test());
    for restored in [
        file.restore(&[]).0,
        with_etcdutl(&file, launch(), &bump),
        migrated.start(),
    ] {
        assert!(set_values(&restored).is_empty());
    }
}
