//! Data that is not in memory, on an emulated cloud volume. Requests are counted at the block device.

use std::thread;
use std::time::{Duration, Instant};

use reeve_bench::figures::median;

use super::{Benchmark, DEFAULTS, learners};
use crate::bench::{Bench, completed};
use crate::cold_store::{ColdStore, SHORT_LOG};
use crate::error::{LabError, LabResult};
use crate::lab::Product;
use crate::results::{Better, Figure, higher, lower, neutral};
use crate::{files, print_line};

const IOPS: u32 = 3000;
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(30);

const COLD: Benchmark = Benchmark {
    group: Some("volume"),
    ..DEFAULTS
};

pub(super) const REBOOT: Benchmark = Benchmark {
    name: "reboot",
    title: "the start of a small store after a reboot",
    method: "The store has 42,000 values of 1,000 bytes. Both figures end at the first read.",
    seconds: 8,
    measure: reboot,
    ..COLD
};

pub(super) const LIST: Benchmark = Benchmark {
    name: "cold-list",
    title: "the start and first list of an aged store",
    method: "The store has 100,000 values of 1,200 bytes, and is aged by as many random overwrites and four compactions. A client lists \
        it in ten ranges. The requests include any reads that continue in the background.",
    shown: &[
        "Start and first list of 120 MB after a reboot: time",
        "Start and first list of 120 MB after a reboot: read",
    ],
    seconds: 20,
    measure: list,
    ..COLD
};

pub(super) const READERS: Benchmark = Benchmark {
    name: "cold-readers",
    title: "puts next to 1,000 readers after a reboot",
    method: "The store of `cold-list`, not aged, starts on 500 IOPS. While 1,000 clients on 100 connections get random keys, another \
        sends 40 puts in 10 s.",
    seconds: 22,
    measure: readers,
    ..COLD
};

pub(super) const COMPACTION: Benchmark = Benchmark {
    name: "cold-compact",
    title: "writes during a compaction after a reboot",
    method: "After a reboot, each of 24,000 values of 6 KB is overwritten once. The history is then compacted under 500 puts/s in \
        transactions of 20. They last until the compaction is complete, but at least 5 s and at most 30 s.",
    seconds: 20,
    measure: |bench| compaction(bench, Shortage::None),
    ..COLD
};

pub(super) const COMPACTION_IN_256_MIB: Benchmark = Benchmark {
    name: "tight-compact",
    title: "the same in 256 MiB",
    method: "As `cold-compact`, with a memory limit of 256 MiB.",
    seconds: 30,
    measure: |bench| compaction(bench, Shortage::Memory),
    ..COLD
};

pub(super) const COMPACTION_NEAR_QUOTA: Benchmark = Benchmark {
    name: "quota-compact",
    title: "the same in 256 MiB and near the quota",
    method: "As `tight-compact`, with 200 puts/s, and with about 82 % of the quota in use.",
    seconds: 30,
    measure: |bench| compaction(bench, Shortage::MemoryAndQuota),
    ..COLD
};

pub(super) const BEYOND_MEMORY: Benchmark = Benchmark {
    name: "beyond-memory",
    title: "gets on a store of four times the memory limit",
    method: "A member with 1 million values of 1,000 bytes and 20 of 200 KB reboots with a memory limit of 256 MiB. After 40,000 gets \
        have filled its cache, 64 clients get uniformly random keys for 5 s. Only then does the volume have its limits. A server fails if \
        it exits or does not serve within 40 s.",
    shown: &["1 GB in 256 MiB of memory: gets/s"],
    seconds: 50,
    measure: beyond_memory,
    ..COLD
};

pub(super) const SNAPSHOT: Benchmark = Benchmark {
    name: "cold-snapshot",
    title: "the snapshot of an aged store for a new member",
    method: "A learner on another disk joins a rebooted member with 100,000 aged values of 2,500 bytes. Reeve has a memory limit of \
        256 MiB, so that its store stays cold. etcd has none, and reads its file at the start.",
    needs_etcd: true,
    seconds: 30,
    measure: snapshot,
    ..COLD
};

fn reboot(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let mut store = ColdStore::filled(bench, 42_000, 1000)?;
    store.power_off()?;

    let before = store.volume.reads()?;
    let time = store.power_on(IOPS)?;
    let reads = store.volume.reads_since(before)?;
    store.list()?;

    let name = "Start with 50 MB after a reboot";
    Ok(vec![
        lower(format!("{name}: time, s"), time.as_secs_f64()),
        lower(format!("{name}: read requests"), reads.requests),
    ])
}

fn list(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let mut store = ColdStore::filled(bench, 100_000, 1200)?;
    store.age()?;
    store.power_off()?;

    let before = store.volume.reads()?;
    let start = Instant::now();
    store.power_on(IOPS)?;
    store.list()?;
    let time = start.elapsed();
    store.wait_for_quiet_disk()?;
    let reads = store.volume.reads_since(before)?;

    let name = "Start and first list of 120 MB after a reboot";
    Ok(vec![
        lower(format!("{name}: time, s"), time.as_secs_f64()),
        lower(format!("{name}: read requests"), reads.requests),
        neutral(format!("{name}: MB read"), reads.bytes / 1e6),
    ])
}

fn readers(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let mut store = ColdStore::filled(bench, 100_000, 1200)?;
    store.power_off()?;
    let time = store.power_on(500)?;

    let workload = format!(
        "get --no-load --conns=100 --clients=1000 --threads=1 --key-space-size={} --duration=600s --timeout=600s --quiet",
        store.keys
    );
    let mut load = bench.spawn(&store.server, &store.server.endpoints(), &workload)?;
    let name = "1,000 readers after a reboot on 500 IOPS";
    let mut figures = store.write_steadily(name, 1, 4, |time| time.as_secs() >= bench.seconds(10));
    load.check_running()?;

    figures.push(lower(
        format!("{name}: time to start, s"),
        time.as_secs_f64(),
    ));
    Ok(figures)
}

#[derive(Clone, Copy, PartialEq)]
enum Shortage {
    None,
    Memory,
    MemoryAndQuota,
}

fn compaction(bench: Bench<'_>, shortage: Shortage) -> LabResult<Vec<Figure>> {
    const VALUE_BYTES: usize = 6000;
    let (name, txns_per_second) = match shortage {
        Shortage::None => ("Compaction after a reboot", 25),
        Shortage::Memory => ("Compaction in 256 MiB", 25),
        Shortage::MemoryAndQuota => ("Compaction in 256 MiB near the quota", 10),
    };

    let mut store = ColdStore::filled(bench, 24_000, VALUE_BYTES)?;
    if shortage != Shortage::None {
        store.limit_memory()?;
    }
    if shortage == Shortage::MemoryAndQuota && !bench.lab.is_quick {
        // etcd updates its size when it commits, every 100 ms. The overwrites will double it.
        bench.sleep(1);
        store.server.setup.quota = (2.0 * store.server.bytes_in_use()? / 0.82) as u64;
    }
    store.power_off()?;
    if shortage == Shortage::None {
        store.power_on(IOPS)?;
    } else {
        // The memory limit keeps the store cold, however fast the disk is until the compaction.
        store.server.kill_and_restart()?;
    }
    store.put(0..store.keys, VALUE_BYTES)?;
    store.disk.limit(Some(IOPS));
    store.server.setup.timeout = COMPACTION_TIMEOUT;

    let before = store.volume.reads()?;
    let (mut figures, compacted) = thread::scope(|scope| {
        let compaction = scope.spawn(|| {
            let start = Instant::now();
            match store.compact() {
                Err(_) if start.elapsed() >= COMPACTION_TIMEOUT => Ok(None),
                outcome => outcome.map(Some),
            }
        });
        let figures = store.write_steadily(name, 20, txns_per_second, |time| {
            compaction.is_finished() && time.as_secs() >= bench.seconds(5)
        });
        (figures, compaction.join())
    });
    store.server.check_running()?;
    let time = compacted.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    let reads = store.volume.reads_since(before)?;

    let label = format!("{name}: time, s");
    figures.extend([
        match time {
            Some(time) => lower(label, time.as_secs_f64()),
            None => Figure::failed(
                label,
                Better::Lower,
                format!("unfinished after {COMPACTION_TIMEOUT:?}"),
            ),
        },
        neutral(format!("{name}: read requests"), reads.requests),
    ]);
    Ok(figures)
}

fn beyond_memory(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let name = "1 GB in 256 MiB of memory";
    let mut store = ColdStore::filled(bench, 1_000_000, 1000)?;
    let large = store.keys..store.keys + 20;
    store.put(large.clone(), 200_000)?;
    store.limit_memory()?;
    store.power_off()?;

    store.server.setup.start_timeout = Duration::from_secs(40);
    store.server.setup.timeout = Duration::from_secs(40);
    match store.server.kill_and_restart() {
        Err(error) if bench.product == Product::Etcd => {
            print_line(format!("  {error}"));
            return Ok(vec![Figure::failed(
                format!("{name}: gets/s"),
                Better::Higher,
                "failed",
            )]);
        }
        started => started?,
    };
    store.server.setup.timeout = Duration::from_secs(240);

    // With one seed, the second run would get the keys that the first has cached.
    let gets = |seed: u32, length: String| {
        let keys = store.keys;
        let workload = format!(
            "get --no-load --conns=4 --clients=64 --key-space-size={keys} --seed={seed} {length}"
        );
        bench.run(&store.server, &workload)
    };
    gets(1000, format!("--total={}", bench.count(40_000)))?;
    store.disk.limit(Some(IOPS));
    let before = store.volume.reads()?;
    let result = gets(2000, bench.timing(0, 5))?;
    let reads = store.volume.reads_since(before)?;
    let get = completed(&result, "get")?;

    store.wait_for_quiet_disk()?;
    let small = store.shuffled(0).into_iter().take(100);
    Ok(vec![
        higher(format!("{name}: gets/s"), get.rate),
        neutral(
            format!("{name}: gets/s per IOPS"),
            get.rate / f64::from(IOPS),
        ),
        lower(
            format!("{name}: read requests per get"),
            reads.requests / get.count as f64,
        ),
        lower(
            format!("{name}: read requests for one small value, median"),
            median_requests(&store, small)?,
        ),
        lower(
            format!("{name}: read requests for 200 KB, median"),
            median_requests(&store, large)?,
        ),
    ])
}

fn median_requests(store: &ColdStore, keys: impl Iterator<Item = u64>) -> LabResult<f64> {
    let counts = keys.map(|number| store.requests_of_get(number));
    Ok(median(counts.collect::<LabResult<_>>()?).unwrap_or(f64::NAN))
}

fn snapshot(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    // Declared first, so that it is removed after the learner has exited.
    let other_disk = files::temporary_directory(&bench.lab.data)?;
    let mut store = ColdStore::filled(bench, 100_000, 2500)?;
    store.age()?;
    if bench.product != Product::Etcd {
        store.server.setup.flags.extend(SHORT_LOG.map(String::from));
        store.limit_memory()?;
    }
    store.server.setup.learner_volume = Some(other_disk.path().to_owned());
    store.power_off()?;

    let before = store.volume.reads()?;
    let start = Instant::now();
    store.power_on(IOPS)?;
    let started = store.volume.reads()?;
    let port = learners::add(bench, &store.server)?;
    store.server.join_outside_cgroup(port)?;
    let has_caught_up = learners::catches_up(&mut store.server)?;
    let time = start.elapsed();
    let reads = store.volume.reads_since(before)?;
    let transfer = store.volume.reads_since(started)?;

    let has_snapshot = bench.lab.is_quick || learners::snapshots_sent(&store.server)? > 0.0;
    if !has_caught_up || !has_snapshot {
        return Err(LabError::WrongResult(
            "the learner did not catch up from a snapshot".into(),
        ));
    }

    let name = "Snapshot of 250 MB after a reboot";
    let mut figures = vec![
        lower(
            format!("{name}: time with the start, s"),
            time.as_secs_f64(),
        ),
        lower(
            format!("{name}: read requests with the start"),
            reads.requests,
        ),
    ];
    if bench.product != Product::Etcd && transfer.requests > 0.0 {
        let kilobytes = transfer.bytes / 1e3 / transfer.requests;
        figures.push(higher(
            format!("{name}: KB per read request after the start"),
            kilobytes,
        ));
    }
    Ok(figures)
}
