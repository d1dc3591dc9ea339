//! The `alarm`, `move-leader` and `downgrade` commands.

use super::{Context, leader, require_no_arguments, single_argument};
use crate::failure::Failure;
use crate::options::{AlarmCommand, DowngradeCommand};
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use reeve_api::etcdserverpb::{alarm_request::AlarmAction, downgrade_request::DowngradeAction};

pub(super) async fn alarm(context: &Context, command: AlarmCommand) -> Result<(), Failure> {
    let (action, args, name) = match command {
        AlarmCommand::Disarm { args } => (AlarmAction::Deactivate, args, "disarm"),
        AlarmCommand::List { args } => (AlarmAction::Get, args, "list"),
    };
    require_no_arguments(&args, &format!("alarm {name} command accepts no arguments"))?;
    let (client, display) = context.connect().await?;
    let request = pb::AlarmRequest::default();
    let listed = client.call(maintenance_methods::ALARM, &request).await?;
    if action == AlarmAction::Get {
        return display.show::<pb::AlarmResponse>(&listed);
    }
    let mut disarmed = pb::AlarmResponse::default();
    for alarm in listed.read::<pb::AlarmResponse>()?.alarms {
        let request = pb::AlarmRequest {
            action: action as i32,
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        let response = client.call(maintenance_methods::ALARM, &request).await?;
        disarmed
            .alarms
            .extend(response.read::<pb::AlarmResponse>()?.alarms);
    }
    let bytes = prost::Message::encode_to_vec(&disarmed).into();
    display.show::<pb::AlarmResponse>(&crate::response::RawResponse { bytes, ..listed })
}

pub(super) async fn move_leader(context: &Context, args: &[String]) -> Result<(), Failure> {
    let word = single_argument(args, "move-leader command needs 1 argument")?;
    let target = u64::from_str_radix(word, 16).map_err(|_| {
        Failure::arguments(format!(
            "strconv.ParseUint: parsing {word:?}: invalid syntax"
        ))
    })?;
    let display = context.display()?;
    let Some((client, leader)) = leader::find(context).await? else {
        let endpoints = context.globals.endpoints.join(" ");
        return Err(Failure::arguments(format!(
            "no leader endpoint given at [{endpoints}]"
        )));
    };
    let request = pb::MoveLeaderRequest { target_id: target };
    let response = client
        .call(maintenance_methods::MOVE_LEADER, &request)
        .await?;
    let done = format!("Leadership transferred from {leader:x} to {target:x}");
    display.show_message_without_fields(&response, &done)
}

pub(super) async fn downgrade(context: &Context, command: DowngradeCommand) -> Result<(), Failure> {
    let (action, args, name) = match command {
        DowngradeCommand::Validate { args } => (DowngradeAction::Validate, args, "validate"),
        DowngradeCommand::Enable { args } => (DowngradeAction::Enable, args, "enable"),
        DowngradeCommand::Cancel { .. } => (DowngradeAction::Cancel, vec![String::new()], "cancel"),
    };
    let version = match &args[..] {
        [] => return Err(Failure::arguments("TARGET_VERSION not provided")),
        [version] if version.is_empty() && action != DowngradeAction::Cancel => {
            return Err(Failure::arguments("target version not provided"));
        }
        [version] => version.clone(),
        _ => return Err(Failure::arguments("too many arguments")),
    };
    let (client, display) = context.connect().await?;
    let request = pb::DowngradeRequest {
        action: action as i32,
        version,
    };
    let response = client
        .call(maintenance_methods::DOWNGRADE, &request)
        .await?;
    let version = response.read::<pb::DowngradeResponse>()?.version;
    let done = format!("Downgrade {name} success, cluster version {version}");
    display.show_message_without_fields(&response, &done)
}
