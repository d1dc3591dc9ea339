//! Checks the age of the continuous backup, which archivers report to the members.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::phrase;
use crate::state::{ClusterState, unix_time};
use crate::watchers::lagging_backups;

/// The threshold of the `ReeveBackupIsStale` alert, in seconds.
const MAX_AGE: f64 = 60.0;

/// After this many seconds, the archiver was probably stopped on purpose. The alert ends then too.
const ABANDONED_AGE: f64 = 86_400.0;

/// A healthy archiver reports at least this often, in seconds.
const REPORT_INTERVAL: f64 = 20.0;

/// The state of the continuous backup.
pub(crate) enum Archiver {
    Current,
    Behind,
}

/// `None` if no continuous backup is known.
pub(crate) fn archiver(cluster: &ClusterState) -> Option<Archiver> {
    if cluster
        .members
        .iter()
        .any(|member| lagging_backups(member) > 0)
    {
        return Some(Archiver::Behind);
    }
    let (_, age) = last_report(cluster, unix_time() as f64)?;
    Some(if age > REPORT_INTERVAL {
        Archiver::Behind
    } else {
        Archiver::Current
    })
}

/// The latest time that an archiver has reported as stored, and its age.
fn last_report(cluster: &ClusterState, now: f64) -> Option<(f64, f64)> {
    let reports = cluster.members.iter().filter_map(|member| {
        let time = metrics::value(member.metrics()?, "reeve_backup_archived_timestamp_seconds")?;
        (time > 0.0).then(|| {
            (
                time,
                now + member.clock_offset_seconds.unwrap_or(0.0) - time,
            )
        })
    });
    reports.min_by(|(_, one), (_, other)| one.total_cmp(other))
}

/// `now` is in seconds since the Unix epoch.
pub(crate) fn finding(cluster: &ClusterState, now: f64) -> Option<Finding> {
    let (time, age) = last_report(cluster, now)?;
    // An archiver reports one millisecond until it has stored a snapshot, and while the next one is overdue.
    let (severity, text) = if time < 1.0 {
        let text = phrase!(
            "backup-lacks-snapshot",
            "the continuous backup lacks a snapshot that is due, so the latest state may not be restorable"
        );
        (Severity::Warning, text)
    } else if age > MAX_AGE {
        let is_abandoned = age > ABANDONED_AGE;
        let severity = if is_abandoned {
            Severity::Warning
        } else {
            Severity::Problem
        };
        (
            severity,
            phrase!(
                "backup-stale",
                "the continuous backup is stale: its archiver has failed to store changes or snapshots for {age} s",
                age = format!("{age:.0}")
            ),
        )
    } else {
        return None;
    };

    // An archiver reports only to the voter that it reads from. The others keep the last report that they got.
    let unread = cluster
        .members
        .iter()
        .find(|member| member.status.is_ok() && !member.is_learner && member.metrics().is_none());
    if let Some(member) = unread {
        return Some(Finding {
            severity: Severity::Note,
            text: phrase!(
                "backup-unchecked",
                "cannot check the continuous backup: its archiver may report to {name}, whose metrics are unreadable",
                name = member.display_name()
            ),
            advice: phrase!(
                "check-archive",
                "Run `reevectl backup status --max-age=60s` on the archive."
            ),
        });
    }

    Some(Finding {
        severity,
        text,
        advice: phrase!(
            "check-archiver",
            "Check that `reevectl backup --continuous` is running, and read its log. `reevectl backup status` shows what can be restored."
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Member;

    #[test]
    fn an_old_report_proves_nothing_if_a_running_member_has_no_metrics() {
        let report = "reeve_backup_archived_timestamp_seconds 100\n".to_owned();
        let mut cluster = ClusterState {
            members: vec![Member::new(1, "m1", false), Member::new(2, "m2", false)],
            ..ClusterState::default()
        };
        cluster.members[0].http_responses = vec![("metrics", Ok(report))];
        assert_eq!(
            finding(&cluster, 500.0).unwrap().severity,
            Severity::Problem
        );

        cluster.members[1].status = Ok(Default::default());
        assert_eq!(finding(&cluster, 500.0).unwrap().severity, Severity::Note);
        assert!(finding(&cluster, 110.0).is_none());
    }

    #[test]
    fn the_most_recent_report_counts() {
        let severity = |times: &[f64], clock_offset_seconds| {
            let member = |time| Member {
                http_responses: vec![(
                    "metrics",
                    Ok(format!("reeve_backup_archived_timestamp_seconds {time}\n")),
                )],
                clock_offset_seconds,
                ..Member::new(1, "m", false)
            };
            let cluster = ClusterState {
                members: times.iter().map(member).collect(),
                ..ClusterState::default()
            };
            finding(&cluster, 100_000.0).map(|finding| finding.severity)
        };
        assert_eq!(severity(&[0.0, 0.0], None), None);
        assert_eq!(severity(&[0.001, 90_000.0, 99_990.0], None), None);
        assert_eq!(severity(&[0.0, 99_900.0], None), Some(Severity::Problem));
        assert_eq!(severity(&[0.0, 99_900.0], Some(-90.0)), None);
        assert_eq!(severity(&[0.0, 0.001], None), Some(Severity::Warning));
        assert_eq!(severity(&[100.0], None), Some(Severity::Warning));
    }
}
