//! Reports alarms and the use of the quota. All members hold the same data, so the fullest store stands for all.

use crate::availability::after_quorum;
use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::{Phrase, phrase};
use crate::remedy::free_quota;
use crate::reported::OUT_OF_SPACE;
use crate::state::{ClusterState, Member};
use crate::store::{FULL, NEARLY_FULL, Store};
use reeve_api::etcdserverpb::{self as pb, AlarmType};
use reeve_client::human_bytes;

/// The member ID of the NOSPACE alarm that `reeveutl rollback --from` raises (`reeve_import::rollback::FREEZE_MEMBER_ID`).
const FREEZE_MEMBER_ID: u64 = u64::MAX;

/// What ends a NOSPACE alarm.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Quota,
    Disk,
    /// The alarm is replicated, as all of etcd's are, and stays until it is disarmed.
    Replicated,
}

fn cause(cluster: &ClusterState, id: u64) -> Cause {
    let owner = cluster.members.iter().find(|member| member.id == id);
    let is_automatic = |owner: &&Member| {
        owner
            .metrics()
            .and_then(|text| metrics::value(text, OUT_OF_SPACE))
            > Some(0.0)
    };
    match owner.filter(is_automatic).map(Store::of) {
        None => Cause::Replicated,
        Some(Some(store)) if store.percent_of(store.used) >= FULL => Cause::Quota,
        Some(_) => Cause::Disk,
    }
}

/// The findings on space: at most one for the quota, and one for full disks.
#[must_use]
pub fn findings(cluster: &ClusterState) -> Vec<Finding> {
    let alarms = cluster.alarms.iter().filter(|alarm| is_out_of_space(alarm));
    let ids = alarms.map(|alarm| alarm.member_id);
    let (on_disk, others): (Vec<u64>, Vec<u64>) =
        ids.partition(|id| cause(cluster, *id) == Cause::Disk);
    let disk = (!on_disk.is_empty()).then(|| {
        let advice = phrase!(
            "free-file-system",
            "Its disk is full, not its quota. Free space on the file system of its data directory or WAL. The alarm clears by itself."
        );
        Finding::new(Severity::Problem, refusal(cluster, &on_disk), advice)
    });

    let stores = cluster.members.iter().filter_map(Store::of);
    let rated = stores.filter_map(|store| {
        let is_alarmed =
            others.contains(&store.member.id) && cause(cluster, store.member.id) == Cause::Quota;
        let severity = store
            .severity()
            .or(is_alarmed.then_some(Severity::Problem))?;
        Some((severity, store))
    });
    let fullest = rated.min_by_key(|(severity, store)| (*severity, u64::MAX - store.pressure()));
    let quota = if others.is_empty() {
        fullest.map(|(severity, store)| {
            Finding::new(
                severity,
                store.describe(),
                after_quorum(cluster, free_quota(cluster, &store)),
            )
        })
    } else {
        Some(full_store(
            cluster,
            &others,
            fullest.map(|(_, store)| store),
        ))
    };
    disk.into_iter().chain(quota).collect()
}

fn is_out_of_space(alarm: &pb::AlarmMember) -> bool {
    alarm.alarm() == AlarmType::Nospace && alarm.member_id != FREEZE_MEMBER_ID
}

/// The finding for the NOSPACE alarms of the members with these IDs.
fn full_store(cluster: &ClusterState, ids: &[u64], fullest: Option<Store<'_>>) -> Finding {
    let refusal = refusal(cluster, ids);
    let Some(store) = fullest.filter(|store| store.percent_of(store.used) >= NEARLY_FULL) else {
        let advice = phrase!(
            "check-disks-and-disarm",
            "No quota is full. Check that the disks have free space, then run `reevectl alarm disarm`."
        );
        return Finding::new(Severity::Problem, refusal, after_quorum(cluster, advice));
    };

    let text = phrase!(
        "store-full",
        "{refusal}, because {usage}",
        refusal = refusal,
        usage = store.describe()
    );
    let advice = free_quota(cluster, &store);
    let advice = if ids
        .iter()
        .any(|id| cause(cluster, *id) == Cause::Replicated)
    {
        phrase!(
            "free-space-and-disarm",
            "{advice} Then run `reevectl alarm disarm`.",
            advice = advice
        )
    } else {
        phrase!(
            "alarm-clears",
            "{advice} The alarm clears by itself.",
            advice = advice
        )
    };
    Finding::new(Severity::Problem, text, after_quorum(cluster, advice))
}

fn refusal(cluster: &ClusterState, ids: &[u64]) -> Phrase {
    let name = |id: &u64| {
        let member = cluster.members.iter().find(|member| member.id == *id);
        member.map_or_else(|| format!("{id:x}"), Member::display_name)
    };
    match ids {
        [id] => phrase!(
            "nospace-alarm",
            "{member} has a NOSPACE alarm: writes are refused",
            member = owner(*id)
        ),
        _ => phrase!(
            "nospace-alarms",
            "NOSPACE alarm on {members}: writes are refused",
            members = Vec::from_iter(ids.iter().map(name)).join(", ")
        ),
    }
}

fn owner(id: u64) -> Phrase {
    match id {
        0 => phrase!("the-cluster", "the cluster"),
        id => phrase!("member-id", "member {id}", id = format!("{id:x}")),
    }
}

/// The findings for the alarms that are not about space.
pub(crate) fn other_alarms(cluster: &ClusterState) -> impl Iterator<Item = Finding> {
    let alarms = cluster
        .alarms
        .iter()
        .filter(|alarm| !is_out_of_space(alarm));
    alarms.map(|raised| alarm(cluster, raised))
}

fn alarm(cluster: &ClusterState, alarm: &pb::AlarmMember) -> Finding {
    let member = owner(alarm.member_id);
    let (text, advice) = match AlarmType::try_from(alarm.alarm) {
        Ok(AlarmType::Nospace) => (
            phrase!(
                "frozen",
                "`reeveutl rollback --from` has frozen the cluster with a NOSPACE alarm: writes are refused"
            ),
            phrase!(
                "finish-rollback",
                "Finish going back to etcd. Run `reevectl alarm disarm` only to stay on Reeve: the saved snapshot will lack all later writes."
            ),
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

/// The findings on a member's database file.
pub(crate) fn file(member: &Member, status: &pb::StatusResponse) -> impl Iterator<Item = Finding> {
    unknown_product(member, status)
        .into_iter()
        .chain(fragmentation(member, status))
}

/// Without metrics, it is unknown whether the whole file counts against the quota.
fn unknown_product(member: &Member, status: &pb::StatusResponse) -> Option<Finding> {
    let file_percent = status.db_size.saturating_mul(100) / status.db_size_quota.max(1);
    if status.db_size_quota <= 0
        || member.metrics().is_some()
        || file_percent.unsigned_abs() < NEARLY_FULL
    {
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

#[cfg(test)]
#[path = "space_test.rs"]
mod tests;
