//! Tests of the CORRUPT alarm and of diverged members. A diverged member must be detected, reported and fenced (stopped until it is
//! rebuilt) while the others keep serving.

mod alarms;
mod divergence;

use std::time::{Duration, Instant};

use reeve_api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, StatusRequest, StatusResponse,
    alarm_request::AlarmAction, maintenance_methods,
};
use tonic::Status;

use crate::members::Cluster;
use reeve_testing::grpc::Client;
use reeve_testing::run;

/// Time limit for members to raise or propagate an alarm.
const ALARM_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The IDs of the members with an alarm of this type, according to `endpoint`.
async fn members_with_alarm(endpoint: &str, alarm: AlarmType) -> Result<Vec<u64>, Status> {
    // A restarted member may not be listening yet.
    let connected = Client::try_connect(endpoint, ALARM_TIMEOUT).await;
    let mut client = connected.map_err(|error| Status::unavailable(error.to_string()))?;
    let request = AlarmRequest {
        action: AlarmAction::Get as i32,
        alarm: alarm as i32,
        ..AlarmRequest::default()
    };
    let response: AlarmResponse = client.call(maintenance_methods::ALARM, &request).await?;
    let matches_type = |entry: &AlarmMember| entry.alarm == alarm as i32;
    assert!(response.alarms.iter().all(matches_type), "{response:?}");
    let mut members: Vec<u64> = response
        .alarms
        .iter()
        .map(|entry| entry.member_id)
        .collect();
    members.sort_unstable();
    Ok(members)
}

/// Raises or disarms the CORRUPT alarm for a member, and returns the response.
async fn change_alarm(
    endpoint: &str,
    action: AlarmAction,
    member_id: u64,
) -> Result<Vec<AlarmMember>, Status> {
    let mut client = Client::connect(endpoint).await;
    let request = AlarmRequest {
        action: action as i32,
        member_id,
        alarm: AlarmType::Corrupt as i32,
    };
    let response: AlarmResponse = client.call(maintenance_methods::ALARM, &request).await?;
    Ok(response.alarms)
}

async fn status(endpoint: &str) -> StatusResponse {
    let mut client = Client::connect(endpoint).await;
    client
        .call(maintenance_methods::STATUS, &StatusRequest::default())
        .await
        .expect("status failed")
}

/// Waits until each member in `queried_members` lists exactly the `expected` IDs as corrupt.
fn await_listed(cluster: &mut Cluster, queried_members: &[usize], expected: &[u64]) {
    let deadline = Instant::now() + ALARM_TIMEOUT;
    for member in queried_members {
        let endpoint = cluster.endpoints()[*member].clone();
        loop {
            let reported = run(members_with_alarm(&endpoint, AlarmType::Corrupt));
            if reported.as_ref().is_ok_and(|reported| reported == expected) {
                break;
            }
            let printed = cluster.printed();
            assert!(
                Instant::now() < deadline,
                "timed out: {reported:?}, not {expected:?}\n{printed}"
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
