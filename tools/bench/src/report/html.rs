//! The report as one self-contained HTML file.

use std::fmt::Write;

use super::charts::{Axes, Line, lines};
use super::document::date_and_host;
use super::table::{
    LATENCIES, cores, cost, disk_writes, latency, load, operations, search_result, size, steps,
};
use crate::result::{Campaign, OperationResult, Point, RunResult};
use crate::verdict::Verdict;

const STYLE: &str = "body{font:15px/1.45 sans-serif;max-width:1000px;margin:2em auto;padding:0 1em;\
color:#222}table{border-collapse:collapse;margin:1em 0}th,td{padding:.25em .8em;text-align:right;\
border-bottom:1px solid #ddd}th:first-child,td:first-child{text-align:left}svg{max-width:100%;\
height:auto;margin:.5em 0}.bad{background:#fdd;padding:.6em;border-left:4px solid #c00}\
.note{background:#ffd;padding:.6em;border-left:4px solid #cc0}code{background:#eee;padding:0 .3em}\
.answer table{width:100%}.answer td{padding:.1em .8em}.answer td:nth-child(n+4):last-child{font-weight:bold}";

/// The page of one run, with an `answer` at the top, and more `sections` after the charts over time.
pub(crate) fn run(result: &RunResult, answer: &str, sections: &str) -> String {
    let busy = Vec::from_iter(result.operations.iter().filter(|one| one.count > 0));
    let curves = Vec::from_iter(busy.iter().map(|one| percentile_curve(&one.name, one)));
    let mut body = answer.to_owned() + &operations(result, &LATENCIES).html();
    body += &(costs(result) + &head(result));
    body += &format!("<div class=columns>{}</div>{sections}", time_charts(&busy));
    body += &lines("Latency by percentile", &PERCENTILES, &curves);

    body += &remarks(result);
    page(
        &format!("{} on {}", result.workload, result.server_name()),
        &body,
    )
}

/// The page of runs at several rates, with an `answer` at the top, and more `sections` at the end.
pub(crate) fn campaign(campaign: &Campaign, answer: &str, sections: &str) -> String {
    let Some((_, first)) = campaign.runs.first() else {
        return page("nothing was run", "");
    };
    let mut body = answer.to_owned();
    body.extend(search_result(campaign).map(|text| paragraph("note", &text)));
    if let Some(why) = &campaign.ended_early {
        let _ = write!(body, "<p class=bad>Ended early: {}</p>", escape(why));
    }
    body += &steps(campaign).html();
    let limited = campaign
        .runs
        .iter()
        .find(|(_, run)| run.generator.was_the_limit.is_some());
    body += &head(limited.map_or(first, |(_, run)| run));

    let mut runs: Vec<&(f64, RunResult)> = campaign.runs.iter().collect();
    runs.sort_by(|a, b| a.0.total_cmp(&b.0));
    for (index, operation) in first.operations.iter().enumerate() {
        let line_of = |name: &str, pick: fn(&OperationResult) -> f64| Line {
            name: name.into(),
            points: runs
                .iter()
                .filter_map(|(rate, result)| Some((*rate, pick(result.operations.get(index)?))))
                .collect(),
        };
        let all = [
            line_of("p50", |operation| operation.latency_us.p50),
            line_of("p99", |operation| operation.latency_us.p99),
            line_of("p99.9", |operation| operation.latency_us.p999),
        ];
        let title = format!("Latency over rate: {}", operation.name);
        body += &lines(&title, &LATENCY_OVER_RATE, &all);
    }
    body += sections;
    page(
        &format!(
            "{} on {} at several rates",
            first.workload,
            first.server_name()
        ),
        &body,
    )
}

pub(super) const LATENCY_OVER_RATE: Axes<'_> = Axes {
    x: "target requests per second",
    y: "latency",
    log_y: true,
    x_marks: &[],
    x_text: |rate| format!("{rate:.0}"),
    y_text: |micros| latency(*micros),
};

pub(crate) fn page(title: &str, body: &str) -> String {
    let title = escape(title);
    format!(
        "<!DOCTYPE html>\n<html lang=en><head><meta charset=utf-8><title>{title}</title>\
         <style>{STYLE}</style></head>\n<body><h1>{title}</h1>\n{body}\n</body></html>\n"
    )
}

pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

/// A paragraph of plain text. The classes `bad` and `note` highlight it.
pub(crate) fn paragraph(class: &str, text: &str) -> String {
    format!("<p class='{class}'>{}</p>", escape(text))
}

pub(crate) fn verdict(verdict: &Verdict) -> String {
    let class = if verdict.has_passed() { "" } else { "bad" };
    let lines = Vec::from_iter(verdict.lines().map(|line| escape(&line)));
    format!("<p class='{class}'>{}</p>", lines.join("<br>"))
}

/// A warning at the top of the window, wherever it is in the document.
pub(crate) fn banner(text: &str) -> String {
    let style = "<style>body{padding-top:2.5em}.banner{position:fixed;inset:0 0 auto;margin:0;font-weight:bold}</style>";
    style.to_owned() + &paragraph("bad banner", text)
}

/// A table of plain text.
pub(crate) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let mut html = "<table><tr>".to_owned();
    html.extend(header.iter().map(|name| format!("<th>{}", escape(name))));
    for row in rows {
        html += "<tr>";
        html.extend(row.iter().map(|cell| format!("<td>{}", escape(cell))));
    }
    html + "</table>"
}

fn head(result: &RunResult) -> String {
    let mut text = format!(
        "<p>{} connections, {} clients, {} threads; {}. Endpoints: {}.<br>{}<br>\
         <code>reeve-bench {}</code></p>",
        result.shape.conns,
        result.shape.clients,
        result.shape.threads,
        load(result),
        escape(&result.endpoints.join(", ")),
        escape(&date_and_host(result.started, &result.environment)),
        escape(&shown_arguments(&result.arguments)),
    );
    if let Some(why) = &result.ended_early {
        let _ = write!(text, "<p class=bad>Ended early: {}</p>", escape(why));
    }
    if let Some(why) = &result.generator.was_the_limit {
        let _ = write!(text, "<p class=note>{}</p>", escape(why));
    }
    text
}

/// The arguments with URL schemes removed, so that the report contains no external addresses.
fn shown_arguments(arguments: &[String]) -> String {
    arguments
        .join(" ")
        .replace("https://", "")
        .replace("http://", "")
}

fn time_charts(busy: &[&OperationResult]) -> String {
    let rate = Axes {
        x: "seconds",
        y: "per second",
        log_y: false,
        x_marks: &[],
        x_text: |second| format!("{:.1}", second.abs()),
        y_text: |rate| format!("{rate:.0}"),
    };
    let over_time = |operation: &OperationResult, name: &str, pick: fn(&Point) -> f64| Line {
        name: name.to_owned(),
        points: operation
            .series
            .iter()
            .map(|point| (point.second, pick(point)))
            .collect(),
    };
    let rates: Vec<Line> = busy
        .iter()
        .map(|one| over_time(one, &one.name, |point| point.rate))
        .collect();
    let mut text = lines("Completions per second", &rate, &rates);
    let latencies = Axes {
        y: "latency",
        log_y: true,
        y_text: |us| latency(*us),
        ..rate
    };
    for operation in busy {
        let all = [
            over_time(operation, "p50", |point| point.p50),
            over_time(operation, "p99", |point| point.p99),
            over_time(operation, "max", |point| point.max),
        ];
        text += &lines(
            &format!("Latency of {} over time", operation.name),
            &latencies,
            &all,
        );
    }
    text
}

/// Axes for a percentile chart. The x value is the number of nines.
pub(super) const PERCENTILES: Axes<'_> = Axes {
    x: "percentile",
    y: "latency",
    log_y: true,
    // The median is at log10(2).
    x_marks: &[std::f64::consts::LOG10_2, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0],
    x_text: |nines| percentile_text(*nines),
    y_text: |us| latency(*us),
};

/// The line of an operation's percentiles, for [`PERCENTILES`].
pub(super) fn percentile_curve(name: &str, operation: &OperationResult) -> Line {
    let below_all = operation.curve.iter().filter(|(at, _)| *at < 100.0);
    Line {
        name: name.to_owned(),
        points: below_all
            .map(|(at, us)| (-(1.0 - at / 100.0).log10(), *us))
            .collect(),
    }
}

/// The percentile with `nines` nines: 1 is 90 %, 3 is 99.9 %.
fn percentile_text(nines: f64) -> String {
    let percentile = 100.0 - 100.0 * 10f64.powf(-nines);
    let decimals = (nines.round() as i64 - 2).max(0) as usize;
    format!("{percentile:.decimals$} %")
}

fn costs(result: &RunResult) -> String {
    let mut text = format!(
        "<table><tr><th>process<th>CPU per {}<th>cores<th>RSS\
                    <th>peak RSS<th>read</tr>",
        result.cost_unit()
    );
    for server in &result.servers {
        let _ = write!(
            text,
            "<tr><td>{} ({}{})<td>{}<td>{}<td>{}<td>{}<td>{}</tr>",
            escape(&server.command),
            server.pid,
            if server.ended { ", ended" } else { "" },
            cost(server.cpu_us_per_request),
            cores(server.cpu_seconds, result.seconds),
            size(server.rss_bytes),
            size(server.rss_peak_bytes),
            size(server.read_bytes)
        );
    }
    let generator = &result.generator;
    let _ = write!(
        text,
        "<tr><td>generator<td>{}<td>{}<td><td><td></tr></table>",
        cost(generator.cpu_us_per_request),
        cores(generator.cpu_seconds, result.seconds)
    );
    text.extend(disk_writes(result).map(|line| paragraph("", &line)));
    text
}

fn remarks(result: &RunResult) -> String {
    let mut text = "<h2>Remarks</h2><ul>".to_owned();
    for remark in super::table::remarks(result, usize::MAX) {
        let _ = write!(text, "<li>{}", escape(&remark));
    }

    text += "</ul>";
    if let Some(flush) = &result.environment.flush {
        let _ = write!(
            text,
            "<p>4 KiB write and fsync: p50 {} growing, {} overwriting</p>",
            latency(flush.growing_p50_us),
            latency(flush.overwrite_p50_us)
        );
    }
    for (endpoint, metrics) in result.endpoints.iter().zip(&result.metrics) {
        let _ = write!(
            text,
            "<details><summary>Metrics of {} that changed</summary><table>\
             <tr><th>metric<th>before<th>after</tr>",
            escape(endpoint)
        );
        for (name, change) in metrics {
            let (before, after) = (change.before, change.after);
            let _ = write!(text, "<tr><td>{}<td>{before}<td>{after}</tr>", escape(name));
        }
        text += "</table></details>";
    }
    text
}
