//! The memory, disk space and restart time that stored data costs.

use std::fs::File;
use std::io::Read as _;
use std::time::Duration;

use reeve_bench::messages::requests;
use reeve_bench::method::Method;
use reeve_bench::report::number::number;

use super::{Benchmark, DEFAULTS};
use crate::bench::{Bench, completed};
use crate::cgroup::Cgroup;
use crate::command;
use crate::error::{LabError, LabResult};
use crate::lab::Product;
use crate::results::{Figure, lower};
use crate::server::Setup;
use crate::usage::anonymous_mb;

pub(super) const MILLION: Benchmark = Benchmark {
    name: "million",
    title: "the footprint and restart of 1 million keys",
    method: "One member loads 64-byte keys with 256-byte values in key order, and then returns all of them in one response. Memory with \
        the page cache is that of the member's cgroup. The restart finds the files in the page cache.",
    shown: &["1 million keys, after loading", "1 million keys: time"],
    seconds: 36,
    measure: million,
    ..DEFAULTS
};

pub(super) const RESTORE: Benchmark = Benchmark {
    name: "restore",
    title: "the restore of 1 million small keys",
    method: "One member with 64-byte keys and 256-byte values. The time runs from the start of `snapshot restore`, with each product's own tool \
        and its defaults, until the new member has served a read.",
    needs_etcd: true,
    seconds: 40,
    measure: restore,
    ..DEFAULTS
};

pub(super) const SIZES: Benchmark = Benchmark {
    name: "sizes",
    title: "the space for incompressible keys and values",
    method: "A new member stores 20 MB of random keys and values, without history. The figure is the database size in use, divided by \
        the bytes of the keys and values.",
    seconds: 13,
    measure: sizes,
    ..DEFAULTS
};

fn million(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    // Without the permission to create a cgroup, its figures are left out.
    let cgroup = Cgroup::memory(None).ok();
    let mut server = bench.start(Setup {
        cgroup,
        ..Setup::members(1)
    })?;
    let memory = |when: &str| {
        let mut figures = vec![lower(
            format!("1 million keys, {when}: anonymous memory, MB"),
            anonymous_mb(&server.pids()),
        )];
        if let Some(cgroup) = &server.setup.cgroup {
            let name = format!("1 million keys, {when}: memory with the page cache, MB");
            figures.push(lower(name, cgroup.memory_bytes()? / 1e6));
        }
        LabResult::Ok(figures)
    };
    bench.fill(
        &server,
        bench.count(1_000_000),
        "--conns=10 --clients=1000 --key-size=64",
    )?;
    let mut figures = memory("after loading")?;
    completed(
        &bench.run(&server, "range bench/ --prefix --total=1 --timeout=120s")?,
        "range",
    )?;
    figures.extend(memory("after a full range")?);
    figures.push(lower(
        "1 million keys: data directory, MB",
        server.disk_mb(),
    ));
    let name = "1 million keys: time from a restart after SIGKILL to the first read, ms";
    figures.push(lower(name, server.kill_and_restart()?.as_secs_f64() * 1e3));
    Ok(figures)
}

fn restore(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let (mut server, keys) = (bench.start(Setup::members(1))?, bench.count(1_000_000));
    bench.fill(&server, keys, "--conns=10 --clients=1000 --key-size=64")?;
    let snapshot = server.directory().join("snapshot.db");
    let etcdctl = bench.lab.binary(Product::Etcd)?.with_file_name("etcdctl");
    let save = format!("--endpoints={} snapshot save", server.endpoints());
    command::run(command::new(etcdctl, &save).arg(&snapshot))?;

    let tool = if bench.product == Product::Etcd {
        "etcdutl"
    } else {
        "reeveutl"
    };
    let tool = bench.lab.binary(bench.product)?.with_file_name(tool);
    let time = server.restore(&tool, &snapshot)?;
    if server.client_of(0)?.count(b"bench/", b"bench0")?.0 != keys.cast_signed() {
        return Err(LabError::WrongResult(
            "the restored member lacks keys".into(),
        ));
    }
    let name = "1 million keys: time from a restore command to the first read, s";
    Ok(vec![lower(name, time.as_secs_f64())])
}

fn sizes(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    const RANDOM: &str = "/dev/urandom";
    const PUTS_PER_TXN: usize = 100;
    let mut data = vec![0; bench.count(20_000_000) as usize];
    let read = File::open(RANDOM).and_then(|mut file| file.read_exact(&mut data));
    read.map_err(LabError::file(RANDOM))?;
    let mut figures = Vec::new();
    // Long keys with small values are Reeve's worst case. Values of 2,200 bytes fit badly into etcd's pages, and 6,000 bytes well.
    for (key_bytes, value_bytes) in [(200, 64), (50, 1000), (50, 2200), (50, 6000)] {
        let server = bench.start(Setup::members(1))?;
        let mut client = server.client_of(0)?;
        let records = Vec::from_iter(data.chunks_exact(key_bytes + value_bytes));
        for batch in records.chunks(PUTS_PER_TXN) {
            client.call(Method::Txn, |out| {
                let mut txn = requests::Txn(out);
                for record in batch {
                    txn.then_put(&record[..key_bytes], &record[key_bytes..], 0);
                }
            })?;
        }
        // etcd updates its size when it commits, every 100 ms.
        std::thread::sleep(Duration::from_millis(500));
        let value = number(value_bytes as f64);
        let name = format!(
            "{key_bytes}-byte keys, {}-byte values: bytes in use per byte",
            value.trim_end_matches(".0")
        );
        figures.push(lower(name, server.bytes_in_use()? / data.len() as f64));
    }
    Ok(figures)
}
