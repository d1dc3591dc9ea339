//! `endpoint status`: prints the status of each endpoint.

use super::responses::{call_each, json};
use crate::context::Context;
use crate::failure::Failure;
use crate::go_text::quoted;
use crate::options::Format;
use crate::output::{header, table};
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use reeve_cli::human_bytes;

const STATUS_HEADER: [&str; 16] = [
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
];

pub(super) async fn run(context: &Context, cluster: bool) -> Result<(), Failure> {
    let display = context.display()?;
    let path = maintenance_methods::STATUS;
    let request = pb::StatusRequest::default();
    let (responses, failed) = call_each(context, cluster, path, &request, "status").await?;

    let mut rows = Vec::new();
    for (endpoint, response) in &responses {
        rows.push((endpoint, response.read::<pb::StatusResponse>()?));
    }
    let cells = || {
        rows.iter()
            .map(|(endpoint, status)| status_row(endpoint, status))
    };

    display.render(|text| {
        match display.format {
            Format::Simple => cells().for_each(|row| text.line(row.join(", "))),
            Format::Table => {
                let rows: Vec<_> = cells().collect();
                text.0
                    .extend_from_slice(table(&STATUS_HEADER, &rows).as_bytes());
            }
            Format::Json => text.line(json(&responses, "Status")?),
            Format::Fields => {
                for (endpoint, status) in &rows {
                    header(&display, &status.header, text);
                    status_fields(endpoint, status)
                        .iter()
                        .for_each(|field| text.line(field));
                }
            }
            Format::Protobuf => return Err(display.unsupported()),
        }
        Ok(())
    })?;
    failed.map_or(Ok(()), |_| Err(Failure::silent(1)))
}

fn status_row(endpoint: &str, status: &pb::StatusResponse) -> Vec<String> {
    let bytes = |bytes: i64| human_bytes(bytes.unsigned_abs());
    let member = status.header.as_ref().map_or(0, |header| header.member_id);
    let used = status.db_size_in_use.saturating_mul(100) / status.db_size.max(1);
    let downgrade = status.downgrade_info.clone().unwrap_or_default();
    vec![
        endpoint.to_owned(),
        format!("{member:x}"),
        status.version.clone(),
        status.storage_version.clone(),
        bytes(status.db_size),
        bytes(status.db_size_in_use),
        format!("{}%", 100 - used),
        // The quota is -1 if it is disabled, which etcdctl shows as 18 EB.
        human_bytes(status.db_size_quota.cast_unsigned()),
        (status.leader == member).to_string(),
        status.is_learner.to_string(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        status.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}

fn status_fields(endpoint: &str, status: &pb::StatusResponse) -> Vec<String> {
    let downgrade = status.downgrade_info.clone().unwrap_or_default();
    let text = |text: &str| quoted(text.as_bytes());
    vec![
        format!("\"Version\" : {}", text(&status.version)),
        format!("\"StorageVersion\" : {}", text(&status.storage_version)),
        format!("\"DBSize\" : {}", status.db_size),
        format!("\"DBSizeInUse\" : {}", status.db_size_in_use),
        format!("\"DBSizeQuota\" : {}", status.db_size_quota),
        format!("\"Leader\" : {}", status.leader),
        format!("\"IsLearner\" : {}", status.is_learner),
        format!("\"RaftIndex\" : {}", status.raft_index),
        format!("\"RaftAppliedIndex\" : {}", status.raft_applied_index),
        format!("\"Errors\" : [{}]", status.errors.join(" ")),
        format!("\"Endpoint\" : {}", text(endpoint)),
        format!(
            "\"DowngradeTargetVersion\" : {}",
            text(&downgrade.target_version)
        ),
        format!("\"DowngradeEnabled\" : {}", downgrade.enabled),
        String::new(),
    ]
}
