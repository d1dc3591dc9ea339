//! Formats results as text tables.

use std::fmt::Write;

use comfy_table::presets::UTF8_BORDERS_ONLY;
use comfy_table::{CellAlignment, Table};

use super::document::Grid;
use crate::result::{Campaign, OperationResult, RunResult};

pub(crate) use crate::units::{cores, cost};
pub use crate::units::{latency, size};

/// A table with one text column followed by right-aligned numeric columns.
#[must_use]
pub fn figures(header: &[&str]) -> Table {
    let mut table = Table::new();
    table
        .load_style(UTF8_BORDERS_ONLY)
        .set_header(header.to_vec());
    for column in 1..header.len() {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

/// The report of a run.
#[must_use]
pub fn run(result: &RunResult) -> String {
    let mut lines = vec![
        format!(
            "{} on {} ({}): {} connections, {} clients, {}",
            result.workload,
            result.endpoints.join(","),
            result.server_name(),
            result.shape.conns,
            result.shape.clients,
            load(result)
        ),
        operations(result, &["mean", "p50", "p90", "p99", "p99.9", "max"]).text(),
    ];
    costs(result, &mut |line| lines.push(line));
    lines.extend(remarks(result, 10));
    lines.extend(
        result
            .ended_early
            .iter()
            .map(|why| format!("ENDED EARLY: {why}")),
    );
    lines.join("\n") + "\n"
}

/// The duration, the sizes of the values and the target rate.
pub(super) fn load(result: &RunResult) -> String {
    let mut text = format!("{:.1} s{}", result.seconds, value_sizes(result));
    text.extend(result.target_rate.map(|rate| format!(", target {rate}/s")));
    text
}

/// A phrase after a comma. It is empty for a workload without generated values.
pub(super) fn value_sizes(result: &RunResult) -> String {
    match result.value_bytes {
        Some((min, max)) if min == max => format!(", values of {min} bytes"),
        Some((min, max)) => format!(", values of {min} to {max} bytes"),
        None => String::new(),
    }
}

pub(super) fn disk_writes(result: &RunResult) -> Option<String> {
    let bytes = size(result.disk_written_bytes?);
    Some(format!(
        "written to the servers' disks, counted at the device: {bytes}"
    ))
}

pub(super) const LATENCIES: [&str; 7] = ["mean", "p50", "p90", "p99", "p99.9", "p99.99", "max"];

/// The latencies that `columns` selects from [`LATENCIES`], and then the failures.
fn cells(operation: &OperationResult, columns: &[&str]) -> impl Iterator<Item = String> {
    let us = operation.latency_us;
    let values = [us.mean, us.p50, us.p90, us.p99, us.p999, us.p9999, us.max];
    std::iter::zip(LATENCIES, values)
        .filter(|(name, _)| columns.contains(name))
        .map(|(_, micros)| match operation.count {
            0 => "-".to_owned(),
            _ => latency(micros),
        })
        .chain([operation.failures.to_string()])
}

pub(super) fn operations(result: &RunResult, columns: &[&str]) -> Grid {
    let mut grid = Grid::new(&[&["operation", "count", "rate/s"], columns, &["failed"]].concat());
    for operation in &result.operations {
        let mut row = vec![operation.name.clone(), operation.count.to_string()];
        row.push(format!("{:.0}", operation.rate));
        row.extend(cells(operation, columns));
        grid.rows.push(row);
    }
    grid
}

/// The stalls, the counters and the most frequent errors.
pub(super) fn remarks(result: &RunResult, max_errors: usize) -> Vec<String> {
    let gaps = result.longest_response_gaps();
    let mut lines = vec![format!("longest time without a response: {gaps}")];
    if let Some(delays) = result.lateness_us {
        let [p50, p99] = <[f64; 2]>::from(delays).map(latency);
        lines.push(format!("send delay: p50 {p50}, p99 {p99}"));
    }
    for (name, count) in &result.counters {
        lines.push(format!("{name}: {count}"));
    }

    let mut errors: Vec<_> = result.errors.iter().collect();
    errors.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    for (error, count) in errors.into_iter().take(max_errors) {
        lines.push(format!("{count} x {error}"));
    }
    lines
}

fn costs(result: &RunResult, push: &mut impl FnMut(String)) {
    let unit = result.cost_unit();
    for server in &result.servers {
        push(format!(
            "server {} ({}{}): {} CPU per {unit}, {} cores, RSS {} (peak {})",
            server.command,
            server.pid,
            if server.ended { ", ended" } else { "" },
            cost(server.cpu_us_per_request),
            cores(server.cpu_seconds, result.seconds),
            size(server.rss_bytes),
            size(server.rss_peak_bytes),
        ));
    }
    disk_writes(result).into_iter().for_each(&mut *push);

    let generator = &result.generator;
    push(format!(
        "generator: {} CPU per {unit}, {} cores; busiest thread {:.0} % on a CPU, {:.0} % \
         waiting for one",
        cost(generator.cpu_us_per_request),
        cores(generator.cpu_seconds, result.seconds),
        generator.busiest * 100.0,
        generator.waiting * 100.0,
    ));
    if let Some(why) = &generator.was_the_limit {
        push(format!("NOTE: {why}"));
    }
}

/// A summary line for one step of a stepped rate or search.
#[must_use]
pub fn step(rate: f64, result: &RunResult) -> String {
    let mut line = format!(
        "{rate:>9.0}/s target, {:>9.0}/s achieved",
        result.request_rate()
    );
    for operation in result
        .operations
        .iter()
        .filter(|operation| operation.count > 0)
    {
        let stats = operation.latency_us;
        let _ = write!(
            line,
            "; {}: p50 {}, p99 {}, p99.9 {}",
            operation.name,
            latency(stats.p50),
            latency(stats.p99),
            latency(stats.p999)
        );
    }
    if let Some(cpu) = result.server_cpu_us() {
        let _ = write!(line, "; server {cpu:.1} us CPU per {}", result.cost_unit());
    }
    line
}

/// A row for each operation at each rate.
pub(super) fn steps(campaign: &Campaign) -> Grid {
    let unit = campaign
        .runs
        .first()
        .map_or("request", |(_, run)| run.cost_unit());
    let cpu = format!("server CPU/{unit}");
    let columns = ["p50", "p99", "p99.9", "max"];
    let header = ["target/s", "achieved/s", &cpu, "operation"];
    let mut grid = Grid::new(&[&header[..], &columns, &["failed"]].concat());

    for (rate, result) in &campaign.runs {
        let mut totals = [
            format!("{rate:.0}"),
            format!("{:.0}", result.request_rate()),
            cost(result.server_cpu_us().unwrap_or(0.0)),
        ];
        for operation in &result.operations {
            let mut row = Vec::from(std::mem::take(&mut totals));
            row.push(operation.name.clone());
            row.extend(cells(operation, &columns));
            grid.rows.push(row);
        }
    }
    grid
}

/// The summary table of a stepped rate or search.
#[must_use]
pub fn campaign(campaign: &Campaign) -> String {
    let found = search_result(campaign).map(|text| format!("\n{text}"));
    steps(campaign).text() + &found.unwrap_or_default()
}

pub(super) fn search_result(campaign: &Campaign) -> Option<String> {
    let limit = latency(campaign.limit_p99_us?);
    Some(match campaign.highest_rate {
        Some(rate) => format!("highest rate with p99 within {limit}: {rate:.0}/s"),
        None => format!("none of the tested rates kept p99 within {limit}"),
    })
}
