//! Generates the performance page and the README's figures from the results of one run.
//!
//! In the page's template, a line `$NAME NAME...` becomes the table and the methods of those benchmarks. `$host`, `$answer` and
//! `$etcd_wins` are computed from the whole run, and each chart has a line of its own. The benchmarks of the line `$others NAME...`
//! are measured and ranked too, but only named.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use reeve_bench::report::number::number;
use reeve_bench::report::table::size;

use crate::benchmarks::{self, Benchmark};
use crate::error::{LabError, LabResult};
use crate::lab::Product;
use crate::results::Run;
use crate::table::{self, Ranges, Row};
use crate::{files, latency_chart, print_line};

const TEMPLATE: &str = "perf/page.md.in";
pub(crate) const RESULTS: &str = "perf/results";
const PAGE: &str = "docs/performance.md";
const README: &str = "README.md";
/// The lines before the README's generated paragraphs, and the line after them.
const CLAIMS_MARK: &str = "<!-- perf/run publish generates these claims. -->\n";
const ANSWER_MARK: &str = "<!-- perf/run publish generates this answer. -->\n";
const TABLE_MARK: &str = "<!-- perf/run publish generates this table. -->\n";
const END_MARK: &str = "<!-- End of the generated text. -->";
const HOST: &str = "$host";
const ANSWER: &str = "$answer";
const ETCD_WINS: &str = "$etcd_wins";
const OTHERS: &str = "$others ";

/// The rows of the README: the benchmark, the figure, and its title there.
#[rustfmt::skip]
const HEADLINES: [(&str, &str, &str); 13] = [
    ("rates", "Three members, 10,000 puts/s: CPU per put, µs", "10,000 durable puts per second on three members: CPU per put, all members, µs"),
    ("rates", "Three members, 10,000 puts/s: peak RSS, MB", "The same: peak memory, all members, MB"),
    ("sustained", "1,000 clients, with compaction: puts/s", "Durable puts per second on one member with compaction, 256-byte values, 1,000 clients"),
    ("gets", "1,000 clients: linearizable gets/s", "Linearizable gets per second on one member, 1,000 clients"),
    ("full", "100,000 pods, full rate: writes/s", "Kubernetes with 100,000 pods, watches and lists on one member: writes per second"),
    ("steady", "100,000 pods, 500 writes/s: database size, MB", "Kubernetes with 100,000 pods at 500 writes/s: database size, MB"),
    ("watchers", "Kubernetes at 100 writes/s, 4 reactors: CPU per write, all members, µs", "Kubernetes at 100 writes/s, with watches: CPU per write on three members, µs"),
    ("zone-load", "2 ms apart, 1,000 puts/s and 1,000 gets/s: put p50, ms", "Put on three members that are 2 ms apart, with emulated cloud volumes, p50, ms"),
    ("floods", "Small flood: bystander's put p50, ms", "One client's put during another's flood of small puts, p50, ms"),
    ("failover", "Leader killed: median time to the next acknowledged write, ms", "Time from a crash of the leader's process to the next write, median, ms"),
    ("million", "1 million keys: time from a restart after SIGKILL to the first read, ms", "Restart after a crash with 1 million keys and a warm page cache, ms"),
    ("cluster", "Idle: CPU per member, ms/s", "Idle cluster with 18 MB of data: CPU per member, ms/s"),
    ("cluster", "Idle: anonymous memory per member, MB", "The same: anonymous memory per member, MB"),
];

/// The claims of the README's first screen: the benchmark, Reeve's figure, and the text that follows its value.
#[rustfmt::skip]
const CLAIMS: [(&str, &str, &str); 3] = [
    ("sustained", "1,000 clients, with compaction: puts/s", "durable writes/s** on one member"),
    ("rates", "Three members, 10,000 puts/s: p50, ms", "ms median latency** at 10,000 writes/s on three"),
    ("failover", "Leader killed: median time to the next acknowledged write, ms", "ms failover** when the leader's process is killed"),
];

/// The benchmarks that the page shows, in the order of measurement.
pub(crate) fn benchmarks() -> LabResult<Vec<&'static Benchmark>> {
    published(&files::read(Path::new(TEMPLATE))?)
}

/// Whether the README repeats a figure of this benchmark.
pub(crate) fn is_headline(benchmark: &str) -> bool {
    HEADLINES.iter().any(|(name, ..)| *name == benchmark)
}

fn published(template: &str) -> LabResult<Vec<&'static Benchmark>> {
    let mut variables = vec![HOST, ANSWER, ETCD_WINS];
    variables.extend(latency_chart::ALL.map(|chart| chart.variable));
    let lines = template.lines().filter(|line| !variables.contains(line));
    let names = lines
        .filter_map(|line| line.strip_prefix(OTHERS).or(line.strip_prefix('$')))
        .flat_map(str::split_whitespace);
    let named = benchmarks::select(&Vec::from_iter(names))?;
    let is_named = |one: &&Benchmark| named.iter().any(|other| other.name == one.name);
    Ok(benchmarks::ALL.into_iter().filter(is_named).collect())
}

/// Writes the page and the README.
pub(crate) fn render(run: &Run) -> LabResult<()> {
    let template = files::read(Path::new(TEMPLATE))?;
    let readme = files::read(Path::new(README))?;
    let mut charts = Vec::new();
    for chart in &latency_chart::ALL {
        charts.push((chart.variable, chart.markdown(&run.directory, &link(run))?));
    }

    let (page, readme) = generate(run.clone(), &template, charts, readme)?;
    write(run, PAGE, &page)?;
    write(run, README, &readme)
}

/// For a smoke test, it writes a copy into the run's directory instead.
fn write(run: &Run, page: &str, text: &str) -> LabResult<()> {
    let mut path = PathBuf::from(page);
    if run.is_quick {
        path = run.directory.join(path.file_name().unwrap_or_default());
    }
    files::write(&path, text)?;
    print_line(format!("wrote {}", path.display()));
    Ok(())
}

/// Replaces the README's text between `mark` and the next [`END_MARK`].
fn replace_marked(readme: &mut String, mark: &str, text: &str) -> LabResult<()> {
    let start = readme.find(mark).map(|at| at + mark.len());
    let range = start.and_then(|start| Some(start..start + readme[start..].find(END_MARK)?));
    let missing = || LabError::Unsupported(format!("{README} lacks {mark:?} or {END_MARK:?}"));
    readme.replace_range(range.ok_or_else(missing)?, &format!("\n{text}\n\n"));
    Ok(())
}

/// Replaces the lines that name a variable or benchmarks.
fn expand(run: &Run, template: &str, variables: &[(&str, String)]) -> LabResult<String> {
    let mut text = String::new();
    for line in template.lines() {
        if let Some((_, value)) = variables.iter().find(|(name, _)| *name == line) {
            text += value;
        } else if let Some(names) = line.strip_prefix(OTHERS) {
            let others = benchmarks::select(&Vec::from_iter(names.split_whitespace()))?;
            let items = others
                .iter()
                .map(|one| format!("- `{}`: {}", one.name, one.title));
            text += &Vec::from_iter(items).join("\n");
        } else if let Some(names) = line.strip_prefix('$') {
            let names = Vec::from_iter(names.split_whitespace());
            text += &section(run, &benchmarks::select(&names)?);
        } else {
            text += line;
        }
        text.push('\n');
    }
    Ok(text)
}

/// The path from the page to the published run.
fn link(run: &Run) -> String {
    let name = run.directory.file_name().unwrap_or_default();
    format!("../{RESULTS}/{}", name.display())
}

/// Returns the page, and `readme` with new figures. `variables` has the text of each chart.
fn generate(
    mut run: Run,
    template: &str,
    mut variables: Vec<(&str, String)>,
    mut readme: String,
) -> LabResult<(String, String)> {
    // The page describes one commit. An earlier Reeve is measured only to detect regressions.
    run.measurements
        .retain(|one| one.product != Product::Baseline);
    let ranking = Ranking::of(&run, &published(template)?);
    if ranking.compared == 0 {
        return Err(LabError::Unsupported(
            "the run has no figure of both Reeve and etcd".into(),
        ));
    }

    let answers = [3, 1].map(|members| benchmarks::answer(&run.measurements, members));
    variables.extend([
        (HOST, host(&run)),
        (ANSWER, answers.join("\n\n")),
        (ETCD_WINS, ranking.summary()),
    ]);
    let page = expand(&run, template, &variables)?;

    replace_marked(&mut readme, CLAIMS_MARK, &claims(&run))?;
    replace_marked(&mut readme, ANSWER_MARK, &answers[0])?;
    replace_marked(&mut readme, TABLE_MARK, &headlines(&run, &ranking))?;
    Ok((page, readme))
}

/// The rows that rank Reeve and etcd.
#[derive(Default)]
struct Ranking {
    compared: usize,
    etcd_wins: usize,
}

impl Ranking {
    fn of(run: &Run, benchmarks: &[&Benchmark]) -> Self {
        let mut ranking = Self::default();
        for benchmark in benchmarks {
            let rows = table::rows(&run.measurements, benchmark.name);
            for etcd_wins in rows.iter().filter_map(Row::etcd_wins) {
                ranking.compared += 1;
                ranking.etcd_wins += usize::from(etcd_wins);
            }
        }
        ranking
    }

    fn summary(&self) -> String {
        let Self {
            compared,
            etcd_wins,
        } = self;
        format!("etcd is ahead in {etcd_wins} of {compared} comparisons.")
    }
}

/// A measured product and its version.
fn versioned(run: &Run, product: Product) -> String {
    let binary = run.binaries.get(&product);
    format!("{product} {}", binary.map_or("", |binary| &binary.version))
}

/// The number of rounds of the selected benchmarks, in words.
fn rounds(run: &Run, is_selected: fn(&str) -> bool) -> String {
    let good = run.measurements.iter().filter(|one| one.error.is_none());
    let good = good.filter(|one| is_selected(&one.benchmark));
    let counts = good.clone().map(|one| {
        let same = good
            .clone()
            .filter(|other| (&other.benchmark, other.product) == (&one.benchmark, one.product));
        same.count()
    });
    let counts = BTreeSet::from_iter(counts);
    match (counts.first(), counts.last()) {
        (Some(min), Some(max)) if min < max => format!("{min} to {max} rounds"),
        (_, Some(max @ 2..)) => format!("{max} rounds"),
        _ => "one round".to_owned(),
    }
}

fn commit(run: &Run) -> &str {
    run.binaries
        .get(&Product::Reeve)
        .map_or("", |reeve| &reeve.commit)
}

/// How the measured Reeve was built, as a phrase that follows its name.
fn build(run: &Run) -> String {
    match &run.build {
        Some(command) => format!("built with `{command}`"),
        None => "as a prebuilt binary".to_owned(),
    }
}

fn host(run: &Run) -> String {
    let (host, date) = (&run.environment, &run.date);
    let rounds = rounds(run, |_| true);
    let commit = commit(run);
    let mut others = BTreeSet::from_iter(run.measurements.iter().map(|one| one.product));
    others.remove(&Product::Reeve);
    let others =
        Vec::from_iter(others.into_iter().map(|product| versioned(run, product))).join(", ");
    let directory = link(run);
    let build = build(run);
    let mut text = format!(
        "All figures come from one run on {date}, with {rounds} ([results]({directory}/results.json)).\n\
         It measured {} at commit {commit}, {build}.\n\
         Compared with: {others}. Host: {}, {} cores, {} of memory, Linux {}.",
        versioned(run, Product::Reeve),
        host.processor,
        host.processors,
        size(host.memory_bytes),
        host.kernel,
    );
    if let Some(flush) = &host.flush {
        text += &format!(
            "\nA 4 KiB overwrite plus fsync takes {} µs.",
            number(flush.overwrite_p50_us)
        );
    }
    text
}

/// One table for these benchmarks, and a list of their methods and failures.
fn section(run: &Run, benchmarks: &[&Benchmark]) -> String {
    let (mut rows, mut list) = (Vec::new(), String::new());
    for Benchmark {
        name,
        method,
        shown,
        ..
    } in benchmarks
    {
        let mut measured = table::rows(&run.measurements, name);
        measured.retain(|row| {
            shown.is_empty() || shown.iter().any(|start| row.name.starts_with(start))
        });
        if !measured.is_empty() {
            list += &format!("\n- `{name}`: {method}");
        }
        rows.extend(measured);
        for failed in
            (run.measurements.iter()).filter(|one| one.benchmark == *name && one.error.is_some())
        {
            list += &format!(
                "\n- `{name}` failed for {} in round {}.",
                failed.product, failed.round
            );
        }
    }
    if rows.is_empty() {
        return format!("This run has no figures for this section.\n{list}")
            .trim_end()
            .to_owned();
    }
    format!("{}\n{list}", table::markdown(&rows, Ranges::OfFigures))
}

/// A figure for the README. Its absence is reported, because a partial run can be published.
fn headline(run: &Run, benchmark: &str, figure: &str) -> Option<Row> {
    let mut rows = table::rows(&run.measurements, benchmark).into_iter();
    let row = rows.find(|row| row.name == figure);
    if row.is_none() {
        print_line(format!(
            "the README leaves out {figure:?}, which the run lacks"
        ));
    }
    row
}

/// One sentence with the [`CLAIMS`] that Reeve met in every round.
fn claims(run: &Run) -> String {
    let claims = CLAIMS.iter().filter_map(|(benchmark, figure, text)| {
        let row = headline(run, benchmark, figure)?;
        let (measured, all) = row.successes(Product::Reeve);
        let value = row.median(Product::Reeve).filter(|_| measured == all)?;

        // The last digits of a large rate are noise.
        let value = if value < 1e4 {
            value
        } else {
            (value / 1e3).floor() * 1e3
        };
        Some(format!("**{} {text}", number(value)))
    });

    let claims = match &Vec::from_iter(claims)[..] {
        [] => return String::new(),
        [only] => only.clone(),
        [first @ .., last] => format!("{}, and {last}", first.join(", ")),
    };
    let cores = run.environment.processors;
    format!("On [{cores} shared cores](#performance): {claims}.")
}

fn headline_table(run: &Run) -> String {
    let rows = HEADLINES.iter().filter_map(|(benchmark, figure, title)| {
        let mut row = headline(run, benchmark, figure)?;
        row.name = (*title).to_owned();
        Some(row)
    });
    table::markdown(&Vec::from_iter(rows), Ranges::None)
}

fn headlines(run: &Run, ranking: &Ranking) -> String {
    format!(
        "The table compares Reeve, {}, with {} in {}, on {} cores that the servers share with the load generator.\n\
         Each figure is the median of the rounds.\n\n{}\n\n\
         {} [Performance]({PAGE}) has [the causes]({PAGE}#where-etcd-wins), the range of each figure, the host\n\
         and the method.",
        build(run),
        versioned(run, Product::Etcd),
        rounds(run, is_headline),
        run.environment.processors,
        headline_table(run),
        ranking.summary(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{higher, lower, neutral, tests::run_of};
    use Product::{Baseline, Etcd, Reeve};

    fn generated(run: Run, readme: &str) -> LabResult<(String, String)> {
        let charts = latency_chart::ALL.iter().enumerate();
        let charts = charts.map(|(at, chart)| (chart.variable, format!("chart {at}")));
        generate(
            run,
            include_str!("../../page.md.in"),
            charts.collect(),
            readme.to_owned(),
        )
    }

    #[test]
    fn the_pages_show_what_was_measured_and_who_won_but_no_baseline() {
        let figures = |rate, cpu, rss| {
            vec![
                higher("1,000 clients, with compaction: puts/s", rate),
                lower("CPU", cpu),
                lower("RSS", rss),
                neutral("share", rss),
            ]
        };
        let mut run = run_of(vec![
            ("sustained", Etcd, 1, figures(100.0, 9.0, 2.0)),
            ("sustained", Reeve, 1, figures(700.0, 1.0, 3.0)),
            ("sustained", Baseline, 1, figures(555.0, 1.0, 3.0)),
            ("gets", Reeve, 1, vec![]),
        ]);
        run.build = Some("make".to_owned());
        let old = format!(
            "first\n{CLAIMS_MARK}old{END_MARK}\n{ANSWER_MARK}old{END_MARK}\nmiddle\n{TABLE_MARK}old{END_MARK}\nlast\n"
        );
        let (page, readme) = generated(run, &old).unwrap();
        for text in [&page, &readme] {
            assert!(text.contains("| 100 | 700 | 7.00 |\n"), "{text}");
            assert!(text.contains("built with `make`"), "{text}");
            assert!(text.contains("ahead in 1 of 3 comparisons") && text.contains("one round"));
            assert!(!text.contains("555") && !text.contains("Baseline") && !text.contains('$'));
        }
        assert!(
            !page.contains("| RSS |"),
            "the row is ranked, but not shown"
        );
        assert!(readme.contains(": **700 durable writes/s** on one member.\n"));
        assert!(page.contains("`gets` failed for Reeve") && !page.contains("`floods`"));
        assert!(page.contains("chart 0") && page.contains("chart 1"));
        assert!(readme.starts_with("first\n") && readme.ends_with("\nlast\n"));
        assert!(readme.contains(&format!("{END_MARK}\nmiddle\n{TABLE_MARK}")));
        assert!(!readme.contains("old"));
    }

    #[test]
    fn the_page_and_the_readme_begin_with_the_answer_at_fixed_rates() {
        let figures = |cpu| {
            let names = ["CPU per put, µs", "p50, ms", "p99, ms", "peak RSS, MB"];
            ["One member", "Three members"]
                .iter()
                .flat_map(|cluster| {
                    names.map(|name| lower(format!("{cluster}, 10,000 puts/s: {name}"), cpu))
                })
                .collect()
        };
        let run = run_of(vec![
            ("rates", Etcd, 1, figures(8.0)),
            ("rates", Reeve, 1, figures(4.0)),
            ("rates", Product::Floor, 1, figures(2.0)),
        ]);

        let (page, readme) = generated(run, include_str!("../../../README.md")).unwrap();

        for text in [&readme, &page] {
            let ratio = text.find("0.50 times etcd's CPU time").unwrap();
            assert!(
                ratio
                    < text
                        .find("Reeve held the rate, with a p50 of 4.00 ms")
                        .unwrap()
            );
        }
        assert!(page.contains("CPU per put, µs | 8 | 4 | 2 | 0.50 | 2.00 |"));
    }

    #[test]
    fn the_claims_are_medians_and_omit_what_failed_in_a_round() {
        let [rate, latency, failover] = CLAIMS.map(|(_, figure, _)| figure);
        let mut run = run_of(vec![
            ("sustained", Reeve, 1, vec![higher(rate, 131_929.0)]),
            ("rates", Reeve, 1, vec![lower(latency, 2.0)]),
            ("rates", Reeve, 2, vec![lower(latency, 3.0)]),
            ("failover", Reeve, 1, vec![lower(failover, 13.2)]),
        ]);
        run.environment.processors = 2;
        assert_eq!(
            claims(&run),
            "On [2 shared cores](#performance): **131,000 durable writes/s** on one member, **2.50 ms median latency** at \
             10,000 writes/s on three, and **13.2 ms failover** when the leader's process is killed."
        );

        let failure = run_of(vec![("rates", Reeve, 3, vec![])]);
        run.measurements.extend(failure.measurements);
        assert!(!claims(&run).contains("latency"));
    }

    #[test]
    fn a_run_without_a_comparison_is_not_published() {
        let run = run_of(vec![("puts", Reeve, 1, vec![lower("CPU", 1.0)])]);
        assert!(generated(run, include_str!("../../../README.md")).is_err());
    }
}
