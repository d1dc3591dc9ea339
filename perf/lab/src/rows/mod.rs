//! The rows of the results table. Each one measures a freshly started server.

mod data;
mod etcd_benchmark;
mod idle;
mod rates;
mod slow_follower;
mod stalls;
mod stores;
mod watch;

use crate::measure::Row;

/// A value of `max_rounds` that is never reached, for rows of ordinary length.
const UNLIMITED_ROUNDS: usize = 100;
/// Estimated time to wait for the disk, start a server and warm it up.
const START_SECONDS: u64 = 3;
/// The rate, in keys per second, at which many clients can load the slower server. Used for time estimates only.
const LOAD_RATE: u64 = 12_000;

/// All rows, in numerical order.
pub(crate) const ALL: [Row; 20] = [
    Row {
        title: "Durable puts of 256 B: 1,000 clients on 100 connections, and one client",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| 2 * (scale.seconds + START_SECONDS),
        measure: rates::puts,
    },
    Row {
        title: "Gets, linearizable and serializable; server and generator on a core each",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| {
            4 * (scale.seconds + START_SECONDS) + 2 * scale.keys.min(100_000) / LOAD_RATE
        },
        measure: rates::gets,
    },
    Row {
        title: "Put latency at 70 % of etcd's highest rate",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| scale.seconds + 2 * START_SECONDS,
        measure: rates::at_seventy_percent,
    },
    Row {
        title: "Three members, clients spread over all",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| 3 * (scale.seconds + START_SECONDS) + 3,
        measure: rates::three_members,
    },
    Row {
        title: "Count and pages over a million keys",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| scale.keys / LOAD_RATE + 3 * (scale.seconds + START_SECONDS) + 2,
        measure: data::ranges,
    },
    Row {
        title: "Watch fan-out to 1,000 watchers",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| 2 * (scale.seconds + 2 * START_SECONDS),
        measure: watch::fan_out,
    },
    Row {
        title: "A million keys of 64 + 256 B: memory, restart, disk",
        max_rounds: 3,
        seconds: |scale| scale.keys / LOAD_RATE + 20,
        measure: data::memory,
    },
    Row {
        title: "Put p99.9 and longest stall at 2,000/s",
        max_rounds: 3,
        seconds: |scale| {
            5 * (scale.stall_seconds + START_SECONDS) + scale.garbage_bytes / (40 << 20)
        },
        measure: stalls::stalls,
    },
    Row {
        title: "Bytes written to disk per user byte",
        max_rounds: 1,
        seconds: |scale| 2 * (scale.write_seconds + START_SECONDS),
        measure: data::written,
    },
    Row {
        title: "4 GB of 1 KiB values in 512 MiB of memory",
        max_rounds: 1,
        seconds: |scale| {
            scale.large_bytes / 1024 / (LOAD_RATE / 2) + 4 * (scale.seconds + START_SECONDS) + 4
        },
        measure: data::larger_than_memory,
    },
    Row {
        title: "100,000 keys: load, reads, puts during compaction, restart",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| stores::seconds(scale, 100_000, LOAD_RATE),
        measure: |lab, kind, figures| stores::store(lab, kind, 100_000, figures),
    },
    Row {
        title: "1 million keys: load, reads, puts during compaction, restart",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| stores::seconds(scale, 1_000_000, LOAD_RATE),
        measure: |lab, kind, figures| stores::store(lab, kind, 1_000_000, figures),
    },
    Row {
        title: "3 million keys: load, reads, puts during compaction, restart",
        max_rounds: 3,
        seconds: |scale| stores::seconds(scale, 3_000_000, LOAD_RATE),
        measure: |lab, kind, figures| stores::store(lab, kind, 3_000_000, figures),
    },
    Row {
        title: "10 million keys: load, reads, puts during compaction, restart",
        max_rounds: 1,
        seconds: |scale| stores::seconds(scale, 10_000_000, LOAD_RATE),
        measure: |lab, kind, figures| stores::store(lab, kind, 10_000_000, figures),
    },
    Row {
        title: "Put p99.9 at 2,000/s while 2 GB of small values are compacted",
        max_rounds: 3,
        seconds: |scale| {
            scale.garbage_bytes / stalls::SMALL_VALUE_BYTES / LOAD_RATE
                + 2 * (scale.stall_seconds + START_SECONDS)
        },
        measure: stalls::during_compaction,
    },
    Row {
        title: "Idle server with 100 open connections",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| 2 * scale.seconds + START_SECONDS + 2,
        measure: idle::idle_cpu,
    },
    Row {
        title: "Puts and gets with etcd's benchmark tool as the client",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| scale.keys / 2 / LOAD_RATE + 2 * START_SECONDS,
        measure: etcd_benchmark::puts_and_gets,
    },
    Row {
        title: "Put latency with one client in a new server's first minute",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| scale.stall_seconds + START_SECONDS,
        measure: rates::first_minute,
    },
    Row {
        title: "Agreement of reeve-bench with etcd's benchmark tool",
        max_rounds: 3,
        seconds: |scale| 14 * (scale.keys / 25 / LOAD_RATE + START_SECONDS),
        measure: etcd_benchmark::agreement,
    },
    Row {
        title: "Put latency at 2,000/s while a follower's disk allows 100 writes/s",
        max_rounds: UNLIMITED_ROUNDS,
        seconds: |scale| 2 * (scale.seconds + START_SECONDS),
        measure: slow_follower::put_latency,
    },
];
