//! Finds the programs to measure, and builds those that are not named on the command line.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::command::{self, run};
use crate::error::{LabError, LabResult};
use crate::print_line;

/// The servers that are compared, in the order of their columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
pub(crate) enum Product {
    Etcd,
    Reeve,
    /// An earlier Reeve.
    #[value(skip)]
    Baseline,
    #[value(skip)]
    ZooKeeper,
    #[value(skip)]
    Nats,
    /// The null server in `perf/floor`.
    #[value(skip)]
    Floor,
}

impl fmt::Display for Product {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Etcd => "etcd",
            Self::Reeve => "Reeve",
            Self::Baseline => "Baseline",
            Self::ZooKeeper => "ZooKeeper",
            Self::Nats => "NATS",
            Self::Floor => "floor",
        })
    }
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct LabArguments {
    /// Smoke test with short runs over few keys; the results are never published
    #[arg(long)]
    pub(crate) quick: bool,
    /// An etcd binary, with etcdctl and etcdutl next to it [default: built by perf/etcd/build]
    #[arg(long, env = "REEVE_LAB_ETCD")]
    etcd: Option<PathBuf>,
    /// A reeve binary, with reeveutl next to it [default: built from this tree]
    #[arg(long, env = "REEVE_LAB_REEVE", group = "prebuilt")]
    reeve: Option<PathBuf>,
    /// A directory with reeve, reeveutl and reeve-bench, instead of --reeve and --bench
    #[arg(long, value_name = "DIRECTORY", group = "prebuilt")]
    programs: Option<PathBuf>,
    /// The command that built Reeve, for the performance page
    #[arg(long, value_name = "COMMAND", requires = "prebuilt")]
    built_with: Option<String>,
    /// A reeve-bench binary [default: built from this tree]
    #[arg(long, env = "REEVE_LAB_BENCH")]
    bench: Option<PathBuf>,
    /// An earlier reeve binary, to be measured as well; its figures are never published
    #[arg(long)]
    pub(crate) baseline: Option<PathBuf>,
    /// A reeve-floor binary [default: built from this tree]
    #[arg(long)]
    floor: Option<PathBuf>,
    /// The directory with ZooKeeper and NATS [default: built by perf/peers/build]
    #[arg(long)]
    peers: Option<PathBuf>,
    /// The binary of the cluster tests, for the failover and the migration [default: built from this tree]
    #[arg(long)]
    cluster_tests: Option<PathBuf>,
    /// A kube-apiserver binary; without it, the lists benchmark is left out
    #[arg(long)]
    pub(crate) kube_apiserver: Option<PathBuf>,
    /// Where servers keep their data
    #[arg(long, default_value = "perf/out/data")]
    data: PathBuf,
}

/// The programs and the directory that all benchmarks share. All paths are absolute.
pub(crate) struct Lab {
    pub(crate) is_quick: bool,
    /// The command that built Reeve, if it is known.
    pub(crate) build: Option<String>,
    pub(crate) data: PathBuf,
    pub(crate) generator: PathBuf,
    pub(crate) binaries: BTreeMap<Product, PathBuf>,
    pub(crate) cluster_tests: Option<PathBuf>,
    pub(crate) kube_apiserver: Option<PathBuf>,
}

impl Lab {
    /// Finds or builds the load generator and these products.
    pub(crate) fn new(arguments: &LabArguments, products: &[Product]) -> LabResult<Self> {
        fs::create_dir_all(&arguments.data).map_err(LabError::file(&arguments.data))?;
        let mut binaries = BTreeMap::new();
        for &product in products {
            binaries.insert(product, arguments.binary(product)?);
        }
        Ok(Self {
            is_quick: arguments.quick,
            build: match arguments.reeve() {
                Some(_) => arguments.built_with.clone(),
                None => Some("cargo build --release".to_owned()),
            },
            data: existing(&arguments.data)?,
            generator: given_or(&arguments.bench(), || build_workspace("reeve-bench"))?,
            binaries,
            cluster_tests: None,
            kube_apiserver: arguments
                .kube_apiserver
                .as_deref()
                .map(existing)
                .transpose()?,
        })
    }

    pub(crate) fn binary(&self, product: Product) -> LabResult<&Path> {
        let missing = || LabError::Unsupported(format!("this benchmark needs {product}"));
        Ok(self.binaries.get(&product).ok_or_else(missing)?)
    }
}

impl LabArguments {
    /// The prebuilt server, if there is one.
    pub(crate) fn reeve(&self) -> Option<PathBuf> {
        self.reeve.clone().or_else(|| self.program("reeve"))
    }

    fn bench(&self) -> Option<PathBuf> {
        self.bench.clone().or_else(|| self.program("reeve-bench"))
    }

    fn program(&self, name: &str) -> Option<PathBuf> {
        Some(self.programs.as_ref()?.join(name))
    }

    fn binary(&self, product: Product) -> LabResult<PathBuf> {
        let peers = || given_or(&self.peers, || build("perf/peers/build", "", "peers"));
        match product {
            Product::Etcd => given_or(&self.etcd, || build("perf/etcd/build", "", "oracle/etcd")),
            // The sweep finds reeveutl next to reeve.
            Product::Reeve => given_or(&self.reeve(), || {
                build_workspace("reeveutl").and(build_workspace("reeve"))
            }),
            Product::Baseline => existing(&self.baseline.clone().unwrap_or_default()),
            Product::Floor => given_or(&self.floor, || build_workspace("reeve-floor")),
            Product::Nats => existing(&peers()?.join("nats-server")),
            Product::ZooKeeper => {
                let directory = peers()?.join("zookeeper");
                let entries = fs::read_dir(&directory).map_err(LabError::file(&directory))?;
                let mut paths = entries.flatten().map(|entry| entry.path());
                let jar = paths.find(|path| zookeeper_version(path).is_some());
                existing(&jar.unwrap_or_else(|| directory.join("zookeeper-VERSION.jar")))
            }
        }
    }

    pub(crate) fn cluster_tests(&self) -> LabResult<PathBuf> {
        given_or(&self.cluster_tests, || {
            print_line("building the cluster tests");
            let arguments =
                "test --workspace --locked --test cluster --no-run --message-format=json";
            let messages = run(&mut command::new("cargo", arguments))?;
            let executable = messages.lines().find_map(|line| {
                let message: serde_json::Value = serde_json::from_str(line).ok()?;
                let path = message["executable"].as_str()?;
                (message["target"]["name"] == "cluster").then(|| PathBuf::from(path))
            });
            executable.ok_or_else(|| LabError::Command("cargo built no cluster tests".into()))
        })
    }
}

/// The version in the name of ZooKeeper's own jar.
pub(crate) fn zookeeper_version(jar: &Path) -> Option<&str> {
    let version = jar.file_stem()?.to_str()?.strip_prefix("zookeeper-")?;
    version.starts_with(char::is_numeric).then_some(version)
}

fn existing(path: &Path) -> LabResult<PathBuf> {
    path.canonicalize().map_err(LabError::file(path))
}

fn given_or(
    given: &Option<PathBuf>,
    build: impl FnOnce() -> LabResult<PathBuf>,
) -> LabResult<PathBuf> {
    existing(&given.clone().map_or_else(build, Ok)?)
}

/// Runs a build command, and returns the path of its `output` in Cargo's target directory.
fn build(program: &str, arguments: &str, output: &str) -> LabResult<PathBuf> {
    print_line(format!("building {output}"));
    run(&mut command::new(program, arguments))?;
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    Ok(Path::new(&target).join(output))
}

fn build_workspace(name: &str) -> LabResult<PathBuf> {
    let arguments = format!("build --release --locked --workspace --bin {name}");
    build("cargo", &arguments, &format!("release/{name}"))
}
