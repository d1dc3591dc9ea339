use super::*;
use crate::reported::needed_metrics;
use crate::state::LaggingClient;

fn member(id: u64) -> Member {
    let status = pb::StatusResponse {
        header: Some(pb::ResponseHeader {
            member_id: id,
            ..pb::ResponseHeader::default()
        }),
        version: "3.7.5".to_owned(),
        leader: 1,
        raft_index: 10_000,
        raft_applied_index: 10_000,
        db_size: 90,
        db_size_in_use: 10,
        db_size_quota: 1000,
        ..pb::StatusResponse::default()
    };
    Member {
        endpoint: format!("http://m{id}:2379"),
        status: Ok(status),
        http_responses: vec![("metrics", Ok("reeve_version 1".to_owned()))],
        clock_offset_seconds: Some(0.2),
        ..Member::new(id, &format!("m{id}"), false)
    }
}

fn findings_after(change: impl FnOnce(&mut ClusterState)) -> Vec<(Severity, String)> {
    let mut cluster = ClusterState {
        members: (1..=3).map(member).collect(),
        ..ClusterState::default()
    };
    change(&mut cluster);
    let found = findings(&cluster).into_iter();
    found
        .map(|finding| (finding.severity, finding.text.english))
        .collect()
}

/// Applies `change` to the second member, and returns the single finding that must result.
fn single_finding(change: impl FnOnce(&mut Member)) -> (Severity, String) {
    let mut found = findings_after(|cluster| change(&mut cluster.members[1]));
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

fn with_status(change: impl FnOnce(&mut pb::StatusResponse)) -> (Severity, String) {
    single_finding(|member| change(member.status.as_mut().unwrap()))
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(findings_after(|_| ()), []);
}

#[test]
fn a_prefix_near_its_quota_is_reported_once() {
    let metrics = needed_metrics(concat!(
        "reeve_version 1\n",
        "reeve_prefix_quota_used_ratio{prefix=\"/a/\"} 0.79\n",
        "reeve_prefix_quota_used_ratio{prefix=\"/{b}, \\\\xff/\"} 0.8\n",
    ));
    let found = findings_after(|cluster| {
        for member in &mut cluster.members {
            member.http_responses = vec![("metrics", Ok(metrics.clone()))];
        }
    });
    let text = r#"the prefix "/{b}, \xff/" uses 80 % of its quota"#;
    assert_eq!(found, [(Severity::Warning, text.to_owned())]);
}

#[test]
fn a_member_without_metrics_is_not_assumed_to_run_etcd() {
    let with_large_file = |metrics: Result<&str, &str>| {
        findings_after(|cluster| {
            let member = &mut cluster.members[1];
            let metrics = metrics.map(str::to_owned).map_err(str::to_owned);
            member.http_responses = vec![("metrics", metrics)];
            let status = member.status.as_mut().unwrap();
            (status.db_size, status.db_size_quota) = (190_000_000, 200_000_000);
        })
    };
    let notes = [
        "if m2 runs etcd, its file uses 95 % of its quota",
        "cannot read the metrics of m2: refused",
    ];
    let notes = notes.map(|text| (Severity::Note, text.to_owned()));
    assert_eq!(with_large_file(Err("refused")), notes);
    let on_etcd = format!("{:?}", with_large_file(Ok("etcd_server_version 1")));
    for text in ["95 % of its quota", "different versions", "of free space"] {
        assert!(on_etcd.contains(text), "{on_etcd}");
    }
}

/// The report for three members with these further metrics, as the console receives them.
fn report(lines: [&str; 3], change: impl FnOnce(&mut ClusterState)) -> String {
    let mut cluster = ClusterState {
        members: (1..=3).map(member).collect(),
        ..ClusterState::default()
    };
    for (member, lines) in cluster.members.iter_mut().zip(lines) {
        let text = needed_metrics(&format!("reeve_version 1\n{lines}\n"));
        member.http_responses = vec![("metrics", Ok(text))];
    }
    change(&mut cluster);
    let describe =
        |Finding {
             severity,
             text,
             advice,
         }| { format!("{severity:?}: {}\n{}\n", text.english, advice.english) };
    findings(&cluster).into_iter().map(describe).collect()
}

#[track_caller]
fn assert_says(report: &str, present: &[&str], absent: &[&str]) {
    let has = |text: &&str| report.contains(text);
    assert!(
        present.iter().all(has) && !absent.iter().any(has),
        "{report}"
    );
}

fn status(cluster: &mut ClusterState, index: usize) -> &mut pb::StatusResponse {
    cluster.members[index].status.as_mut().unwrap()
}

fn lose(cluster: &mut ClusterState, index: usize) {
    let lost = &mut cluster.members[index];
    *lost = Member {
        endpoint: lost.endpoint.clone(),
        ..Member::new(lost.id, &lost.name, false)
    };
}

/// The metrics of a member with these numbers of fsyncs above 0, 32, 64 and 256 ms in the last minute, and a bad past.
fn fsyncs(counts: [u64; 4]) -> String {
    let bounds = ["0", "0.032", "0.064", "0.256"].iter().zip(counts);
    let lines = bounds
        .map(|(bound, count)| format!("reeve_recent_wal_fsyncs{{above=\"{bound}\"}} {count}\n"));
    String::from_iter(lines)
        + "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.512\"} 500\n\
           etcd_disk_wal_fsync_duration_seconds_count 500"
}

#[test]
fn a_disk_is_judged_by_its_last_minute() {
    let judge = |counts| report(["", &fsyncs(counts), ""], |_| ());
    let slow = "Warning: the disk of m2 is slow: 3 WAL fsyncs took more than 256 ms";
    assert_says(&judge([500_000, 3, 3, 3]), &[slow], &[]);
    assert_says(
        &judge([40, 40, 40, 0]),
        &["Warning", "40 WAL fsyncs took more than 64 ms"],
        &[],
    );
    assert_says(
        &judge([200, 200, 0, 0]),
        &["Note", "up to 64 ms in the last minute"],
        &[],
    );
    for healthy in [[0; 4], [5000, 0, 0, 0], [5000, 20, 10, 2], [5, 1, 1, 1]] {
        assert_eq!(judge(healthy), "");
    }
}

#[test]
fn elections_are_judged_by_the_last_minute() {
    let total = format!(
        "etcd_server_leader_changes_seen_total 50\nprocess_start_time_seconds {}",
        unix_time() - 600
    );
    let judge = |recent: &str| report([&format!("{total}\n{recent}"), "", ""], |_| ());
    assert_eq!(judge("reeve_recent_leader_changes 2"), "");
    assert_says(
        &judge("reeve_recent_leader_changes 4"),
        &["4 leader changes in the last minute"],
        &[],
    );
    assert_says(&judge(""), &["50 leader changes since its start"], &[]);
}

/// The metrics of a member that reaches, or does not reach, each of these peers.
fn peers(active: [(u64, u8); 2]) -> String {
    let line =
        |(peer, active)| format!("etcd_network_active_peers{{Remote=\"{peer}\"}} {active}\n");
    active.map(line).concat()
}

#[test]
fn a_broken_link_is_named_unless_one_of_its_members_is_down() {
    let [m1, m2, m3] = [[(2, 1), (3, 0)], [(1, 1), (3, 1)], [(1, 0), (2, 1)]].map(peers);
    let found = report([&m1, &m2, &m3], |cluster| status(cluster, 2).leader = 0);
    assert_says(
        &found,
        &["the link between m1 and m3 is broken", "no leader on m3\n"],
        &["m2"],
    );

    // The console of m1 cannot ask m3.
    let found = report([&m1, &m2, ""], |cluster| lose(cluster, 2));
    assert_says(
        &found,
        &["the link from m1 to m3 is broken", "still reach it"],
        &["remove"],
    );

    let without_m3 = peers([(1, 1), (3, 0)]);
    let found = report([&m1, &without_m3, ""], |cluster| lose(cluster, 2));
    assert_says(&found, &["member remove"], &["link"]);

    let losses = |count| format!("{m2}reeve_recent_peer_disconnections{{To=\"3\"}} {count}");
    assert_eq!(report(["", &losses(2), ""], |_| ()), "");
    assert_says(
        &report(["", &losses(3), ""], |_| ()),
        &["m2 and m3 has broken 3 times"],
        &[],
    );
}

#[test]
fn a_lost_disk_leads_to_a_rebuild_and_no_advice_contradicts_it() {
    let lost = report([""; 3], |cluster| lose(cluster, 2));
    assert_says(&lost, &["`reeve rebuild`", "member remove"], &[]);

    let rebuilding = report([""; 3], |cluster| cluster.members[2].is_learner = true);
    assert_says(&rebuilding, &["is a learner"], &["odd number"]);
    let two_members = report([""; 3], |cluster| cluster.members.truncate(2));
    assert_says(&two_members, &["odd number"], &[]);
}

#[test]
fn no_advice_needs_a_quorum_that_is_lost() {
    // The leader may not have stepped down yet.
    for leader in [0, 1] {
        let found = report([&peers([(2, 0), (3, 0)]), "", ""], |cluster| {
            (1..3).for_each(|index| lose(cluster, index));
            status(cluster, 0).leader = leader;
            status(cluster, 0).db_size_in_use = 900;
        });
        let present = [
            "writes need a quorum",
            "First restore the quorum. `reevectl du`",
        ];
        assert_says(
            &found,
            &present,
            &["remove", "rebuild", "probably running", "peer ports"],
        );
    }
}

#[test]
fn a_lagging_watcher_is_reported_with_its_client_as_text() {
    let lines = [
        "",
        "reeve_lagging_watch_streams 1",
        "reeve_lagging_watch_streams 0",
    ];
    assert_says(&report(lines, |_| ()), &["watchers on m2 lag"], &["m3"]);

    let found = report(lines, |cluster| {
        cluster.members[1].most_lagging_client = Some(LaggingClient {
            address: "10.0.0.7:5000".to_owned(),
            names: vec!["app\u{1b}[2J".to_owned()],
            revisions: 30,
        });
    });
    let present = [
        "of 10.0.0.7:5000 (app",
        "by 30 revisions",
        "--address 10.0.0.7:5000`",
    ];
    assert_says(&found, &present, &["\u{1b}"]);
}

#[test]
fn each_fault_has_a_finding() {
    let lag = with_status(|status| status.raft_applied_index = 1000);
    assert_eq!(
        lag,
        (Severity::Warning, "m2 is 9000 entries behind".to_owned())
    );
    let gauge = "reeve_version 1\nreeve_server_stalled 1";
    assert_eq!(
        single_finding(|member| member.http_responses = vec![("metrics", Ok(gauge.to_owned()))]),
        (Severity::Problem, "m2 is stalled".to_owned())
    );
    let stall = "this member is stalled: it waits for free disk space";
    let text = "m2 is stalled: it waits for free disk space".to_owned();
    assert_eq!(
        with_status(|status| status.errors = vec![stall.to_owned()]),
        (Severity::Problem, text)
    );
    assert!(
        with_status(|status| status.version = "3.6.0".to_owned())
            .1
            .contains("3.6.0 (m2)")
    );
    assert_eq!(
        with_status(|status| status.db_size_in_use = 850).0,
        Severity::Warning
    );
    assert_eq!(
        with_status(|status| status.db_size_in_use = 960).0,
        Severity::Problem
    );
    assert!(
        with_status(|status| status.leader = 0)
            .1
            .contains("no leader")
    );
    assert!(
        single_finding(|member| member.clock_offset_seconds = Some(-3.0))
            .1
            .contains("3 s apart")
    );
    let expiring_at = |not_after| {
        vec![Certificate {
            subject: "CN=x".to_owned(),
            common_name: None,
            not_after,
        }]
    };
    assert!(
        single_finding(|member| member.certificates = expiring_at(0))
            .1
            .contains("days ago: CN=x")
    );
    let slow = "reeve_version 1\netcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.512\"} 500\n\
                    etcd_disk_wal_fsync_duration_seconds_count 500";
    let slow =
        single_finding(|member| member.http_responses = vec![("metrics", Ok(slow.to_owned()))]);
    assert!(slow.1.contains("up to 512 ms"), "{slow:?}");
}

#[test]
fn a_certificate_that_only_the_metrics_show_is_reported_once() {
    let expiry = unix_time() + 3 * 86_400 + 3600;
    let text = ["peer-cert-file", "peer-client-cert-file"].map(|flag| {
        format!("reeve_certificate_expiration_timestamp_seconds{{flag=\"{flag}\"}} {expiry}\n")
    });
    let found = single_finding(|member| {
        member.http_responses = vec![("metrics", Ok(text.concat() + "reeve_version 1"))]
    });
    let expected = "a certificate of m2 expires in 3 days: --peer-cert-file";
    assert_eq!(found, (Severity::Problem, expected.to_owned()));
}

#[test]
fn unreachable_members_are_rated_against_the_quorum() {
    let lost = |member: &mut Member| member.status = Err("refused".to_owned());
    let found = findings_after(|cluster| lost(&mut cluster.members[2]));
    assert!(
        found[0].1.contains("2 of 3 voters are reachable: one more"),
        "{found:?}"
    );
    assert_eq!(found.len(), 2);
    let found = findings_after(|cluster| cluster.members[1..].iter_mut().for_each(lost));
    assert!(found[0].1.contains("has a leader"), "{found:?}");
    let found = findings_after(|cluster| {
        cluster.members[1..].iter_mut().for_each(lost);
        cluster.members[0].status.as_mut().unwrap().leader = 0;
    });
    assert!(found[0].1.contains("writes need a quorum"), "{found:?}");
}
