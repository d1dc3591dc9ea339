//! A progress bar for long operations, shown only on a terminal.

use crate::output::print_stderr;
use indicatif::{ProgressBar, ProgressStyle};

/// A shorter operation logs no progress.
const MIN_LOGGED_TOTAL: u64 = 1000;

/// The unit of progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Keys,
    Bytes,
    Seconds,
}

/// A progress bar that is cleared on drop.
#[derive(Debug)]
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Without a total, it shows a counter instead of a bar and an ETA.
    pub(crate) fn new(what: &'static str, unit: Unit, total: Option<u64>) -> Self {
        let counter_template = match (unit, total.is_some()) {
            (Unit::Keys, true) => "{human_pos} of {human_len} keys",
            (Unit::Keys, false) => "{human_pos} keys",
            (Unit::Seconds, _) => "{pos} of {len} seconds",
            (Unit::Bytes, true) => "{decimal_bytes} of {decimal_total_bytes}",
            (Unit::Bytes, false) => "{decimal_bytes}",
        };
        let template = match total {
            Some(_) => format!("{{msg}} {{wide_bar}} {counter_template}, {{eta}} left"),
            None => format!("{{msg}} {counter_template} in {{elapsed}}"),
        };
        let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
        if let Ok(style) = ProgressStyle::with_template(&template) {
            bar.set_style(style);
        }
        bar.set_message(what);
        Progress(bar)
    }

    pub(crate) fn set(&self, count: u64) {
        self.0.set_position(count);
    }

    /// Where the bar is hidden, as in the log of a job, this prints a line for each tenth instead.
    pub(crate) fn set_and_log(&self, count: u64) {
        let total = self.0.length().filter(|total| *total >= MIN_LOGGED_TOTAL);
        if let Some(total) = total.filter(|_| self.0.is_hidden())
            && count * 10 / total > self.0.position() * 10 / total
        {
            print_stderr(&format!("{}: {count} of {total}", self.0.message()));
        }
        self.set(count);
    }

    pub(crate) fn add(&self, count: u64) {
        self.0.inc(count);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
