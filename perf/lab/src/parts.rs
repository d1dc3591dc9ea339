//! The parts of the performance page that have their own template and their own run, so that each can be measured alone.

use std::ops::Range;

use crate::error::{LabError, LabResult};

const END: &str = "<!-- End of that part. -->";

pub(crate) struct Part {
    /// The subcommand of `perf/run` that generates it.
    command: &'static str,
    pub(crate) template: &'static str,
    /// The parent of its run's directory.
    pub(crate) results: &'static str,
    /// The arguments of `reeve-bench` for its chart of latency over load, without the rates.
    pub(crate) chart: &'static str,
}

pub(crate) const LATENCY: Part = Part {
    command: "publish-latency",
    template: "perf/latency.md.in",
    results: "perf/results/latency",
    chart: "versus ycsb a --conns 12",
};

pub(crate) const ZONES: Part = Part {
    command: "publish-zones",
    template: "perf/zones.md.in",
    results: "perf/results/zones",
    chart: "versus --rtt 2ms ycsb a --conns 12",
};

pub(crate) const ALL: [&Part; 2] = [&LATENCY, &ZONES];

impl Part {
    /// The text between the part's two marks.
    pub(crate) fn range_in(&self, page: &str) -> LabResult<Range<usize>> {
        let mark = format!("<!-- perf/run {} generates this part. -->\n", self.command);
        let start = page.find(&mark).map(|at| at + mark.len());
        let range = start.and_then(|start| Some(start..start + page[start..].find(END)?));
        range.ok_or_else(|| {
            LabError::Unsupported(format!(
                "the performance page and its template need the lines {mark:?} and {END:?}"
            ))
        })
    }
}
