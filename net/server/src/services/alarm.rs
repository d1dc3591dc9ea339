//! The Alarm RPC: lists, activates and deactivates alarms.
//!
//! CORRUPT and all alarms raised by clients are replicated in the store, so they are the same on every member. In addition, a
//! member reports a local NOSPACE alarm for as long as it rejects writes for lack of space, and the results of the corruption
//! check for as long as the cluster cannot replicate alarms.

use super::require_leader::check_leader;
use crate::protocols::grpc::{Code, RequestContext, Status};
use crate::replica::auth::Proposer;
use crate::replica::failure::Failure;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::Priority;
use reeve_api::etcdserverpb as pb;
use reeve_api::etcdserverpb::alarm_request::AlarmAction;
use reeve_engine::alarms::{Alarm, AlarmCause, AlarmTable, CORRUPT, NOSPACE};
use reeve_engine::apply::Applied;
use reeve_engine::auth::Need;
use reeve_engine::command::{ALARM_FORMAT, AlarmChange, Body};
use reeve_engine::members::load_version;
use reeve_engine::mvcc::State;
use std::rc::Rc;

/// Serves an Alarm request.
pub(super) async fn alarm(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: pb::AlarmRequest,
) -> Result<pb::AlarmResponse, Status> {
    check_leader(&handle, &context)?;
    let alarms = match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Get) => list_alarms(&handle, &context, request.alarm).await?,
        Ok(AlarmAction::Activate) if request.alarm != pb::AlarmType::None as i32 => {
            change(&handle, &context, &request, false).await?
        }
        Ok(AlarmAction::Deactivate) => change(&handle, &context, &request, true).await?,
        // Activating `NONE` has no effect, and neither has an unknown action.
        Ok(AlarmAction::Activate) | Err(_) => {
            handle.require(&context, &[Need::Root]).await?;
            handle.linearizable().await?;
            Vec::new()
        }
    };
    let state = handle.read(|reader| State::load(&reader.view())).await?;
    Ok(pb::AlarmResponse {
        header: Some(handle.header(state.revision)),
        alarms,
    })
}

/// The current alarms of this type, or of all types if `kind` is 0.
async fn list_alarms(
    handle: &SequencerHandle,
    context: &RequestContext,
    kind: i32,
) -> Result<Vec<pb::AlarmMember>, Status> {
    handle.linearizable().await?;
    let is_wanted =
        |alarm: &Alarm| kind == pb::AlarmType::None as i32 || alarm.kind == i64::from(kind);
    let mut all = raised(handle).await?;

    // A cleared alarm stays listed for scripts that disarm it. `endpoint health` sends the same request, and must not fail.
    let own = local_nospace_alarm(handle);
    let checks_health = context.connection.load.checks_health.get();
    if !checks_health && handle.published.is_space_alarm_listed() && !all.contains(&own) {
        all.insert(0, own);
    }
    Ok(all.into_iter().filter(is_wanted).map(to_message).collect())
}

/// The alarms known to this member, including those that are not replicated.
pub(super) async fn raised(handle: &SequencerHandle) -> Result<Vec<Alarm>, Failure> {
    let table = table(handle).await?;
    let mut alarms: Vec<Alarm> = table.iter().map(|(alarm, _)| alarm).collect();
    let own = local_nospace_alarm(handle);
    if handle.published.is_space_alarm_raised() && !alarms.contains(&own) {
        alarms.insert(0, own);
    }
    let (kind, diverged) = (CORRUPT, handle.published.diverged_members());
    alarms.extend(diverged.iter().map(|&member| Alarm { kind, member }));
    Ok(alarms)
}

/// This member's NOSPACE alarm, which is not replicated.
fn local_nospace_alarm(handle: &SequencerHandle) -> Alarm {
    Alarm {
        kind: NOSPACE,
        member: handle.identity.member,
    }
}

/// The replicated alarms.
pub(super) async fn table(handle: &SequencerHandle) -> Result<AlarmTable, Failure> {
    handle.read(|reader| AlarmTable::load(&reader.view())).await
}

async fn change(
    handle: &SequencerHandle,
    context: &RequestContext,
    request: &pb::AlarmRequest,
    disarm: bool,
) -> Result<Vec<pb::AlarmMember>, Status> {
    handle.require(context, &[Need::Root]).await?;
    handle.published.check_serving()?;
    let cluster_format = handle
        .read(|reader| load_version(&reader.view()))
        .await?
        .map_or(0, |version| version.format);
    let alarm = Alarm {
        kind: i64::from(request.alarm),
        member: request.member_id,
    };
    let disarmed = || {
        let is_own = disarm && alarm == local_nospace_alarm(handle);
        let was_raised = is_own && handle.published.disarm_space_alarm();
        was_raised.then(|| to_message(alarm)).into_iter().collect()
    };
    if cluster_format < ALARM_FORMAT {
        // The cluster does not support replicated alarms yet, so only the local one can exist.
        return if disarm {
            Ok(disarmed())
        } else {
            Err(Status::new(
                Code::Unavailable,
                "etcdserver: alarms can be raised once every member runs this release",
            ))
        };
    }
    let body = Body::Alarm(AlarmChange {
        alarm,
        cause: AlarmCause::Request,
        ends: disarm,
    });
    let proposer = Proposer::Client(context);
    let applied = handle.propose(proposer, &body, Priority::System).await?;
    let disarmed = disarmed();
    match applied {
        Applied::AlarmRaised(alarm) | Applied::AlarmEnded(Some(alarm)) => {
            Ok(vec![to_message(alarm)])
        }
        Applied::AlarmEnded(None) => Ok(disarmed),
        other => unreachable!("unexpected result of an alarm command: {other:?}"),
    }
}

fn to_message(alarm: Alarm) -> pb::AlarmMember {
    pb::AlarmMember {
        member_id: alarm.member,
        // The type came from an `i32` in a request, so it fits.
        alarm: i32::try_from(alarm.kind).unwrap_or_default(),
    }
}

/// Formats an alarm as etcd does in the `errors` of a Status response.
pub(super) fn describe(alarm: Alarm) -> String {
    let kind = match alarm.kind {
        NOSPACE => "NOSPACE".to_owned(),
        CORRUPT => "CORRUPT".to_owned(),
        other => other.to_string(),
    };
    match alarm.member {
        0 => format!("alarm:{kind}"),
        member => format!("memberID:{member} alarm:{kind}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_are_described_as_etcd_does() {
        let describe = |kind, member| describe(Alarm { kind, member });
        assert_eq!(describe(NOSPACE, 7), "memberID:7 alarm:NOSPACE");
        assert_eq!(describe(CORRUPT, 0), "alarm:CORRUPT");
        assert_eq!(describe(9, 7), "memberID:7 alarm:9");
    }
}
