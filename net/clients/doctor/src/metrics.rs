//! Reads metrics in the Prometheus text format.

/// A summary of a latency histogram.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Latency {
    /// The number of observations.
    pub count: f64,
    /// The upper bound of the bucket with the 99th percentile, in seconds.
    pub p99: f64,
}

/// The samples of a metric, as labels and value.
pub fn lines<'a>(text: &'a str, name: &str) -> impl Iterator<Item = (&'a str, f64)> {
    text.lines().filter_map(move |line| {
        let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
        let is_exact_name = labels.is_empty() || labels.starts_with('{');
        is_exact_name.then(|| Some((labels, value.parse().ok()?)))?
    })
}

/// The value of one label among the labels of a sample.
#[must_use]
pub fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    let mut kvs = labels.split(['{', ',', '}']);
    kvs.find_map(|kv| {
        kv.strip_prefix(name)?
            .strip_prefix("=\"")?
            .strip_suffix('"')
    })
}

/// Whether a metric has any sample.
#[must_use]
pub fn has(text: &str, name: &str) -> bool {
    lines(text, name).next().is_some()
}

/// The first sample of a metric.
#[must_use]
pub fn value(text: &str, name: &str) -> Option<f64> {
    lines(text, name).next().map(|(_, value)| value)
}

/// The sample of a metric whose label `peer_label` is the ID `peer`.
pub(crate) fn of_peer(text: &str, name: &str, peer_label: &str, peer: u64) -> Option<f64> {
    let peer = format!("{peer:x}");
    let found = lines(text, name).find(|(labels, _)| label(labels, peer_label) == Some(&peer));
    found.map(|(_, value)| value)
}

/// The samples of a gauge that counts durations above rising bounds, as bound and count. The first bound is 0.
pub(crate) fn counts_above(text: &str, name: &str) -> impl Iterator<Item = (f64, f64)> {
    let parse = |(labels, count)| Some((label(labels, "above")?.parse().ok()?, count));
    lines(text, name).filter_map(parse)
}

/// The summary of such a gauge; `None` if it has counted nothing.
pub(crate) fn recent_latency(text: &str, name: &str) -> Option<Latency> {
    let (_, count) = counts_above(text, name).next()?;
    let found = counts_above(text, name).find(|(_, slower)| *slower <= count * 0.01);
    let p99 = found.map_or(f64::INFINITY, |(bound, _)| bound);
    (count > 0.0).then_some(Latency { count, p99 })
}

pub(crate) fn latency(text: &str, name: &str) -> Option<Latency> {
    let count = value(text, &format!("{name}_count"))?;
    let buckets = format!("{name}_bucket");
    let found =
        lines(text, &buckets).find(|(_, cumulative_count)| *cumulative_count >= count * 0.99)?;
    let bound = label(found.0, "le")?;
    let p99 = bound.parse().ok()?;
    (count > 0.0).then_some(Latency { count, p99 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_p99_bucket() {
        let text = "# TYPE a_seconds histogram\na_seconds_bucket{le=\"0.001\"} 50\na_seconds_bucket{le=\"0.002\"} 99\n\
                    a_seconds_bucket{le=\"+Inf\"} 100\na_seconds_sum 1\na_seconds_count 100\nother 5\n";
        let summary = latency(text, "a_seconds").unwrap();
        assert_eq!((summary.count, summary.p99), (100.0, 0.002));
        assert_eq!(value(text, "other"), Some(5.0));
        assert!(!has(text, "oth") && !has(text, "a_seconds"));
        assert_eq!(super::latency(text, "b_seconds"), None);
        // The p99 falls into the `+Inf` bucket.
        let p99 = text.replace("} 99", "} 98");
        assert_eq!(
            super::latency(&p99, "a_seconds").unwrap().p99,
            f64::INFINITY
        );
    }
}
