//! The results of a run, as stored in `results.json`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use reeve_bench::environment::Environment;
use reeve_bench::files::to_json;
use serde::{Deserialize, Serialize};

use crate::command::{self, run};
use crate::error::{LabError, LabResult};
use crate::files;
use crate::lab::{Lab, Product, zookeeper_version};

const FILE: &str = "results.json";

/// The direction in which a figure improves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Better {
    Lower,
    Higher,
    /// The figure explains others, and has no winner.
    Neither,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Value {
    Number(f64),
    /// The server could not do what is measured. The text, such as "did not start", appears in the table.
    Failed(String),
}

impl Value {
    pub(crate) fn number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Failed(_) => None,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => write!(formatter, "{number:.3}"),
            Self::Failed(text) => formatter.write_str(text),
        }
    }
}

/// One measured value. Its name includes the unit, and makes sense outside its table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Figure {
    pub(crate) name: String,
    pub(crate) value: Value,
    pub(crate) better: Better,
    /// Set if the figure is of another product than its measurement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) product: Option<Product>,
}

pub(crate) fn lower(name: impl Into<String>, value: f64) -> Figure {
    Figure {
        name: name.into(),
        value: Value::Number(value),
        better: Better::Lower,
        product: None,
    }
}

pub(crate) fn higher(name: impl Into<String>, value: f64) -> Figure {
    Figure {
        better: Better::Higher,
        ..lower(name, value)
    }
}

pub(crate) fn neutral(name: impl Into<String>, value: f64) -> Figure {
    Figure {
        better: Better::Neither,
        ..lower(name, value)
    }
}

impl Figure {
    /// This figure for a server that failed.
    pub(crate) fn failed(name: impl Into<String>, better: Better, text: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            value: Value::Failed(text.into()),
            better,
            product: None,
        }
    }
}

/// One round of one benchmark on one product.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Measurement {
    pub(crate) benchmark: String,
    pub(crate) product: Product,
    pub(crate) round: u32,
    pub(crate) seconds: u64,
    pub(crate) figures: Vec<Figure>,
    /// Why there are no figures.
    pub(crate) error: Option<String>,
}

/// The identity of a measured program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Binary {
    pub(crate) version: String,
    /// The commit that `--version` reports, if any.
    pub(crate) commit: String,
    pub(crate) sha256: String,
}

impl Binary {
    fn identify(product: Product, path: &Path) -> LabResult<Self> {
        let text = match product {
            Product::ZooKeeper => format!("jar: {}", zookeeper_version(path).unwrap_or_default()),
            _ => run(&mut command::new(path, "--version"))?,
        };
        let field = |label: &str| text.split_once(label)?.1.split_whitespace().next();
        // Reeve's first line names the version of etcd that it implements.
        let version = field("Reeve Version:").or(field(":")).unwrap_or("unknown");
        let checksum = run(command::new("sha256sum", "").arg(path))?;
        Ok(Self {
            version: version.trim_start_matches('v').to_owned(),
            commit: field("Git SHA:").unwrap_or_default().to_owned(),
            sha256: checksum.chars().take(64).collect(),
        })
    }
}

/// All measurements of one Reeve binary.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Run {
    #[serde(skip)]
    pub(crate) directory: PathBuf,
    /// The day of the start, in UTC.
    pub(crate) date: String,
    /// Whether this is a smoke test, whose results must not be published.
    pub(crate) is_quick: bool,
    /// The command that built Reeve, if it is known.
    #[serde(default)]
    pub(crate) build: Option<String>,
    pub(crate) environment: Environment,
    pub(crate) binaries: BTreeMap<Product, Binary>,
    pub(crate) measurements: Vec<Measurement>,
}

impl Run {
    /// Opens the run of the lab's binaries under `parent`, or starts a new one.
    pub(crate) fn open(parent: &Path, lab: &Lab) -> LabResult<Self> {
        let mut binaries = BTreeMap::new();
        for (&product, path) in &lab.binaries {
            binaries.insert(product, Binary::identify(product, path)?);
        }
        let date = run(&mut command::new("date", "-u +%F"))?.trim().to_owned();
        let reeve = binaries.get(&Product::Reeve);
        let commit = reeve.map_or("unknown", |reeve| &reeve.commit);
        let suffix = if lab.is_quick { "-quick" } else { "" };
        let new = Self {
            directory: parent.join(format!("{date}-{commit}{suffix}")),
            date,
            is_quick: lab.is_quick,
            build: lab.build.clone(),
            environment: Environment::read(Some(&lab.data))?,
            binaries,
            measurements: Vec::new(),
        };
        let entries = fs::read_dir(parent).into_iter().flatten().flatten();
        let mut saved = entries.filter_map(|entry| Self::read(&entry.path()).ok());
        Ok(saved
            .find_map(|saved| saved.continued_by(&new))
            .unwrap_or(new))
    }

    /// This run, if `new` measures the same programs on the same kind of host. Only the baseline may be replaced.
    fn continued_by(mut self, new: &Self) -> Option<Self> {
        let host = |run: &Self| Environment {
            flush: None,
            ..run.environment.clone()
        };
        let is_same = self.is_quick == new.is_quick
            && host(&self) == host(new)
            && self.binaries.get(&Product::Reeve) == new.binaries.get(&Product::Reeve);
        for (&product, binary) in &new.binaries {
            let old = self.binaries.insert(product, binary.clone());
            if old.is_some_and(|old| old != *binary) {
                if product != Product::Baseline {
                    return None;
                }
                self.measurements.retain(|one| one.product != product);
            }
        }
        is_same.then_some(self)
    }

    pub(crate) fn read(directory: &Path) -> LabResult<Self> {
        let run = files::read_json(&directory.join(FILE))?;
        Ok(Self {
            directory: directory.to_owned(),
            ..run
        })
    }

    /// Whether this round has been measured without an error.
    pub(crate) fn has(&self, benchmark: &str, product: Product, round: u32) -> bool {
        let mut good = self.measurements.iter().filter(|one| one.error.is_none());
        good.any(|one| one.key() == (benchmark, product, round))
    }

    /// Adds a measurement in place of an earlier attempt, and saves the run. An interruption leaves the previous file intact.
    pub(crate) fn record(&mut self, measurement: Measurement) -> LabResult<()> {
        self.measurements
            .retain(|one| one.key() != measurement.key());
        self.measurements.push(measurement);
        fs::create_dir_all(&self.directory).map_err(LabError::file(&self.directory))?;
        let (partial, path) = (self.directory.join("partial"), self.directory.join(FILE));
        files::write(&partial, &to_json(self)?)?;
        fs::rename(&partial, &path).map_err(LabError::file(path))
    }
}

impl Measurement {
    fn key(&self) -> (&str, Product, u32) {
        (&self.benchmark, self.product, self.round)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use Product::{Baseline, Etcd, Reeve};

    /// A run with these benchmarks, products, rounds and figures. A measurement without figures has failed.
    pub(crate) fn run_of(measurements: Vec<(&str, Product, u32, Vec<Figure>)>) -> Run {
        let mut run = Run::default();
        for (benchmark, product, round, figures) in measurements {
            let binary = Binary {
                version: "1.2.3".into(),
                commit: "abc".into(),
                sha256: "0".into(),
            };
            run.binaries.insert(product, binary);
            run.measurements.push(Measurement {
                benchmark: benchmark.into(),
                product,
                round,
                seconds: 1,
                error: figures.is_empty().then(|| "failed".into()),
                figures,
            });
        }
        run
    }

    #[test]
    fn a_run_continues_only_with_the_same_binaries_and_scale() {
        let measured = |product| ("puts", product, 1, vec![lower("CPU", 1.0)]);
        let saved = run_of([Etcd, Reeve, Baseline].map(measured).to_vec());
        let continued = |change: &dyn Fn(&mut Run)| {
            let mut new = saved.clone();
            change(&mut new);
            let run = saved.clone().continued_by(&new)?;
            Some([Etcd, Reeve, Baseline].map(|product| run.has("puts", product, 1)))
        };
        let rebuild =
            |product| move |run: &mut Run| run.binaries.get_mut(&product).unwrap().sha256.push('1');
        assert_eq!(continued(&|run| run.date.push('1')), Some([true; 3]));
        assert_eq!(continued(&rebuild(Baseline)), Some([true, true, false]));
        assert_eq!(continued(&rebuild(Reeve)), None);
        assert_eq!(continued(&rebuild(Etcd)), None);
        assert_eq!(continued(&|run| run.is_quick = true), None);
        assert_eq!(continued(&|run| run.environment.processors = 64), None);
    }
}
