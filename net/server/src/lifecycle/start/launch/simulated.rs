//! A server process whose reactors the simulator runs. Startup and shutdown follow the same code as in [`launch`](super::launch).

use super::{ReactorSetup, Service, Shared, limits, reactor_count, run};
use crate::config::{Config, Url};
use crate::protocols::client_port::ListenerSet;
use crate::replica::storage::FatalError;
use crate::runtime::budget::MemoryBudget;
use crate::runtime::reactor::{SimulatedExecutor, Stop, StopSignal};
use crate::runtime::simulation::{Environment, Host, SimulatedSocket};
use crate::runtime::transport::{Listener, Traffic, UrlListener};
use std::future::Future;
use std::rc::Rc;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The open file limit of a simulated process.
const DESCRIPTORS: u64 = 1 << 16;

/// The usage of one pool of the memory budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolUsage {
    /// The pool's name in the metrics.
    pub name: &'static str,
    /// The bytes in use.
    pub used: usize,
    /// The pool's limit in bytes.
    pub limit: usize,
}

/// A simulated server process. Dropping it kills the process.
pub struct SimulatedProcess {
    environment: Environment,
    budget: &'static MemoryBudget,
    /// `None` only while the process is being dropped.
    shared: Option<Arc<Shared>>,
    reactors: Vec<SimulatedExecutor>,
}

fn listeners(host: &dyn Host, urls: &[Url]) -> Vec<UrlListener> {
    let listen = |url: &Url| UrlListener {
        listener: Listener::Simulated(SimulatedSocket(host.listen(url.port.unwrap_or(0)))),
        is_secure: false,
        traffic: Traffic::Any,
    };
    urls.iter().map(listen).collect()
}

impl SimulatedProcess {
    /// Creates the process. `prepare` receives the peer listeners, and returns the function that sets up each reactor.
    pub(in crate::lifecycle::start) fn launch<S, F, E>(
        host: Rc<dyn Host>,
        config: &Config,
        prepare: impl FnOnce(Vec<UrlListener>) -> Result<S, String>,
    ) -> Result<Self, String>
    where
        S: Fn(ReactorSetup) -> F + Clone + 'static,
        F: Future<Output = Result<Service, E>> + 'static,
        E: Into<FatalError> + 'static,
    {
        let memory = usize::try_from(host.memory_limit()).unwrap_or(usize::MAX);
        let budget: &'static MemoryBudget = Box::leak(Box::new(MemoryBudget::for_memory(memory)));
        let environment = Environment { host, budget };
        let (shared, reactors) = environment.enter(|| {
            let host = &*environment.host;
            let setup = prepare(listeners(host, &config.listeners.listen_peer_urls))?;
            let count = reactor_count(config);
            let clients = listeners(host, &config.listeners.listen_client_urls);
            let shared = Arc::new(Shared {
                stop: StopSignal::new(count),
                kill: StopSignal::new(count),
                control: None,
                addresses: Vec::new(),
                console: None,
                metrics: Mutex::new(None),
                credentials: None,
                listeners: ListenerSet::new(clients, count, DESCRIPTORS),
                limits: limits(config),
                grace: super::request_timeout(config),
                count,
                unready: AtomicUsize::new(count),
                drained: AtomicUsize::new(0),
                serving: AtomicUsize::new(count),
                failure: Mutex::new(None),
            });
            let start = |index| SimulatedExecutor::new(run(index, shared.clone(), setup.clone()));
            let reactors: Result<Vec<_>, _> = (0..count).map(start).collect();
            Ok::<_, String>((shared, reactors.map_err(|error| error.to_string())?))
        })?;
        Ok(SimulatedProcess {
            environment,
            budget,
            shared: Some(shared),
            reactors,
        })
    }

    /// Runs one iteration of a reactor's event loop.
    pub fn turn(&self, reactor: usize) {
        self.environment.enter(|| self.reactors[reactor].turn());
    }

    /// Whether a reactor has a task that is ready to run.
    #[must_use]
    pub fn is_ready(&self, reactor: usize) -> bool {
        self.reactors[reactor].is_ready()
    }

    /// The time until the next timer of a reactor expires.
    #[must_use]
    pub fn next_timer(&self, reactor: usize) -> Option<Duration> {
        self.reactors[reactor].next_timer()
    }

    /// Once the process has exited, why it has stopped, or why it failed to start.
    #[must_use]
    pub fn exit(&self) -> Option<Result<Stop, String>> {
        let has_exited = self.reactors.iter().all(SimulatedExecutor::has_finished);
        let shared = self.shared.as_ref().filter(|_| has_exited)?;
        let failure = shared.failure.lock();
        let failure = failure.unwrap_or_else(PoisonError::into_inner).clone();
        Some(match failure {
            Some(error) => Err(error.to_string()),
            None => Ok(shared.stop.cause().unwrap_or(Stop::Failed)),
        })
    }

    /// The usage of each pool of the memory budget.
    #[must_use]
    pub fn pools(&self) -> Vec<PoolUsage> {
        let pools = self.budget.pools().into_iter();
        let usage = pools.map(|(name, pool)| PoolUsage {
            name,
            used: pool.used(),
            limit: pool.limit(),
        });
        usage.collect()
    }
}

impl Drop for SimulatedProcess {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Leak the tasks, because their state may be inconsistent.
            return std::mem::forget(std::mem::take(&mut self.reactors));
        }
        self.environment.enter(|| {
            self.reactors.drain(..).for_each(SimulatedExecutor::kill);
            self.shared = None;
        });
    }
}
