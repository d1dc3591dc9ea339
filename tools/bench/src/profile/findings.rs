//! The hottest functions, the stages of a write and the flame graph, as text and as HTML.

use std::fmt::Write as _;

use super::flame_graph;
use super::pprof::ProfileError;
use super::stacks::Stacks;
use super::write_time::WriteTime;
use crate::report::html::{escape, paragraph};
use crate::report::table::latency;

/// How many functions the terminal and the page list.
const PRINTED_FUNCTIONS: usize = 5;
const LISTED_FUNCTIONS: usize = 10;

/// With fewer samples, the margins of the hottest functions are about as large as their shares.
const MIN_SAMPLES: u64 = 500;

/// Widens the page for the flame graph.
const STYLE: &str = "<style>body{max-width:1400px}iframe{width:100%;border:0}small{color:#666}\
    .columns{display:grid;grid-template-columns:repeat(auto-fit,minmax(min(100%,480px),1fr));gap:0 2em}\
    .columns table{width:100%}.columns td:first-child{overflow-wrap:anywhere}.columns td+td{white-space:nowrap}\
    .bar{height:.9em;background:#1f77b4}td:has(.bar){width:20%}</style>";

const NO_WRITES: &str = "The member completed no write during the run, or is not Reeve.";

/// What was recorded on one member.
pub(super) struct Findings {
    /// The member's host and port.
    pub(super) member: String,
    pub(super) stacks: Result<Stacks, ProfileError>,
    pub(super) write_time: Option<WriteTime>,
}

impl Findings {
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        if let Some(time) = &self.write_time {
            let stages = time.stages();
            let stages = stages.map(|(name, _, mean)| format!("{name} {}", seconds(mean)));
            let total = seconds(time.total);
            let _ = writeln!(
                text,
                "a write takes {total} in the server: {}",
                stages.join(", ")
            );
        }
        match &self.stacks {
            Ok(stacks) => {
                let _ = write!(text, "hottest functions, of {} samples:", stacks.samples());
                for function in stacks.hottest(PRINTED_FUNCTIONS) {
                    let share = percent(function.own, stacks.samples());
                    let _ = write!(text, "\n{share:>14}  {}", function.name);
                }
                text.extend(few_samples(stacks).map(|why| format!("\nNOTE: {why}")));
            }
            Err(error) => text += &format!("NOTE: no flame graph: {error}"),
        }
        text
    }

    pub(super) fn html(&self) -> String {
        let (functions, graph) = match &self.stacks {
            Ok(stacks) => {
                let graph = flame_graph::frame(stacks).unwrap_or_else(|error| note(&error));
                (function_table(stacks), graph)
            }
            Err(error) => (note(error), note(error)),
        };
        let stages = self.write_time.as_ref();
        let stages = stages.map_or_else(|| format!("<p>{NO_WRITES}</p>"), stage_table);
        format!(
            "{STYLE}<div class=columns><section><h2>Hottest functions</h2>{functions}</section>\
             <section><h2>Where a write's time goes</h2>{stages}</section></div>\
             <h2>Flame graph of {}</h2>{graph}",
            escape(&self.member)
        )
    }
}

fn function_table(stacks: &Stacks) -> String {
    let samples = stacks.samples();
    let mut html = format!(
        "<table><tr><th>function<th>own CPU time<th>with callees</tr>{}</table>",
        String::from_iter(stacks.hottest(LISTED_FUNCTIONS).iter().map(|function| {
            let [own, total] = [function.own, function.total].map(|share| percent(share, samples));
            format!("<tr><td>{}<td>{own}<td>{total}</tr>", escape(function.name))
        }))
    );
    let _ = write!(
        html,
        "<small>{samples} samples. Time in the kernel counts toward the function that made the system call.</small>"
    );
    html.extend(few_samples(stacks).map(|why| paragraph("note", &why)));
    html
}

fn stage_table(time: &WriteTime) -> String {
    let mut html = "<table><tr><th>stage<th>mean<th></tr>".to_owned();
    for (name, description, mean) in time.stages() {
        let _ = write!(
            html,
            "<tr><td>{name}<br><small>{description}</small><td>{}<td><div class=bar style='width:{:.1}%'></div></tr>",
            seconds(mean),
            100.0 * (mean / time.total).min(1.0)
        );
    }
    let (total, writes) = (seconds(time.total), time.writes);
    html + &format!(
        "<tr><td><b>arrival to response</b><td><b>{total}</b><td></tr></table>\
         <small>{writes} writes, including the warm-up, as measured by the server.</small>"
    )
}

fn note(error: &dyn std::error::Error) -> String {
    format!("<p class=note>{}</p>", escape(&error.to_string()))
}

fn seconds(seconds: f64) -> String {
    latency(seconds * 1e6)
}

/// A share of the samples with its margin at 95 % confidence, and without digits that the margin makes meaningless.
fn percent(share: f64, samples: u64) -> String {
    // The interval of Agresti and Coull, which also holds for shares near 0 and 1.
    let count = samples as f64 + 4.0;
    let centre = (share * samples as f64 + 2.0) / count;
    let margin = 196.0 * (centre * (1.0 - centre) / count).sqrt();

    let decimals = usize::from(margin < 0.95);
    format!("{:.decimals$} ± {margin:.decimals$} %", share * 100.0)
}

fn few_samples(stacks: &Stacks) -> Option<String> {
    let samples = stacks.samples();
    (samples < MIN_SAMPLES).then(|| {
        format!("{samples} samples are too few to rank the functions; add load with --conns and --clients, or raise --duration")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_no_more_precise_than_its_samples() {
        assert_eq!(percent(14.0 / 114.0, 114), "12 ± 6 %");
        assert_eq!(percent(0.123, 10_000), "12.3 ± 0.6 %");

        for (samples, is_few) in [(114, true), (1_000, false)] {
            let mut stacks = Stacks::default();
            stacks.add(["main"].into_iter(), samples);
            let findings = Findings {
                member: String::new(),
                stacks: Ok(stacks),
                write_time: None,
            };
            for report in [findings.text(), findings.html()] {
                assert_eq!(report.contains("too few to rank"), is_few);
            }
        }
    }
}
