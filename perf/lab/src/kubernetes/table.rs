//! The results of the Kubernetes benchmark, as stored in `kubernetes.json`, and their table.

use std::collections::BTreeMap;

use reeve_bench::compare::median;
use reeve_bench::report::number::number;
use serde::{Deserialize, Serialize};

/// The servers that are compared, in the order of their columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Product {
    #[serde(rename = "etcd")]
    Etcd,
    Reeve,
    /// An earlier Reeve.
    Baseline,
    #[serde(rename = "kine")]
    Kine,
    Valkey,
}

/// The value of each round, by server and by `scenario.figure`.
pub(crate) type Results = BTreeMap<Product, BTreeMap<String, Vec<f64>>>;

/// The value sizes of the `sizes` scenario, in bytes. Each has a row after [`ROWS`].
pub(super) const VALUE_SIZES: [u64; 9] = [
    1000, 2200, 4200, 6000, 8300, 10_000, 17_000, 70_000, 1_000_000,
];

/// Each row's title and figure.
#[rustfmt::skip]
const ROWS: [(&str, &str); 23] = [
    ("Writes per second at full rate", "full.writes_per_second"),
    ("Server CPU per write, watches and lists included, µs", "full.server_cpu_us_per_write"),
    ("Watch lag p99, ms", "full.watch_lag_p99_ms"),
    ("Lists completed during the run", "full.lists_during_writes"),
    ("Device bytes written per byte, compaction included", "full.device_bytes_per_byte"),
    ("Server CPU per GB listed, s", "full.server_cpu_s_per_gb_listed"),
    ("At 500 writes/s: database size, MB", "steady.database_mb"),
    ("At 500 writes/s: database in use, MB", "steady.database_in_use_mb"),
    ("At 500 writes/s: anonymous memory, MB", "steady.server_anonymous_mb"),
    ("At 500 writes/s: write p99, ms", "steady.write_p99_ms"),
    ("Encrypted objects: server CPU per write, µs", "encrypted.server_cpu_us_per_write"),
    ("Encrypted objects: device bytes written per byte", "encrypted.device_bytes_per_byte"),
    ("Custom resources as JSON: server CPU per write, µs", "custom.server_cpu_us_per_write"),
    ("Custom resources as JSON at 500 writes/s: database size, MB", "custom_steady.database_mb"),
    ("Heartbeats of a million nodes, per second", "heartbeats.writes_per_second"),
    ("Sequencer CPU per guarded update of a pod, µs", "sequencer.pod"),
    ("Sequencer CPU per put of 256 bytes, µs", "sequencer.small"),
    ("At 10,000 writes/s: sequencer CPU per guarded update of a pod, µs", "sequencer.pod_at_fixed_rate"),
    ("At 10,000 writes/s: sequencer CPU per put of 256 bytes, µs", "sequencer.small_at_fixed_rate"),
    ("Server CPU per put of 10 KB random bytes, µs", "plain.put"),
    ("Server CPU per get of 10 KB random bytes, µs", "plain.get"),
    ("Server CPU per put of 256 bytes, µs", "small.put"),
    ("Server CPU per get of 256 bytes, µs", "small.get"),
];

/// A figure's median over the rounds.
pub(crate) fn median_of(results: &Results, product: Product, figure: &str) -> Option<f64> {
    median(results.get(&product)?.get(figure)?.clone())
}

/// Formats a positive value with three significant digits and no trailing zeros, or its whole integer part. Values just above 1
/// get four digits, because they are ratios whose excess matters.
pub(crate) fn cell(value: f64) -> String {
    if value >= 100.0 {
        return number(value);
    }
    let decimals = if (1.0..1.1).contains(&value) { 3 } else { 2 };
    let rounded: f64 = format!("{value:.decimals$e}").parse().unwrap_or(value);
    rounded.to_string()
}

/// A Markdown table of values, without a final newline. The first heading is that of the titles, and may be empty.
pub(crate) fn markdown_table<'a>(
    headings: &[&str],
    rows: impl IntoIterator<Item = (&'a str, Vec<Option<f64>>)>,
) -> String {
    let heading = format!("| {} |", headings.join(" | ")).replacen("|  |", "| |", 1);
    let mut text = format!("{heading}\n|---|{}", "---:|".repeat(headings.len() - 1));
    for (title, values) in rows {
        let cells: Vec<String> = values
            .iter()
            .map(|value| value.map(cell).unwrap_or_default())
            .collect();
        text += &format!("\n| {title} | {} |", cells.join(" | "));
    }
    text
}

/// The medians of every figure that was measured, with Reeve's ratio to etcd.
pub(crate) fn markdown(results: &Results) -> String {
    let sizes = VALUE_SIZES.map(|size| {
        let title = format!(
            "Bytes in use per byte, random values of {} bytes",
            number(size as f64)
        );
        (title, format!("sizes.{size}"))
    });
    let sizes = sizes
        .iter()
        .map(|(title, figure)| (&title[..], &figure[..]));
    let rows = ROWS.into_iter().chain(sizes).filter_map(|(title, figure)| {
        let of = |product| median_of(results, product, figure);
        let mut values: Vec<Option<f64>> = results.keys().copied().map(of).collect();
        let etcd = of(Product::Etcd).filter(|etcd| *etcd != 0.0);
        values.push(
            of(Product::Reeve)
                .zip(etcd)
                .map(|(reeve, etcd)| reeve / etcd),
        );
        values
            .iter()
            .any(Option::is_some)
            .then_some((title, values))
    });
    let mut headings = vec![""];
    headings.extend(results.keys().map(|product| match product {
        Product::Etcd => "etcd",
        Product::Reeve => "Reeve",
        Product::Baseline => "Baseline",
        Product::Kine => "kine",
        Product::Valkey => "Valkey",
    }));
    headings.push("Reeve / etcd");
    markdown_table(&headings, rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_rounds_become_medians_and_ratios() {
        let stored = r#"{"etcd": {"plain.put": [1000.0, 3001.0], "sizes.1000": [1.0456]},
            "Reeve": {"plain.put": [99.96], "small.get": [2.50]}, "Valkey": {"plain.put": [12.34]}}"#;
        let expected = "| | etcd | Reeve | Valkey | Reeve / etcd |\n|---|---:|---:|---:|---:|\n\
            | Server CPU per put of 10 KB random bytes, µs | 2,000 | 100 | 12.3 | 0.05 |\n\
            | Server CPU per get of 256 bytes, µs |  | 2.5 |  |  |\n\
            | Bytes in use per byte, random values of 1,000 bytes | 1.046 |  |  |  |";
        assert_eq!(markdown(&serde_json::from_str(stored).unwrap()), expected);
    }
}
