//! `space`: shows what takes each member's quota, and how long the rest will last.

use super::{survey, write_findings};
use crate::colour::Paint;
use crate::context::Context;
use crate::failure::Failure;
use crate::options::Format;
use crate::output::{Text, columns, print};
use reeve_cli::human_bytes;
use reeve_doctor::{ClusterState, Figures, Member, roughly, settings};
use serde_json::{Value, json};

const HEADER: [&str; 8] = [
    "QUOTA",
    "IN USE",
    "CURRENT",
    "HISTORY",
    "REACHES BACK",
    "GROWTH",
    "FULL IN",
    "NAME",
];

pub(crate) async fn space(context: &Context) -> Result<(), Failure> {
    let (client, display) = context.connect().await?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }

    let cluster = survey::survey(context, &client, &["metrics"]).await?;
    match display.format {
        Format::Json => {
            let members = Vec::from_iter(cluster.members.iter().map(member_json));
            print(json!({ "members": members }).to_string());
        }
        _ => report(&cluster).print(),
    }
    Ok(())
}

/// The quota and the bytes that count against it.
fn quota_and_usage(member: &Member) -> (Option<u64>, Option<u64>) {
    let status = member.status.as_ref().ok();
    let quota = status.and_then(|status| u64::try_from(status.db_size_quota).ok());
    let used = status.map(|status| member.quota_usage(status).unsigned_abs());
    (quota.filter(|quota| *quota > 0), used)
}

fn row(member: &Member) -> [String; 8] {
    let (figures, (quota, used)) = (Figures::of(member), quota_and_usage(member));
    let full_in = |figures: Figures| match figures.seconds_until_full {
        None => "not at this rate".to_owned(),
        Some(..=0.0) => "full".to_owned(),
        Some(seconds) => roughly(seconds).english,
    };
    let rate = |figures: Figures| human_bytes(figures.growth_bytes_per_second as u64) + "/s";
    let cells = [
        quota.map(human_bytes),
        used.map(human_bytes),
        figures.map(|figures| human_bytes(figures.current_bytes)),
        figures.map(|figures| human_bytes(figures.history_bytes)),
        figures.and_then(|figures| Some(roughly(figures.history_seconds?).english)),
        figures.map(rate),
        figures.filter(|_| quota.is_some()).map(full_in),
        Some(member.display_name()),
    ];
    cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}

/// Why a member has no figures.
fn omission(member: &Member) -> Option<String> {
    Some(match (&member.status, &member.http_responses[..]) {
        _ if Figures::of(member).is_some() => return None,
        (Err(error), _) => format!("it is unreachable: {error}"),
        (_, [(_, Err(error))]) => format!("its metrics cannot be read: {error}"),
        _ if settings::in_force(member).is_empty() => {
            "it runs etcd or a release before 0.9.0".to_owned()
        }
        _ => "it is still measuring its history".to_owned(),
    })
}

fn report(cluster: &ClusterState) -> Text {
    let rows = Vec::from_iter(cluster.members.iter().map(row));
    let mut text = columns(HEADER, &rows);
    text.line("");

    let mut lines = Vec::new();
    for member in &cluster.members {
        if let Some(reason) = omission(member) {
            let reason = reeve_cli::escape_controls(&reason);
            lines.push(format!(
                "No figures for {}: {reason}",
                member.display_name()
            ));
        }
        for found in settings::in_force(member) {
            let line = format!(
                "{}={} ({})",
                found.setting.name(),
                found.value,
                found.source
            );
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
    }
    lines.into_iter().for_each(|line| text.line(line));

    let findings = reeve_doctor::space_findings(cluster);
    if !findings.is_empty() {
        text.line("");
        write_findings(&findings, Paint::new(), &mut text);
    }
    text
}

fn member_json(member: &Member) -> Value {
    let (figures, (quota, used)) = (Figures::of(member), quota_and_usage(member));
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "error": omission(member),
        "quota_bytes": quota,
        "in_use_bytes": used,
        "current_bytes": figures.map(|figures| figures.current_bytes),
        "history_bytes": figures.map(|figures| figures.history_bytes),
        "reclaimable_bytes": figures.map(|figures| figures.reclaimable_bytes),
        "history_seconds": figures.and_then(|figures| figures.history_seconds),
        "growth_bytes_per_second": figures.map(|figures| figures.growth_bytes_per_second),
        "retained_history_bytes": figures.and_then(|figures| figures.retained_bytes),
        "seconds_until_full": figures.and_then(|figures| figures.seconds_until_full),
    })
}
