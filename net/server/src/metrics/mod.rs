//! The Prometheus metrics at `/metrics`. They use etcd's names, so that existing dashboards and alerts keep working.
//!
//! To add a metric:
//!
//! - For a counter, gauge or histogram, add a row in `names.rs` and call [`count`], [`adjust_gauge`] or [`observe`]. An update is one
//!   thread-local load and store, and a scrape sums over all threads.
//! - For a value that can be read at scrape time, add a line in `net/server/src/services/readings.rs`.
//! - For an event inside the node, add a field to `reeve_node::Measurements`. `net/server/src/replica/sequencer/monitors` drains
//!   that struct after each iteration of the node's event loop.
//!
//! Metrics that etcd does not have start with `reeve_`. `grpc.rs` already counts the requests of every gRPC method.

mod applied;
mod cells;
mod checkpoints;
mod checks;
mod clients;
mod disk;
mod features;
mod grpc;
mod names;
mod overtaken;
mod peers;
mod promotions;
mod puts;
mod ranks;
mod recent;
mod requests;
mod snapshots;
mod streams;
mod waits;

pub(crate) use applied::record_applied;
pub(crate) use cells::{adjust_gauge, count, observe, observe_all};
pub(crate) use checkpoints::count_checkpoint;
pub(crate) use checks::record_check;
pub(crate) use clients::count_client;
pub(crate) use disk::TimedDisk;
pub(crate) use features::record_features;
pub(crate) use grpc::{CallCounts, MethodCounts, enable_latency_histograms};
pub(crate) use names::{Count, DurationHistogram, Gauge, milliseconds};
pub(crate) use overtaken::{
    last_overtaken_watcher, record_overtaken_backup, record_overtaken_watcher,
};
pub(crate) use peers::{PeerCounts, peer};
pub(crate) use promotions::count_failed_promotion;
pub(crate) use puts::{
    PutTracePoint, begin_put, end_put, record_put_sent, record_trace_point, trace_puts,
};
pub(crate) use ranks::record_ranks;
pub(crate) use recent::RecentSampler;
pub(crate) use reeve_platform::metrics::{Exposition, Kind};
pub(crate) use snapshots::{begin_transfer, end_transfer, record_catch_ups};
pub(crate) use streams::count_failed_stream;
pub(crate) use waits::{
    add_own_page_waits, apply_waits_within, is_warming_up, record_apply_wait, record_page_wait,
    record_warm_up, wal_wait_within,
};

use cells::Sums;
use names::{COUNTS, GAUGES, TIMES};

/// Appends the metrics of all threads to the exposition text `readings`. This takes a few milliseconds, so do not call it on a
/// reactor (event loop) thread.
pub(crate) fn expose(readings: String) -> String {
    let mut readings = Exposition::appending_to(readings);
    let sums = Sums::take();
    for ((name, help), count) in COUNTS.iter().zip(sums.counters()) {
        readings.single(Kind::Counter, name, help, *count as f64);
    }
    for ((name, help), level) in GAUGES.iter().zip(sums.gauges()) {
        readings.single(Kind::Gauge, name, help, level.max(0) as f64);
    }
    for (index, (name, help, bounds)) in TIMES.iter().enumerate() {
        let (buckets, sum) = sums.histogram(index);
        readings.family(Kind::Histogram, name, help);
        readings.histogram(name, &[], &bounds.all(), buckets, sum);
    }
    grpc::write(&sums, &mut readings);
    requests::write(&sums, &mut readings);
    applied::write(&sums, &mut readings);
    clients::write(&sums, &mut readings);
    promotions::write(&mut readings);
    peers::write(&mut readings);
    ranks::write(&mut readings);
    snapshots::write(&mut readings);
    streams::write(&mut readings);
    checkpoints::write(&mut readings);
    waits::write(&mut readings);
    recent::write(&mut readings);
    overtaken::write(&mut readings);
    checks::write(&mut readings);
    features::write(&mut readings);
    reeve_platform::process::write_metrics(&mut readings);
    readings.finish()
}

#[cfg(test)]
mod metrics_test;
