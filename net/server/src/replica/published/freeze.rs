//! The write freeze with which `reeveutl rollback --from` keeps its snapshot current.
//!
//! The freeze is a NOSPACE alarm, which blocks the commands that add data when they are applied. Every release must apply a command
//! in the same way, so the remaining changes are stopped by the member that receives them instead: it does not propose them during
//! the freeze, and does not acknowledge one that was in flight when the freeze began.

use reeve_engine::alarms::{Alarm, AlarmTable, NOSPACE};
use reeve_engine::command::{AuthCommand, Body, size};
use reeve_import::rollback::FREEZE_MEMBER_ID;

pub(crate) fn is_active(alarms: &AlarmTable) -> bool {
    let alarm = Alarm {
        kind: NOSPACE,
        member: FREEZE_MEMBER_ID,
    };
    alarms.cause(alarm).is_some()
}

/// Whether the command changes keys, leases, users or roles in spite of a NOSPACE alarm.
pub(crate) fn must_stop(body: &Body<'_>) -> bool {
    match body {
        Body::DeleteRange(_) | Body::LeaseRevoke(_) => true,
        Body::Txn(_) => !size::needs_space(body),
        Body::Auth(command) => !matches!(command, AuthCommand::Authenticate { .. }),
        _ => false,
    }
}
