//! The checks, and the advice that goes with each finding.

use super::certificates::Certificate;
use super::finding::{Finding, Severity};
use super::state::{ClusterState, Member, unix_time};
use super::{availability, latency, links, metrics, space, watchers};
use crate::phrase::{Phrase, phrase};
use reeve_api::etcdserverpb as pb;
use reeve_client::escape_controls;
use std::collections::{BTreeMap, BTreeSet};

/// A member that lags by this many entries gets a warning.
const MAX_LAG_ENTRIES: u64 = 5_000;

/// The clock skew, in seconds, that triggers a warning. Measurements are accurate to half a second.
const MAX_CLOCK_SKEW: f64 = 2.0;

const DAY: i64 = 86_400;

/// All findings, the most severe first.
#[must_use]
pub fn findings(cluster: &ClusterState) -> Vec<Finding> {
    let now = unix_time();
    let mut found = Findings(Vec::new());
    found.0.extend(super::origin::findings(cluster));
    found.0.extend(availability::findings(cluster));
    found.0.extend(links::findings(cluster));
    found.0.extend(super::ranks::findings(cluster));
    found.0.extend(space::other_alarms(cluster));
    found.0.extend(space::findings(cluster));
    for member in &cluster.members {
        found.check_member(cluster, member);
        let owner = member.display_name();
        found.check_certificates(&owner, &member.certificates, now);
        found.check_certificates(&owner, &certificates_in_metrics(cluster, member), now);
    }
    found.check_certificates("--cert or --cacert", &cluster.own_certificates, now);
    found.0.extend(super::learners::full_limit(cluster));
    found.0.extend(super::never_joined::findings(cluster));
    found.0.extend(super::limits::findings(cluster));
    found.0.extend(super::prefix_quotas::findings(cluster));
    found.0.extend(super::peer_port::findings(cluster));
    found.check_v2_access(cluster);
    found.check_versions(cluster);
    found.check_clocks(cluster);
    found.0.extend(super::revision::finding(cluster));
    found.0.extend(super::backup::finding(cluster, now as f64));
    found
        .0
        .extend(super::overtaken::findings(cluster, now as f64));
    found.0.extend(super::settings::findings(cluster));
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

    fn check_member(&mut self, cluster: &ClusterState, member: &Member) {
        let name = member.display_name();
        let catch_up = super::catch_up::finding(cluster, member);
        let is_catching_up = catch_up.is_some();
        self.0.extend(catch_up);
        let status = match &member.status {
            Ok(status) => status,
            Err(error) => {
                let finding = availability::unreachable(cluster, member, error, is_catching_up);
                return self.0.push(finding);
            }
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
        self.0.extend(space::file(member, status));
        self.0.extend(latency::slow_disk(member));
        self.0.extend(super::paging::findings(member));
        self.0.extend(latency::elections(member));
        self.0.extend(watchers::findings(member));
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
                phrase!("rely-on-alerts", "All checks that need them were skipped, including those of stalls, continuous backups, disk latency, links, watchers, \
                 history growth and peer certificates. Rely on the alerts for these."),
            );
        }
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
            let advice = availability::after_quorum(cluster, advice);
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
