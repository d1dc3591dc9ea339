//! Metrics of a server, scraped from the client port.

use std::collections::BTreeMap;
use std::time::Duration;

use super::result::MetricChange;
use super::target::{Endpoint, Target};

/// Metric values by name, summed over all label values. Those with the server's version keep their label.
pub(crate) type Metrics = BTreeMap<String, f64>;

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Each product, and the text that precedes its version. Reeve comes first, because it serves both metrics.
const VERSIONS: [(&str, &str); 2] = [
    ("Reeve", "reeve_version{version=\""),
    ("etcd", "etcd_server_version{server_version=\""),
];

/// The product and its version, from the lines or the names of its metrics.
pub(crate) fn server_name<'a>(lines: impl Iterator<Item = &'a str> + Clone) -> Option<String> {
    VERSIONS.iter().find_map(|(product, prefix)| {
        let rest = lines.clone().find_map(|line| line.strip_prefix(prefix))?;
        Some(format!("{product} {}", rest.split('"').next()?))
    })
}

/// The first word of a server's name.
pub(crate) fn product(name: &str) -> &str {
    name.split(' ').next().unwrap_or(name)
}

fn is_version(name: &str) -> bool {
    VERSIONS.iter().any(|(_, prefix)| name.starts_with(prefix))
}

/// Scrapes the metrics of `endpoint`, or returns `None` if it serves none.
pub(crate) fn scrape(target: &Target, endpoint: &Endpoint, timeout: Duration) -> Option<Metrics> {
    text_within(target, endpoint, timeout).map(|text| parse(&text))
}

/// The metrics in the Prometheus text format.
pub(crate) fn text(target: &Target, endpoint: &Endpoint) -> Option<String> {
    text_within(target, endpoint, REQUEST_TIMEOUT)
}

fn text_within(target: &Target, endpoint: &Endpoint, timeout: Duration) -> Option<String> {
    let response = target.get(endpoint, "/metrics", timeout).ok()?;
    (response.status() == 200).then(|| String::from_utf8_lossy(response.body()).into_owned())
}

/// Parses the Prometheus text format. Keeps metrics that start with `etcd_`, `reeve_` or `process_`, except histogram buckets.
fn parse(body: &str) -> Metrics {
    let mut metrics = Metrics::new();
    for line in body.lines().filter(|line| !line.starts_with('#')) {
        let Some((name, value)) = line.rsplit_once(' ') else {
            continue;
        };
        let name = name
            .split('{')
            .next()
            .filter(|_| !is_version(name))
            .unwrap_or(name);
        let has_known_prefix = ["etcd_", "reeve_", "process_"]
            .iter()
            .any(|prefix| name.starts_with(prefix));
        if let (true, false, Ok(value)) = (
            has_known_prefix,
            name.ends_with("_bucket"),
            value.parse::<f64>(),
        )
            // JSON has no infinite numbers, so a result with one could not be read again.
            && value.is_finite()
        {
            *metrics.entry(name.to_owned()).or_default() += value;
        }
    }
    metrics
}

/// The metrics that changed, and those with the server's version.
#[must_use]
pub(crate) fn changes(before: &Metrics, after: &Metrics) -> BTreeMap<String, MetricChange> {
    let mut changes = BTreeMap::new();
    for (name, &after) in after {
        let before = before.get(name).copied().unwrap_or(0.0);
        if before != after || is_version(name) {
            changes.insert(name.clone(), MetricChange { before, after });
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_text_is_read() {
        let text = "# HELP etcd_a b\netcd_a 5\netcd_b{x=\"1\"} 2\netcd_b{x=\"2 3\"} 1.5e1\n\
                    etcd_c_bucket{le=\"1\"} 9\ngo_x 1\nprocess_cpu_seconds_total 0.25\n";
        let metrics = parse(text);
        let want = [
            ("etcd_a", 5.0),
            ("etcd_b", 17.0),
            ("process_cpu_seconds_total", 0.25),
        ];
        assert_eq!(
            metrics,
            want.map(|(name, value)| (name.to_owned(), value)).into()
        );
        assert_eq!(changes(&metrics, &metrics).len(), 0);
    }
}
