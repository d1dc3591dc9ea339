//! The checks, and the advice that goes with each finding.

use super::certificates::Certificate;
use super::finding::{Finding, Severity};
use super::state::{ClusterState, Member};
use super::{history, metrics};
use reeve_api::etcdserverpb::{self as pb, AlarmType};
use reeve_client::{escape_controls, human_bytes};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

/// A member that lags by this many entries gets a warning.
const MAX_LAG_ENTRIES: u64 = 5_000;

/// The clock skew, in seconds, that triggers a warning. Measurements are accurate to half a second.
const MAX_CLOCK_SKEW: f64 = 2.0;

/// A p99 WAL fsync latency above `HEALTHY_FSYNC_SECONDS` produces a note, and one above `SLOW_FSYNC_SECONDS` a warning. The
/// check needs at least `MIN_FSYNC_SAMPLES` samples.
const HEALTHY_FSYNC_SECONDS: f64 = 0.032;
const SLOW_FSYNC_SECONDS: f64 = 0.256;
const MIN_FSYNC_SAMPLES: f64 = 100.0;

/// The member ID of the NOSPACE alarm that `reeveutl rollback --from` raises (`reeve_import::rollback::FREEZE_MEMBER_ID`).
const FREEZE_MEMBER_ID: u64 = u64::MAX;

const DAY: i64 = 86_400;

/// History that will fill the quota within this time gets a warning instead of a note.
const QUOTA_WARNING_SECONDS: f64 = (30 * DAY) as f64;

/// All findings, the most severe first.
#[must_use]
pub fn findings(cluster: &ClusterState) -> Vec<Finding> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |elapsed| {
        i64::try_from(elapsed.as_secs()).unwrap_or(i64::MAX)
    });
    let mut found = Findings(Vec::new());
    found.0.extend(super::origin::findings(cluster));
    found.check_quorum(cluster);
    found.check_leader(cluster);
    found.0.extend(super::ranks::findings(cluster));
    cluster
        .alarms
        .iter()
        .for_each(|alarm| found.check_alarm(alarm));
    for member in &cluster.members {
        found.check_member(cluster, member);
        let owner = member.display_name();
        found.check_certificates(&owner, &member.certificates, now);
        found.check_certificates(&owner, &certificates_in_metrics(cluster, member), now);
        found.check_history(member, now);
    }
    found.check_certificates("--cert or --cacert", &cluster.own_certificates, now);
    found.0.extend(super::learners::full_limit(cluster));
    found.check_v2_access(cluster);
    found.check_versions(cluster);
    found.check_clocks(cluster);
    found.0.extend(super::backup::finding(cluster, now as f64));
    found.0.sort_by_key(|finding| finding.severity);
    found.0
}

/// The member's certificates that the caller has not seen itself, such as those of the peer port. Their flags replace the subjects.
fn certificates_in_metrics(cluster: &ClusterState, member: &Member) -> Vec<Certificate> {
    let known = member.certificates.iter().chain(&cluster.own_certificates);
    let mut known: BTreeSet<i64> = known.map(|certificate| certificate.not_after).collect();
    let text = member.metrics().unwrap_or_default();
    let samples = metrics::lines(text, "reeve_certificate_expiration_timestamp_seconds");
    let certificate = |(labels, expiry): (&str, f64)| {
        let flag = escape_controls(metrics::label(labels, "flag")?);
        let not_after = (expiry as i64).max(0);
        known.insert(not_after).then(|| Certificate {
            subject: format!("--{flag}"),
            common_name: None,
            not_after,
        })
    };
    samples.filter_map(certificate).collect()
}

struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, severity: Severity, text: String, advice: &str) {
        let advice = advice.to_owned();
        self.0.push(Finding {
            severity,
            text,
            advice,
        });
    }

    fn check_quorum(&mut self, cluster: &ClusterState) {
        let voters = || cluster.members.iter().filter(|member| !member.is_learner);
        let all = voters().count();
        let reachable = voters()
            .filter(|voter| voter.status.is_ok() || voter.lacks_report)
            .count();
        let needed = all / 2 + 1;
        let has_leader = |voter: &Member| matches!(&voter.status, Ok(status) if status.leader != 0);
        if reachable < needed && voters().any(has_leader) {
            // A leader steps down soon after it loses its quorum. Forcing a new cluster next to a working one would split it.
            let text = format!(
                "{reachable} of {all} voters are reachable from here, but the cluster has a leader"
            );
            let advice = "The other members are probably running. Check that this host can reach their advertised URLs.";
            self.add(Severity::Problem, text, advice);
        } else if reachable < needed {
            let text = format!(
                "{reachable} of {all} voters are reachable: writes need a quorum of {needed}"
            );
            let advice = "Restart members until there is a quorum. If they are lost permanently, see --force-new-cluster and --force-new-cluster-bump-amount.";
            self.add(Severity::Problem, text, advice);
        } else if reachable < all && reachable == needed {
            let text = format!(
                "{reachable} of {all} voters are reachable: one more failure loses the quorum"
            );
            self.add(
                Severity::Problem,
                text,
                "Bring the missing member back, or remove it and then add a new one.",
            );
        } else if all == 1 {
            let text =
                "there is one voter: the cluster is unavailable whenever it is down".to_owned();
            self.add(
                Severity::Note,
                text,
                "A cluster of three members tolerates one failure.",
            );
        } else if all.is_multiple_of(2) {
            let text = format!(
                "{all} voters have the same fault tolerance as a cluster of {}",
                all - 1
            );
            self.add(Severity::Note, text, "Use an odd number of voters.");
        }
    }

    fn check_leader(&mut self, cluster: &ClusterState) {
        let statuses = cluster
            .members
            .iter()
            .filter_map(|member| member.status.as_ref().ok());
        let leaders: BTreeSet<u64> = statuses.map(|status| status.leader).collect();
        if leaders.contains(&0) {
            let text = "a member has no leader".to_owned();
            let advice = "Check that the peer ports are reachable in both directions. An election takes about a second.";
            self.add(Severity::Problem, text, advice);
        } else if leaders.len() > 1 {
            let text = "members report different leaders".to_owned();
            let advice =
                "Check again in a few seconds. If this persists, the network is partitioned.";
            self.add(Severity::Warning, text, advice);
        }
    }

    fn check_alarm(&mut self, alarm: &pb::AlarmMember) {
        let member = match alarm.member_id {
            0 => "the cluster".to_owned(),
            id => format!("member {id:x}"),
        };
        let (text, advice) = match AlarmType::try_from(alarm.alarm) {
            Ok(AlarmType::Nospace) if alarm.member_id == FREEZE_MEMBER_ID => (
                "`reeveutl rollback --from` has frozen the cluster with a NOSPACE alarm: writes are refused".to_owned(),
                "Finish going back to etcd. Run `reevectl alarm disarm` only to stay on Reeve: \
                 the saved snapshot will lack all later writes.",
            ),
            Ok(AlarmType::Nospace) => (
                format!("{member} has a NOSPACE alarm: writes are refused"),
                "Delete keys (`reevectl du` shows usage by prefix) and compact (on etcd, also defragment), \
                 then run `reevectl alarm disarm`.",
            ),
            Ok(AlarmType::Corrupt) => (
                format!("{member} has a CORRUPT alarm: its data differs from the other members'"),
                "Rebuild the member (`reeve rebuild`), or remove it and add a new one, then run `reevectl alarm disarm`.",
            ),
            _ => (format!("{member} has raised an alarm"), "See its log."),
        };
        self.add(Severity::Problem, text, advice);
    }

    fn check_member(&mut self, cluster: &ClusterState, member: &Member) {
        let name = member.display_name();
        let catch_up = super::catch_up::finding(cluster, member);
        let is_catching_up = catch_up.is_some();
        self.0.extend(catch_up);
        let status = match &member.status {
            Ok(status) => status,
            Err(_) if member.lacks_report => {
                let text = format!(
                    "{name} runs an older release that does not report its status to peers"
                );
                return self.add(
                    Severity::Note,
                    text,
                    "Upgrade it, or use `reevectl console`.",
                );
            }
            Err(error) => {
                let text = format!("member {:x} {name} is unreachable: {error}", member.id);
                let advice = if is_catching_up {
                    "A new member serves clients only once it has caught up."
                } else {
                    "Restart it. If it is lost, run `reevectl member remove` first, and then add a new member with `reevectl member add --learner`."
                };
                return self.add(Severity::Problem, text, advice);
            }
        };
        let mut errors = status.errors.iter();
        let stall = errors.find_map(|error| error.strip_prefix("this member is stalled"));
        // A member that still serves reads reports its stall only in the metrics.
        let gauge = metrics::value(member.metrics().unwrap_or_default(), "reeve_server_stalled");
        if let Some(stall) = stall.or((gauge == Some(1.0)).then_some("")) {
            let text = format!("{name} is stalled{}", escape_controls(stall));
            let advice = "Check its disks and its links to the leader. It recovers by itself once the fault has ended.";
            self.add(Severity::Problem, text, advice);
        }
        if let Some(lag @ MAX_LAG_ENTRIES..) = cluster.apply_lag(status) {
            let text = format!("{name} is {lag} entries behind");
            let advice =
                "It may have started just now. If the lag grows, its disk or network is too slow.";
            self.add(Severity::Warning, text, advice);
        }
        if member.is_learner && !is_catching_up {
            self.0.push(super::learners::role(cluster, member));
        }
        self.check_space(member, status);
        self.check_disk(member);
        self.0.extend(super::paging::findings(member));
        self.check_elections(member);
        if let Some((_, Err(error))) = member
            .http_responses
            .iter()
            .find(|page| page.0 == "metrics")
        {
            let text = format!("cannot read the metrics of {name}: {error}");
            self.add(
                Severity::Note,
                text,
                "All checks that need them were skipped, including those of stalls, continuous backups, disk latency, history growth \
                 and peer certificates. Rely on the alerts for these.",
            );
        }
    }

    fn check_space(&mut self, member: &Member, status: &pb::StatusResponse) {
        let name = member.display_name();
        let quota_usage = member.quota_usage(status);
        let [percent, file_percent] = [quota_usage, status.db_size]
            .map(|bytes| bytes.saturating_mul(100) / status.db_size_quota.max(1));
        if status.db_size_quota > 0 && member.metrics().is_none() && file_percent >= 80 {
            let text = format!("if {name} runs etcd, its file uses {file_percent} % of its quota");
            let advice =
                "On etcd, compact and run `reevectl defrag`. Reeve counts only the pages in use.";
            self.add(Severity::Note, text, advice);
        }
        if status.db_size_quota > 0 && percent >= 80 {
            let quota = human_bytes(status.db_size_quota.unsigned_abs());
            let text = format!("{name} uses {percent} % of its quota of {quota}");
            let advice = "`reevectl du` shows usage by prefix. Delete keys, compact, or raise --quota-backend-bytes.";
            let severity = if percent >= 95 {
                Severity::Problem
            } else {
                Severity::Warning
            };
            self.add(severity, text, advice);
        }
        let free = status.db_size - status.db_size_in_use;
        if member.is_etcd() && free > 100_000_000 && free > status.db_size / 2 {
            let free = human_bytes(free.unsigned_abs());
            let text = format!("the database file of {name} has {free} of free space");
            let advice = "`reevectl defrag` reclaims the space. It blocks an etcd member, so defragment one member at a time.";
            self.add(Severity::Note, text, advice);
        }
    }

    fn check_history(&mut self, member: &Member, now: i64) {
        let (Ok(status), Some(text)) = (&member.status, member.metrics()) else {
            return;
        };
        let now = now as f64 + member.clock_offset_seconds.unwrap_or(0.0);
        let Some(growth) = history::growth(text, status.db_size_in_use as f64, now) else {
            return;
        };
        let (name, revisions) = (member.display_name(), growth.revisions);
        let mut text =
            format!("the history of {name} is not compacted and has {revisions:.0} revisions");
        let mut severity = Severity::Note;
        let free_bytes = status.db_size_quota as f64 - status.db_size_in_use as f64;
        if free_bytes > 0.0 && growth.bytes_per_second > 0.0 {
            let seconds = free_bytes / growth.bytes_per_second;
            text += &format!(
                "; at the write rate since its start, the quota is full in {}",
                history::roughly(seconds)
            );
            if seconds < QUOTA_WARNING_SECONDS {
                severity = Severity::Warning;
            }
        }
        let advice = "Set --auto-compaction-retention=1h on all members, or run `reevectl compaction` regularly.";
        self.add(severity, text, advice);
    }

    fn check_disk(&mut self, member: &Member) {
        let Some(latency) = member.wal_fsync_latency() else {
            return;
        };
        if latency.count < MIN_FSYNC_SAMPLES || latency.p99 <= HEALTHY_FSYNC_SECONDS {
            return;
        }
        let text = if latency.p99.is_finite() {
            format!("up to {:.0} ms", latency.p99 * 1000.0)
        } else {
            "above the largest histogram bucket".to_owned()
        };
        let text = format!(
            "the p99 WAL fsync latency of {} is {text}",
            member.display_name()
        );
        let severity = if latency.p99 > SLOW_FSYNC_SECONDS {
            Severity::Warning
        } else {
            Severity::Note
        };
        let advice = "Every write waits for an fsync. Move the WAL to a dedicated or faster disk.";
        self.add(severity, text, advice);
    }

    fn check_elections(&mut self, member: &Member) {
        let value = |name| member.metrics().and_then(|text| metrics::value(text, name));
        let (Some(changes), Some(started)) = (
            value("etcd_server_leader_changes_seen_total"),
            value("process_start_time_seconds"),
        ) else {
            return;
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let hours = (now.map_or(0.0, |elapsed| elapsed.as_secs_f64()) - started).max(0.0) / 3600.0;
        if changes >= 5.0 && changes > hours {
            let name = member.display_name();
            let text = format!("{name} has seen {changes:.0} leader changes in {hours:.1} hours");
            let advice = "Slow disks, a slow network or CPU starvation cause election timeouts.";
            self.add(Severity::Warning, text, advice);
        }
    }

    fn check_certificates(&mut self, owner: &str, certificates: &[Certificate], now: i64) {
        for certificate in certificates {
            let (subject, days) = (
                &certificate.subject,
                (certificate.not_after - now).div_euclid(DAY),
            );
            let unit = if days.abs() == 1 { "day" } else { "days" };
            let text = match days {
                ..0 => format!(
                    "a certificate of {owner} expired {} {unit} ago: {subject}",
                    -days
                ),
                0..30 => format!("a certificate of {owner} expires in {days} {unit}: {subject}"),
                _ => continue,
            };
            let severity = if days < 7 {
                Severity::Problem
            } else {
                Severity::Warning
            };
            self.add(
                severity,
                text,
                "Renew the certificate; the files are reloaded without a restart.",
            );
        }
    }

    fn check_v2_access(&mut self, cluster: &ClusterState) {
        let unprotected =
            |member: &Member| metrics::value(member.metrics()?, "reeve_v2_unprotected_keys");
        if cluster
            .members
            .iter()
            .filter_map(unprotected)
            .any(|keys| keys > 0.0)
        {
            let text = "every client that can connect can read and write the v2 keys".to_owned();
            let advice = "A migration does not import etcd's v2 users and roles. If they protected these keys, create v3 users \
                          with permissions below /_etcd/v2/, and run `reevectl auth enable`.";
            self.add(Severity::Note, text, advice);
        }
    }

    fn check_versions(&mut self, cluster: &ClusterState) {
        let has_reeve = cluster.members.iter().any(Member::is_reeve);
        let mut versions = BTreeMap::new();
        for member in &cluster.members {
            if let Ok(status) = &member.status {
                let member_names =
                    versions.entry((&status.version, has_reeve && !member.is_etcd()));
                member_names
                    .or_insert_with(Vec::new)
                    .push(member.display_name());
            }
        }
        if versions.len() > 1 {
            let describe = |((version, _), names): (&(&String, bool), &Vec<String>)| {
                format!("{version} ({})", names.join(", "))
            };
            let versions: Vec<String> = versions.iter().map(describe).collect();
            let text = format!("members run different versions: {}", versions.join("; "));
            self.add(Severity::Warning, text, "Finish the upgrade.");
        }
    }

    fn check_clocks(&mut self, cluster: &ClusterState) {
        let clocks = cluster
            .members
            .iter()
            .filter_map(|member| member.clock_offset_seconds);
        let (first, last) = clocks.fold((f64::MAX, f64::MIN), |(first, last), clock| {
            (first.min(clock), last.max(clock))
        });
        // Include this machine's clock, whose offset is 0.
        let skew = last.max(0.0) - first.min(0.0);
        if first <= last && skew >= MAX_CLOCK_SKEW {
            let text = format!("clocks are {skew:.0} s apart, including this machine's");
            let advice = "Certificates, tokens and logs need synchronized clocks: run an NTP client on each machine.";
            self.add(Severity::Warning, text, advice);
        }
    }
}

#[cfg(test)]
mod tests {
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
            .map(|finding| (finding.severity, finding.text))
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
            assert!(found.0[0].advice.starts_with(advice), "{:?}", found.0);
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
}
