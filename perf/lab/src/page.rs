//! Generates the performance page from its template, and the README's headline figures, from the results of one run.

use std::path::Path;

use reeve_bench::compare::median;
use serde::Deserialize;

use crate::error::{LabError, LabResult};
use crate::files;
use crate::kubernetes::table::{self, Product, Results, markdown_table, median_of};
use crate::readme::{self, Markers};
use crate::results::Table;

const TEMPLATE: &str = "perf/page.md.in";
const README: &str = "README.md";
const KUBERNETES: Markers = ("<!-- kubernetes -->", "<!-- end of kubernetes -->");

/// The README's rows for the Kubernetes workload: title and figure.
#[rustfmt::skip]
const HEADLINES: [(&str, &str); 3] = [
    ("Writes per second, with watches and lists", "full.writes_per_second"),
    ("Server CPU per write (µs)", "full.server_cpu_us_per_write"),
    ("Database size at 500 writes/s (MB)", "steady.database_mb"),
];

/// The figures of `failover_benchmark`.
#[derive(Deserialize)]
struct Failover {
    etcd_ms: Vec<f64>,
    reeve_ms: Vec<f64>,
}

/// The figures of `switch_pause_benchmark`.
#[derive(Deserialize)]
struct Migration {
    pause_seconds: f64,
    pause_seconds_by_member: Vec<f64>,
}

/// Writes the page and the README's figures from the results in the directory `run`.
pub(crate) fn render(run: &Path) -> LabResult<()> {
    let rows = Table::read(run)?;
    if !readme::is_publishable(&rows) {
        let text = format!("{} is not a full-length run of both servers", run.display());
        return Err(LabError::Unsupported(text));
    }
    let mut kubernetes: Results = files::read_json(&run.join("kubernetes.json"))?;
    // The page describes one commit. An earlier Reeve is measured only to detect regressions.
    kubernetes.remove(&Product::Baseline);
    let failover = files::read_json(&run.join("failover.json"))?;
    let migration = files::read_json(&run.join("migration.json"))?;
    let everyday = files::read(&run.join("everyday.md"))?;
    let sections = [
        ("everyday", everyday.trim().to_owned()),
        ("kubernetes", table::markdown(&kubernetes)),
        ("failover", failover_table(failover)),
        ("migration", migration_table(&migration)),
    ];
    let page = substitute(&files::read(Path::new(TEMPLATE))?, &sections)?;
    let path = Path::new(README);
    files::write(
        path,
        &readme::with_section(path, KUBERNETES, &headlines(&kubernetes))?,
    )?;
    files::write(Path::new(readme::PAGE), &page)?;
    readme::publish(run, &rows, path)
}

/// Replaces each `$name` with that section, and `$$` with `$`.
fn substitute(mut template: &str, sections: &[(&str, String)]) -> LabResult<String> {
    let mut page = String::new();
    while let Some((before, rest)) = template.split_once('$') {
        let all = sections.iter().map(|(name, text)| (*name, &text[..]));
        let found = all
            .chain([("$", "$")])
            .find_map(|(name, text)| Some((text, rest.strip_prefix(name)?)));
        let Some((text, after)) = found else {
            let line = rest.lines().next().unwrap_or_default();
            return Err(LabError::Unsupported(format!(
                "{TEMPLATE}: unknown placeholder: ${line}"
            )));
        };
        page.extend([before, text]);
        template = after;
    }
    Ok(page + template)
}

fn max(values: &[f64]) -> Option<f64> {
    values.iter().copied().reduce(f64::max)
}

fn failover_table(Failover { etcd_ms, reeve_ms }: Failover) -> String {
    let heading = "Time from `kill -9` of the leader to the next acknowledged write, ms";
    let title = format!("Median of {} kills", etcd_ms.len());
    let slowest = vec![max(&etcd_ms), max(&reeve_ms)];
    let medians = vec![median(etcd_ms), median(reeve_ms)];
    markdown_table(
        &[heading, "etcd", "Reeve"],
        [(&title[..], medians), ("Slowest", slowest)],
    )
}

fn migration_table(figures: &Migration) -> String {
    let one_member = vec![max(&figures.pause_seconds_by_member)];
    let rows = [
        ("Across all members", vec![Some(figures.pause_seconds)]),
        (
            "For a client that is connected to only one member",
            one_member,
        ),
    ];
    markdown_table(
        &["Longest time in which no write was acknowledged", "s"],
        rows,
    )
}

fn headlines(results: &Results) -> String {
    let heading = "[Kubernetes workload](docs/performance.md#kubernetes-workload) on the same host: 100,000 pods, 10 KB each";
    let rows = HEADLINES.map(|(title, figure)| {
        let medians = [Product::Etcd, Product::Reeve].map(|of| median_of(results, of, figure));
        (title, medians.to_vec())
    });
    markdown_table(&[heading, "etcd", "Reeve"], rows) + "\n"
}

#[cfg(test)]
mod tests {
    use super::substitute;

    #[test]
    fn placeholders_are_replaced_once_and_unknown_ones_are_refused() {
        let sections = [("table", "$table".to_owned())];
        assert_eq!(
            substitute("$$5\n$table\n", &sections).unwrap(),
            "$5\n$table\n"
        );
        assert!(substitute("$chart", &sections).is_err());
    }
}
