//! etcd's alarms. They determine which replayed requests fail, but are not imported.

use super::messages::Request;
use crate::snapshot_file::SnapshotFile;
use crate::version::Version;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, AlarmType, alarm_request::AlarmAction, request_op};
use reeve_bbolt::schema;
use reeve_datadir::failure::Failure;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The active alarms, as `(type, member ID)`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Alarms(BTreeSet<(i32, u64)>);

impl Alarms {
    pub(crate) fn read(file: &SnapshotFile) -> Result<Self, Failure> {
        let mut alarms = Alarms::default();
        file.each(schema::ALARM, |key, _| {
            let alarm = pb::AlarmMember::decode(key).map_err(|_| file.unreadable("an alarm"))?;
            alarms.0.insert((alarm.alarm, alarm.member_id));
            Ok(())
        })?;
        Ok(alarms)
    }

    pub(super) fn has(&self, kind: AlarmType) -> bool {
        self.0
            .iter()
            .any(|(active_kind, _)| *active_kind == kind as i32)
    }
}

/// What etcd does with a request, as far as alarms decide it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Apply,
    Reject,
    /// It depends on the patch release.
    Unknown,
}

/// The alarms that etcd enforces.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restrictions {
    no_space: bool,
    corrupt: bool,
    version: Version,
}

impl Restrictions {
    pub(super) fn new(alarms: &Alarms, version: Version) -> Self {
        Restrictions {
            no_space: alarms.has(AlarmType::Nospace),
            corrupt: alarms.has(AlarmType::Corrupt),
            version,
        }
    }

    /// Applies a request to `alarms`, and updates the restrictions.
    pub(super) fn change(&mut self, alarms: &mut Alarms, request: &pb::AlarmRequest) {
        let before = Self::new(alarms, self.version);
        let alarm = (request.alarm, request.member_id);
        if request.action == AlarmAction::Activate as i32 {
            alarms.0.insert(alarm);
        } else if request.action == AlarmAction::Deactivate as i32 {
            alarms.0.remove(&alarm);
        }
        let after = Self::new(alarms, self.version);
        if self.version >= Version::WITH_INDEPENDENT_ALARMS {
            *self = after;
        } else if (before.no_space, before.corrupt) != (after.no_space, after.corrupt) {
            // Raising or clearing one type of alarm lifts the restrictions of the other type.
            self.no_space = after.no_space && !before.no_space;
            self.corrupt = after.corrupt && !before.corrupt;
        }
    }

    pub(super) fn verdict(self, request: &Request) -> Verdict {
        match request {
            Request::Put(_) | Request::LeaseGrant(_) if self.no_space || self.corrupt => {
                Verdict::Reject
            }
            Request::Txn(_)
            | Request::DeleteRange(_)
            | Request::Compact(_)
            | Request::LeaseRevoke(_)
                if self.corrupt =>
            {
                Verdict::Reject
            }
            // Older patch releases overlook the puts in nested transactions.
            Request::Txn(txn) if self.no_space && has_put(txn, true) => {
                if self.version >= Version::WITH_FULL_CHECKS || has_put(txn, false) {
                    Verdict::Reject
                } else {
                    Verdict::Unknown
                }
            }
            _ => Verdict::Apply,
        }
    }

    /// Older patch releases check no permissions while an alarm is raised.
    pub(super) fn may_skip_permission_checks(self) -> bool {
        (self.no_space || self.corrupt) && self.version < Version::WITH_INDEPENDENT_ALARMS
    }
}

fn has_put(txn: &pb::TxnRequest, includes_nested: bool) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.any(|operation| match &operation.request {
        Some(request_op::Request::RequestPut(_)) => true,
        Some(request_op::Request::RequestTxn(nested)) => includes_nested && has_put(nested, true),
        _ => false,
    })
}
