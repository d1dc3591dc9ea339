//! Snapshot transfer metrics per peer.

use super::{Exposition, Kind, names::Bounds};
use crate::runtime::scope::MemberLocal;
use reeve_doctor::CATCH_UP_METRICS;
use reeve_node::CatchUpStatus;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

const BOUNDS: Bounds = Bounds {
    first: 0.1,
    factor: 2.0,
    count: 10,
};

/// The transfers to or from one peer.
#[derive(Clone, Debug, Default)]
struct Counts {
    /// The start of the transfer in progress, if any.
    started_at: Option<Instant>,
    successes: u64,
    failures: u64,
    /// One per bucket, plus `+Inf`.
    buckets: [u64; BOUNDS.count + 1],
    took: Duration,
}

/// Keyed by direction (true for sent) and peer. Transfers are rare, so a lock is cheap enough.
static TRANSFERS: MemberLocal<BTreeMap<(bool, u64), Counts>> = MemberLocal::new();

/// Records the start of a transfer.
pub(crate) fn begin_transfer(peer: u64, is_sent: bool) {
    TRANSFERS.with(|all| {
        all.entry((is_sent, peer)).or_default().started_at = Some(Instant::now());
    });
}

/// Records the end of a transfer, and returns its duration.
pub(crate) fn end_transfer(peer: u64, is_sent: bool, is_success: bool) -> Duration {
    TRANSFERS.with(|all| {
        let counts = all.entry((is_sent, peer)).or_default();
        let took = counts
            .started_at
            .take()
            .map_or(Duration::ZERO, |started_at| started_at.elapsed());
        if is_success {
            counts.successes += 1;
            counts.took += took;
            if let Some(bucket) = counts.buckets.get_mut(BOUNDS.bucket(took)) {
                *bucket += 1;
            }
        } else {
            counts.failures += 1;
        }
        took
    })
}

static CATCH_UPS: MemberLocal<Vec<CatchUpStatus>> = MemberLocal::new();

/// Records the progress of all members that catch up with this one.
pub(crate) fn record_catch_ups(statuses: Vec<CatchUpStatus>) {
    CATCH_UPS.with(|all| *all = statuses);
}

fn write_catch_ups(to: &mut Exposition) {
    type Value = fn(&CatchUpStatus) -> f64;
    let gauges: [(&str, Value); 3] = [
        (
            "Bytes of a snapshot, or of the log after it, that a member has received from this leader.",
            |status| status.sent_bytes as f64,
        ),
        (
            "Estimated bytes of a snapshot, or of the log after it, that a member still lacks.",
            |status| status.remaining_bytes as f64,
        ),
        (
            "Estimated time until a member has its snapshot, or the log after it; +Inf if it is not gaining.",
            |status| {
                status
                    .seconds_left
                    .map_or(f64::INFINITY, |left| left as f64)
            },
        ),
    ];
    let all = CATCH_UPS.get();
    for (name, (help, value)) in CATCH_UP_METRICS.into_iter().zip(gauges) {
        to.family(Kind::Gauge, name, help);
        for status in &all {
            let member = format!("{:x}", status.member);
            let labels = [("To", member.as_str()), ("stage", status.stage)];
            to.sample(name, &labels, value(status));
        }
    }
}

/// Writes the metrics of all peers.
pub(super) fn write(to: &mut Exposition) {
    write_catch_ups(to);
    let all = TRANSFERS.get();
    for (is_sent, verb, label, what) in [
        (true, "send", "To", "sent to a member"),
        (false, "receive", "From", "received from a member"),
    ] {
        let known = all.iter().filter(|((sent, _), _)| *sent == is_sent);
        let known: Vec<(String, &Counts)> = known
            .map(|((_, peer), counts)| (format!("{peer:x}"), counts))
            .collect();
        type Value = fn(&Counts) -> u64;
        let single: [(Kind, &str, &str, Value); 3] = [
            (Kind::Counter, "success", "that were", |counts| {
                counts.successes
            }),
            (Kind::Counter, "failures", "that could not be", |counts| {
                counts.failures
            }),
            (
                Kind::Gauge,
                "inflights_total",
                "currently being",
                |counts| u64::from(counts.started_at.is_some()),
            ),
        ];
        for (kind, ending, state, value) in single {
            let name = format!("etcd_network_snapshot_{verb}_{ending}");
            to.family(kind, &name, &format!("Snapshots {state} {what}."));
            for (peer, counts) in &known {
                to.sample(&name, &[(label, peer.as_str())], value(counts) as f64);
            }
        }
        let name = format!("etcd_network_snapshot_{verb}_total_duration_seconds");
        let help = format!("Time taken to {verb} a snapshot.");
        to.family(Kind::Histogram, &name, &help);
        for (peer, counts) in &known {
            let labels = [(label, peer.as_str())];
            let sum = counts.took.as_secs_f64();
            to.histogram(&name, &labels, &BOUNDS.all(), &counts.buckets, sum);
        }
    }
}
