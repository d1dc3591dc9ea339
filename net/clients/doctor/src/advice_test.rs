use super::*;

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

#[test]
fn the_freeze_of_a_rollback_is_not_reported_as_lack_of_space() {
    for (member_id, advice) in [(u64::MAX, "Finish going back"), (1, "Delete keys")] {
        let mut found = Findings(Vec::new());
        found.check_alarm(&pb::AlarmMember {
            member_id,
            alarm: AlarmType::Nospace.into(),
        });
        assert!(
            found.0[0].advice.english.starts_with(advice),
            "{:?}",
            found.0
        );
    }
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

fn now() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs()
}

#[test]
fn a_certificate_that_only_the_metrics_show_is_reported_once() {
    let expiry = now() + 3 * 86_400 + 3600;
    let text = ["peer-cert-file", "peer-client-cert-file"].map(|flag| {
        format!("reeve_certificate_expiration_timestamp_seconds{{flag=\"{flag}\"}} {expiry}\n")
    });
    let found = single_finding(|member| {
        member.http_responses = vec![("metrics", Ok(text.concat() + "reeve_version 1"))]
    });
    let expected = "a certificate of m2 expires in 3 days: --peer-cert-file";
    assert_eq!(found, (Severity::Problem, expected.to_owned()));
}

/// The findings for a member that has run for a day and uses 1 % of its quota for 100,000 revisions.
fn history_findings(
    keys: u64,
    writes: u64,
    hours_since_compaction: Option<u64>,
) -> Vec<(Severity, String)> {
    let (compacted, last) =
        hours_since_compaction.map_or((0, 0), |hours| (500_000, now() - hours * 3600));
    let text = format!(
        "etcd_debugging_mvcc_current_revision {}\netcd_debugging_mvcc_compact_revision {compacted}\n\
             etcd_debugging_mvcc_keys_total {keys}\netcd_debugging_mvcc_db_compaction_last {last}\n\
             etcd_server_apply_duration_seconds_count{{op=\"Txn\",success=\"true\"}} {writes}\n\
             etcd_server_apply_duration_seconds_count{{op=\"LeaseGrant\",success=\"true\"}} 999999\n\
             process_start_time_seconds {}\nreeve_version 1",
        compacted + 100_000,
        now() - 86_400,
    );
    findings_after(|cluster| cluster.members[1].http_responses = vec![("metrics", Ok(text))])
}

#[test]
fn history_that_only_grows_is_reported_with_the_time_until_the_quota() {
    let finding = |severity, time: &str| {
        let text = "the history of m2 is not compacted and has 100000 revisions";
        let estimate = "; at the write rate since its start, the quota is full in ";
        let estimate = if time.is_empty() { "" } else { estimate };
        [(severity, format!("{text}{estimate}{time}"))]
    };
    assert_eq!(
        history_findings(10, 100_000, None),
        finding(Severity::Note, "about 99 days")
    );
    assert_eq!(
        history_findings(10, 500_000, Some(7)),
        finding(Severity::Warning, "about 20 days")
    );
    assert_eq!(history_findings(10, 0, None), finding(Severity::Note, ""));
    assert_eq!(history_findings(10, 500_000, Some(1)), []);
    assert_eq!(history_findings(90_000, 100_000, None), []);
}

#[test]
fn a_member_without_a_report_still_counts_for_the_quorum() {
    let (severity, text) = single_finding(|member| {
        member.status = Err("404".to_owned());
        member.lacks_report = true;
    });
    assert_eq!(severity, Severity::Note);
    assert!(text.contains("m2 runs an older release"), "{text}");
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
