//! Turns the results of corruption checks into CORRUPT alarms, which are replicated and stay until an operator disarms them.
//!
//! Each diverged member gets an alarm with its ID. That alarm does not block writes, because the diverged member has stopped itself
//! and the others agree with each other. If no digest has a majority, an alarm with member ID 0 blocks all writes; the leader
//! disarms that alarm when a later check finds a majority. [`AlarmTable`](reeve_engine::alarms::AlarmTable) enforces these rules.

use reeve_engine::alarms::{Alarm, AlarmCause, AlarmTable, CORRUPT};
use reeve_engine::command::AlarmChange;
use reeve_raft::MemberId;

/// The member ID that etcd uses when members differ and there is no majority.
pub(super) const UNKNOWN_MEMBER: MemberId = 0;

fn corrupt(member: MemberId) -> Alarm {
    let kind = CORRUPT;
    Alarm { kind, member }
}

/// The alarm changes needed to match the results of the checks. `is_clear` means that the last one found a majority.
pub(super) fn missing_alarms(
    alarms: &AlarmTable,
    differing: impl Iterator<Item = MemberId>,
    is_clear: bool,
) -> Vec<AlarmChange> {
    let cause = AlarmCause::Comparison;
    let change = |member, disarm| {
        let alarm = corrupt(member);
        AlarmChange {
            alarm,
            cause,
            ends: disarm,
        }
    };
    let mut changes: Vec<AlarmChange> = differing
        .filter(|member| alarms.cause(corrupt(*member)).is_none())
        .map(|member| change(member, false))
        .collect();
    if is_clear && alarms.cause(corrupt(UNKNOWN_MEMBER)) == Some(cause) {
        changes.push(change(UNKNOWN_MEMBER, true));
    }
    changes
}
