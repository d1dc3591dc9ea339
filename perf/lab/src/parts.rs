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
    pub(crate) chart: Option<&'static str>,
    /// Whether the README has this part's marks too, around the answer at 10,000 puts/s.
    pub(crate) is_in_readme: bool,
}

pub(crate) const LATENCY: Part = Part {
    command: "publish-latency",
    template: "perf/latency.md.in",
    results: "perf/results/latency",
    chart: Some("versus ycsb a --conns 12"),
    is_in_readme: false,
};

pub(crate) const ZONES: Part = Part {
    command: "publish-zones",
    template: "perf/zones.md.in",
    results: "perf/results/zones",
    chart: Some("versus --rtt 2ms ycsb a --conns 12"),
    is_in_readme: false,
};

pub(crate) const RATES: Part = Part {
    command: "publish-rates",
    template: "perf/rates.md.in",
    results: "perf/results/rates",
    chart: None,
    is_in_readme: true,
};

pub(crate) const DISK_WRITES: Part = Part {
    command: "publish-disk-writes",
    template: "perf/disk-writes.md.in",
    results: "perf/results/disk-writes",
    chart: None,
    is_in_readme: false,
};

pub(crate) const ALL: [&Part; 4] = [&RATES, &LATENCY, &ZONES, &DISK_WRITES];

impl Part {
    /// The text between the part's two marks.
    pub(crate) fn range_in(&self, page: &str) -> LabResult<Range<usize>> {
        let mark = format!("<!-- perf/run {} generates this part. -->\n", self.command);
        let start = page.find(&mark).map(|at| at + mark.len());
        let range = start.and_then(|start| Some(start..start + page[start..].find(END)?));
        range.ok_or_else(|| {
            LabError::Unsupported(format!(
                "a page or its template lacks the lines {mark:?} and {END:?}"
            ))
        })
    }
}
