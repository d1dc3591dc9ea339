//! The findings on space, for clusters of three members with a quota of 200 MB.

use crate::reported::needed_metrics;
use crate::state::{ClusterState, LaggingClient, Member, unix_time};
use reeve_api::etcdserverpb as pb;

const MB: i64 = 1_000_000;

fn setting(name: &str, value: &str) -> String {
    format!("reeve_setting_info{{name=\"{name}\",value=\"{value}\",source=\"cluster\"}} 1\n")
}

/// Sizes are in MB. `metrics` take precedence over the defaults. At 200 MB, every member raises its alarm.
fn cluster(current: i64, history: i64, metrics: &str) -> ClusterState {
    let is_full = current + history >= 200;
    let metrics = format!(
        "{metrics}\nreeve_version 1\nreeve_space_current_bytes {}\nreeve_space_history_bytes {}\n\
         reeve_space_history_age_seconds 600\nreeve_space_until_full_seconds +Inf\nreeve_server_out_of_space {}\n\
         etcd_debugging_mvcc_current_revision 2000\netcd_debugging_mvcc_keys_total 20000\n{}",
        current * MB,
        history * MB,
        u8::from(is_full),
        setting("compact-by-space", "false"),
    );
    let member = |id| Member {
        status: Ok(pb::StatusResponse {
            leader: 1,
            db_size_in_use: (current + history) * MB,
            db_size_quota: 200 * MB,
            ..pb::StatusResponse::default()
        }),
        http_responses: vec![("metrics", Ok(needed_metrics(&metrics)))],
        ..Member::new(id, &format!("m{id}"), false)
    };
    let alarm = pb::AlarmType::Nospace.into();
    let alarms = (1..=3).map(|member_id| pb::AlarmMember { member_id, alarm });
    ClusterState {
        members: (1..=3).map(member).collect(),
        alarms: alarms.filter(|_| is_full).collect(),
        ..ClusterState::default()
    }
}

fn report(cluster: &ClusterState) -> Vec<String> {
    let findings = crate::findings(cluster).into_iter();
    let describe = |found: crate::Finding| {
        format!(
            "{:?}: {}\n{}",
            found.severity, found.text.english, found.advice.english
        )
    };
    findings.map(describe).collect()
}

#[track_caller]
fn assert_one(cluster: &ClusterState, present: &[&str], absent: &[&str]) {
    let report = report(cluster);
    assert_eq!(report.len(), 1, "{report:#?}");
    let has = |text: &&str| report[0].contains(text);
    assert!(
        present.iter().all(has) && !absent.iter().any(has),
        "{}",
        report[0]
    );
}

const BY_SPACE: &str = "`reevectl setting set compact-by-space true`";

#[test]
fn a_full_store_is_one_problem_whose_advice_depends_on_what_fills_it() {
    let sizes = "20 MB of current keys and 180 MB of history that reaches back 10 minutes";
    let present = [
        "Problem: NOSPACE alarm on m1, m2, m3",
        sizes,
        BY_SPACE,
        "undo",
        "clears by itself",
    ];
    assert_one(
        &cluster(20, 180, ""),
        &present,
        &["elete", "disarm", "continuous"],
    );

    let raise = "`reevectl setting set quota-backend-bytes 382MiB`";
    assert_one(
        &cluster(195, 5, ""),
        &[raise, "delete keys and compact"],
        &[BY_SPACE],
    );
    let by_space = setting("compact-by-space", "true");
    assert_one(
        &cluster(190, 10, &by_space),
        &[raise, "Delete keys,"],
        &[BY_SPACE],
    );
}

#[test]
fn settings_are_not_advised_while_a_member_lacks_them() {
    let mut cluster = cluster(20, 180, "");
    let old =
        "reeve_version 1\nreeve_server_out_of_space 1\netcd_debugging_mvcc_current_revision 2000";
    cluster.members[2].http_responses = vec![("metrics", Ok(old.to_owned()))];
    assert_one(
        &cluster,
        &["compaction --physical 2000`", "undo"],
        &["setting set"],
    );
}

#[test]
fn other_causes_of_the_alarm_get_other_advice() {
    let with_alarm = |member_id, metrics| {
        let (mut cluster, alarm) = (cluster(1, 1, metrics), pb::AlarmType::Nospace.into());
        cluster.alarms.push(pb::AlarmMember { member_id, alarm });
        cluster
    };
    assert_one(
        &with_alarm(1, "reeve_server_out_of_space 1"),
        &["Its disk is full"],
        &["compact", "disarm"],
    );
    assert_one(
        &with_alarm(1, ""),
        &["then run `reevectl alarm disarm`"],
        &["compact"],
    );
    assert_one(
        &with_alarm(u64::MAX, ""),
        &["Finish going back"],
        &["compact"],
    );
}

#[test]
fn history_is_judged_by_its_bytes_and_its_rate() {
    let filling = "reeve_space_until_full_seconds 4";
    assert_one(
        &cluster(2, 123, filling),
        &["Problem", "it is full in 4 s", BY_SPACE],
        &[],
    );
    assert_one(&cluster(2, 123, ""), &["Warning", BY_SPACE], &["full in"]);
    assert_one(
        &cluster(2, 20, "reeve_space_until_full_seconds 864000"),
        &["Warning", "10 days"],
        &[],
    );
    assert_one(&cluster(2, 20, ""), &["Note"], &[]);
    assert_one(
        &cluster(123, 2, filling),
        &["Warning", "delete keys"],
        &[BY_SPACE],
    );
}

#[test]
fn history_that_is_small_or_compacted_in_time_is_not_reported() {
    let by_kubernetes =
        "etcd_debugging_mvcc_compact_revision 1000\nreeve_space_until_full_seconds 900";
    for healthy in [
        cluster(1, 2, "reeve_space_until_full_seconds 100"),
        cluster(120, 2, ""),
        cluster(100, 75, &setting("compact-by-space", "true")),
        cluster(2, 123, "reeve_space_retained_history_bytes 130000000"),
        cluster(20, 70, by_kubernetes),
    ] {
        assert_eq!(report(&healthy), [""; 0]);
    }
}

#[test]
fn a_retention_that_does_not_fit_is_shown_with_the_quota_that_it_needs() {
    let metrics = setting("auto-compaction-retention", "1h0m0s")
        + "reeve_space_retained_history_bytes 12000000000\nreeve_space_until_full_seconds 240";
    let present = [
        "full in 4 minutes",
        "retention of 1h0m0s needs 12 GB",
        "quota-backend-bytes 15GiB`",
        BY_SPACE,
    ];
    assert_one(
        &cluster(2, 50, &metrics),
        &present,
        &["auto-compaction-retention"],
    );
}

#[test]
fn advice_to_compact_says_what_it_does_to_a_backup() {
    let archived = |age| {
        format!(
            "reeve_backup_archived_timestamp_seconds {}",
            unix_time() - age
        )
    };
    assert_one(
        &cluster(20, 180, &archived(0)),
        &["gap in the continuous backup if"],
        &["backup is behind"],
    );
    assert_one(&cluster(20, 180, &archived(25)), &["backup is behind"], &[]);

    let lagging = cluster(
        20,
        180,
        "reeve_lagging_watch_streams 1\nreeve_backup_lagging_watch_streams 1",
    );
    let report = report(&lagging).concat();
    assert!(
        report.contains("backup is behind") && report.contains("the continuous backup lags"),
        "{report}"
    );
    assert!(!report.contains("watchers on"), "{report}");
}

#[test]
fn overtaken_readers_are_reported_for_a_limited_time() {
    let overtaken = |reader: &str, age| {
        let metric = format!(
            "reeve_{reader}_overtaken_timestamp_seconds {}",
            unix_time() - age
        );
        let mut cluster = cluster(1, 1, "");
        cluster.members[1] = self::cluster(1, 1, &metric).members.remove(1);
        cluster
    };
    assert_one(
        &overtaken("backup", 10_800),
        &["has a gap: 3 hours ago"],
        &[],
    );
    assert_one(&overtaken("watcher", 1800), &["m2 canceled a watcher"], &[]);
    assert_eq!(report(&overtaken("watcher", 10_800)), [""; 0]);

    let mut named = overtaken("watcher", 0);
    named.members[1].overtaken_watcher = Some(reeve_api::spacepb::OvertakenResponse {
        address: "10.0.0.7:5000".to_owned(),
        user: "app\u{1b}[2J".to_owned(),
        common_name: String::new(),
        key: "/events/\u{1b}".into(),
    });
    assert_one(&named, &["of 10.0.0.7:5000 (app", "`/events/"], &["\u{1b}"]);
}

#[test]
fn a_stopped_client_is_reported_as_overtaken_before_its_watcher_is_canceled() {
    for (revisions, outlook) in [(1001, "will cancel"), (1002, "has overtaken")] {
        let metrics = "reeve_lagging_watch_streams 1\netcd_debugging_mvcc_compact_revision 1000";
        let mut cluster = cluster(1, 1, metrics);
        let (address, names) = ("10.0.0.7:5000".to_owned(), Vec::new());
        cluster.members[0].most_lagging_client = Some(LaggingClient {
            address,
            names,
            revisions,
        });
        assert!(report(&cluster)[0].contains(outlook), "{revisions}");
    }
}

#[test]
fn an_overridden_flag_is_named_once() {
    let metrics = setting("quota-backend-bytes", "200MB")
        + "reeve_setting_overridden_flag_info{name=\"quota-backend-bytes\",value=\"8GiB\"} 1";
    let text = "Note: --quota-backend-bytes=8GiB has no effect on m1, m2, m3: the cluster's setting of 200MB";
    assert_one(&cluster(1, 1, &metrics), &[text], &[]);
}
