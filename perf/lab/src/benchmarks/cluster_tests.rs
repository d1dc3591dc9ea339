//! The benchmarks that are ignored cluster tests, because they need that suite's harness.

use std::ffi::OsStr;
use std::time::Duration;

use reeve_bench::figures::median;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{Benchmark, DEFAULTS};
use crate::bench::Bench;
use crate::command::{self, Job};
use crate::error::{LabError, LabResult};
use crate::files;
use crate::lab::Product;
use crate::results::{Figure, lower};

const TIMEOUT: Duration = Duration::from_secs(300);

pub(super) const FAILOVER: Benchmark = Benchmark {
    name: "failover",
    title: "failover after a crash of the leader",
    method: "The leader of three members with default timeouts is killed five times with SIGKILL, and restarts after each kill. If its \
        host or network fails silently instead, both servers wait for the [election timeout](internals/replication.md#failover).",
    guards_regressions: true,
    is_cluster_test: true,
    seconds: 28,
    measure: failover,
    ..DEFAULTS
};

pub(super) const MIGRATION: Benchmark = Benchmark {
    name: "migration",
    title: "the pause of writes during a migration from etcd",
    method: "Three members use TLS and authentication, and start from a restored snapshot of 500 MB. Clients send up to 1,000 puts/s to \
        all members while the members are [replaced one at a time](operating/migration.md), 8 s apart. A larger store takes longer.",
    products: &[Product::Reeve],
    is_cluster_test: true,
    needs_etcd: true,
    seconds: 65,
    measure: migration,
    ..DEFAULTS
};

/// Runs a test against the product, with `oracle` as the directory of etcd and with these settings. Returns its figures.
fn run_test<T: DeserializeOwned>(
    bench: Bench<'_>,
    test: &str,
    oracle: &OsStr,
    settings: &[(&str, u64)],
) -> LabResult<T> {
    let missing = || LabError::Unsupported("this benchmark needs the cluster tests".into());
    let mut command = command::new(
        bench.lab.cluster_tests.as_ref().ok_or_else(missing)?,
        "--ignored",
    );
    let directory = files::temporary_directory(&bench.lab.data)?;
    let figures = directory.path().join("figures.json");
    command
        .arg(test)
        .current_dir("net/server")
        .env("REEVE_BIN", bench.lab.binary(bench.product)?)
        .env("REEVE_ORACLE", oracle)
        .env("REEVE_FIGURES", &figures)
        .envs(
            settings
                .iter()
                .map(|(name, value)| (name, value.to_string())),
        );
    let output = Job::start(&mut command, &directory.path().join("log"))?.finish(TIMEOUT)?;
    if !figures.exists() {
        return Err(LabError::Command(format!(
            "{test} reported no figures:\n{output}"
        )));
    }
    files::read_json(&figures)
}

fn max(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::NAN, f64::max)
}

fn failover(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    #[derive(Deserialize)]
    struct Failovers {
        /// The times of the server under test, which may be etcd.
        reeve_ms: Vec<f64>,
    }
    // The data directory has no etcd, so the test measures only the product.
    let (oracle, kills) = (
        bench.lab.data.as_os_str(),
        ("REEVE_LEADER_KILLS", bench.count(5)),
    );
    let Failovers { reeve_ms: times } = run_test(bench, "failover_benchmark", oracle, &[kills])?;
    Ok(vec![
        lower(
            "Leader killed: median time to the next acknowledged write, ms",
            median(times.clone()).unwrap_or(f64::NAN),
        ),
        lower(
            "Leader killed: longest time to the next acknowledged write, ms",
            max(&times),
        ),
    ])
}

fn migration(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    #[derive(Deserialize)]
    struct Pauses {
        pause_seconds: f64,
        pause_seconds_by_member: Vec<f64>,
    }
    let oracle = bench.lab.binary(Product::Etcd)?.with_file_name("");
    let settings = [
        ("REEVE_SWITCH_MB", bench.count(500)),
        ("REEVE_SWITCH_SECONDS", bench.seconds(8)),
    ];
    let pauses: Pauses = run_test(
        bench,
        "switch_pause_benchmark",
        oracle.as_os_str(),
        &settings,
    )?;
    Ok(vec![
        lower(
            "Longest time without an acknowledged write on any member, s",
            pauses.pause_seconds,
        ),
        lower(
            "Longest such time for a client of only one member, s",
            max(&pauses.pause_seconds_by_member),
        ),
    ])
}
