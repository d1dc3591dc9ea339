//! `doctor`: inspects each member, reports problems and suggests fixes.

mod bundle;
mod certificates;
mod http;
mod limits;
mod space;
mod survey;
mod watchers;

pub(crate) use certificates::own as own_certificates;
pub(crate) use http::Http;
pub(crate) use reeve_doctor::metrics::value as metric;
pub(crate) use space::space;
pub(crate) use survey::{read_metrics_by_grpc, read_pages};

use crate::client::{Client, login_failure};
use crate::colour::{Colour, Paint};
use crate::context::Context;
use crate::failure::Failure;
use crate::go_json::{OrderedObject, escaped};
use crate::options::{Doctor, Format};
use crate::output::{Text, columns, print};
use reeve_cli::client::is_unavailable;
use reeve_cli::human_bytes;
use reeve_doctor::{ClusterState, Finding, Member, Severity, metrics, reported};
use tonic::Code;

pub(crate) async fn doctor(context: &Context, doctor: &Doctor) -> Result<(), Failure> {
    let display = context.display()?;
    if !matches!(display.format, Format::Simple | Format::Json) {
        return Err(display.unsupported());
    }

    let client = Client::before_login(&context.globals, &context.globals.endpoints)?;
    let (cluster_state, identity) = match client.inner().log_in().await {
        Ok(()) => inspect(context, &client, doctor).await?,
        Err(status) if status.code() == Code::DeadlineExceeded || is_unavailable(&status) => {
            inspect_without_login(context, doctor, login_failure(status)).await?
        }
        Err(status) => return Err(login_failure(status)),
    };

    let findings = reeve_doctor::findings(&cluster_state);
    match display.format {
        Format::Json => print(json(&cluster_state, identity, &findings)),
        _ => report(&cluster_state, identity, &findings, Paint::new()).print(),
    }
    if let Some(path) = &doctor.bundle {
        let report = report(&cluster_state, identity, &findings, Paint::none());
        bundle::write(
            path,
            &cluster_state,
            &report,
            &json(&cluster_state, identity, &findings),
        )
        .map_err(Failure::file)?;
        // Use stderr, so that JSON output stays valid.
        crate::output::print_stderr(&format!(
            "Wrote the diagnostics archive: {}",
            path.display()
        ));
    }
    if findings
        .iter()
        .any(|finding| finding.severity == Severity::Problem)
    {
        Err(Failure::silent(1))
    } else {
        Ok(())
    }
}

/// The state of the members, and the cluster's identity.
async fn inspect(
    context: &Context,
    client: &Client,
    doctor: &Doctor,
) -> Result<(ClusterState, Option<u64>), Failure> {
    // Only the archive needs `/health`, whose failures a member logs.
    let pages: &[&str] = match doctor.bundle {
        Some(_) => &["version", "health", "metrics"],
        None => &["version", "metrics"],
    };
    let mut cluster_state = survey::survey(context, client, pages).await?;
    limits::read(context, &mut cluster_state).await;
    watchers::read(context, &mut cluster_state).await;

    // Without a leader, the request would only time out.
    let identity = if cluster_state.has_leader() {
        client.cluster_identity().await
    } else {
        None
    };
    Ok((cluster_state, identity))
}

/// A login needs a quorum, and a diagnosis is needed most without one. A client certificate may be enough for it.
async fn inspect_without_login(
    context: &Context,
    doctor: &Doctor,
    login: Failure,
) -> Result<(ClusterState, Option<u64>), Failure> {
    let mut globals = context.globals.clone();
    (globals.user, globals.password) = (None, None);
    let context = Context { globals };

    let (client, _) = context.connect().await?;
    inspect(&context, &client, doctor).await.map_err(|_| Failure {
        text: format!(
            "cannot log in ({}): a login needs a quorum. Check that the members run and reach each other. To diagnose them without a quorum, \
             pass the client certificate of a user, or read /health of each",
            login.text
        ),
        ..login
    })
}

/// The table row for a member.
fn row(cluster_state: &ClusterState, member: &Member) -> [String; 9] {
    let unknown = || "-".to_owned();
    let status = member.status.as_ref().ok();
    let bytes = |bytes: i64| human_bytes(bytes.unsigned_abs());
    let role = match (status, member.is_learner) {
        (Some(_), true) => "learner",
        (Some(status), false) if status.leader == member.id => "leader",
        (Some(_), false) => "follower",
        (None, _) => "unreachable",
    };
    let apply_lag = status.and_then(|status| cluster_state.apply_lag(status));
    let fsync = member
        .wal_fsync_latency()
        .map(|latency| format!("{:.0} ms", latency.p99 * 1000.0));
    [
        format!("{:x}", member.id),
        role.to_owned(),
        status.map_or_else(unknown, |status| version(member, &status.version)),
        status.map_or_else(unknown, |status| bytes(status.db_size_in_use)),
        status.map_or_else(unknown, |status| match status.db_size_quota {
            ..=0 => "none".to_owned(),
            quota => bytes(quota),
        }),
        apply_lag.map_or_else(unknown, |entries| entries.to_string()),
        member
            .clock_offset_seconds
            .map_or_else(unknown, format_clock_offset),
        fsync.unwrap_or_else(unknown),
        member.display_name(),
    ]
}

/// In its status, Reeve reports the etcd version that it is compatible with.
fn version(member: &Member, etcd_version: &str) -> String {
    let text = member.metrics().unwrap_or_default();
    let sample = metrics::lines(text, reported::REEVE_VERSION).next();
    match sample.and_then(|(labels, _)| metrics::label(labels, "version")) {
        Some(version) => format!("Reeve {}", reeve_cli::escape_controls(version)),
        None => etcd_version.to_owned(),
    }
}

/// Formats a clock offset at the precision of its measurement.
fn format_clock_offset(ahead: f64) -> String {
    match ahead.abs() {
        ..1.0 => "same".to_owned(),
        _ => format!("{ahead:+.0} s"),
    }
}

const HEADER: [&str; 9] = [
    "ID", "ROLE", "VERSION", "IN USE", "QUOTA", "BEHIND", "CLOCK", "FSYNC", "NAME",
];

fn report(
    cluster_state: &ClusterState,
    identity: Option<u64>,
    findings: &[Finding],
    paint: Paint,
) -> Text {
    let members = cluster_state.members.iter();
    let rows: Vec<_> = members.map(|member| row(cluster_state, member)).collect();
    let mut text = columns(HEADER, &rows);
    text.line("");
    if let Some(identity) = identity {
        text.line(format!("Cluster identity in backups: {identity:016x}"));
    }

    write_findings(findings, paint, &mut text);
    let is_healthy = findings
        .iter()
        .all(|finding| finding.severity == Severity::Note);
    if is_healthy {
        let all_clear = paint.paint(Colour::Green, "No problems found.");
        text.line(all_clear);
    }
    text
}

fn write_findings(findings: &[Finding], paint: Paint, text: &mut Text) {
    for finding in findings {
        let (colour, severity) = match finding.severity {
            Severity::Problem => (Colour::Red, "problem"),
            Severity::Warning => (Colour::Yellow, "warning"),
            Severity::Note => (Colour::Green, "note"),
        };
        let severity = paint.paint(colour, &format!("{severity:<8}"));
        text.line(format!("{severity}{}", finding.text.english));
        if !finding.advice.english.is_empty() {
            text.line(format!("        {}", finding.advice.english));
        }
    }
}

fn json(cluster_state: &ClusterState, identity: Option<u64>, findings: &[Finding]) -> String {
    let text = |text: &str| escaped(&text.into());
    let number =
        |number: Option<f64>| number.map_or("null".to_owned(), |value| format!("{value:.3}"));
    let list = |parts: Vec<String>| format!("[{}]", parts.join(","));
    let member = |member: &Member| {
        let object = OrderedObject::default()
            .with("id", text(&format!("{:x}", member.id)))
            .with("name", text(&member.name))
            .with("endpoint", text(&member.endpoint))
            .with("learner", member.is_learner)
            .with("clock_difference_s", number(member.clock_offset_seconds))
            .with(
                "log_flush_p99_s",
                number(member.wal_fsync_latency().map(|latency| latency.p99)),
            );
        match &member.status {
            Err(error) => object.with("error", text(error)),
            Ok(status) => {
                let errors = status.errors.iter().map(|error| text(error)).collect();
                object
                    .with("version", text(&status.version))
                    .with("leader", text(&format!("{:x}", status.leader)))
                    .with("raft_term", status.raft_term)
                    .with("raft_index", status.raft_index)
                    .with("raft_applied_index", status.raft_applied_index)
                    .with("db_size", status.db_size)
                    .with("db_size_in_use", status.db_size_in_use)
                    .with("db_size_quota", status.db_size_quota)
                    .with("errors", list(errors))
            }
        }
        .to_string()
    };
    let finding = |finding: &Finding| {
        let severity = match finding.severity {
            Severity::Problem => "\"problem\"",
            Severity::Warning => "\"warning\"",
            Severity::Note => "\"note\"",
        };
        OrderedObject::default()
            .with("weight", severity)
            .with("text", text(&finding.text.english))
            .with("advice", text(&finding.advice.english))
            .to_string()
    };
    OrderedObject::default()
        .with(
            "members",
            list(cluster_state.members.iter().map(member).collect()),
        )
        .with("findings", list(findings.iter().map(finding).collect()))
        .with(
            "cluster_identity",
            identity.map_or("null".to_owned(), |identity| format!("\"{identity:016x}\"")),
        )
        .to_string()
}
