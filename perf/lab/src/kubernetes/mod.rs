//! Compares Reeve with etcd on the Kubernetes workload, in interleaved rounds. kine and Valkey serve as references in some rows.

mod scenarios;
pub(crate) mod table;

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use serde_json::json;

use crate::error::LabResult;
use crate::measure::{Lab, LabArguments};
use crate::server::Kind;
use crate::{build, disk_settle, files, print_line};
use scenarios::{Bench, SCENARIOS};
use table::{Product, Results};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct KubernetesArguments {
    /// Number of rounds; each measures every server
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// The parts to run [default: all except encrypted]
    #[arg(long, num_args = 1.., value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(SCENARIOS.iter().map(|scenario| scenario.name)))]
    scenarios: Vec<String>,
    /// An earlier reeve binary, for the rows of 256-byte requests
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// A kine binary [default: the one that perf/kine/build has built, if any]
    #[arg(long)]
    kine: Option<PathBuf>,
    /// A valkey-server binary, with valkey-benchmark next to it [default: the installed one, if any]
    #[arg(long, env = "REEVE_LAB_VALKEY")]
    valkey: Option<PathBuf>,
    /// Also write the figures of every round to this file
    #[arg(long)]
    json: Option<PathBuf>,
    #[command(flatten)]
    lab: LabArguments,
}

impl KubernetesArguments {
    fn benches<'a>(&self, lab: &'a Lab) -> LabResult<Vec<Bench<'a>>> {
        let built_kine = Some(PathBuf::from("target/kine/kine")).filter(|path| path.exists());
        let installed_valkey = build::installed("valkey-server");
        let binaries = [
            (Product::Etcd, Some(lab.binary(Kind::Etcd)?.clone())),
            (Product::Reeve, Some(lab.binary(Kind::Reeve)?.clone())),
            (Product::Baseline, self.baseline.clone()),
            (Product::Kine, self.kine.clone().or(built_kine)),
            (Product::Valkey, self.valkey.clone().or(installed_valkey)),
        ];
        let bench = |(product, binary): (_, Option<_>)| {
            Some(Bench {
                lab,
                product,
                binary: binary?,
            })
        };
        Ok(binaries.into_iter().filter_map(bench).collect())
    }

    fn includes(&self, scenario: &str) -> bool {
        // Encrypted objects would add a quarter to the run time.
        let is_default = self.scenarios.is_empty() && scenario != "encrypted";
        is_default || self.scenarios.iter().any(|name| name == scenario)
    }
}

/// Runs the benchmark and prints a table of medians.
pub(crate) fn run(arguments: &KubernetesArguments) -> LabResult<()> {
    let lab = Lab::new(&arguments.lab, None)?;
    let mut benches = arguments.benches(&lab)?;
    let mut results: Results = benches
        .iter()
        .map(|bench| (bench.product, [].into()))
        .collect();
    for round in 1..=arguments.rounds {
        for scenario in SCENARIOS.iter().filter(|one| arguments.includes(one.name)) {
            for bench in &benches {
                let (name, product) = (scenario.name, bench.product);
                // Sizes do not vary between rounds, and loading kine takes as long as half a round.
                let runs_once = name == "sizes" || product == Product::Kine;
                if !scenario.products.contains(&product) || runs_once && round > 1 {
                    continue;
                }
                disk_settle::wait(&lab.data)?;
                let figures = match (scenario.measure)(bench) {
                    // A reference that fails only leaves its cells empty.
                    Err(error) if matches!(product, Product::Kine | Product::Valkey) => {
                        print_line(format!("round {round}: {name}, {product:?}: {error}"));
                        continue;
                    }
                    outcome => outcome?,
                };
                print_line(format!("round {round}: {name}, {product:?}: {figures:?}"));
                let rounds = results.entry(product).or_default();
                for (figure, value) in figures {
                    rounds
                        .entry(format!("{name}.{figure}"))
                        .or_default()
                        .push(value);
                }
            }
        }
        // A server inherits the state of the host's memory and disk from the one before it, so the order alternates.
        benches.reverse();
    }
    print_line(format!("\n{}", table::markdown(&results)));
    match &arguments.json {
        Some(path) => files::write(path, &format!("{}\n", json!(results))),
        None => Ok(()),
    }
}
