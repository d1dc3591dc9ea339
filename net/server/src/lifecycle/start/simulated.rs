//! A server process whose reactors the simulator runs. Startup and shutdown follow the same code as in [`serve`](super::serve).

use super::launch::{Shared, reactor_count, run};
use super::member::Member;
use super::serve::open_member;
use crate::config::Config;
use crate::replica::storage::FatalError;
use crate::runtime::budget::MemoryBudget;
use crate::runtime::reactor::{SimulatedExecutor, Stop};
use crate::runtime::simulation::{Environment, Host};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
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
    member: Option<(Arc<Member>, Arc<Shared>)>,
    reactors: Vec<SimulatedExecutor>,
}

impl SimulatedProcess {
    /// Opens the data directory, and creates the reactors.
    ///
    /// # Errors
    /// The outcome of a process that has ended before it had reactors.
    pub fn start(host: Rc<dyn Host>, config: &Config) -> Result<Self, Result<Stop, FatalError>> {
        let memory = usize::try_from(host.memory_limit()).unwrap_or(usize::MAX);
        let budget: &'static MemoryBudget = Box::leak(Box::new(MemoryBudget::for_memory(memory)));
        let environment = Environment { host, budget };

        environment.enter(|| {
            // The member has a handle of its own, which keeps the directory locked.
            let (member, _) = open_member(config).map_err(Err)?;
            if let ControlFlow::Break(stop) = member.prepare(false) {
                return Err(Ok(stop));
            }

            let shared = Shared::bind(&member.config, None, DESCRIPTORS, |_| {}).map_err(Err)?;
            let start = |index| {
                let member = Arc::clone(&member);
                let setup = move |setup| Arc::clone(&member).set_up_reactor(setup);
                SimulatedExecutor::new(run(index, Arc::clone(&shared), setup))
            };
            let reactors: Result<_, _> = (0..reactor_count(config)).map(start).collect();
            Ok(SimulatedProcess {
                environment: environment.clone(),
                budget,
                reactors: reactors.map_err(|error| Err(FatalError::other(error)))?,
                member: Some((member, shared)),
            })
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
    pub fn exit(&self) -> Option<Result<Stop, FatalError>> {
        let has_exited = self.reactors.iter().all(SimulatedExecutor::has_finished);
        let (member, shared) = self.member.as_ref().filter(|_| has_exited)?;
        Some(member.explain(shared.take_outcome()))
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
            self.member = None;
        });
    }
}
