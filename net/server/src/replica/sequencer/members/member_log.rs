//! Logs membership changes, with etcd's messages.

use crate::runtime::log::DisplayValue;
use reeve_engine::members::MemberTable;
use reeve_node::{MemberAction, MemberChange, MembersChanged};

/// Logs a change that was applied or rejected. `table` is the membership after the change.
pub(super) fn report(own: u64, changed: &MembersChanged, table: &MemberTable) {
    let entry = changed.change.as_ref();
    let change = entry.and_then(|change| MemberChange::from_configuration_change(change).ok());
    let Some(change) = change else { return };
    let (own, member) = (format!("{own:x}"), format!("{:x}", change.member));
    if let Err(refusal) = &changed.outcome {
        crate::warn!(
            "Validation on configuration change failed",
            "local-member-id" => own,
            "member-id" => member,
            "error" => DisplayValue(refusal),
        );
        return;
    }
    match change.action {
        MemberAction::Add { record, .. } => crate::info!(
            "added member",
            "local-member-id" => own,
            "added-peer-id" => member,
            "added-peer-peer-urls" => record.peer_urls,
            "added-peer-is-learner" => record.learner,
        ),
        MemberAction::Promote => crate::info!(
            "promote member",
            "local-member-id" => own,
            "promoted-member-id" => member,
        ),
        MemberAction::Remove => crate::info!(
            "removed member",
            "local-member-id" => own,
            "removed-remote-peer-id" => member,
        ),
        MemberAction::Update { peer_urls } => crate::info!(
            "updated member",
            "local-member-id" => own,
            "updated-remote-peer-id" => member,
            "updated-remote-peer-urls" => peer_urls,
            "updated-remote-peer-is-learner" => table.members.get(&change.member).is_some_and(|record| record.learner),
        ),
    }
}

/// Logs that this member was removed from its cluster. As in etcd, the first line gives the reason for the exit.
pub(crate) fn report_own_removal(member: u64) {
    crate::warn!(
        "server error",
        "local-member-id" => format!("{member:x}"),
        "error" => "the member has been permanently removed from the cluster",
    );
    crate::warn!("data-dir used by this member must be removed");
}
