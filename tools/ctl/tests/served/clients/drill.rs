//! Incidents that an operator finds from any member, and ends without a restart.

use super::{ROOT, Site, list_request, watch_over_websocket, watch_request};
use crate::servers::TIMEOUT;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use reeve_testing::http1::Http;
use reeve_testing::wait::until_ok;
use reeve_testing::wait_until;
use reeve_testing::watch::WatchStream;
use serde_json::json;
use std::sync::atomic::Ordering::Relaxed;

#[test]
fn a_client_that_lists_in_a_loop_is_found_and_stopped() {
    let site = Site::start(3, &[]).with_users(&["lister", "bystander"]);
    let bystander = site.connect(1, "bystander");
    site.fill(&bystander, "/registry/pods/", 5);
    let (path, request) = list_request("/registry/pods/");
    let lists = site.repeat(&site.connect(1, "lister"), 1, path, request);

    let found = site.first_connection("client list", |first| first["users"] == json!(["lister"]));
    assert_eq!(
        (&found["member"], &found["prefix"]),
        (&json!("m1"), &json!("/registry/pods/"))
    );
    assert!(
        found["user_agent"].as_str().unwrap().contains("tonic"),
        "{found}"
    );
    assert!(
        !site.members[0]
            .run(&[ROOT, "doctor"])
            .stdout
            .contains("limit")
    );

    let set = site.ctl("client limit --name=lister --requests=0");
    assert!(
        set.contains("1 connection of 1 user (lister)") && set.contains("restarts"),
        "{set}"
    );
    site.await_waiting(1);
    let before = lists.load(Relaxed);
    site.put(&bystander, "/other").unwrap();

    let call = &site.json("client show --name=lister")["connections"][0]["calls"][0];
    assert_eq!(
        [&call["method"], &call["key"], &call["range_end"]],
        [path, "/registry/pods/", "/registry/pods0"]
    );
    assert!(call["age_ms"].as_u64().unwrap() >= 1000, "{call}");
    assert_eq!(lists.load(Relaxed), before);

    let limit = r#"user "lister" is limited to 0 requests/s"#;
    let doctor = site.members[0].run(&[ROOT, "doctor"]).stdout;
    assert!(doctor.contains(limit), "{doctor}");
    for (index, member) in site.members.iter().enumerate() {
        assert_eq!(member.process.metric("reeve_client_limits"), 1);
        site.await_log(index, &["client limit set", "lister", "root@127.0.0.1"]);
    }

    site.ctl("client unlimit --name=lister");
    wait_until!(
        TIMEOUT,
        lists.load(Relaxed) > before,
        "the waiting request did not run"
    );
    assert_eq!(site.members[1].process.metric("reeve_client_limits"), 0);
}

#[test]
fn a_client_that_floods_a_key_is_found_and_slowed_down() {
    let site = Site::start(3, &[]).with_users(&["flooder", "bystander"]);
    let request = pb::PutRequest {
        key: "/jobs/hot".into(),
        value: "secret".into(),
        ..Default::default()
    };
    let flooder = site.connect(2, "flooder");
    let puts = site.repeat(
        &flooder,
        50,
        kv_methods::PUT,
        request.encode_to_vec().into(),
    );

    let found = site.first_connection("client list", |first| {
        first["writes_per_second"].as_f64() > Some(0.0)
    });
    assert_eq!(
        [&found["users"][0], &found["member"], &found["prefix"]],
        ["flooder", "m2", "/jobs/hot"]
    );

    let started_at = std::time::Instant::now();
    site.ctl("client limit --name=flooder --requests=5");
    let before = puts.load(Relaxed);
    let shown = site.ctl("client show --name=flooder");
    assert!(
        shown.contains("KV/Put") && !shown.contains("secret"),
        "{shown}"
    );
    site.put(&site.connect(2, "bystander"), "/jobs/hot")
        .unwrap();

    // Up to 50 puts had passed before the limit was set.
    wait_until!(
        TIMEOUT,
        puts.load(Relaxed) > before + 5,
        "the client was stopped"
    );
    let (count, seconds) = (
        puts.load(Relaxed) - before,
        started_at.elapsed().as_secs() + 1,
    );
    assert!(count <= 51 + 5 * seconds, "{count} puts in {seconds} s");
    assert!(
        site.members[2]
            .process
            .metric("reeve_client_limit_delayed_requests_total")
            > 0
    );
}

/// Watches `/events/` over HTTP and over a WebSocket, and reads no event.
fn watch_through_gateway(site: &Site, user: &str) -> [Http; 2] {
    let token = site.token(0, user);
    let create = r#"{"create_request":{"key":"L2V2ZW50cy8=","range_end":"L2V2ZW50czA="}}"#;
    let (mut over_http, mut over_websocket) = (site.http(0), site.http(0));
    let head = format!(
        "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nAuthorization: {token}\r\nUser-Agent: gateway"
    );
    over_http
        .send(format!("{head}\r\nContent-Length: {}\r\n\r\n{create}", create.len()).as_bytes());
    watch_over_websocket(&mut over_websocket, &token, create);
    [over_http, over_websocket]
}

#[test]
fn watchers_that_stop_reading_are_found_and_closed() {
    let site = Site::start(1, &[]).with_users(&["stuck", "healthy"]);
    let begin = |user| {
        let mut client = site.connect(0, user);
        site.runtime
            .block_on(WatchStream::begin(&mut client, watch_request("/events/")))
    };
    let (_over_grpc, mut healthy) = (begin("stuck"), begin("healthy"));

    let _over_gateway = watch_through_gateway(&site, "stuck");

    let watchers = |key: &str| {
        let list = format!("client list --interval=100ms --sort=lag --watching={key}");
        site.json(&list)["connections"].as_array().unwrap().clone()
    };
    wait_until!(
        TIMEOUT,
        watchers("/events/a").len() == 4,
        "{:?}",
        watchers("/events/a")
    );
    assert!(watchers("/other").is_empty());

    let writer = site.connect(0, "healthy");
    let lagging = until_ok(TIMEOUT, || {
        site.fill(&writer, "/events/", 40);
        for _ in 0..40 {
            site.runtime.block_on(healthy.next());
        }
        let found = watchers("/events/a");
        if found[2]["lag"] == 0 || found[3]["lag"] != 0 {
            Err(found)
        } else {
            Ok(found)
        }
    });
    let users = Vec::from_iter(lagging.iter().map(|found| &found["users"][0]));
    assert_eq!(users, ["stuck", "stuck", "stuck", "healthy"]);
    for agent in ["gateway", "socket"] {
        assert!(
            lagging.iter().any(|found| found["user_agent"] == agent),
            "{lagging:?}"
        );
    }
    let shown = &site.json("client show --name=stuck")["connections"][0];
    assert_eq!(
        [&shown["prefix"], &shown["watchers"][0]["range_end"]],
        ["/events/", "/events0"]
    );
    assert!(shown["unread_bytes"].as_u64() > Some(0), "{shown}");

    let preview = site.members[0].run(&[ROOT, "client", "close", "--address=127.0.0.1"]);
    assert!(preview.stderr.contains("users (healthy, "), "{preview:?}");
    assert_eq!((preview.code, watchers("/events/a").len()), (Some(1), 4));

    let closed = site.json("client close --name=stuck --yes");
    assert_eq!(closed["connections"], 3);
    wait_until!(
        TIMEOUT,
        site.json("client show --name=stuck")["connections"] == json!([]),
        "a connection stayed open"
    );
    let member = &site.members[0].process;
    assert_eq!(member.metric("etcd_debugging_mvcc_watcher_total"), 1);
    site.put(&writer, "/events/last").unwrap();
    site.runtime.block_on(healthy.next());
}

#[test]
fn the_commands_work_without_a_quorum_and_name_the_members_that_they_miss() {
    let mut site = Site::start(3, &[]);
    let client = site.anonymous(0);
    site.put(&client, "/a").unwrap();
    for member in &mut site.members[1..] {
        member.process.kill();
    }

    let run = |args: &str| {
        let args = format!("--dial-timeout=1s --command-timeout=60s client {args}");
        site.members[0].run(&Vec::from_iter(args.split(' ')))
    };
    let list = run("list --interval=100ms");
    assert!(
        list.code == Some(0) && list.stdout.contains("tonic"),
        "{list:?}"
    );

    let limit = run("limit --address=127.0.0.1 --requests=1");
    assert_eq!(limit.code, Some(1), "{limit:?}");
    for missed in ["Missed m1", "Missed m2"] {
        assert!(
            list.stderr.contains(missed) && limit.stderr.contains(missed),
            "{limit:?}"
        );
    }
    assert_eq!(site.members[0].process.metric("reeve_client_limits"), 1);
}
