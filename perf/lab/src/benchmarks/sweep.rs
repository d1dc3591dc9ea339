//! The sweep of the API, a Go program that measures both servers in turn for each case.

use std::time::Duration;

use super::{Benchmark, DEFAULTS};
use crate::bench::Bench;
use crate::command::{self, Job};
use crate::error::{LabError, LabResult};
use crate::files;
use crate::lab::Product;
use crate::results::{Figure, lower};

const TIMEOUT: Duration = Duration::from_secs(30 * 60);

pub(super) const SWEEP: Benchmark = Benchmark {
    name: "sweep",
    title: "the CPU time of each kind of request, through etcd's Go client",
    method: "One client sends each request repeatedly for 0.6 s. These are examples of the \
        [cases](../perf/README.md#sweep-of-the-api); the results file has all of them.",
    products: &[Product::Reeve],
    needs_etcd: true,
    shown: &[
        "`small/put`",
        "`small/get`",
        "`pod/list/10000/pages-of-500`",
        "`json-1mb/list/10/serializable`",
        "`json-1mb/list/10/last-by-value`",
        "`pod/hashkv`",
        "`json/snapshot/restore`",
    ],
    seconds: 600,
    measure: sweep,
    ..DEFAULTS
};

fn sweep(bench: Bench<'_>) -> LabResult<Vec<Figure>> {
    let directory = files::temporary_directory(&bench.lab.data)?;
    let mut command = command::new("perf/sweep", "");
    command
        .arg("--reeve")
        .arg(bench.lab.binary(bench.product)?)
        .arg("--etcd")
        .arg(bench.lab.binary(Product::Etcd)?)
        .args(bench.lab.is_quick.then_some("--quick"))
        .env("TMPDIR", directory.path());
    let output = Job::start(&mut command, &directory.path().join("log"))?.finish(TIMEOUT)?;
    let figures = parse(&output);
    if figures.is_empty() {
        return Err(LabError::Command(format!("perf/sweep printed {output:?}")));
    }
    Ok(figures)
}

/// The figures in the sweep's table, which ends at its summary.
fn parse(output: &str) -> Vec<Figure> {
    let row = |line: &str| {
        let [_, case, reeve, etcd, ..] = Vec::from_iter(line.split('|').map(str::trim))[..] else {
            return None;
        };
        let figure = |cell: &str| Some(lower(format!("`{case}`: CPU, µs"), cell.parse().ok()?));
        let product = Some(Product::Etcd);
        Some([
            Figure {
                product,
                ..figure(etcd)?
            },
            figure(reeve)?,
        ])
    };
    let table = output
        .lines()
        .take_while(|line| !line.starts_with("etcd is cheaper"));
    table.filter_map(row).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::tests::run_of;
    use crate::table;

    #[test]
    fn each_case_becomes_one_row_of_both_servers() {
        let output = "| Case | Reeve, µs | etcd, µs | Reeve / etcd |\n| --- | ---: | ---: | ---: |\n\
            | small/get | 20.0 | 80.0 | 0.25 |\n{\"level\":\"error\"}\n| json/hashkv | 30.0 | 10.0 | 3.00 |\n\n\
            etcd is cheaper in 1 of 2 cases.\n\n| json/hashkv | 1.0 | 1.0 | 3.00 |\n";
        let run = run_of(vec![("sweep", Product::Reeve, 1, parse(output))]);
        let expected = "| | etcd | Reeve | Reeve / etcd |\n|---|---:|---:|---:|\n\
            | `small/get`: CPU, µs | 80 | 20 | 0.25 |\n| `json/hashkv`: CPU, µs | 10 | 30 | 3.00 |";
        assert_eq!(
            table::markdown(&table::rows(&run.measurements, "sweep"), table::Ranges::All),
            expected
        );
    }
}
