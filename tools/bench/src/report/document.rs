//! The layout of every comparison and replay, in the terminal and as HTML.

use std::time::{Duration, UNIX_EPOCH};

use reeve_cli::counted;
use reeve_client::escape_controls;

use super::html::{self, escape, paragraph};
use super::number::number;
use super::printer;
use super::table::{figures, latency, size};
use crate::environment::Environment;
use crate::verdict::Verdict;

/// Figures within this ratio are reported as equal.
pub(super) const TIE_RATIO: f64 = 1.02;

/// A table of plain text.
pub(crate) struct Grid {
    pub(crate) header: Vec<String>,
    pub(crate) rows: Vec<Vec<String>>,
}

impl Grid {
    pub(crate) fn new(header: &[&str]) -> Self {
        Self {
            header: header.iter().map(|name| (*name).to_owned()).collect(),
            rows: Vec::new(),
        }
    }

    fn header(&self) -> Vec<&str> {
        self.header.iter().map(String::as_str).collect()
    }

    pub(crate) fn text(&self) -> String {
        let rows = self
            .rows
            .iter()
            .map(|row| row.iter().map(|cell| escape_controls(cell)));
        figures(&self.header()).add_rows(rows).to_string()
    }

    pub(crate) fn html(&self) -> String {
        html::table(&self.header(), &self.rows)
    }
}

/// The parts of a report, in their order.
pub(crate) struct Document {
    pub(crate) title: String,
    pub(crate) verdict: Verdict,
    /// The answer in one sentence per server.
    pub(crate) sentences: Vec<String>,
    /// Reasons not to believe the answer.
    pub(crate) alerts: Vec<String>,
    pub(crate) answer: Grid,
    pub(crate) conditions: Vec<String>,
    /// One per cause.
    pub(crate) warnings: Vec<String>,
    pub(crate) text_details: String,
    pub(crate) html_details: String,
}

impl Document {
    pub(crate) fn print(&self) {
        let print = |text: &String| printer::line(escape_controls(text));
        printer::line("");
        self.sentences.iter().for_each(print);
        printer::verdict(&self.verdict);
        self.alerts.iter().for_each(print);
        printer::line(self.answer.text());
        self.conditions.iter().for_each(print);
        for warning in &self.warnings {
            print(&format!("NOTE: {warning}"));
        }
        printer::line(&self.text_details);
    }

    pub(crate) fn html(&self) -> String {
        let conditions = Vec::from_iter(self.conditions.iter().map(|line| escape(line)));
        let mut body = String::from_iter(self.sentences.iter().map(|text| paragraph("", text)));
        body += &html::verdict(&self.verdict);
        body.extend(self.alerts.iter().map(|text| paragraph("bad", text)));
        body += &format!(
            "<div class=answer>{}</div><p>{}</p>",
            self.answer.html(),
            conditions.join("<br>")
        );
        body.extend(self.warnings.iter().map(|text| paragraph("note", text)));
        body + &self.html_details
    }

    pub(crate) fn page(&self) -> String {
        html::page(&self.title, &self.html())
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Better {
    Higher,
    Lower,
}

/// The cells for the `ratio` of the second server to the first, and for the better server.
pub(crate) fn ratio_cells(labels: [&str; 2], ratio: Option<f64>, better: Better) -> [String; 2] {
    let Some(ratio) = ratio.filter(|ratio| ratio.is_normal()) else {
        return ["-", "-"].map(str::to_owned);
    };
    let winner = if ratio.max(ratio.recip()) < TIE_RATIO {
        "equal"
    } else {
        labels[usize::from((ratio > 1.0) == (better == Better::Higher))]
    };
    [number(ratio), winner.to_owned()]
}

/// `started` is in seconds since the Unix epoch.
pub(crate) fn date_and_host(started: u64, host: &Environment) -> String {
    format!(
        "{}, reeve-bench {} on {}, {}, {} of memory, Linux {}",
        httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(started)),
        host.generator,
        host.processor,
        counted(host.processors, "core"),
        size(host.memory_bytes),
        host.kernel
    )
}

/// The conditions in one line. `tls` says whether each of two servers uses TLS.
pub(crate) fn conditions(members: &str, tls: Option<[bool; 2]>, host: &Environment) -> String {
    let tls = match tls {
        Some([true, true]) => "TLS",
        Some([false, false]) => "no TLS",
        Some([true, false]) => "TLS only on A",
        Some([false, true]) => "TLS only on B",
        None => "TLS unknown",
    };
    let fsync = match &host.flush {
        Some(probe) => latency(probe.overwrite_p50_us),
        None => "not measured (see --probe-dir)".to_owned(),
    };
    let cores = counted(host.processors, "local core");
    format!("{members}, {tls}, fsync {fsync}, {cores}")
}
