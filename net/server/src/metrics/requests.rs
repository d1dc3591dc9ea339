//! Request latency by kind of request. As in etcd, it is recorded regardless of `--metrics`.

use super::{
    Exposition, Kind,
    cells::{Sums, count_request},
    names::Bounds,
};
use reeve_api::policy::POLICIES;
use std::time::Duration;

/// The kinds of request are the methods that have a latency label, in table order, followed by [`READ_ONLY_TXN`].
fn labelled_methods() -> impl Iterator<Item = (&'static str, &'static str)> {
    let policies = POLICIES.iter();
    policies.filter_map(|policy| Some((policy.path, policy.latency_label?)))
}

const RANGE: usize = 0;
const _: () = assert!(matches!(
    POLICIES[RANGE].path.as_bytes(),
    b"/etcdserverpb.KV/Range"
));

/// The last kind, which is not a method: a transaction is classified as read-only after it is decoded.
pub(super) const READ_ONLY_TXN: usize = {
    let (mut count, mut policies) = (0, POLICIES);
    while let [policy, rest @ ..] = policies {
        count += policy.latency_label.is_some() as usize;
        policies = rest;
    }
    count
};

/// The histogram buckets for all kinds of request, and finer buckets for Range requests.
const BOUNDS: Bounds = Bounds {
    first: 0.001,
    factor: 2.0,
    count: 14,
};
const RANGE_BOUNDS: Bounds = Bounds {
    first: 0.0001,
    factor: 2.0,
    count: 20,
};

/// The cells per histogram: one per bucket, one for `+Inf`, and the sum in nanoseconds. Each kind has one histogram for failures
/// and one for successes, and the two finer range histograms follow.
const STRIDE: usize = BOUNDS.count + 2;
const RANGE_STRIDE: usize = RANGE_BOUNDS.count + 2;
const RANGES: usize = 2 * (READ_ONLY_TXN + 1) * STRIDE;
pub(super) const CELLS: usize = RANGES + 2 * RANGE_STRIDE;

/// The kind of a method's requests, if it has one.
pub(super) fn kind_of(path: &str) -> Option<usize> {
    labelled_methods().position(|(known, _)| known == path)
}

/// Records the latency of a request.
pub(super) fn record(kind: usize, took: Duration, is_success: bool) {
    let outcome = usize::from(is_success);
    add((2 * kind + outcome) * STRIDE, &BOUNDS, took);
    if kind == RANGE {
        add(RANGES + outcome * RANGE_STRIDE, &RANGE_BOUNDS, took);
    }
}

fn add(start: usize, bounds: &Bounds, took: Duration) {
    count_request(start + bounds.bucket(took), 1);
    count_request(start + bounds.count + 1, took.as_nanos() as u64);
}

/// Writes the histograms of all kinds that have occurred.
pub(super) fn write(sums: &Sums, to: &mut Exposition) {
    let (all, ranges) = sums.requests().split_at(RANGES);
    let name = "etcd_server_request_duration_seconds";
    let help = "Request latency, from arrival to the last byte of the response.";
    to.family(Kind::Histogram, name, help);
    for (index, cells) in all.chunks_exact(STRIDE).enumerate() {
        let kind = labelled_methods().nth(index / 2);
        let kind = kind.map_or("ReadonlyTxn", |(_, label)| label);
        histogram(name, &[("type", kind)], index % 2, &BOUNDS, cells, to);
    }
    let name = "etcd_server_range_duration_seconds";
    let help = "Range latency, from arrival to the last byte of the response.";
    to.family(Kind::Histogram, name, help);
    for (outcome, cells) in ranges.chunks_exact(RANGE_STRIDE).enumerate() {
        histogram(name, &[], outcome, &RANGE_BOUNDS, cells, to);
    }
}

fn histogram(
    name: &str,
    labels: &[(&str, &str)],
    outcome: usize,
    bounds: &Bounds,
    cells: &[u64],
    to: &mut Exposition,
) {
    let Some((sum, buckets)) = cells.split_last() else {
        return;
    };
    if buckets.iter().all(|count| *count == 0) {
        return;
    }
    let outcome = ["false", "true"].get(outcome).copied().unwrap_or_default();
    let labels = [&[("success", outcome)], labels].concat();
    to.histogram(name, &labels, &bounds.all(), buckets, *sum as f64 / 1e9);
}
