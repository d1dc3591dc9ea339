//! Quotas on prefixes: the guide for teams, every interface, undo and restores.

use crate::cluster::{Store, launch, three_members_from};
use crate::tools::{
    Archive, assert_contains, directory, fails, has_programs, output_of, reevectl, succeeds,
    wait_until,
};
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_api::v3electionpb::{CampaignRequest, election_methods};
use reeve_api::v3lockpb::{LockRequest, lock_methods};
use reeve_testing::http1::Http;
use reeve_testing::server::Server;
use std::process::Command;
use tonic::Code;

const GUIDE: &str = include_str!("../../../../docs/operating/teams.md");

fn ctl(server: &Server, line: &str) -> Command {
    reevectl([server], &Vec::from_iter(line.split(' ')))
}

/// The commands of the guide's `sh` blocks, with passwords instead of prompts.
fn commands_of_guide() -> Vec<Vec<String>> {
    let command = |line: &str| {
        let line = line.split(" #").next()?.trim().strip_prefix("reevectl ")?;
        let password = if line.starts_with("user add") {
            ":secret"
        } else {
            ""
        };
        Some(format!("{line}{password}"))
    };
    let blocks = GUIDE.split("```sh\n").skip(1);
    let blocks = blocks.map(|rest| rest.split("```").next().unwrap());
    Vec::from_iter(blocks.map(|block| block.lines().filter_map(command).collect()))
}

#[test]
fn the_guide_adds_a_team_that_sees_only_its_own_quotas() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let run = |user: &str, line: &str| ctl(&server, &format!("--user={user}:secret {line}"));
    let blocks = commands_of_guide();
    assert!((1..=5).contains(&blocks[1].len()), "{blocks:?}");
    for line in blocks.concat() {
        succeeds(run("root", &line));
    }

    succeeds(run("blue", "put /teams/blue/a 12345"));
    succeeds(run("blue", "lock /locks/blue/job true"));
    assert_contains(
        &fails(run("blue", "put /teams/x 1")),
        &["permission denied"],
    );
    for line in [
        "quota set /teams/blue/ --keys=off",
        "quota remove /teams/red/",
    ] {
        assert_contains(&fails(run("blue", line)), &["permission denied"]);
    }

    let overcommitted = succeeds(run("root", "quota set /teams/red/ --bytes=2GB"));
    assert_contains(
        &overcommitted,
        &["add up to 2.2 GB, but the store holds 2.1 GB"],
    );
    let changed = succeeds(run("root", "quota set /teams/red/ --keys=7 --bytes=1GB"));
    assert!(!changed.contains("Warning"), "{changed}");
    assert_contains(
        &succeeds(run("root", "quota set /teams/red/ --keys=8")),
        &["1.0 GB"],
    );
    for (line, error) in [
        (
            "quota set /teams/ --keys=1",
            r#""/teams/" and "/teams/blue/" overlap"#,
        ),
        ("quota set /locks/blue/ --bytes=off", "needs a limit"),
        ("quota set /new/ --keys=0", "above 0"),
        ("quota remove /teams/", "has no quota"),
    ] {
        assert_contains(&fails(run("root", line)), &[error]);
    }

    let listed = output_of(&mut run("blue", "quota list -w json")).stdout;
    let expected = serde_json::json!({ "quotas": [
        { "prefix": "/locks/blue/", "bytes": 0, "max_bytes": 5_000_000, "keys": 0, "max_keys": null, "counting": false },
        { "prefix": "/teams/blue/", "bytes": 13 + 5 + 128, "max_bytes": 200_000_000, "keys": 1, "max_keys": 100_000, "counting": false },
    ]});
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&listed).unwrap(),
        expected
    );
    assert_contains(&fails(ctl(&server, "quota list")), &["user name is empty"]);
}

#[test]
fn a_full_prefix_is_refused_on_every_member_and_interface() {
    if !has_programs() {
        return;
    }
    let servers = three_members_from(|| launch().argument("--enable-v2"));
    let http = |server: &Server, method, path, body: &str| {
        let response = Http::connect(&server.endpoint()).request(method, path, &[], body);
        (response.status, response.body)
    };
    wait_until("all members to accept settings", || {
        output_of(&mut ctl(&servers[0], "quota set a/ --keys=1")).code == Some(0)
    });
    succeeds(ctl(&servers[0], "put a/1 x"));
    assert_eq!(http(&servers[0], "PUT", "/v2/keys/old?value=1", "").0, 201);
    let lowered = succeeds(ctl(&servers[0], "quota set /_etcd/v2/ --bytes=1"));
    assert_contains(&lowered, &["already above its quota"]);

    let refusal = r#"etcdserver: prefix quota exceeded: "a/" is limited to 1 key"#;
    for server in &servers {
        let store = Store::new(server);
        let (name, lease) = (bytes::Bytes::from("a/lock"), store.grant(600));
        let put = pb::PutRequest {
            key: name.clone(),
            ..Default::default()
        };
        let campaign = CampaignRequest {
            name: name.clone(),
            lease,
            ..Default::default()
        };
        for outcome in [
            store.try_call::<()>(kv_methods::PUT, &put),
            store.try_call(election_methods::CAMPAIGN, &campaign),
            store.try_call(lock_methods::LOCK, &LockRequest { name, lease }),
        ] {
            let status = outcome.unwrap_err();
            assert_eq!(
                (status.code(), status.message()),
                (Code::ResourceExhausted, refusal)
            );
        }
        let (status, body) = http(server, "POST", "/v3/kv/put", r#"{"key":"YS8y"}"#);
        assert!(
            status == 429 && body.contains("prefix quota exceeded"),
            "{body}"
        );
        let (_, body) = http(server, "PUT", "/v2/keys/new?value=1", "");
        assert_contains(&body, &["is limited to 1B"]);

        store.put("a/1", "an overwrite adds no key");
        assert_eq!(http(server, "GET", "/health", "").0, 200);
        assert_eq!(server.metric("reeve_prefix_quota_refused_writes_total"), 5);
        assert_eq!(server.metric(r#"reeve_prefix_used_keys{prefix="a/"}"#), 1);
    }

    assert_eq!(
        http(&servers[1], "DELETE", "/v2/keys/old?prevValue=1", "").0,
        200
    );
    let findings = output_of(&mut ctl(&servers[2], "doctor")).stdout;
    assert_contains(&findings, &[r#"the prefix "a/" uses 100 % of its quota"#]);
    succeeds(ctl(&servers[1], "quota remove a/"));
    wait_until("the quota to end", || {
        output_of(&mut ctl(&servers[2], "put a/2 x")).code == Some(0)
    });
}

#[test]
fn an_undo_empties_a_full_prefix_before_it_refills_it() {
    if !has_programs() {
        return;
    }
    let server = launch().start();
    let store = Store::new(&server);
    let fill = |folder: &str| {
        for batch in 0..3 {
            store.write((0..100).map(|key| (format!("app/{folder}/{batch}{key}"), Some(("1", 0)))));
        }
    };
    fill("good");
    let (expected, undo) = (
        store.contents(),
        format!("undo app/ --yes --to-revision={}", store.revision()),
    );
    succeeds(ctl(&server, "quota set app/ --keys=300"));
    store.delete_prefix("app/");
    fill("junk");

    succeeds(ctl(&server, &undo));
    assert_eq!(store.contents(), expected);

    store.delete_prefix("app/");
    succeeds(ctl(&server, "quota set app/ --keys=200"));
    let stopped = fails(ctl(&server, &undo));
    assert_contains(&stopped, &["is limited to 200 keys", "raise the limit"]);
    succeeds(ctl(&server, "quota set app/ --keys=300"));
    succeeds(crate::undo::printed_command(
        &server,
        &stopped,
        "resume it with: ",
    ));
    assert_eq!(store.contents(), expected);
}

#[test]
fn a_restored_cluster_counts_its_keys_again() {
    if !has_programs() {
        return;
    }
    let (server, folder) = (launch().start(), directory());
    succeeds(ctl(&server, "quota set app/ --keys=2"));
    for line in ["put app/1 x", "put app/2 x", "put app/2 longer"] {
        succeeds(ctl(&server, line));
    }
    let file = folder.path().join("snapshot.db");
    succeeds(reevectl(
        [&server],
        &["snapshot", "save", file.to_str().unwrap()],
    ));

    let (restored, _) = Archive::at(&file).restore(&[]);
    let list = |server| succeeds(ctl(server, "quota list -w json"));
    wait_until("the usage to be counted", || {
        list(&restored) == list(&server)
    });
    assert_contains(
        &fails(ctl(&restored, "put app/3 x")),
        &["is limited to 2 keys"],
    );
}
