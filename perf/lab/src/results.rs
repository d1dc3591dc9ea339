//! The results table and its Markdown and JSON files.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use reeve_bench::compare::median;
use reeve_bench::environment::Environment;
use reeve_bench::files::to_json;
use reeve_bench::report::number::{number, spread};
use reeve_bench::report::table::{latency, size};
use serde::{Deserialize, Serialize};

use crate::build::{ETCD_VERSION, run};
use crate::error::{LabError, LabResult};
use crate::files::read_json;
use crate::measure::{Lab, RowResult};

/// A row with its number and title.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TableRow {
    pub(crate) number: usize,
    title: String,
    pub(crate) measured: RowResult,
}

/// All results for one commit on one day.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Table {
    /// Start date and time, in UTC.
    pub(crate) date: String,
    /// The commit, with the suffix `+changes` if the working tree was modified.
    pub(crate) commit: String,
    pub(crate) etcd: String,
    /// Whether this is a smoke test, whose results must not be published.
    pub(crate) quick: bool,
    pub(crate) environment: Environment,
    pub(crate) rows: Vec<TableRow>,
}

/// The file in a run's directory that holds the values of every round.
pub(crate) const RESULTS: &str = "results.json";

fn command_output(program: &str, arguments: &[&str]) -> LabResult<String> {
    Ok(run(Command::new(program).args(arguments))?
        .trim()
        .to_owned())
}

/// The current commit, with the suffix `+changes` if the working tree is modified.
fn commit() -> LabResult<String> {
    let commit = command_output("git", &["rev-parse", "--short=12", "HEAD"])?;
    let changes = command_output("git", &["status", "--porcelain", "--untracked-files=no"])?;
    Ok(commit + if changes.is_empty() { "" } else { "+changes" })
}

/// The name of the directory for a full-length run that starts now.
pub(crate) fn run_name() -> LabResult<String> {
    Ok(format!(
        "{}-{}",
        command_output("date", &["-u", "+%Y-%m-%d"])?,
        commit()?
    ))
}

impl Table {
    /// Loads the table for this commit and day from `results`, or starts an empty one.
    pub(crate) fn begin(lab: &Lab, results: &Path, quick: bool) -> LabResult<Self> {
        let table = Self {
            date: command_output("date", &["-u", "+%Y-%m-%d %H:%M"])?,
            commit: commit()?,
            etcd: ETCD_VERSION.to_owned(),
            quick,
            environment: lab.environment.clone(),
            rows: Vec::new(),
        };
        match table.directory(results) {
            known if known.join(RESULTS).exists() => Self::read(&known),
            _ => Ok(table),
        }
    }

    /// Reads the table stored in `directory`.
    pub(crate) fn read(directory: &Path) -> LabResult<Self> {
        read_json(&directory.join(RESULTS))
    }

    /// Adds a row, replacing any earlier measurement of it.
    pub(crate) fn add(&mut self, number: usize, title: &str, measured: RowResult) {
        self.rows.retain(|row| row.number != number);
        self.rows.push(TableRow {
            number,
            title: title.to_owned(),
            measured,
        });
        self.rows.sort_by_key(|row| row.number);
    }

    /// A row as Markdown.
    pub(crate) fn row(&self, number: usize) -> String {
        let mut text = String::new();
        if let Some(row) = self.rows.iter().find(|row| row.number == number) {
            row.write(&mut text);
        }
        text
    }

    /// The table as Markdown.
    pub(crate) fn markdown(&self) -> String {
        let machine = &self.environment;
        let mut text = format!("# etcd {} and Reeve, {}\n\n", self.etcd, self.date);
        let _ = writeln!(
            text,
            "Commit {}; {}, {} processors, {}, Linux {}.",
            self.commit,
            machine.processor,
            machine.processors,
            size(machine.memory_bytes),
            machine.kernel
        );
        if let Some(flush) = &machine.flush {
            let _ = writeln!(
                text,
                "A 4 KiB write plus fsync takes {} (p50, growing file), {} (overwriting).",
                latency(flush.growing_p50_us),
                latency(flush.overwrite_p50_us)
            );
        }
        if self.quick {
            text += "\n**Smoke test with short runs over few keys. Do not quote these figures.**\n";
        }
        text += "\nFigures are medians over the rounds. Ratios are reeve to etcd, the median of the \
                 rounds' ratios with their minimum and maximum.\n";
        for row in &self.rows {
            row.write(&mut text);
        }
        text
    }

    /// This table's directory under `results`.
    pub(crate) fn directory(&self, results: &Path) -> PathBuf {
        let day = self.date.split(' ').next().unwrap_or_default();
        let quick = if self.quick { "-quick" } else { "" };
        results.join(format!("{day}-{}{quick}", self.commit))
    }

    /// Writes the table as Markdown and JSON.
    pub(crate) fn write(&self, results: &Path) -> LabResult<()> {
        let directory = self.directory(results);
        fs::create_dir_all(&directory).map_err(LabError::file(&directory))?;
        let json = to_json(self)?;
        for (name, text) in [("table.md", self.markdown()), (RESULTS, json)] {
            let path = directory.join(name);
            fs::write(&path, text).map_err(LabError::file(path))?;
        }
        Ok(())
    }
}

impl TableRow {
    fn write(&self, text: &mut String) {
        let RowResult {
            rounds, seconds, ..
        } = self.measured;
        let _ = write!(
            text,
            "\n## {}. {}\n\nRounds: {rounds}, in {seconds} s.\n\n",
            self.number, self.title
        );
        if !self.measured.figures.is_empty() {
            *text += "| | etcd | reeve | reeve / etcd | spread |\n|---|---:|---:|---:|---:|\n";
        }
        for figure in &self.measured.figures {
            let format_median = |values: &[f64]| median(values.to_vec()).map_or("-".into(), number);
            let (ratio, spread) = match figure.ratio() {
                Some((middle, min, max)) => (number(middle), spread(min, max)),
                None => ("-".into(), "-".into()),
            };
            let _ = writeln!(
                text,
                "| {} | {} | {} | {ratio} | {spread} |",
                figure.name,
                format_median(&figure.etcd),
                format_median(&figure.reeve)
            );
        }
        for remark in &self.measured.remarks {
            let remark = remark.replace('\n', " ");
            let _ = writeln!(text, "\n{remark}");
        }
    }
}
