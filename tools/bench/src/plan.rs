//! Translates a workload into groups of workers.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::Sender;

use super::clock::{Nanos, nanos};
use super::error::{BenchError, BenchResult};
use super::expected_events::ExpectedEvents;
use super::keys::KeySpace;
use super::meter::Report;
use super::mix_file::Mix;
use super::operations::{Load, OperationDriver};
use super::options::RunOptions;
use super::pacing::Arrivals;
use super::session::Session;
use super::sessions::mix::{Action, Entry, MixSession};
use super::sizes::Values;
use super::watchers::{WatchDriver, WatchPlan};
use super::worker::Driver;

/// The parameters and shared state that a worker's driver receives.
pub(crate) struct WorkerContext {
    /// Index of the worker in its group.
    pub(crate) index: usize,
    /// Number of workers in the group.
    pub(crate) threads: usize,
    /// Number of connections of this worker.
    pub(crate) links: usize,
    /// Number of operation types in the run.
    pub(crate) operations: usize,
    /// Set when the user interrupts the run.
    pub(crate) stop: Arc<AtomicBool>,
    /// Set when all workers have finished, except those in groups with [`Group::follower`] set.
    pub(crate) writers_done: Arc<AtomicBool>,
    /// Channel to the collector.
    pub(crate) sender: Sender<Report>,
}

/// Creates a worker's driver.
pub(crate) type MakeDriver = Box<dyn Fn(&WorkerContext) -> Box<dyn Driver> + Send + Sync>;

/// Workers of one kind.
pub(crate) struct Group {
    /// Number of worker threads.
    pub(crate) threads: usize,
    /// Number of connections, spread over the threads.
    pub(crate) links: usize,
    /// Whether the group runs until the other groups have finished, as watchers do.
    pub(crate) follower: bool,
    /// The smallest and the largest size of the values that the workers write or read, if the workload generates them.
    pub(crate) value_bytes: Option<(usize, usize)>,
    /// Creates the drivers.
    pub(crate) make: MakeDriver,
}

/// A workload ready to run.
pub(crate) struct Plan {
    /// Name of the workload.
    pub(crate) name: String,
    /// Names of the operations, by index.
    pub(crate) operations: Vec<String>,
    /// The workers.
    pub(crate) groups: Vec<Group>,
    /// Key spaces to load first.
    pub(crate) to_load: Vec<(Arc<KeySpace>, Arc<Values>)>,
    /// The operation whose count is used to compute CPU time per request; `None` means all requests, without watch events.
    pub(crate) cost_per: Option<usize>,
}

/// Splits `whole` into `parts` nearly equal parts and returns part `index`.
#[must_use]
pub(crate) fn share(whole: usize, index: usize, parts: usize) -> usize {
    whole / parts + usize::from(index < whole % parts)
}

/// Default number of clients per connection in an open loop, which needs many requests in flight.
const OPEN_LOOP_CLIENTS: usize = 256;

/// The number of clients of a run.
#[must_use]
pub(crate) fn clients(run: &RunOptions) -> usize {
    let per_connection = if run.rate.0.is_empty() {
        1
    } else {
        OPEN_LOOP_CLIENTS
    };
    run.clients.unwrap_or(run.conns * per_connection)
}

/// Validated options common to several workloads.
pub(super) struct CommonOptions {
    pub(super) conns: usize,
    pub(super) clients: usize,
    pub(super) threads: usize,
    pub(super) total: Option<u64>,
    /// Requests per second of an open loop.
    pub(super) rate: Option<f64>,
    pub(super) timeout: Nanos,
    pub(super) seed: u64,
}

impl CommonOptions {
    pub(super) fn new(run: &RunOptions) -> BenchResult<Self> {
        let invalid = |text: &str| Err(BenchError::Options(text.into()));
        let clients = clients(run);
        if run.conns == 0 || clients == 0 || run.threads == Some(0) {
            return invalid("--conns, --clients and --threads must be at least 1");
        }
        if clients < run.conns {
            return invalid(
                "--clients must be at least --conns, so that every connection has a client",
            );
        }
        if run.total == Some(0) || run.duration.is_zero() {
            return invalid("--total and --duration must be above zero");
        }
        if run.timeout.is_zero() || run.target.dial_timeout.is_zero() {
            return invalid("--timeout and --dial-timeout must be above zero");
        }
        if run.compact_every.is_some_and(|pause| pause.is_zero()) {
            return invalid("--compact-every must be above zero");
        }
        if run.total.is_some() && (run.rate.0.len() > 1 || run.search_p99.is_some()) {
            return invalid("a stepped rate and --search-p99 need --duration, not --total");
        }
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = run.threads.unwrap_or(processors.div_ceil(4)).min(run.conns);
        debug_assert!(run.rate.0.len() <= 1, "each step is a separate run");
        Ok(Self {
            conns: run.conns,
            clients,
            threads,
            total: run.total,
            rate: run.rate.0.first().copied(),
            timeout: nanos(run.timeout),
            seed: run.data.seed,
        })
    }

    /// Creates a group of workers. `make` creates each worker's session from the worker's context, its number of clients and a
    /// seed.
    pub(super) fn group<S: Session + 'static>(
        self,
        make: impl Fn(&WorkerContext, usize, u64) -> S + Send + Sync + 'static,
    ) -> Group {
        let (threads, connections) = (self.threads, self.conns);
        let make: MakeDriver = Box::new(move |context| {
            let clients = share(self.clients, context.index, context.threads);
            let load = Load {
                clients,
                total: self
                    .total
                    .map(|total| share(total as usize, context.index, context.threads) as u64),
                arrivals: self
                    .rate
                    .map(|rate| Arrivals::new(rate, context.index, context.threads)),
                timeout: self.timeout,
                operations: context.operations,
                stop: Arc::clone(&context.stop),
                sender: context.sender.clone(),
            };
            let seed = self
                .seed
                .wrapping_mul(1_000_003)
                .wrapping_add(context.index as u64);
            Box::new(OperationDriver::new(
                make(context, clients, seed),
                load,
                context.links,
            ))
        });
        Group {
            threads,
            links: connections,
            follower: false,
            value_bytes: None,
            make,
        }
    }
}

/// The warm-up time. The default is 1 s, or zero with `--total`.
#[must_use]
pub(crate) fn warm_up(run: &RunOptions) -> std::time::Duration {
    let default = if run.total.is_some() { 0 } else { 1 };
    run.warm_up
        .unwrap_or(std::time::Duration::from_secs(default))
}

/// A group with one worker that runs watchers on this many connections.
pub(super) fn watch_group(
    plan: WatchPlan,
    connections: usize,
    expected: Arc<ExpectedEvents>,
) -> Group {
    let make: MakeDriver = Box::new(move |context| {
        let driver = WatchDriver::new(
            plan.clone(),
            context.links,
            context.operations,
            Arc::clone(&context.stop),
            Arc::clone(&context.writers_done),
            context.sender.clone(),
        );
        Box::new(driver.expecting(Arc::clone(&expected)))
    });
    Group {
        threads: 1,
        links: connections,
        follower: true,
        value_bytes: None,
        make,
    }
}

/// The workers that run `entries`, and those of the watchers on this many connections.
pub(super) fn mix_groups(
    run: &RunOptions,
    entries: Vec<Entry>,
    watch: Option<WatchPlan>,
    connections: usize,
) -> BenchResult<Vec<Group>> {
    let common = CommonOptions::new(run)?;
    let expected = watch
        .as_ref()
        .map(|plan| Arc::new(ExpectedEvents::new(plan, connections)));
    let watchers = watch.zip(expected.clone());
    // The other actions ignore `--val-size`.
    let with_values = entries.iter().filter(|entry| {
        !matches!(
            entry.action,
            Action::Range { .. } | Action::LeaseGrant { attach: false, .. }
        )
    });
    let bounds = with_values.map(|entry| (entry.values.smallest(), entry.values.largest()));
    let value_bytes = bounds.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));

    let mut groups = vec![common.group(move |_, clients, seed| {
        MixSession::new(entries.clone(), clients, seed).expecting(expected.clone())
    })];
    groups[0].value_bytes = value_bytes;
    groups.extend(watchers.map(|(plan, expected)| watch_group(plan, connections, expected)));
    Ok(groups)
}

impl Plan {
    /// The plan of a mix.
    ///
    /// # Errors
    /// [`BenchError::Options`] for invalid options.
    pub(crate) fn of_mix(name: &str, run: &RunOptions, mix: Mix) -> BenchResult<Self> {
        let Mix {
            names,
            entries,
            watch,
            to_load,
        } = mix;
        let groups = mix_groups(run, entries, watch, 1)?;
        Ok(Self {
            name: name.to_owned(),
            operations: names,
            groups,
            to_load: if run.data.no_load {
                Vec::new()
            } else {
                to_load
            },
            cost_per: None,
        })
    }
}
