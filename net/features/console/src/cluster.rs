//! The cluster report: member status, the counters that the charts plot, and the findings of `reevectl doctor`.

use reeve_api::etcdserverpb::AlarmMember;
use reeve_doctor::certificates::Certificate;
use reeve_doctor::reported::{FSYNC, KEYS, LATENCY, REEVE_COMMIT, REEVE_VERSION, REQUESTS_STARTED};
use reeve_doctor::settings::{self, InForce};
use reeve_doctor::{
    ClusterState, Figures, Finding, Member, Parameter, Phrase, Severity, findings, metrics,
};
use serde_json::{Value, json};

/// The only request latency histogram in older etcd releases, which export it only with `--metrics=extensive`.
const GRPC_LATENCY: &str = "grpc_server_handling_seconds";

pub(crate) fn report(cluster: &ClusterState) -> Value {
    let members = cluster.members.iter().map(|each| member(cluster, each));
    json!({
        "members": Vec::from_iter(members),
        "alarms": Vec::from_iter(cluster.alarms.iter().map(alarm)),
        "findings": Vec::from_iter(findings(cluster).iter().map(finding)),
    })
}

fn member(cluster: &ClusterState, member: &Member) -> Value {
    let label = |metric, name| {
        let (labels, _) = metrics::lines(member.metrics()?, metric).next()?;
        metrics::label(labels, name)
    };
    let commit = label(REEVE_COMMIT, "commit").filter(|commit| *commit != "unknown");
    let commit = commit.map_or(String::new(), |commit| format!("+{commit}"));
    let version = label(REEVE_VERSION, "version").map(|version| format!("{version}{commit}"));
    let status = member.status.as_ref().ok().map(|status| {
        json!({
            "version": status.version,
            "reeveVersion": version,
            "leader": status.leader == member.id,
            "term": status.raft_term,
            "revision": status.header.map_or(0, |header| header.revision),
            "lag": cluster.apply_lag(status),
            "size": member.quota_usage(status),
            "quota": status.db_size_quota,
            "pressure": reeve_doctor::pressure(member),
            "keys": member.metrics().and_then(|text| metrics::value(text, KEYS)),
            "space": Figures::of(member).map(space),
            "settings": Vec::from_iter(settings::in_force(member).iter().map(setting)),
        })
    });
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "endpoint": member.endpoint,
        "learner": member.is_learner,
        "up": member.status.is_ok(),
        "status": status,
        "counters": member.metrics().map(counters),
        "certificates": Vec::from_iter(member.certificates.iter().map(certificate)),
    })
}

fn space(figures: Figures) -> Value {
    json!({
        "current": figures.current_bytes,
        "history": figures.history_bytes,
        "historySeconds": figures.history_seconds,
        "growth": figures.growth_bytes_per_second,
        "secondsUntilFull": figures.seconds_until_full,
    })
}

fn setting(found: &InForce) -> Value {
    json!({ "name": found.setting.name(), "value": found.value, "source": found.source })
}

fn counters(text: &str) -> Value {
    let started = |methods: &[&str]| -> f64 {
        let lines = metrics::lines(text, REQUESTS_STARTED).filter(|(labels, _)| {
            metrics::label(labels, "grpc_method").is_some_and(|name| methods.contains(&name))
        });
        lines.map(|(_, count)| count).sum()
    };
    let has_latency = metrics::has(text, &format!("{LATENCY}_count"));
    json!({
        "reads": started(&["Range", "RangeStream"]),
        "writes": started(&["Put", "DeleteRange", "Txn"]),
        "latency": histogram(text, if has_latency { LATENCY } else { GRPC_LATENCY }),
        "fsync": histogram(text, FSYNC),
    })
}

/// Sums a histogram over all label values. Streaming RPCs and the `+Inf` bucket are left out.
fn histogram(text: &str, name: &str) -> Value {
    let is_unary =
        |labels: &str| metrics::label(labels, "grpc_type").is_none_or(|kind| kind == "unary");
    let total = |suffix: &str| -> f64 {
        let name = format!("{name}_{suffix}");
        let lines = metrics::lines(text, &name).filter(|(labels, _)| is_unary(labels));
        lines.map(|(_, value)| value).sum()
    };
    let mut buckets: Vec<(f64, f64)> = Vec::new();
    for (labels, count) in metrics::lines(text, &format!("{name}_bucket")) {
        let bound = metrics::label(labels, "le").and_then(|bound| bound.parse::<f64>().ok());
        let Some(bound) = bound.filter(|bound| bound.is_finite() && is_unary(labels)) else {
            continue;
        };
        match buckets.binary_search_by(|(existing_bound, _)| existing_bound.total_cmp(&bound)) {
            Ok(index) => buckets[index].1 += count,
            Err(index) => buckets.insert(index, (bound, count)),
        }
    }
    json!({ "count": total("count"), "sum": total("sum"), "buckets": buckets })
}

fn certificate(certificate: &Certificate) -> Value {
    json!({ "subject": certificate.subject, "expires": certificate.not_after })
}

fn alarm(alarm: &AlarmMember) -> Value {
    json!({ "member": format!("{:x}", alarm.member_id), "type": alarm.alarm().as_str_name() })
}

fn finding(finding: &Finding) -> Value {
    let severity = match finding.severity {
        Severity::Problem => "problem",
        Severity::Warning => "warning",
        Severity::Note => "note",
    };
    json!({ "severity": severity, "text": phrase(&finding.text), "advice": phrase(&finding.advice) })
}

fn phrase(text: &Phrase) -> Value {
    let parameters = text
        .parameters
        .iter()
        .map(|(name, parameter)| match parameter {
            Parameter::Verbatim(value) => (*name, json!(value)),
            Parameter::Phrase(inner) => (*name, phrase(inner)),
        });
    json!({ "id": text.id, "english": text.english, "parameters": Value::from_iter(parameters) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histograms_are_summed_over_unary_methods() {
        let text = "h_bucket{type=\"Put\",le=\"0.1\"} 1\nh_bucket{type=\"Put\",le=\"+Inf\"} 2\nh_count{type=\"Put\"} 2\n\
                    h_bucket{type=\"Txn\",le=\"0.1\"} 3\nh_count{type=\"Txn\"} 3\nh_sum{type=\"Txn\"} 0.25\n\
                    h_bucket{grpc_type=\"bidi_stream\",le=\"0.1\"} 9\nh_count{grpc_type=\"bidi_stream\"} 9\n";
        let expected = json!({ "count": 5.0, "sum": 0.25, "buckets": [[0.1, 4.0]] });
        assert_eq!(histogram(text, "h"), expected);
    }
}
