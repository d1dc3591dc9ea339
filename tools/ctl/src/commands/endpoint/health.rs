//! `endpoint health`: checks that each endpoint serves a linearizable read and has no alarm.

use crate::commands::targets::{client, endpoints};
use crate::context::Context;
use crate::failure::{Failure, describe_status};
use crate::go_json::{self, OrderedObject};
use crate::go_text::quoted;
use crate::options::Format;
use crate::output::{Text, print_stderr, table};
use futures_util::future::join_all;
use reeve_api::etcdserverpb::{self as pb, kv_methods, maintenance_methods};
use std::time::Instant;

/// The result of one endpoint's health check.
struct Health {
    endpoint: String,
    took: String,
    error: String,
}

pub(super) async fn run(context: &Context, cluster: bool) -> Result<(), Failure> {
    let display = context.display()?;
    let endpoints = endpoints(context, cluster).await?;
    let all = join_all(
        endpoints
            .into_iter()
            .map(|endpoint| check_health(context, endpoint)),
    )
    .await;

    display.render(|text| {
        write_health(display.format, &all, text).map_err(|()| display.unsupported())
    })?;
    if all.iter().any(|health| !health.error.is_empty()) {
        Err(Failure::error("unhealthy cluster"))
    } else {
        Ok(())
    }
}

async fn check_health(context: &Context, endpoint: String) -> Health {
    let started = Instant::now();
    let outcome = async {
        let client = client(context, &endpoint)
            .await
            .map_err(|failure| failure.text)?;

        let request = pb::RangeRequest {
            key: "health".into(),
            ..pb::RangeRequest::default()
        };
        // A permission error still proves that the endpoint responds.
        let response = client.try_call(kv_methods::RANGE, &request).await;
        let took = reeve_platform::duration::format_duration(started.elapsed());
        match response {
            Err(status) if status.code() != tonic::Code::PermissionDenied => {
                return Ok((took, describe_status(&status)));
            }
            _ => {}
        }

        let request = pb::AlarmRequest::default();
        let alarms = client.call(maintenance_methods::ALARM, &request);
        let Ok(alarms) = alarms
            .await
            .and_then(|response| response.read::<pb::AlarmResponse>())
        else {
            return Ok((took, "Unable to fetch the alarm list".to_owned()));
        };

        let name = |alarm: &pb::AlarmMember| match pb::AlarmType::try_from(alarm.alarm) {
            Ok(pb::AlarmType::Nospace) => "NOSPACE ",
            Ok(pb::AlarmType::Corrupt) => "CORRUPT ",
            _ => "UNKNOWN ",
        };
        let names: Vec<&str> = alarms.alarms.iter().map(name).collect();
        let error = if names.is_empty() {
            String::new()
        } else {
            format!("Active Alarm(s): {}", names.concat())
        };
        Ok((took, error))
    };

    let (took, error) = outcome
        .await
        .unwrap_or_else(|error: String| (String::new(), error));
    Health {
        endpoint,
        took,
        error,
    }
}

fn write_health(format: Format, all: &[Health], text: &mut Text) -> Result<(), ()> {
    let is_healthy = |health: &Health| health.error.is_empty();
    match format {
        Format::Simple => {
            for health in all {
                let endpoint = &health.endpoint;
                if is_healthy(health) {
                    text.line(format!(
                        "{endpoint} is healthy: successfully committed proposal: took = {}",
                        health.took
                    ))
                } else {
                    print_stderr(&format!(
                        "{endpoint} is unhealthy: failed to commit proposal: {}",
                        health.error
                    ))
                }
            }
        }
        Format::Fields => {
            for health in all {
                text.line(format!(
                    "\"Endpoint\" : {}",
                    quoted(health.endpoint.as_bytes())
                ));
                text.line(format!("\"Health\" : {}", is_healthy(health)));
                text.line(format!("\"Took\" : {}", health.took));
                text.line(format!("\"Error\" : {}", health.error));
                text.line("");
            }
        }
        Format::Json => {
            let json = |health: &Health| {
                let object = OrderedObject::default()
                    .with(
                        "endpoint",
                        go_json::escaped(&health.endpoint.as_str().into()),
                    )
                    .with("health", is_healthy(health))
                    .with("took", go_json::escaped(&health.took.as_str().into()));
                if is_healthy(health) {
                    object.to_string()
                } else {
                    let error = go_json::escaped(&health.error.as_str().into());
                    object.with("error", error).to_string()
                }
            };
            let objects: Vec<String> = all.iter().map(json).collect();
            text.line(format!("[{}]", objects.join(",")));
        }
        Format::Table => {
            let row = |health: &Health| {
                let parts = [health.endpoint.clone(), is_healthy(health).to_string()];
                [&parts[..], &[health.took.clone(), health.error.clone()]].concat()
            };
            let rows: Vec<Vec<String>> = all.iter().map(row).collect();
            let header = ["endpoint", "health", "took", "error"];
            text.0.extend_from_slice(table(&header, &rows).as_bytes());
        }
        Format::Protobuf => return Err(()),
    }
    Ok(())
}
