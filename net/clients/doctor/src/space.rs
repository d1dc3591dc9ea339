//! Reports alarms and the use of the quota, with the remedy for what takes the space.

use crate::availability::after_quorum;
use crate::finding::{Finding, Severity};
use crate::history::Contents;
use crate::metrics;
use crate::phrase::{Phrase, phrase};
use crate::reported::OUT_OF_SPACE;
use crate::state::{ClusterState, Member};
use reeve_api::etcdserverpb::{self as pb, AlarmType};
use reeve_client::human_bytes;

/// The member ID of the NOSPACE alarm that `reeveutl rollback --from` raises (`reeve_import::rollback::FREEZE_MEMBER_ID`).
const FREEZE_MEMBER_ID: u64 = u64::MAX;

/// The percentages of the quota that get a warning, and that are a problem.
const NEARLY_FULL: i64 = 80;
const FULL: i64 = 95;

pub(crate) fn alarms(cluster: &ClusterState) -> impl Iterator<Item = Finding> {
    cluster.alarms.iter().map(|raised| alarm(cluster, raised))
}

fn alarm(cluster: &ClusterState, alarm: &pb::AlarmMember) -> Finding {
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
                "Finish going back to etcd. Run `reevectl alarm disarm` only to stay on Reeve: the saved snapshot will lack all later writes."
            ),
        ),
        Ok(AlarmType::Nospace) => (
            phrase!(
                "nospace-alarm",
                "{member} has a NOSPACE alarm: writes are refused",
                member = member
            ),
            end_nospace(cluster, alarm.member_id),
        ),
        Ok(AlarmType::Corrupt) => {
            let text = phrase!(
                "corrupt-alarm",
                "{member} has a CORRUPT alarm: its data differs from the other members'",
                member = member
            );
            let advice = phrase!(
                "rebuild-and-disarm",
                "Rebuild the member (`reeve rebuild`), or remove it and add a new one, then run `reevectl alarm disarm`."
            );
            (text, after_quorum(cluster, advice))
        }
        _ => (
            phrase!(
                "other-alarm",
                "{member} has raised an alarm",
                member = member
            ),
            phrase!("see-log", "See its log."),
        ),
    };
    Finding::new(Severity::Problem, text, advice)
}

/// How to end the NOSPACE alarm of the member with this ID.
fn end_nospace(cluster: &ClusterState, id: u64) -> Phrase {
    let members = || cluster.members.iter();
    let owner = members().find(|member| member.id == id);
    let clears_by_itself =
        owner.and_then(|owner| metrics::value(owner.metrics()?, OUT_OF_SPACE)) > Some(0.0);
    let fullest = match owner {
        Some(owner) if clears_by_itself => {
            Some(owner).filter(|owner| percent_of_quota(owner) >= FULL)
        }
        _ => members().find(|member| percent_of_quota(member) >= NEARLY_FULL),
    };

    let advice = match (fullest, clears_by_itself) {
        (None, true) => {
            return phrase!(
                "free-file-system",
                "Its disk is full, not its quota. Free space on the file system of its data directory or WAL. The alarm clears by itself."
            );
        }
        (Some(member), true) => phrase!(
            "alarm-clears",
            "{advice} The alarm clears by itself.",
            advice = free_quota(member)
        ),
        (Some(member), false) => phrase!(
            "free-space-and-disarm",
            "{advice} Then run `reevectl alarm disarm`.",
            advice = free_quota(member)
        ),
        (None, false) => phrase!(
            "check-disks-and-disarm",
            "No quota is full. Check that the disks have free space, then run `reevectl alarm disarm`."
        ),
    };
    after_quorum(cluster, advice)
}

/// 0 if the member is unreachable or has no quota.
fn percent_of_quota(member: &Member) -> i64 {
    match &member.status {
        Ok(status) if status.db_size_quota > 0 => {
            member.quota_usage(status).saturating_mul(100) / status.db_size_quota
        }
        _ => 0,
    }
}

/// How to get below the quota. Deleting keys frees nothing until a compaction, and a compaction may be enough.
fn free_quota(member: &Member) -> Phrase {
    let advice = match member.metrics().and_then(Contents::of) {
        Some(contents) if contents.is_mostly_history() => phrase!(
            "compact-history",
            "Discard the history with `reevectl compaction --physical {revision}`, and keep less of it with --auto-compaction-retention. If that frees too little, `reevectl du` shows the size of the current keys.",
            revision = contents.revision
        ),
        Some(contents) if contents.revisions > 0.0 => phrase!(
            "compact-or-delete",
            "`reevectl du` shows the size of the current keys. The quota also counts the history, which `reevectl compaction --physical {revision}` discards. Otherwise delete keys and compact, or raise --quota-backend-bytes.",
            revision = contents.revision
        ),
        _ => phrase!(
            "free-space-or-raise-quota",
            "`reevectl du` shows usage by prefix. Delete keys and compact, or raise --quota-backend-bytes."
        ),
    };
    if member.is_etcd() {
        return phrase!(
            "also-defragment",
            "{advice} etcd also needs `reevectl defrag`.",
            advice = advice
        );
    }
    advice
}

pub(crate) fn usage(
    cluster: &ClusterState,
    member: &Member,
    status: &pb::StatusResponse,
) -> impl Iterator<Item = Finding> {
    [
        unknown_product(member, status),
        near_quota(cluster, member, status),
        fragmentation(member, status),
    ]
    .into_iter()
    .flatten()
}

fn near_quota(
    cluster: &ClusterState,
    member: &Member,
    status: &pb::StatusResponse,
) -> Option<Finding> {
    let percent = percent_of_quota(member);
    let severity = match percent {
        FULL.. => Severity::Problem,
        NEARLY_FULL.. => Severity::Warning,
        _ => return None,
    };

    let mut text = phrase!(
        "near-quota",
        "{name} uses {percent} % of its quota of {quota}",
        name = member.display_name(),
        percent = percent,
        quota = human_bytes(status.db_size_quota.unsigned_abs())
    );
    let contents = member.metrics().and_then(Contents::of);
    if let Some(contents) = contents.filter(Contents::is_mostly_history) {
        text = phrase!(
            "history-in-quota",
            "{usage}, and most of its records are history (revisions: {revisions}, keys: {keys})",
            usage = text,
            revisions = contents.revisions,
            keys = contents.keys
        );
    }
    Some(Finding::new(
        severity,
        text,
        after_quorum(cluster, free_quota(member)),
    ))
}

/// Without metrics, it is unknown whether the whole file counts against the quota.
fn unknown_product(member: &Member, status: &pb::StatusResponse) -> Option<Finding> {
    let file_percent = status.db_size.saturating_mul(100) / status.db_size_quota.max(1);
    if status.db_size_quota <= 0 || member.metrics().is_some() || file_percent < NEARLY_FULL {
        return None;
    }
    let text = phrase!(
        "file-near-quota",
        "if {name} runs etcd, its file uses {file_percent} % of its quota",
        name = member.display_name(),
        file_percent = file_percent
    );
    let advice = phrase!(
        "compact-and-defragment",
        "On etcd, compact and run `reevectl defrag`. Reeve counts only the pages in use."
    );
    Some(Finding::new(Severity::Note, text, advice))
}

fn fragmentation(member: &Member, status: &pb::StatusResponse) -> Option<Finding> {
    let free = status.db_size - status.db_size_in_use;
    if !member.is_etcd() || free <= 100_000_000 || free <= status.db_size / 2 {
        return None;
    }
    let text = phrase!(
        "fragmented",
        "the database file of {name} has {free} of free space",
        name = member.display_name(),
        free = human_bytes(free.unsigned_abs())
    );
    let advice = phrase!(
        "defragment",
        "`reevectl defrag` reclaims the space. It blocks an etcd member, so defragment one member at a time."
    );
    Some(Finding::new(Severity::Note, text, advice))
}
