//! The charts of a comparison.

use std::fmt::Write;

use plotters::style::RGBColor;

use super::charts::{Axes, Line, Pen, draw_lines, server_colour, server_lines};
use super::comparison::{Report, format_figure};
use super::html::{LATENCY_OVER_RATE, PERCENTILES, escape, percentile_curve};
use crate::figures::Measure;
use crate::result::{Comparison, RunResult, counted_rounds};
use crate::summary::{Case, FirstServer};

const RATE_BY_ROUND: Axes<'_> = Axes {
    x: "round",
    y: "per second",
    log_y: false,
    x_marks: &[],
    x_text: |round| {
        // A tick may fall between two rounds.
        if round.fract() == 0.0 {
            format!("{round:.0}")
        } else {
            String::new()
        }
    },
    y_text: |rate| format!("{rate:.0}"),
};

/// The page of a comparison.
#[must_use]
pub fn comparison(comparison: &Comparison) -> String {
    let cases = [Case::new(
        comparison.clone(),
        &[],
        ["A", "B"],
        FirstServer::MustSucceed,
    )];
    Report::of_endpoints(&cases, None).document().page()
}

/// The round whose ratio of rates is the median.
fn median_round(comparison: &Comparison) -> Option<(&RunResult, &RunResult)> {
    let mut rounds: Vec<_> = counted_rounds(&comparison.rounds)
        .map(|(_, round)| round)
        .collect();
    let ratio = |(a, b): &(RunResult, RunResult)| b.request_rate() / a.request_rate().max(1e-9);
    rounds.sort_by(|one, other| ratio(one).total_cmp(&ratio(other)));
    rounds.get(rounds.len() / 2).map(|(a, b)| (a, b))
}

impl Report<'_> {
    /// A pair of bars for each case that counts, as text and as HTML.
    pub(super) fn bars(&self, measure: Measure) -> (String, String) {
        let direction = if measure == Measure::Rate {
            "longer"
        } else {
            "shorter"
        };
        let mut text = format!("{} ({direction} is better)", self.label(measure));
        let mut html = format!("<h3>{text}</h3><table class=bars>");
        let width = self.names[0].len().max(self.names[1].len());

        // The rates of one workload share a scale. Different benchmarks are not comparable.
        let steps = self.cases.iter().filter(|case| case.rate.is_some());
        let longest_step = steps
            .flat_map(|case| case.values(measure))
            .flatten()
            .fold(0.0, f64::max);

        let mut is_empty = true;
        for case in self.cases.iter().filter(|case| case.has_ratio(measure)) {
            let [Some(a), Some(b)] = case.values(measure) else {
                continue;
            };
            is_empty = false;
            let _ = write!(text, "\n{}", reeve_client::escape_controls(&case.name));
            let _ = write!(
                html,
                "<tr><td>{}<td style='text-align:left'>",
                escape(&case.name)
            );
            for (side, value) in [a, b].into_iter().enumerate() {
                let name = &self.names[side];
                let share = value / case.rate.map_or(a.max(b), |_| longest_step);
                let figure = format_figure(measure, value);
                let RGBColor(red, green, blue) = server_colour(&self.names, side);
                let blocks = "█".repeat((share * 40.0).ceil() as usize);
                let _ = write!(text, "\n  {name:width$} {blocks} {figure}");
                let _ = write!(
                    html,
                    "<div style='border-left:{:.0}px solid rgb({red},{green},{blue});margin:2px;padding-left:.5em'>{}: {figure}</div>",
                    (share * 440.0).ceil(),
                    escape(name)
                );
            }
        }

        if is_empty {
            Default::default()
        } else {
            (text, html + "</table>")
        }
    }

    /// Both servers' percentiles at each target rate. It is empty unless there are several rates.
    pub(crate) fn latency_chart(&self) -> String {
        const DASHES: [(Measure, Option<u32>); 3] = [
            (Measure::P999, Some(2)),
            (Measure::P99, Some(9)),
            (Measure::P50, None),
        ];
        let mut steps = Vec::from_iter(
            self.cases
                .iter()
                .filter_map(|case| Some((case.rate?, case))),
        );
        if steps.len() < 2 {
            return String::new();
        }
        steps.sort_by(|a, b| a.0.total_cmp(&b.0));

        let mut lines = Vec::new();
        let mut pens = Vec::new();
        for (side, name) in self.names.iter().enumerate() {
            for (measure, dash) in DASHES {
                let point = |(rate, case): &(f64, &Case)| {
                    (*rate, case.values(measure)[side].unwrap_or(0.0))
                };
                let name = format!("{name}, {}", self.label(measure));
                lines.push(Line {
                    name,
                    points: steps.iter().map(point).collect(),
                });
                pens.push(Pen {
                    colour: server_colour(&self.names, side),
                    dash,
                });
            }
        }
        draw_lines("Latency over load", &LATENCY_OVER_RATE, &lines, &|index| {
            pens[index]
        })
    }

    /// The rate of each round, and the percentiles of each operation.
    pub(super) fn round_charts(&self, comparison: &Comparison) -> String {
        let Some((a, b)) = median_round(comparison) else {
            return String::new();
        };
        let rates = [0, 1].map(|side| Line {
            name: self.names[side].clone(),
            points: counted_rounds(&comparison.rounds)
                .map(|(round, (a, b))| (f64::from(round), [a, b][side].request_rate()))
                .collect(),
        });
        let mut text = String::new();
        if comparison.rounds.len() > 1 {
            text += &server_lines("Rate by round", &RATE_BY_ROUND, &rates);
        }

        for (one, other) in a.operations.iter().zip(&b.operations) {
            let curves = [
                percentile_curve(&self.names[0], one),
                percentile_curve(&self.names[1], other),
            ];
            let title = format!("Latency of {} by percentile, in the median round", one.name);
            text += &server_lines(&title, &PERCENTILES, &curves);
        }
        text
    }
}
