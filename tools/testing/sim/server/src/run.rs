//! Runs seeds, each on a thread of its own.

use crate::options::{LeaseCheckpoints, Options, SeedProperty};
use crate::report::{self, Check, Finding, Summary, fail};
use crate::world::World;
use crate::{platform, random, scenario, scheduler};
use reeve_node::Planted;
use std::cell::Cell;
use std::ops::{ControlFlow, Range};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

/// The futures of an unoptimized build need a large stack.
const STACK_BYTES: usize = 16 << 20;

/// One run of the simulator.
#[derive(Clone, Debug, Default)]
pub struct Run {
    /// Determines the cluster, the workload, the faults and all timing.
    pub seed: u64,
    /// The name of a planted bug to enable.
    pub planted: Option<String>,
    /// Whether the run has a phase in which a minority of the members has permanent faults.
    pub checks_liveness: bool,
    /// Replaces the seed's number of reactors per member.
    pub reactors: Option<std::num::NonZero<u8>>,
    /// Whether to write the options, the injected faults and the servers' logs to stderr. This does not change the run.
    pub is_logged: bool,
}

/// The names of all planted bugs in this build.
#[must_use]
pub fn planted_bugs() -> Vec<&'static str> {
    reeve_net::planted_bugs().chain(Planted::names()).collect()
}

impl Run {
    /// Runs the seed to completion.
    ///
    /// # Errors
    /// The first check that failed.
    pub fn run(&self) -> Result<Summary, Finding> {
        let outcome = self.run_scenario(|options| options, scenario::run);
        outcome.map(|(summary, ())| summary)
    }

    /// Runs the seed with a small quota and compaction by space. A write that fails for lack of space is a finding.
    ///
    /// # Errors
    /// The first check that failed.
    pub fn run_short_of_space(&self) -> Result<Summary, Finding> {
        let outcome = self.run_scenario(Options::short_of_space, scenario::run);
        outcome.map(|(summary, ())| summary)
    }

    /// Runs `scenario` with the options that `adapt` makes of the seed's, and also returns its output.
    pub(crate) fn run_scenario<T: Default + Send + 'static>(
        &self,
        adapt: impl FnOnce(Options) -> Options + Send + 'static,
        scenario: impl AsyncFnOnce(Rc<World>) -> T + Send + 'static,
    ) -> Result<(Summary, T), Finding> {
        // The clock, the random numbers and the hash seeds are thread-local, so only a new thread starts from a known state.
        let (run, thread) = (self.clone(), std::thread::Builder::new());
        let outcome = tempfile::tempdir().ok().and_then(|directory| {
            let root = directory.path().to_owned();
            let body = move || run.run_here(root, adapt, scenario);
            thread.stack_size(STACK_BYTES).spawn(body).ok()?.join().ok()
        });
        outcome.unwrap_or_else(|| {
            Err(Finding {
                check: Check::Crash,
                milliseconds: 0,
                text: "the simulator's thread failed to start or panicked".to_owned(),
            })
        })
    }

    /// Whether the seed's options have all these traits.
    #[must_use]
    pub fn has(&self, properties: &[SeedProperty]) -> bool {
        random::seed(self.seed);
        let options = self.draw_options(Planted::default());
        properties.iter().all(|wanted| options.has(*wanted))
    }

    fn draw_options(&self, planted: Planted) -> Options {
        let mut options = Options::draw(planted);
        options.lease_checkpoints = match self.seed % 7 {
            0 => LeaseCheckpoints::Off,
            1 | 3 | 5 => LeaseCheckpoints::Default,
            _ => LeaseCheckpoints::Scaled,
        };
        options.restores = self.seed % 3 == 2;
        options.loses_disks = self.seed % 3 == 1;
        options.wipes_member = self.seed.is_multiple_of(3);
        options.is_grown = self.seed.is_multiple_of(6);
        options.rank_seed = (self.seed % 5 == 3).then_some(self.seed);
        if let Some(reactors) = self.reactors {
            options.hardware.reactors = reactors.get().into();
        }
        if self.checks_liveness {
            options.for_liveness(self.seed)
        } else if self.seed.is_multiple_of(2) && options.faults.len() > 1 {
            options.with_rare_faults()
        } else {
            options
        }
    }

    /// The command that repeats this run with logging.
    #[must_use]
    pub fn replay_command(&self) -> String {
        let (seed, planted) = (self.seed, self.planted.as_ref());
        let plant = planted.map_or(String::new(), |name| format!(" --plant {name}"));
        let mode = if self.checks_liveness {
            " --liveness"
        } else {
            ""
        };
        let reactors = self.reactors.map(|count| format!(" --reactors {count}"));
        let reactors = reactors.unwrap_or_default();
        format!("cargo sim-run -- --seed {seed}{mode}{plant}{reactors} --log")
    }

    fn run_here<T: Default + 'static>(
        &self,
        root: PathBuf,
        adapt: impl FnOnce(Options) -> Options,
        scenario: impl AsyncFnOnce(Rc<World>) -> T + 'static,
    ) -> Result<(Summary, T), Finding> {
        reeve_sim_interpose::seed_random(self.seed);
        reeve_sim_interpose::set_time(0);
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        assert_eq!(
            since_epoch.ok(),
            Some(Duration::ZERO),
            "the clock is not simulated"
        );
        random::seed(self.seed);
        report::set_logging(self.is_logged);
        platform::capture_logs();
        let name = self.planted.as_deref().unwrap_or_default();
        let planted = Planted::named(name).unwrap_or_default();
        planted.plant_in_engine();
        reeve_net::plant_bug(name);
        let options = adapt(self.draw_options(planted));
        report::log(format_args!("{options:?}"));
        let world = World::new(options, root);
        let outcome = catch_unwind(AssertUnwindSafe(|| simulate(&world, scenario)));
        if let Err(panic) = &outcome {
            reeve_sim_interpose::set_owner(0);
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            fail!(Crash, "panic: {}", text.unwrap_or("without a message"));
            scheduler::abandon();
            std::mem::forget(world);
        }
        Ok((report::take()?, outcome.unwrap_or_default()))
    }
}

fn simulate<T: Default + 'static>(
    world: &Rc<World>,
    scenario: impl AsyncFnOnce(Rc<World>) -> T + 'static,
) -> T {
    let output = Rc::new(Cell::new(T::default()));
    let (shared_world, shared_output) = (Rc::clone(world), Rc::clone(&output));
    let scenario = scheduler::spawn(async move { shared_output.set(scenario(shared_world).await) });
    while !scenario.is_finished() && !report::has_failed() {
        assert!(
            scheduler::step(),
            "the scenario is blocked with no pending event or timeout"
        );
        world.schedule_woken();
    }
    report::count_many(
        "virtual milliseconds",
        scheduler::now() / scheduler::MILLISECOND,
    );
    drop(scenario);
    world.machines().iter().for_each(|machine| machine.retire());
    scheduler::clear();
    output.take()
}

/// Runs `template` with each of `seeds`, on `threads` threads. `on_result` gets the outcomes in no particular order, and can end
/// the search early.
pub fn run_seeds(
    template: &Run,
    seeds: Range<u64>,
    threads: usize,
    on_result: impl FnMut(&Run, Result<Summary, Finding>) -> ControlFlow<()> + Send,
) {
    let (next, is_stopped) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let on_result = Mutex::new(on_result);
    let work = || {
        while !is_stopped.load(Ordering::Relaxed)
            && let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < seeds.end
        {
            let run = Run {
                seed,
                ..template.clone()
            };
            let outcome = run.run();
            let mut on_result = on_result.lock().unwrap_or_else(PoisonError::into_inner);
            is_stopped.fetch_or(on_result(&run, outcome).is_break(), Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
}
