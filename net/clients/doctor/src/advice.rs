//! The checks, and the advice that goes with each finding.

use super::certificates::Certificate;
use super::finding::{Finding, Severity};
use super::state::{ClusterState, Member};
use super::{history, metrics};
use crate::phrase::{Phrase, phrase};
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
    found.0.extend(super::never_joined::findings(cluster));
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
    fn add(&mut self, severity: Severity, text: Phrase, advice: Phrase) {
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
            let text = phrase!(
                "voters-unreachable-from-here",
                "{reachable} of {all} voters are reachable from here, but the cluster has a leader",
                reachable = reachable,
                all = all
            );
            let advice = phrase!(
                "check-advertised-urls",
                "The other members are probably running. Check that this host can reach their advertised URLs."
            );
            self.add(Severity::Problem, text, advice);
        } else if reachable < needed {
            let text = phrase!(
                "quorum-lost",
                "{reachable} of {all} voters are reachable: writes need a quorum of {needed}",
                reachable = reachable,
                all = all,
                needed = needed
            );
            let advice = phrase!(
                "restore-quorum",
                "Restart members until there is a quorum. If they are lost permanently, see --force-new-cluster."
            );
            self.add(Severity::Problem, text, advice);
        } else if reachable < all && reachable == needed {
            let text = phrase!(
                "quorum-at-risk",
                "{reachable} of {all} voters are reachable: one more failure loses the quorum",
                reachable = reachable,
                all = all
            );
            self.add(
                Severity::Problem,
                text,
                phrase!(
                    "bring-member-back",
                    "Bring the missing member back, or remove it and then add a new one."
                ),
            );
        } else {
            self.check_voter_count(all);
        }
    }

    fn check_voter_count(&mut self, all: usize) {
        if all == 1 {
            let text = phrase!(
                "single-voter",
                "there is one voter: the cluster is unavailable whenever it is down"
            );
            self.add(
                Severity::Note,
                text,
                phrase!(
                    "use-three-members",
                    "A cluster of three members tolerates one failure."
                ),
            );
        } else if all.is_multiple_of(2) {
            let text = phrase!(
                "even-voters",
                "{all} voters have the same fault tolerance as a cluster of {fewer}",
                all = all,
                fewer = all - 1
            );
            self.add(
                Severity::Note,
                text,
                phrase!("use-odd-voters", "Use an odd number of voters."),
            );
        }
    }

    fn check_leader(&mut self, cluster: &ClusterState) {
        let statuses = cluster
            .members
            .iter()
            .filter_map(|member| member.status.as_ref().ok());
        let leaders: BTreeSet<u64> = statuses.map(|status| status.leader).collect();
        if leaders.contains(&0) {
            let text = phrase!("no-leader", "a member has no leader");
            let advice = phrase!(
                "check-peer-ports-both-ways",
                "Check that the peer ports are reachable in both directions. An election takes about a second."
            );
            self.add(Severity::Problem, text, advice);
        } else if leaders.len() > 1 {
            let text = phrase!("different-leaders", "members report different leaders");
            let advice = phrase!(
                "check-for-partition",
                "Check again in a few seconds. If this persists, the network is partitioned."
            );
            self.add(Severity::Warning, text, advice);
        }
    }

    fn check_alarm(&mut self, alarm: &pb::AlarmMember) {
        let member = match alarm.member_id {
            0 => phrase!("the-cluster", "the cluster"),
            id => phrase!("member-id", "member {id}", id = format!("{id:x}")),
        };
        let (text, advice) = match AlarmType::try_from(alarm.alarm) {
            Ok(AlarmType::Nospace) if alarm.member_id == FREEZE_MEMBER_ID => (
                phrase!(
                    "frozen",
                    "`reeveutl rollback --from` has frozen the cluster with a NOSPACE alarm: writes are refused"
                ),
                phrase!(
                    "finish-rollback",
                    "Finish going back to etcd. Run `reevectl alarm disarm` only to stay on Reeve: \
                 the saved snapshot will lack all later writes."
                ),
            ),
            Ok(AlarmType::Nospace) => (
                phrase!(
                    "nospace-alarm",
                    "{member} has a NOSPACE alarm: writes are refused",
                    member = member
                ),
                phrase!(
                    "free-space-and-disarm",
                    "Delete keys (`reevectl du` shows usage by prefix) and compact (on etcd, also defragment), \
                 then run `reevectl alarm disarm`."
                ),
            ),
            Ok(AlarmType::Corrupt) => (
                phrase!(
                    "corrupt-alarm",
                    "{member} has a CORRUPT alarm: its data differs from the other members'",
                    member = member
                ),
                phrase!(
                    "rebuild-and-disarm",
                    "Rebuild the member (`reeve rebuild`), or remove it and add a new one, then run `reevectl alarm disarm`."
                ),
            ),
            _ => (
                phrase!(
                    "other-alarm",
                    "{member} has raised an alarm",
                    member = member
                ),
                phrase!("see-log", "See its log."),
            ),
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
            Err(error) => return self.check_unreachable(member, error, is_catching_up),
        };

        self.check_stall(member, status);
        if let Some(lag @ MAX_LAG_ENTRIES..) = cluster.apply_lag(status) {
            let text = phrase!(
                "lag",
                "{name} is {lag} entries behind",
                name = name,
                lag = lag
            );
            let advice = phrase!(
                "watch-lag",
                "It may have started just now. If the lag grows, its disk or network is too slow."
            );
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
            let text = phrase!(
                "metrics-unreadable",
                "cannot read the metrics of {name}: {error}",
                name = name,
                error = error
            );
            self.add(
                Severity::Note,
                text,
                phrase!("rely-on-alerts", "All checks that need them were skipped, including those of stalls, continuous backups, disk latency, history growth \
                 and peer certificates. Rely on the alerts for these."),
            );
        }
    }

    fn check_unreachable(&mut self, member: &Member, error: &str, is_catching_up: bool) {
        let name = member.display_name();
        if member.lacks_report {
            let text = phrase!(
                "older-release",
                "{name} runs an older release that does not report its status to peers",
                name = name
            );
            return self.add(
                Severity::Note,
                text,
                phrase!(
                    "upgrade-or-use-reevectl",
                    "Upgrade it, or use `reevectl console`."
                ),
            );
        }

        let text = phrase!(
            "unreachable",
            "member {id} {name} is unreachable: {error}",
            id = format!("{:x}", member.id),
            name = name,
            error = error
        );
        let advice = if is_catching_up {
            phrase!(
                "wait-for-new-member",
                "A new member serves clients only once it has caught up."
            )
        } else {
            phrase!(
                "restart-or-replace",
                "Restart it. If it is lost, run `reevectl member remove` first, and then add a new member with `reevectl member add --learner`."
            )
        };
        self.add(Severity::Problem, text, advice);
    }

    fn check_stall(&mut self, member: &Member, status: &pb::StatusResponse) {
        let name = member.display_name();
        let mut errors = status.errors.iter();
        let stall = errors.find_map(|error| error.strip_prefix("this member is stalled"));
        // A member that still serves reads reports its stall only in the metrics.
        let gauge = metrics::value(member.metrics().unwrap_or_default(), "reeve_server_stalled");
        if let Some(stall) = stall.or((gauge == Some(1.0)).then_some("")) {
            let text = phrase!(
                "stalled",
                "{name} is stalled{reason}",
                name = name,
                reason = escape_controls(stall)
            );
            let advice = phrase!(
                "check-disks-and-links",
                "Check its disks and its links to the leader. It recovers by itself once the fault has ended."
            );
            self.add(Severity::Problem, text, advice);
        }
    }

    fn check_space(&mut self, member: &Member, status: &pb::StatusResponse) {
        let name = member.display_name();
        let quota_usage = member.quota_usage(status);
        let [percent, file_percent] = [quota_usage, status.db_size]
            .map(|bytes| bytes.saturating_mul(100) / status.db_size_quota.max(1));
        if status.db_size_quota > 0 && member.metrics().is_none() && file_percent >= 80 {
            let text = phrase!(
                "file-near-quota",
                "if {name} runs etcd, its file uses {file_percent} % of its quota",
                name = name,
                file_percent = file_percent
            );
            let advice = phrase!(
                "compact-and-defragment",
                "On etcd, compact and run `reevectl defrag`. Reeve counts only the pages in use."
            );
            self.add(Severity::Note, text, advice);
        }
        if status.db_size_quota > 0 && percent >= 80 {
            let quota = human_bytes(status.db_size_quota.unsigned_abs());
            let text = phrase!(
                "near-quota",
                "{name} uses {percent} % of its quota of {quota}",
                name = name,
                percent = percent,
                quota = quota
            );
            let advice = phrase!(
                "free-space-or-raise-quota",
                "`reevectl du` shows usage by prefix. Delete keys, compact, or raise --quota-backend-bytes."
            );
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
            let text = phrase!(
                "fragmented",
                "the database file of {name} has {free} of free space",
                name = name,
                free = free
            );
            let advice = phrase!(
                "defragment",
                "`reevectl defrag` reclaims the space. It blocks an etcd member, so defragment one member at a time."
            );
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
        let mut text = phrase!(
            "history-not-compacted",
            "the history of {name} is not compacted and has {revisions} revisions",
            name = name,
            revisions = format!("{revisions:.0}")
        );
        let mut severity = Severity::Note;
        let free_bytes = status.db_size_quota as f64 - status.db_size_in_use as f64;
        if free_bytes > 0.0 && growth.bytes_per_second > 0.0 {
            let seconds = free_bytes / growth.bytes_per_second;
            text = phrase!(
                "history-fills-quota",
                "{history}; at the write rate since its start, the quota is full in {time}",
                history = text,
                time = history::roughly(seconds)
            );
            if seconds < QUOTA_WARNING_SECONDS {
                severity = Severity::Warning;
            }
        }
        let advice = phrase!(
            "compact-regularly",
            "Set --auto-compaction-retention=1h on all members, or run `reevectl compaction` regularly."
        );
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
            phrase!(
                "up-to-milliseconds",
                "up to {milliseconds} ms",
                milliseconds = format!("{:.0}", latency.p99 * 1000.0)
            )
        } else {
            phrase!("above-histogram", "above the largest histogram bucket")
        };
        let text = phrase!(
            "slow-fsync",
            "the p99 WAL fsync latency of {name} is {latency}",
            name = member.display_name(),
            latency = text
        );
        let severity = if latency.p99 > SLOW_FSYNC_SECONDS {
            Severity::Warning
        } else {
            Severity::Note
        };
        let advice = phrase!(
            "move-wal",
            "Every write waits for an fsync. Move the WAL to a dedicated or faster disk."
        );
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
            let text = phrase!(
                "frequent-elections",
                "{name} has seen {changes} leader changes in {hours} hours",
                name = name,
                changes = format!("{changes:.0}"),
                hours = format!("{hours:.1}")
            );
            let advice = phrase!(
                "causes-of-elections",
                "Slow disks, a slow network or CPU starvation cause election timeouts."
            );
            self.add(Severity::Warning, text, advice);
        }
    }

    fn check_certificates(&mut self, owner: &str, certificates: &[Certificate], now: i64) {
        for certificate in certificates {
            let (subject, days) = (
                &certificate.subject,
                (certificate.not_after - now).div_euclid(DAY),
            );
            let period = match days.abs() {
                1 => phrase!("one-day", "1 day"),
                days => phrase!("days", "{days} days", days = days),
            };
            let text = match days {
                ..0 => phrase!(
                    "certificate-expired",
                    "a certificate of {owner} expired {period} ago: {subject}",
                    owner = owner,
                    period = period,
                    subject = subject
                ),
                0..30 => phrase!(
                    "certificate-expires",
                    "a certificate of {owner} expires in {period}: {subject}",
                    owner = owner,
                    period = period,
                    subject = subject
                ),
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
                phrase!(
                    "renew-certificate",
                    "Renew the certificate; the files are reloaded without a restart."
                ),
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
            let text = phrase!(
                "v2-unprotected",
                "every client that can connect can read and write the v2 keys"
            );
            let advice = phrase!(
                "protect-v2-keys",
                "A migration does not import etcd's v2 users and roles. If they protected these keys, create v3 users \
                          with permissions below /_etcd/v2/, and run `reevectl auth enable`."
            );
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
            let text = phrase!(
                "different-versions",
                "members run different versions: {versions}",
                versions = versions.join("; ")
            );
            self.add(
                Severity::Warning,
                text,
                phrase!("finish-upgrade", "Finish the upgrade."),
            );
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
            let text = phrase!(
                "clock-skew",
                "clocks are {skew} s apart, including this machine's",
                skew = format!("{skew:.0}")
            );
            let advice = phrase!(
                "run-ntp",
                "Certificates, tokens and logs need synchronized clocks: run an NTP client on each machine."
            );
            self.add(Severity::Warning, text, advice);
        }
    }
}

#[cfg(test)]
#[path = "advice_test.rs"]
mod tests;
