//! The benchmarks. Each starts its own servers, and returns the figures of one product.

mod cluster_tests;
mod cold;
mod everyday;
mod interference;
mod kubernetes;
mod learners;
mod lists;
mod peers;
mod rates;
mod saturation;
mod scale;
mod stores;
mod sweep;
mod zones;

use crate::bench::Bench;
use crate::error::{LabError, LabResult};
use crate::lab::Product;
use crate::results::Figure;

pub(crate) use lists::LISTS;
pub(crate) use rates::answer;

pub(crate) struct Benchmark {
    pub(crate) name: &'static str,
    /// A name that selects it together with related benchmarks.
    group: Option<&'static str>,
    /// What it measures, as a phrase.
    pub(crate) title: &'static str,
    /// How it measures, in Markdown for the performance page.
    pub(crate) method: &'static str,
    pub(crate) products: &'static [Product],
    /// Whether `publish` also measures the baseline. The other commands always do.
    pub(crate) guards_regressions: bool,
    /// Whether it reports a tail latency, which one pause of the host can decide. `publish` measures it in every round.
    pub(crate) has_tail_latency: bool,
    /// Whether it needs the binary of the cluster tests.
    pub(crate) is_cluster_test: bool,
    /// Whether it runs etcd itself, although etcd is not among its products.
    pub(crate) needs_etcd: bool,
    /// How the names of the figures start that its section of the page shows. The section shows all figures if this is empty.
    pub(crate) shown: &'static [&'static str],
    /// The expected time per product on a host with two cores.
    pub(crate) seconds: u64,
    pub(crate) measure: fn(Bench<'_>) -> LabResult<Vec<Figure>>,
}

const DEFAULTS: Benchmark = Benchmark {
    name: "",
    group: None,
    title: "",
    method: "",
    products: &[Product::Etcd, Product::Reeve],
    guards_regressions: false,
    has_tail_latency: false,
    is_cluster_test: false,
    needs_etcd: false,
    shown: &[],
    seconds: 0,
    measure: |_| Ok(Vec::new()),
};

/// All benchmarks in the order of measurement. A time limit cuts off the last ones.
pub(crate) const ALL: [&Benchmark; 41] = [
    &rates::RATES,
    &everyday::CLUSTER,
    &everyday::WATCHERS,
    &interference::DISTANCE,
    &zones::ROUND_TRIPS,
    &zones::LOAD,
    &saturation::SUSTAINED,
    &saturation::PUTS,
    &saturation::GETS,
    &saturation::SEQUENCER,
    &interference::FLOODS,
    &cluster_tests::FAILOVER,
    &peers::PEERS,
    &saturation::FAN_OUT,
    &stores::SIZES,
    &kubernetes::STEADY,
    &kubernetes::FULL,
    &stores::MILLION,
    &stores::RESTORE,
    &cluster_tests::MIGRATION,
    &interference::IOPS,
    &kubernetes::ENCRYPTED,
    &kubernetes::DISK_WRITES,
    &lists::LISTS,
    &saturation::MEMBERS,
    &sweep::SWEEP,
    &cold::REBOOT,
    &cold::LIST,
    &cold::BEYOND_MEMORY,
    &cold::READERS,
    &cold::COMPACTION,
    &cold::COMPACTION_IN_256_MIB,
    &cold::COMPACTION_NEAR_QUOTA,
    &cold::SNAPSHOT,
    &interference::IOPS_STALLS,
    &interference::SLOW_FOLLOWER,
    &learners::SLOW_VOLUME,
    &learners::UNDER_LOAD,
    &scale::NODES,
    &scale::PODS,
    &scale::NODES_IN_2_GIB,
];

/// The benchmarks with these names or in these groups, each once.
pub(crate) fn select(names: &[impl AsRef<str>]) -> LabResult<Vec<&'static Benchmark>> {
    let mut selected: Vec<&Benchmark> = Vec::new();
    for name in names.iter().map(AsRef::as_ref) {
        let mut found = ALL.to_vec();
        found.retain(|one| one.name == name || one.group == Some(name));
        if found.is_empty() {
            return Err(LabError::NoSuchBenchmark(name.to_owned()));
        }
        found.retain(|one| selected.iter().all(|other| other.name != one.name));
        selected.extend(found);
    }
    Ok(selected)
}
