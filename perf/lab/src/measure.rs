//! Measures a row (one benchmark) in rounds, alternating between the servers and starting from empty data each time.

use std::cell::OnceCell;
use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use reeve_bench::compare::median;
use reeve_bench::environment::Environment;
use serde::{Deserialize, Serialize};

use crate::build;
use crate::cgroup::Cgroup;
use crate::disk_settle;
use crate::error::{LabError, LabResult};
use crate::generator::{Generator, operation};
use crate::print_line;
use crate::server::{Kind, Server, Setup};

/// Default number of rounds.
const DEFAULT_ROUNDS: usize = 5;

/// The durations and data sizes that the rows use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scale {
    /// Duration of an ordinary run, in seconds.
    pub(crate) seconds: u64,
    /// Duration of a run that measures rare stalls or a server's first minute, in seconds.
    pub(crate) stall_seconds: u64,
    /// Duration of a run that measures write amplification, in seconds.
    pub(crate) write_seconds: u64,
    /// Number of keys in a large store.
    pub(crate) keys: u64,
    /// Bytes of history to write and compact before a defragmentation.
    pub(crate) garbage_bytes: u64,
    /// Size of the store that exceeds the memory limit, in bytes.
    pub(crate) large_bytes: u64,
    /// Memory limit for that store, in bytes.
    pub(crate) memory_limit: u64,
    /// Historical reads are this many revisions behind the current one.
    pub(crate) revision_lag: u64,
    /// The key counts of rows 11 to 14 are divided by this.
    pub(crate) store_divisor: u64,
    /// Number of compactions during the mixed workload of rows 11 to 14.
    pub(crate) compactions: u64,
    /// Interval between those compactions, in seconds.
    pub(crate) compaction_interval: u64,
}

impl Scale {
    /// The scale of published results.
    pub(crate) const FULL: Self = Self {
        seconds: 10,
        stall_seconds: 60,
        write_seconds: 600,
        keys: 1_000_000,
        garbage_bytes: 2 << 30,
        large_bytes: 4 << 30,
        memory_limit: 512 << 20,
        revision_lag: 10_000,
        store_divisor: 1,
        compactions: 3,
        compaction_interval: 10,
    };
    /// The scale of a smoke test.
    pub(crate) const QUICK: Self = Self {
        seconds: 2,
        stall_seconds: 3,
        write_seconds: 4,
        keys: 20_000,
        garbage_bytes: 32 << 20,
        large_bytes: 64 << 20,
        memory_limit: 256 << 20,
        revision_lag: 1_000,
        store_divisor: 100,
        compactions: 3,
        compaction_interval: 1,
    };
}

/// One benchmark: a row of the results table.
pub(crate) struct Row {
    /// Description of what it measures.
    pub(crate) title: &'static str,
    /// Upper limit on the default number of rounds. Long-running rows get fewer rounds, because their results vary less and they
    /// take more time.
    pub(crate) max_rounds: usize,
    /// Estimated duration of one round on one server, in seconds.
    pub(crate) seconds: fn(&Scale) -> u64,
    /// Runs one measurement. Figures collected before an error are kept.
    pub(crate) measure: fn(&Lab, Kind, &mut Vec<Figure>) -> LabResult<()>,
}

/// One measured value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figure {
    /// Name, including the unit.
    pub(crate) name: String,
    /// The measured value.
    pub(crate) value: f64,
}

/// Creates a [`Figure`].
pub(crate) fn figure(name: &str, value: f64) -> Figure {
    Figure {
        name: name.to_owned(),
        value,
    }
}

/// The per-round values of one figure for both servers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct FigureComparison {
    /// Name, including the unit.
    pub(crate) name: String,
    /// etcd's values.
    pub(crate) etcd: Vec<f64>,
    /// Reeve's values.
    pub(crate) reeve: Vec<f64>,
}

impl FigureComparison {
    /// Median, minimum and maximum of the per-round ratios of Reeve to etcd.
    pub(crate) fn ratio(&self) -> Option<(f64, f64, f64)> {
        let pairs = self
            .etcd
            .iter()
            .zip(&self.reeve)
            .filter(|(etcd, _)| **etcd > 0.0);
        let ratios: Vec<f64> = pairs.map(|(etcd, reeve)| reeve / etcd).collect();
        let min = ratios.iter().copied().fold(f64::INFINITY, f64::min);
        let max = ratios.iter().copied().fold(0.0, f64::max);
        Some((median(ratios)?, min, max))
    }
}

/// The results of a row.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RowResult {
    /// The figures of both servers.
    pub(crate) figures: Vec<FigureComparison>,
    /// Why a server could not run the row.
    pub(crate) remarks: Vec<String>,
    /// Number of rounds.
    pub(crate) rounds: usize,
    /// Total duration of all rounds, in seconds.
    pub(crate) seconds: u64,
}

/// The options that select a [`Lab`].
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct LabArguments {
    /// Smoke test with short runs over few keys; the results are not published
    #[arg(long)]
    pub(crate) quick: bool,
    /// An etcd binary [default: version 3.7.5, built]
    #[arg(long, env = "REEVE_LAB_ETCD")]
    etcd: Option<PathBuf>,
    /// A reeve binary [default: built from this tree]
    #[arg(long, env = "REEVE_LAB_REEVE")]
    reeve: Option<PathBuf>,
    /// A reeve-bench binary [default: built from this tree]
    #[arg(long, env = "REEVE_LAB_BENCH")]
    bench: Option<PathBuf>,
    /// Where servers keep their data
    #[arg(long, default_value = "perf/out/data")]
    data: PathBuf,
}

/// The binaries, directories and scale shared by all rows.
pub(crate) struct Lab {
    pub(crate) scale: Scale,
    pub(crate) generator: Generator,
    pub(crate) environment: Environment,
    pub(crate) data: PathBuf,
    etcd: Result<PathBuf, String>,
    reeve: Result<PathBuf, String>,
    etcd_maximum: OnceCell<f64>,
}

impl Lab {
    /// Builds every binary that was not given on the command line.
    pub(crate) fn new(run: &LabArguments, only: Option<Kind>) -> LabResult<Self> {
        fs::create_dir_all(&run.data).map_err(LabError::file(&run.data))?;
        let wanted = |kind: Kind| only.is_none_or(|only| only == kind);
        let find = |kind: Kind, given: &Option<PathBuf>| match given {
            _ if !wanted(kind) => Err("excluded by --only".to_owned()),
            Some(path) => Ok(path.clone()),
            None if kind == Kind::Etcd => build::etcd().map_err(|error| error.to_string()),
            None => build::workspace_binary("reeve").map_err(|error| error.to_string()),
        };
        Ok(Self {
            scale: if run.quick { Scale::QUICK } else { Scale::FULL },
            generator: Generator {
                binary: match &run.bench {
                    Some(path) => path.clone(),
                    None => build::workspace_binary("reeve-bench")?,
                },
                output: run.data.clone(),
            },
            environment: Environment::read(Some(&run.data))?,
            data: run.data.clone(),
            etcd: find(Kind::Etcd, &run.etcd),
            reeve: find(Kind::Reeve, &run.reeve),
            etcd_maximum: OnceCell::new(),
        })
    }

    /// The path of a server's binary.
    pub(crate) fn binary(&self, kind: Kind) -> LabResult<&PathBuf> {
        let found = if kind == Kind::Etcd {
            &self.etcd
        } else {
            &self.reeve
        };
        found
            .as_ref()
            .map_err(|why| LabError::Unsupported(why.clone()))
    }

    /// The path of one of etcd's tools. They are next to the etcd binary, or else are built.
    pub(crate) fn etcd_tool(&self, name: &str) -> LabResult<PathBuf> {
        match self.etcd.as_ref().map(|etcd| etcd.with_file_name(name)) {
            Ok(tool) if tool.is_file() => Ok(tool),
            _ => Ok(build::etcd()?.with_file_name(name)),
        }
    }

    /// Starts a single-member server with default settings.
    pub(crate) fn server(&self, kind: Kind) -> LabResult<Server> {
        self.server_with(kind, Setup::default(), None)
    }

    /// Starts a server once the disk has settled.
    pub(crate) fn server_with(
        &self,
        kind: Kind,
        setup: Setup,
        cgroup: Option<&Cgroup>,
    ) -> LabResult<Server> {
        let binary = self.binary(kind)?;
        disk_settle::wait(&self.data)?;
        Server::start(kind, binary, &self.data, setup, cgroup)
    }

    /// etcd's maximum put rate on this host, measured on first use.
    pub(crate) fn etcd_maximum(&self) -> LabResult<f64> {
        if let Some(rate) = self.etcd_maximum.get() {
            return Ok(*rate);
        }
        let server = self.server(Kind::Etcd)?;
        let seconds = self.scale.seconds;
        let workload = format!("put --conns 100 --clients 1000 --duration {seconds}s");
        let rate = operation(&self.generator.run(&server, &workload)?, "put")?.rate;
        Ok(*self.etcd_maximum.get_or_init(|| rate))
    }

    /// The number of rounds for a row: `wanted` if set, otherwise the default capped by the row's limit.
    pub(crate) fn rounds(row: &Row, wanted: Option<usize>) -> usize {
        wanted.unwrap_or_else(|| DEFAULT_ROUNDS.min(row.max_rounds))
    }

    /// Estimated duration of a row, in seconds.
    pub(crate) fn estimate(&self, row: &Row, wanted: Option<usize>) -> u64 {
        let servers = [&self.etcd, &self.reeve];
        let measured = servers.into_iter().filter(|server| server.is_ok()).count();
        (row.seconds)(&self.scale) * Self::rounds(row, wanted) as u64 * measured as u64
    }

    /// Measures a row on both servers, alternating their order, for [`Lab::rounds`] rounds.
    pub(crate) fn measure(&self, row: &Row, wanted: Option<usize>) -> RowResult {
        let started_at = Instant::now();
        let rounds = Self::rounds(row, wanted);
        let mut measured = RowResult {
            rounds,
            ..RowResult::default()
        };
        let mut failed_servers: Vec<Kind> = Vec::new();
        for round in 0..rounds {
            let order = match round % 2 {
                0 => [Kind::Etcd, Kind::Reeve],
                _ => [Kind::Reeve, Kind::Etcd],
            };
            for kind in order {
                if failed_servers.contains(&kind) {
                    continue;
                }
                let mut figures = Vec::new();
                let outcome = (row.measure)(self, kind, &mut figures);
                let part = if figures.is_empty() {
                    "this row"
                } else {
                    "part of this row"
                };
                print_line(progress(round, kind, &figures));
                measured.add(kind, figures);
                if let Err(error) = outcome {
                    let remark = format!("{} was not measured in {part}: {error}", kind.name());
                    print_line(format!("  {remark}"));
                    if !measured.remarks.contains(&remark) {
                        measured.remarks.push(remark);
                    }
                    if part == "this row" {
                        failed_servers.push(kind);
                    }
                }
            }
        }
        measured.seconds = started_at.elapsed().as_secs();
        measured
    }
}

fn progress(round: usize, kind: Kind, figures: &[Figure]) -> String {
    let shown: Vec<String> = figures
        .iter()
        .map(|figure| format!("{} {:.4}", figure.name, figure.value))
        .collect();
    format!(
        "  round {}, {}: {}",
        round + 1,
        kind.name(),
        shown.join("; ")
    )
}

impl RowResult {
    fn add(&mut self, kind: Kind, figures: Vec<Figure>) {
        for Figure { name, value } in figures {
            let index = self
                .figures
                .iter()
                .position(|compared| compared.name == name);
            let index = index.unwrap_or_else(|| {
                self.figures.push(FigureComparison {
                    name,
                    etcd: Vec::new(),
                    reeve: Vec::new(),
                });
                self.figures.len() - 1
            });
            let values = match kind {
                Kind::Etcd => &mut self.figures[index].etcd,
                Kind::Reeve => &mut self.figures[index].reeve,
            };
            values.push(value);
        }
    }
}
