//! Generates the performance page and the README's Performance section from the results of one run.
//!
//! In the page's template, a line `$NAME NAME...` becomes the table and the methods of those benchmarks. `$host`, `$answer` and
//! `$etcd_wins` are computed from the whole run. The [`parts`] are generated separately.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use reeve_bench::report::number::number;
use reeve_bench::report::table::size;

use crate::benchmarks::{self, Benchmark};
use crate::error::{LabError, LabResult};
use crate::lab::Product;
use crate::parts::{self, Part};
use crate::results::Run;
use crate::table::{self, Ranges, Row};
use crate::{files, latency_chart, print_line};

pub(crate) const TEMPLATE: &str = "perf/page.md.in";
pub(crate) const RESULTS: &str = "perf/results";
const PAGE: &str = "docs/performance.md";
const README: &str = "README.md";
const README_HEADING: &str = "\n## Performance\n";
const HOST: &str = "$host";
const ANSWER: &str = "$answer";
const CHART: &str = "$chart";
const ETCD_WINS: &str = "$etcd_wins";

/// The rows of the README: the benchmark, the figure, and its title there.
#[rustfmt::skip]
const HEADLINES: [(&str, &str, &str); 10] = [
    ("sustained", "1,000 clients, with compaction: puts/s", "Durable puts per second on one member with compaction, 256-byte values, 1,000 clients"),
    ("gets", "1,000 clients: linearizable gets/s", "Linearizable gets per second on one member, 1,000 clients"),
    ("full", "100,000 pods, full rate: writes/s", "Kubernetes with 100,000 pods, watches and lists on one member: writes per second"),
    ("steady", "100,000 pods, 500 writes/s: database size, MB", "Kubernetes with 100,000 pods at 500 writes/s: database size, MB"),
    ("watchers", "Kubernetes at 100 writes/s, 4 reactors: CPU per write, all members, µs", "Kubernetes at 100 writes/s, with watches: CPU per write on three members, µs"),
    ("floods", "Small flood: bystander's put p50, ms", "One client's put during another's flood of small puts, p50, ms"),
    ("failover", "Leader killed: median time to the next acknowledged write, ms", "Time from a crash of the leader's process to the next write, median, ms"),
    ("million", "1 million keys: time from a restart after SIGKILL to the first read, ms", "Restart after a crash with 1 million keys and a warm page cache, ms"),
    ("cluster", "Idle: CPU per member, ms/s", "Idle cluster with 18 MB of data: CPU per member, ms/s"),
    ("cluster", "Idle: anonymous memory per member, MB", "The same: anonymous memory per member, MB"),
];

/// The benchmarks that the template at this path shows, in the order of measurement.
pub(crate) fn benchmarks(template: &str) -> LabResult<Vec<&'static Benchmark>> {
    published(&files::read(Path::new(template))?)
}

/// Whether the README repeats a figure of this benchmark.
pub(crate) fn is_headline(benchmark: &str) -> bool {
    HEADLINES.iter().any(|(name, ..)| *name == benchmark)
}

fn published(template: &str) -> LabResult<Vec<&'static Benchmark>> {
    let lines = template
        .lines()
        .filter(|line| ![HOST, ANSWER, CHART, ETCD_WINS].contains(line));
    let names = lines
        .filter_map(|line| line.strip_prefix('$'))
        .flat_map(str::split_whitespace);
    let named = benchmarks::select(&Vec::from_iter(names))?;
    let is_named = |one: &&Benchmark| named.iter().any(|other| other.name == one.name);
    Ok(benchmarks::ALL.into_iter().filter(is_named).collect())
}

/// Writes the page and the README.
pub(crate) fn render(run: &Run) -> LabResult<()> {
    let (template, readme) = (
        files::read(Path::new(TEMPLATE))?,
        files::read(Path::new(README))?,
    );
    let (mut page, readme) = generate(run.clone(), &template, &readme)?;
    let old = files::read(Path::new(PAGE))?;
    for part in parts::ALL {
        page.replace_range(part.range_in(&page)?, &old[part.range_in(&old)?]);
    }

    write(run, PAGE, &page)?;
    write(run, README, &readme)
}

/// Replaces only this part of the page, and of the README if it is there.
pub(crate) fn render_part(part: &Part, run: &Run) -> LabResult<()> {
    let template = files::read(Path::new(part.template))?;
    let chart = match part.chart {
        Some(_) => latency_chart::markdown(&run.directory, &link(run, part.results))?,
        None => String::new(),
    };
    let page = files::read(Path::new(PAGE))?;
    write(
        run,
        PAGE,
        &with_part(part, page, run.clone(), &template, &chart)?,
    )?;

    if part.is_in_readme {
        write(
            run,
            README,
            &with_answer(files::read(Path::new(README))?, part, run)?,
        )?;
    }
    Ok(())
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

fn with_answer(mut readme: String, part: &Part, run: &Run) -> LabResult<String> {
    let text = format!(
        "\n{}\nThe members and the load generator share {} cores. [These figures]({PAGE}#fixed-rates) are of commit {}, {}.\n\n",
        benchmarks::answer(&run.measurements, 3),
        run.environment.processors,
        commit(run),
        build(run),
    );
    readme.replace_range(part.range_in(&readme)?, &text);
    Ok(readme)
}

fn with_part(
    part: &Part,
    mut page: String,
    mut run: Run,
    template: &str,
    chart: &str,
) -> LabResult<String> {
    run.measurements
        .retain(|one| one.product != Product::Baseline);
    let host = host(
        &run,
        "The figures of this section come from a separate run",
        part.results,
    );
    let answer = [3, 1]
        .map(|members| benchmarks::answer(&run.measurements, members))
        .join("\n\n");
    let text = expand(
        &run,
        template,
        &[(HOST, &host), (ANSWER, &answer), (CHART, chart)],
    )?;

    page.replace_range(part.range_in(&page)?, &format!("\n{text}\n"));
    Ok(page)
}

/// Replaces the lines that name a variable or benchmarks.
fn expand(run: &Run, template: &str, variables: &[(&str, &str)]) -> LabResult<String> {
    let mut text = String::new();
    for line in template.lines() {
        if let Some((_, value)) = variables.iter().find(|(name, _)| *name == line) {
            text += value;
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

/// The path from the page to a run that is published under `parent`.
fn link(run: &Run, parent: &str) -> String {
    let name = run.directory.file_name().unwrap_or_default();
    format!("../{parent}/{}", name.display())
}

/// Returns the page, and `readme` with a new Performance section.
fn generate(mut run: Run, template: &str, readme: &str) -> LabResult<(String, String)> {
    // The page describes one commit. An earlier Reeve is measured only to detect regressions.
    run.measurements
        .retain(|one| one.product != Product::Baseline);
    let ranking = Ranking::of(&run, &published(template)?);
    if ranking.compared == 0 {
        return Err(LabError::Unsupported(
            "the run has no figure of both Reeve and etcd".into(),
        ));
    }

    let host = host(
        &run,
        "Unless a section names its own, all figures come from one run",
        RESULTS,
    );
    let page = expand(
        &run,
        template,
        &[(HOST, &host), (ETCD_WINS, &ranking.summary())],
    )?;

    let parts = readme.split_once(README_HEADING);
    let parts = parts.and_then(|(before, rest)| Some((before, &rest[rest.find("\n## ")?..])));
    let missing = || LabError::Unsupported(format!("{README} has no Performance section"));
    let (before, after) = parts.ok_or_else(missing)?;
    Ok((
        page,
        [before, README_HEADING, &headlines(&run, &ranking), after].concat(),
    ))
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
        format!("etcd is ahead in {etcd_wins} of {compared} comparisons of this run.")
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

fn host(run: &Run, opening: &str, parent: &str) -> String {
    let (host, date) = (&run.environment, &run.date);
    let rounds = rounds(run, |_| true);
    let commit = commit(run);
    let mut others = BTreeSet::from_iter(run.measurements.iter().map(|one| one.product));
    others.remove(&Product::Reeve);
    let others =
        Vec::from_iter(others.into_iter().map(|product| versioned(run, product))).join(", ");
    let directory = link(run, parent);
    let build = build(run);
    let mut text = format!(
        "{opening} on {date}, with {rounds} ([results]({directory}/results.json)).\n\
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
    format!("{}\n{list}", table::markdown(&rows, Ranges::All))
}

fn headline_table(run: &Run) -> String {
    let rows = HEADLINES.iter().filter_map(|(benchmark, figure, title)| {
        let mut rows = table::rows(&run.measurements, benchmark).into_iter();
        let Some(mut row) = rows.find(|row| row.name == *figure) else {
            print_line(format!(
                "the README leaves out {figure:?}, which the run lacks"
            ));
            return None;
        };
        row.name = (*title).to_owned();
        Some(row)
    });
    table::markdown(&Vec::from_iter(rows), Ranges::OfRatios)
}

fn headlines(run: &Run, ranking: &Ranking) -> String {
    format!(
        "\n<!-- perf/run publish generates this section. -->\n\n\
         The table compares Reeve, {}, with {} in {}, on {} cores that the servers share with the load generator.\n\
         A ratio is the median of the rounds' ratios, with their range in parentheses.\n\n{}\n\n\
         {} [Performance]({PAGE}) has [the causes]({PAGE}#where-etcd-wins), the other figures, the host\n\
         and the method.\n",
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
        let old = "# Reeve\n\n## Performance\n\nold\n\n## Limits\n";
        let (page, readme) = generate(run, include_str!("../../page.md.in"), old).unwrap();
        for text in [&page, &readme] {
            assert!(text.contains("| 100 | 700 | 7.00 |\n"), "{text}");
            assert!(text.contains("built with `make`"), "{text}");
            assert!(text.contains("ahead in 1 of 3 comparisons") && text.contains("one round"));
            assert!(!text.contains("555") && !text.contains("Baseline") && !text.contains('$'));
        }
        let occurrences = ["| RSS |", "| CPU |", "| share |"].map(|row| page.matches(row).count());
        assert_eq!(occurrences, [1, 1, 1]);
        assert!(page.contains("`gets` failed for Reeve") && !page.contains("`floods`"));
        assert!(
            readme.starts_with("# Reeve\n\n## Performance\n")
                && readme.ends_with(".\n\n## Limits\n")
        );
        assert!(!readme.contains("old"));
    }

    #[test]
    fn the_part_on_latency_names_its_own_run_and_replaces_nothing_else() {
        let publish = |page, date: &str| {
            let measured = |product, value| ("reboot", product, 1, vec![lower("requests", value)]);
            let mut run = run_of(vec![
                measured(Etcd, 400.0),
                measured(Reeve, 200.0),
                measured(Baseline, 555.0),
            ]);
            run.date = date.to_owned();
            with_part(
                &parts::LATENCY,
                page,
                run,
                include_str!("../../latency.md.in"),
                "the chart",
            )
            .unwrap()
        };
        let empty = include_str!("../../page.md.in");
        let mut page = publish(publish(empty.to_owned(), "Monday"), "Friday");

        for text in [
            "run on Friday",
            "commit abc",
            "the chart",
            "| requests | 400 | 200 | 0.50 |\n",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
        assert!(!page.contains("Monday"));

        page.replace_range(parts::LATENCY.range_in(&page).unwrap(), "");
        assert_eq!(page, empty);
    }

    #[test]
    fn the_section_on_zones_is_generated_alone() {
        let measured = |product, value| {
            (
                "round-trips",
                product,
                1,
                vec![neutral("Put on a follower", value)],
            )
        };
        let run = run_of(vec![measured(Etcd, 2.0), measured(Reeve, 1.0)]);
        let old = include_str!("../../../docs/performance.md");
        let page = with_part(
            &parts::ZONES,
            old.to_owned(),
            run,
            include_str!("../../zones.md.in"),
            "the chart",
        )
        .unwrap();

        let [before, after] = [old, &page].map(|text| parts::ZONES.range_in(text).unwrap());
        for text in [
            "## Across zones",
            "| Put on a follower | 2 | 1 |\n",
            "the chart",
        ] {
            assert!(page[after.clone()].contains(text), "{text}");
        }
        assert!(
            old[..before.start] == page[..after.start] && old[before.end..] == page[after.end..]
        );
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

        let readme = with_answer(
            include_str!("../../../README.md").to_owned(),
            &parts::RATES,
            &run,
        )
        .unwrap();
        let old = include_str!("../../../docs/performance.md").to_owned();
        let page = with_part(
            &parts::RATES,
            old,
            run,
            include_str!("../../rates.md.in"),
            "",
        )
        .unwrap();

        for text in [&readme, &page] {
            let answer = text
                .find("Reeve held the rate, with a p50 of 4.00 ms")
                .unwrap();
            assert!(answer < text.find("1,000 clients").unwrap());
            assert!(text[parts::RATES.range_in(text).unwrap()].contains("commit abc"));
        }
        assert!(page.contains("CPU per put, µs | 8 | 4 | 2 | 0.50 | 2.00 |"));
    }

    #[test]
    fn a_run_without_a_comparison_is_not_published() {
        let run = run_of(vec![("puts", Reeve, 1, vec![lower("CPU", 1.0)])]);
        assert!(generate(run, "$puts\n", "\n## Performance\n\n## Limits\n").is_err());
    }
}
