//! Measures benchmarks in rounds, and saves the results after each measurement.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::bench::Bench;
use crate::benchmarks::{self, Benchmark};
use crate::error::{LabError, LabResult};
use crate::lab::{Lab, LabArguments, Product};
use crate::results::{Measurement, Run, Value};
use crate::{command, disk_settle, files, latency_chart, page, print_line, table};

const OTHER_RESULTS: &str = "perf/out/results";

#[derive(Debug, clap::Args)]
struct RoundArguments {
    /// Number of rounds; each measures every server. `publish` repeats only the benchmarks of the README's figures and of tail latencies
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Start no benchmark that is expected to end more than this many minutes after the first began
    #[arg(long, value_name = "MINUTES")]
    time_limit: Option<u32>,
    /// Benchmarks to leave out
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    skip: Vec<String>,
    #[command(flatten)]
    lab: LabArguments,
}

#[derive(Debug, clap::Args)]
pub(crate) struct MeasureArguments {
    /// Measure only this server, and the baseline if there is one
    #[arg(long, value_enum)]
    only: Option<Product>,
    /// Where the results are saved
    #[arg(long, default_value = OTHER_RESULTS)]
    results: PathBuf,
    /// Also write the table to this file, as Markdown
    #[arg(long)]
    output: Option<PathBuf>,
    #[command(flatten)]
    rounds: RoundArguments,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PublishArguments {
    /// Benchmarks to measure again, although the run has their results
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    again: Vec<String>,
    /// Further benchmarks to measure in every round, such as one with a doubtful result; their earlier rounds are kept
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    repeat: Vec<String>,
    #[command(flatten)]
    rounds: RoundArguments,
}

/// The benchmarks of a run, each with the products to measure.
type Plan = Vec<(&'static Benchmark, Vec<Product>)>;

/// Measures `benchmarks` in place of their earlier results, and prints their table.
pub(crate) fn measure(
    benchmarks: &[&'static Benchmark],
    arguments: &MeasureArguments,
) -> LabResult<()> {
    let is_wanted = |product| arguments.only.is_none_or(|only| only == product);
    let plan = arguments.rounds.plan(benchmarks, |_, product| {
        product == Product::Baseline || is_wanted(product)
    })?;
    let lab = arguments.rounds.lab(&plan)?;
    let mut run = Run::open(&arguments.results, &lab)?;
    forget(&mut run, benchmarks);
    arguments.rounds.measure(&plan, |_| true, &lab, &mut run)?;
    let table = print_table(&run, benchmarks);
    if let Some(path) = &arguments.output {
        files::write(path, &table)?;
    }
    check_failures(&run, &plan)
}

/// Measures what the run lacks for the performance page, and generates the page even if some measurements have failed.
pub(crate) fn publish(arguments: &PublishArguments) -> LabResult<()> {
    let quick = arguments.rounds.lab.quick;
    let reeve = arguments.rounds.lab.reeve();
    let changes = "status --porcelain --untracked-files=no -- :!*.md :!perf";
    if !quick && reeve.is_none() && !command::run(&mut command::new("git", changes))?.is_empty() {
        let text = "the working tree has changes; commit them first, so that the page can name the measured commit";
        return Err(LabError::Unsupported(text.into()));
    }

    let benchmarks = page::benchmarks()?;
    let again = benchmarks::select(&arguments.again)?;
    let repeated = benchmarks::select(&arguments.repeat)?;
    let plan = arguments.rounds.plan(&benchmarks, |benchmark, product| {
        product != Product::Baseline || benchmark.guards_regressions
    })?;
    let lab = arguments.rounds.lab(&plan)?;
    let parent = if quick { OTHER_RESULTS } else { page::RESULTS };
    let mut run = Run::open(Path::new(parent), &lab)?;
    forget(&mut run, &again);

    let is_repeated = |benchmark: &Benchmark| {
        let is_named = repeated.iter().any(|one| one.name == benchmark.name);
        is_named || benchmark.has_tail_latency || page::is_headline(benchmark.name)
    };
    arguments
        .rounds
        .measure(&plan, is_repeated, &lab, &mut run)?;
    for chart in &latency_chart::ALL {
        chart.measure(&lab, &run.directory)?;
    }

    print_table(&run, &benchmarks);
    page::render(&run)?;
    check_failures(&run, &plan)
}

impl RoundArguments {
    fn plan(
        &self,
        benchmarks: &[&'static Benchmark],
        is_wanted: impl Fn(&Benchmark, Product) -> bool,
    ) -> LabResult<Plan> {
        let mut skipped = benchmarks::select(&self.skip)?;
        // A benchmark that is selected alone reports the missing option instead.
        if self.lab.kube_apiserver.is_none() && benchmarks.len() > 1 {
            skipped.push(&benchmarks::LISTS);
        }
        let mut plan = Plan::new();
        for &benchmark in benchmarks {
            if skipped.iter().any(|other| other.name == benchmark.name) {
                print_line(format!("leaving out {}", benchmark.name));
                continue;
            }
            let mut products = benchmark.products.to_vec();
            products.extend(self.lab.baseline.as_ref().map(|_| Product::Baseline));
            products.retain(|product| is_wanted(benchmark, *product));
            plan.push((benchmark, products));
        }
        Ok(plan)
    }

    /// Finds or builds all programs first, so that no build disturbs a measurement and a wrong path is reported at once.
    fn lab(&self, plan: &Plan) -> LabResult<Lab> {
        let mut products =
            BTreeSet::from_iter(plan.iter().flat_map(|(_, products)| products).copied());
        let has_tests = plan.iter().any(|(benchmark, _)| benchmark.is_cluster_test);
        let needs_etcd = plan.iter().any(|(benchmark, _)| benchmark.needs_etcd);
        products.extend(needs_etcd.then_some(Product::Etcd));
        Ok(Lab {
            cluster_tests: has_tests.then(|| self.lab.cluster_tests()).transpose()?,
            ..Lab::new(&self.lab, &Vec::from_iter(products))?
        })
    }

    /// Makes the measurements that `run` lacks. A failed one is recorded, and does not end the run. Rounds after the first include
    /// only the benchmarks that `is_repeated` selects.
    fn measure(
        &self,
        plan: &Plan,
        is_repeated: impl Fn(&Benchmark) -> bool,
        lab: &Lab,
        run: &mut Run,
    ) -> LabResult<()> {
        let start = Instant::now();
        print_line(format!("saving results in {}", run.directory.display()));
        for round in 1..=self.rounds {
            for (benchmark, products) in plan {
                let (name, mut products) = (benchmark.name, products.clone());
                if round > 1 && !is_repeated(benchmark) {
                    continue;
                }
                // A server inherits the state of the host's memory and disk from the one before it, so the order alternates.
                if round % 2 == 0 {
                    products.reverse();
                }
                products.retain(|product| !run.has(name, *product, round));
                let end = start.elapsed().as_secs() + benchmark.seconds * products.len() as u64;
                let is_late = |minutes| end > u64::from(minutes) * 60;
                if !products.is_empty() && self.time_limit.is_some_and(is_late) {
                    print_line(format!("round {round}: no time left for {name}"));
                    continue;
                }
                for product in products {
                    let elapsed = start.elapsed().as_secs();
                    print_line(format!("[{elapsed} s] round {round}: {name}, {product}"));
                    run.record(measure_once(benchmark, Bench { lab, product }, round))?;
                }
            }
        }
        Ok(())
    }
}

fn measure_once(benchmark: &Benchmark, bench: Bench<'_>, round: u32) -> Measurement {
    let start = Instant::now();
    let measure = || {
        if !bench.lab.is_quick {
            disk_settle::wait(&bench.lab.data)?;
        }
        let figures = (benchmark.measure)(bench)?;
        // JSON cannot store such a value, so the saved run would be unreadable.
        match figures
            .iter()
            .find(|figure| matches!(figure.value, Value::Number(value) if !value.is_finite()))
        {
            Some(figure) => Err(LabError::WrongResult(format!(
                "{} is {}",
                figure.name, figure.value
            ))),
            None => Ok(figures),
        }
    };
    let (figures, error) = match measure() {
        Ok(figures) => (figures, None),
        Err(error) => (Vec::new(), Some(error.to_string())),
    };
    for figure in &figures {
        print_line(format!("  {}: {}", figure.name, figure.value));
    }
    if let Some(error) = &error {
        print_line(format!("  failed: {error}"));
    }
    Measurement {
        benchmark: benchmark.name.to_owned(),
        product: bench.product,
        round,
        seconds: start.elapsed().as_secs(),
        figures,
        error,
    }
}

fn forget(run: &mut Run, benchmarks: &[&Benchmark]) {
    let is_kept = |one: &Measurement| benchmarks.iter().all(|other| other.name != one.benchmark);
    run.measurements.retain(is_kept);
}

fn print_table(run: &Run, benchmarks: &[&Benchmark]) -> String {
    let rows = benchmarks
        .iter()
        .flat_map(|benchmark| table::rows(&run.measurements, benchmark.name));
    let table = table::markdown(&Vec::from_iter(rows), table::Ranges::All) + "\n";
    print_line(format!("\n{table}"));
    table
}

fn check_failures(run: &Run, plan: &Plan) -> LabResult<()> {
    let is_planned = |name: &str| plan.iter().any(|(benchmark, _)| benchmark.name == name);
    let failed =
        (run.measurements.iter()).filter(|one| one.error.is_some() && is_planned(&one.benchmark));
    let failed = Vec::from_iter(failed.map(|one| format!("{} ({})", one.benchmark, one.product)));
    if failed.is_empty() {
        return Ok(());
    }
    Err(LabError::Incomplete(failed.join(", ")))
}
