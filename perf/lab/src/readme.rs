//! Publishes one benchmark run: its headline figures in the README, and all of its figures on the performance page.
//!
//! In each file, only the text between the two markers is replaced, so the other sections are kept.

use std::fmt::Write;
use std::fs;
use std::path::{Component, Path, PathBuf};

use reeve_bench::compare::median;
use reeve_bench::report::number::{number, spread};
use reeve_bench::report::table::{latency, size};

use crate::charts::bars;
use crate::error::{LabError, LabResult};
use crate::measure::FigureComparison;
use crate::pictures::PICTURES;
use crate::print_line;
use crate::results::{RESULTS, Table};

/// The comments before and after a generated section.
pub(crate) type Markers = (&'static str, &'static str);

const BEGIN: &str = "<!-- figures: written by perf/run readme -->";
const END: &str = "<!-- end of figures -->";

/// The performance page, relative to the README's directory.
pub(crate) const PAGE: &str = "docs/performance.md";

/// An optional file in a run's directory with caveats that apply to that run only. The page includes it.
const NOTES: &str = "notes.md";

/// The figures shown in the README, each as: chart file name, label in that chart, description in the README.
#[rustfmt::skip]
const HEADLINES: [(&str, &str, &str); 5] = [
    ("rate", "durable puts, 1,000 clients", "Durable puts per second, 256-byte values, 1,000 clients"),
    ("rate", "linearizable gets", "Linearizable gets per second, 1,000 clients"),
    ("cpu", "put, 1,000 clients", "Server CPU per put (µs)"),
    ("latency", "1,000 clients, p99", "Put latency with 1,000 clients, p99 (ms)"),
    ("memory", "RSS after loading", "RSS with 1 million keys (MB)"),
];

/// Draws the charts of the newest run in `results`, and updates `readme` and the performance page.
pub(crate) fn refresh(results: &Path, readme: &Path) -> LabResult<()> {
    let (directory, table) = newest(results)?;
    publish(&directory, &table, readme)
}

/// Like [`refresh`], for the run in `directory`.
pub(crate) fn publish(directory: &Path, table: &Table, readme: &Path) -> LabResult<()> {
    let page = readme.with_file_name(PAGE);
    let link = relative(directory, &page)?;
    let mut section = introduction(table, &link);
    let notes = directory.join(NOTES);
    if notes.exists() {
        let notes = fs::read_to_string(&notes).map_err(LabError::file(&notes))?;
        let _ = write!(section, "\n{notes}");
    }
    section += "\n## Small values\n";
    section += &figures(table, directory, &link)?;
    section += &remarks(table);
    let updated = [
        (
            readme,
            with_section(readme, (BEGIN, END), &headlines(table))?,
        ),
        (&page, with_section(&page, (BEGIN, END), &section)?),
    ];
    for (path, text) in updated {
        fs::write(path, text).map_err(LabError::file(path))?;
        print_line(format!("{}: {}", path.display(), directory.display()));
    }
    Ok(())
}

/// The newest full-length run that measured both servers. Runs are never merged: their commits and host conditions differ.
fn newest(results: &Path) -> LabResult<(PathBuf, Table)> {
    let mut runs: Vec<(PathBuf, Table)> = Vec::new();
    for entry in fs::read_dir(results).map_err(LabError::file(results))? {
        let directory = entry.map_err(LabError::file(results))?.path();
        if directory.join(RESULTS).exists() {
            let table = Table::read(&directory)?;
            runs.push((directory, table));
        }
    }
    runs.into_iter()
        .filter(|(_, table)| is_publishable(table))
        .max_by(|(_, one), (_, other)| one.date.cmp(&other.date))
        .ok_or_else(|| {
            LabError::Unsupported(format!(
                "no full-length run of both servers in {}; run `perf/run table`",
                results.display()
            ))
        })
}

/// Whether this is a full-length run that measured both servers.
pub(crate) fn is_publishable(table: &Table) -> bool {
    let mut figures = table.rows.iter().flat_map(|row| &row.measured.figures);
    !table.quick && figures.any(|figure| figure.ratio().is_some())
}

/// The path of `target` as a link in the file `page`.
fn relative(target: &Path, page: &Path) -> LabResult<String> {
    let target = fs::canonicalize(target).map_err(LabError::file(target))?;
    let mut folder = fs::canonicalize(page).map_err(LabError::file(page))?;
    folder.pop();
    let pairs = target.components().zip(folder.components());
    let shared = pairs.take_while(|(one, other)| one == other).count();
    let parent_steps = folder
        .components()
        .skip(shared)
        .map(|_| Component::ParentDir);
    let link: PathBuf = parent_steps
        .chain(target.components().skip(shared))
        .collect();
    Ok(link.display().to_string())
}

/// The medians of etcd and Reeve as two table cells.
fn medians(compared: &FigureComparison) -> String {
    let format_median = |values: &[f64]| median(values.to_vec()).map_or("not run".into(), number);
    format!(
        "{} | {}",
        format_median(&compared.etcd),
        format_median(&compared.reeve)
    )
}

fn headlines(table: &Table) -> String {
    let mut text = format!(
        "| One member on {} cores shared with the load generator | etcd {} | Reeve |\n|---|---:|---:|\n",
        table.environment.processors,
        table.etcd.trim_start_matches('v')
    );
    for picture in &PICTURES {
        for (label, compared, _) in picture.compared(table) {
            let headline = HEADLINES
                .iter()
                .find(|(file, name, _)| (*file, *name) == (picture.file, label));
            if let Some((_, _, description)) = headline {
                let _ = writeln!(text, "| {description} | {} |", medians(compared));
            }
        }
    }
    text
}

/// The run's date, commit and host.
fn introduction(table: &Table, link: &str) -> String {
    let host = &table.environment;
    let mut text = format!(
        "Compared with etcd {} on {} at commit {} \
         ([full results]({link}/table.md)).\nHost: {}, {} cores, {} of memory, Linux {}.",
        table.etcd.trim_start_matches('v'),
        table.date.split(' ').next().unwrap_or_default(),
        table.commit,
        host.processor,
        host.processors,
        size(host.memory_bytes),
        host.kernel
    );
    if let Some(flush) = &host.flush {
        let took = latency(flush.overwrite_p50_us);
        let _ = write!(text, " A 4 KiB overwrite plus fsync takes {took}.");
    }
    text + "\n"
}

/// One chart and table per group of figures. The charts are written to `directory`; `link` is the path of that directory relative
/// to the performance page.
fn figures(table: &Table, directory: &Path, link: &str) -> LabResult<String> {
    let mut text = String::new();
    for picture in &PICTURES {
        let title = picture.full_title();
        let Some(svg) = bars(&title, &picture.bars(table)) else {
            continue;
        };
        let path = directory.join(format!("{}.svg", picture.file));
        fs::write(&path, svg).map_err(LabError::file(&path))?;
        let _ = write!(
            text,
            "\n### {}\n\n![{title}]({link}/{}.svg)\n\n\
             | | etcd | Reeve | Reeve / etcd | Range of the ratio |\n|---|---:|---:|---:|---:|\n",
            picture.title, picture.file
        );
        for (label, compared, rounds) in picture.compared(table) {
            let (ratio, spread) = match compared.ratio() {
                Some((middle, _, _)) if rounds < 2 => (number(middle), "one round".to_owned()),
                Some((middle, min, max)) => (number(middle), spread(min, max)),
                None => ("-".to_owned(), "-".to_owned()),
            };
            let medians = medians(compared);
            let _ = writeln!(text, "| {label} | {medians} | {ratio} | {spread} |");
        }
    }
    Ok(text)
}

/// The measurements that failed or were skipped.
fn remarks(table: &Table) -> String {
    let mut text = String::new();
    for row in &table.rows {
        for remark in &row.measured.remarks {
            let remark = remark.replace('\n', " ");
            let _ = write!(text, "\n- Row {}: {remark}", row.number);
        }
    }
    if text.is_empty() {
        return text;
    }
    format!("\nIncomplete measurements:\n{text}\n")
}

/// The text of the file at `path` with its generated section replaced.
pub(crate) fn with_section(path: &Path, (begin, end): Markers, section: &str) -> LabResult<String> {
    let text = fs::read_to_string(path).map_err(LabError::file(path))?;
    let replaced = text.split_once(begin).and_then(|(before, rest)| {
        let (_, after) = rest.split_once(end)?;
        Some(format!("{before}{begin}\n\n{section}\n{end}{after}"))
    });
    replaced.ok_or_else(|| {
        let path = path.display();
        LabError::Unsupported(format!("{path} lacks the markers {begin} and {end}"))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::measure::RowResult;
    use reeve_bench::environment::Environment;

    const KUBERNETES: &str = "<!-- kubernetes -->\npods\n<!-- end of kubernetes -->\n";
    const PUT: (usize, &str) = (1, "server CPU us per put, 1,000 clients");
    const THREE_MEMBERS: (usize, &str) = (4, "puts/s, 1,020 clients");

    /// A repository with a README, a performance page and no results.
    struct TestRepository(tempfile::TempDir);

    impl TestRepository {
        fn new() -> Self {
            let tree = TestRepository(tempfile::tempdir().unwrap());
            fs::create_dir(tree.path("docs")).unwrap();
            for name in ["README.md", PAGE] {
                let text = format!("head\n{BEGIN}\nstale\n{END}\n{KUBERNETES}");
                fs::write(tree.path(name), text).unwrap();
            }
            tree
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        fn read(&self, name: &str) -> String {
            fs::read_to_string(self.path(name)).unwrap()
        }

        /// Stores a run with one figure, whose value for Reeve is 10.
        fn add_run(&self, day: u32, figure: (usize, &str), etcd: &[f64], quick: bool) {
            let mut table = Table {
                date: format!("2026-01-0{day} 03:04"),
                commit: format!("commit{day}"),
                etcd: "v3.7.5".to_owned(),
                quick,
                environment: Environment::default(),
                rows: Vec::new(),
            };
            let compared = FigureComparison {
                name: figure.1.to_owned(),
                etcd: etcd.to_vec(),
                reeve: vec![10.0],
            };
            let measured = RowResult {
                figures: vec![compared],
                remarks: vec![format!("remark {day}")],
                rounds: 1,
                ..RowResult::default()
            };
            table.add(figure.0, "title", measured);
            table.write(&self.path("results")).unwrap();
        }

        fn refresh(&self) -> LabResult<()> {
            refresh(&self.path("results"), &self.path("README.md"))
        }
    }

    #[test]
    fn only_the_newest_full_run_of_both_servers_is_published() {
        let tree = TestRepository::new();
        tree.add_run(1, THREE_MEMBERS, &[5.0], false);
        tree.add_run(2, PUT, &[40.0], false);
        tree.add_run(3, PUT, &[50.0], true);
        tree.add_run(4, PUT, &[], false);
        let run = tree.path("results/2026-01-02-commit2");
        fs::write(run.join(NOTES), "A noisy host.\n").unwrap();
        tree.refresh().unwrap();
        let (readme, page) = (tree.read("README.md"), tree.read(PAGE));
        assert!(readme.contains("per put (µs) | 40.0 | 10.0 |"), "{readme}");
        for expected in [
            "at commit commit2",
            "A noisy host.",
            "| put, 1,000 clients | 40.0 | 10.0 | 0.25 | one round |",
            "](../results/2026-01-02-commit2/cpu.svg)",
            "- Row 1: remark 2",
        ] {
            assert!(page.contains(expected), "{expected} in {page}");
        }
        assert!(!page.contains("three members"), "{page}");
        assert!(run.join("cpu.svg").exists());
    }

    #[test]
    fn text_outside_the_markers_is_preserved() {
        let tree = TestRepository::new();
        tree.add_run(1, PUT, &[40.0], false);
        tree.refresh().unwrap();
        let first = ["README.md", PAGE].map(|name| tree.read(name));
        for text in &first {
            assert!(text.starts_with("head\n") && text.ends_with(KUBERNETES));
            assert!(!text.contains("stale"), "{text}");
        }
        tree.refresh().unwrap();
        assert_eq!(["README.md", PAGE].map(|name| tree.read(name)), first);
    }

    #[test]
    fn without_results_or_markers_nothing_is_written() {
        let tree = TestRepository::new();
        let readme = tree.read("README.md");
        tree.add_run(1, PUT, &[40.0], true);
        assert!(tree.refresh().is_err());
        tree.add_run(2, PUT, &[40.0], false);
        fs::write(tree.path(PAGE), "no markers\n").unwrap();
        assert!(tree.refresh().is_err());
        assert_eq!(tree.read("README.md"), readme);
        assert_eq!(tree.read(PAGE), "no markers\n");
    }
}
