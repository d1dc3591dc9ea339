//! What is said while etcd is followed.

use reeve_cli::escape_controls;
use std::io::{IsTerminal as _, Write as _, stderr};
use std::time::{Duration, Instant};

/// Between two lines about the same, where each stays.
const INTERVAL: Duration = Duration::from_secs(10);

/// Writes to the standard error: one line that is kept up to date on a terminal, and elsewhere one now and then.
#[derive(Debug)]
pub(super) struct Report {
    is_terminal: bool,
    /// Whether the cursor stands behind a line that may be written over.
    is_open: bool,
    /// When it was last told how far things are, and at which revision.
    last: Option<(Instant, i64)>,
    /// When and of what a trouble was told last.
    trouble: Option<(Instant, String)>,
}

impl Report {
    pub(super) fn new() -> Self {
        Report {
            is_terminal: stderr().is_terminal(),
            is_open: false,
            last: None,
            trouble: None,
        }
    }

    /// Says something once.
    pub(super) fn say(&mut self, text: &str) {
        let before = if self.is_open { "\n" } else { "" };
        self.is_open = false;
        // Nobody may be listening.
        let _ = writeln!(stderr(), "{before}{}", escape_controls(text));
    }

    /// Says something that may go on for long, not too often.
    pub(super) fn complain(&mut self, text: &str) {
        let is_known = |(told, last): &(Instant, String)| last == text && told.elapsed() < INTERVAL;
        if !self.trouble.as_ref().is_some_and(is_known) {
            self.say(text);
            self.trouble = Some((Instant::now(), text.to_owned()));
        }
    }

    /// Tells how far the copy is, and how far etcd.
    pub(super) fn progress(&mut self, revision: i64, theirs: i64) {
        let now = Instant::now();
        let rate = match self.last {
            Some((told, _)) if !self.is_terminal && now - told < INTERVAL => return,
            Some((told, before)) => {
                let seconds = (now - told).as_secs_f64().max(0.001);
                Some((revision - before) as f64 / seconds)
            }
            None => None,
        };
        self.last = Some((now, revision));
        let text = progress(revision, theirs, rate);
        if self.is_terminal {
            self.is_open = true;
            let _ = write!(stderr(), "\r{text}\x1b[K");
            let _ = stderr().flush();
        } else {
            self.say(&text);
        }
    }
}

fn progress(revision: i64, theirs: i64, rate: Option<f64>) -> String {
    let behind = match theirs - revision {
        ..=0 => "up to date with etcd".to_owned(),
        behind => format!("{behind} behind etcd"),
    };
    let rate = rate.map_or_else(String::new, |rate| {
        format!(", {rate:.0} revisions a second")
    });
    format!("revision {revision}, {behind}{rate}")
}

#[cfg(test)]
mod tests {
    use super::progress;

    #[test]
    fn the_lag_is_told() {
        assert_eq!(
            progress(5, 7, Some(1000.4)),
            "revision 5, 2 behind etcd, 1000 revisions a second"
        );
        // etcd was asked before the last changes came.
        assert_eq!(progress(7, 5, None), "revision 7, up to date with etcd");
    }
}
