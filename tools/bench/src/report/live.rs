//! The progress line. It is hidden if stderr is not a terminal.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::clock::{Nanos, SECOND};
use crate::collector::LiveStats;
use crate::report::table::latency;

/// The line at the bottom of the terminal.
pub(crate) struct LiveLine {
    bar: ProgressBar,
    workload: String,
}

impl LiveLine {
    /// Creates a progress line for `workload`, hidden if `quiet` is set.
    #[must_use]
    pub(crate) fn new(workload: &str, quiet: bool) -> Self {
        let target = if quiet {
            ProgressDrawTarget::hidden()
        } else {
            ProgressDrawTarget::stderr()
        };
        let bar = ProgressBar::with_draw_target(None, target);
        if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}") {
            bar.set_style(style);
        }
        Self {
            bar,
            workload: workload.to_owned(),
        }
    }

    /// Displays the statistics of the last second.
    pub(crate) fn show(&mut self, seen: &LiveStats, since: Nanos) {
        let failed = match seen.failed {
            0 => String::new(),
            failed => format!("   {failed} failed"),
        };
        self.bar.set_message(format!(
            "{} {:5.1} s   {:>9.0}/s   p50 {:>8}   p99 {:>8}   {} done{failed}",
            self.workload,
            since as f64 / SECOND as f64,
            seen.rate,
            latency(seen.p50),
            latency(seen.p99),
            seen.completed,
        ));
        self.bar.tick();
    }

    /// Removes the line.
    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}
