//! Progress and status messages of a live migration.

use reeve_cli::escape_controls;
use std::io::{IsTerminal as _, Write as _, stderr};
use std::time::{Duration, Instant};

/// The minimum interval between repeated messages, and between progress lines if stderr is not a terminal.
const INTERVAL: Duration = Duration::from_secs(10);

/// Writes to stderr. On a terminal, progress is one line that is updated in place; otherwise it is printed periodically.
#[derive(Debug)]
pub(super) struct Report {
    is_terminal: bool,
    /// Whether the cursor is at the end of a progress line.
    has_unfinished_line: bool,
    /// The time and revision of the last progress report.
    last: Option<(Instant, i64)>,
    /// The time and text of the last warning.
    last_warning: Option<(Instant, String)>,
}

impl Report {
    pub(super) fn new() -> Self {
        Report {
            is_terminal: stderr().is_terminal(),
            has_unfinished_line: false,
            last: None,
            last_warning: None,
        }
    }

    /// Prints a message.
    pub(super) fn info(&mut self, text: &str) {
        let before = if self.has_unfinished_line { "\n" } else { "" };
        self.has_unfinished_line = false;
        // Write errors are ignored.
        let _ = writeln!(stderr(), "{before}{}", escape_controls(text));
    }

    /// Prints a warning, unless the same one was printed recently.
    pub(super) fn warn_throttled(&mut self, text: &str) {
        let is_recent =
            |(printed, last): &(Instant, String)| last == text && printed.elapsed() < INTERVAL;
        if !self.last_warning.as_ref().is_some_and(is_recent) {
            self.info(text);
            self.last_warning = Some((Instant::now(), text.to_owned()));
        }
    }

    /// Reports the copy's revision and its lag behind etcd.
    pub(super) fn progress(&mut self, revision: i64, etcd_revision: i64) {
        let now = Instant::now();
        let rate = match self.last {
            Some((printed, _)) if !self.is_terminal && now - printed < INTERVAL => return,
            Some((printed, before)) => {
                let seconds = (now - printed).as_secs_f64().max(0.001);
                Some((revision - before) as f64 / seconds)
            }
            None => None,
        };
        self.last = Some((now, revision));
        let text = progress(revision, etcd_revision, rate);
        if self.is_terminal {
            self.has_unfinished_line = true;
            let _ = write!(stderr(), "\r{text}\x1b[K");
            let _ = stderr().flush();
        } else {
            self.info(&text);
        }
    }
}

/// Prints a warning of the client. On a terminal, it replaces the progress line.
pub(super) fn warn(text: &str) {
    let before = if stderr().is_terminal() {
        "\r\x1b[K"
    } else {
        ""
    };
    let _ = writeln!(stderr(), "{before}{}", escape_controls(text));
}

fn progress(revision: i64, etcd_revision: i64, rate: Option<f64>) -> String {
    let lag = match etcd_revision - revision {
        ..=0 => "up to date with etcd".to_owned(),
        lag => format!("{lag} behind etcd"),
    };
    let rate = rate.map_or_else(String::new, |rate| format!(", {rate:.0} revisions/s"));
    format!("revision {revision}, {lag}{rate}")
}

#[cfg(test)]
mod tests {
    use super::progress;

    #[test]
    fn progress_shows_the_lag() {
        assert_eq!(
            progress(5, 7, Some(1000.4)),
            "revision 5, 2 behind etcd, 1000 revisions/s"
        );
        // etcd's revision was read before the last changes arrived.
        assert_eq!(progress(7, 5, None), "revision 7, up to date with etcd");
    }
}
